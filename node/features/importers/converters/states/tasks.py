"""Converts Task states. HTTP requests and nested state machines are supported, and other AWS services are not."""

from __future__ import annotations

import re
from typing import Any, Final

from node.features.importers.converters.builder import UniqueNameGenerator
from node.features.importers.converters.report import NOT_CARRIED_OVER, ImportPrerequisite, Tree
from node.features.importers.converters.states.chain import (
    BareExpression,
    TemplatedExpression,
    literal,
    member,
)
from node.features.importers.converters.states.fields import invalid
from node.features.importers.converters.states.values import StateDataFlow

EXECUTION_S_MAX: Final = 365 * 86_400
"""The maximum duration of an execution in Step Functions."""

_SERVICE_ARN: Final = re.compile(r"arn:[^:]+:states:::(.+)")
_REQUEST_S_MAX: Final = 60
"""The maximum duration of an HTTP request in Step Functions."""
_REQUEST_ARGUMENTS: Final = frozenset(
    {"ApiEndpoint", "Method", "Headers", "QueryParameters", "RequestBody", "Transform"}
    | {"Authentication", "InvocationConfig"}
)
_METHODS: Final = ("GET", "POST", "PUT", "PATCH", "DELETE", "HEAD", "OPTIONS")
_CHILDREN: Final = ("states:startExecution", "states:startExecution.sync", "states:startExecution.sync:2")


def task(values: StateDataFlow, base: str) -> str:
    """Add the steps of the call, and return the expression for its result."""
    chain, state = values.chain, values.chain.state
    if "Resource" not in state:
        raise invalid(chain.where, "Resource is missing")
    resource = state["Resource"] if isinstance(state["Resource"], str) else ""
    service = found[1] if (found := _SERVICE_ARN.fullmatch(resource)) else ""
    timeout = values.setting(state, "TimeoutSeconds", int, base)
    if timeout == 0:
        raise invalid(chain.where, "TimeoutSeconds must be 1 or more")
    arguments = values.arguments(base)
    if "HeartbeatSeconds" in state or "HeartbeatSecondsPath" in state:
        chain.report_difference("No heartbeats are expected.")
    if "Credentials" in state:
        chain.report_difference("No role is assumed: Credentials is omitted.")
    if service == "http:invoke" or service in _CHILDREN:
        if not isinstance(arguments, dict):
            return _add_placeholder(
                values,
                arguments,
                timeout,
                "Its arguments are computed as a whole: specify their fields individually.",
            )
        return (
            _request(values, arguments, timeout)
            if service == "http:invoke"
            else _child(values, service, arguments, timeout)
        )
    if ":lambda:" in resource:
        what = "a Lambda function"
    else:
        what = f"AWS {service[:80]}" if service else "an activity or an AWS resource"
    return _add_placeholder(
        values,
        arguments,
        timeout,
        f"It calls {what}: replace the failing placeholder with your own step.",
    )


def _add_placeholder(values: StateDataFlow, arguments: Any, timeout: Any, reason: str) -> str:
    """Add a placeholder that receives the task's arguments, and whose result is processed like that of a call."""
    chain = values.chain
    if isinstance(arguments, dict) and arguments:
        given = "node." + chain.add("arguments", "set", {"values": arguments})
    else:
        given = chain.value("arguments", arguments)
    if isinstance(timeout, TemplatedExpression):
        chain.report_difference("Its computed timeout is not enforced.")
    result = chain.add_placeholder(
        reason, receives=("the task's arguments", given), returns="the task's result", **_policy(timeout)
    )
    chain.catchable.append(chain.tail[0])
    return result


def _request(values: StateDataFlow, arguments: Tree, timeout: Any) -> str:
    chain = values.chain
    url, method, transform = (
        arguments.get("ApiEndpoint"),
        arguments.get("Method"),
        arguments.get("Transform", {}),
    )
    if not isinstance(url, str) or not (isinstance(method, TemplatedExpression) or method in _METHODS):
        raise invalid(chain.where, "http:invoke needs ApiEndpoint and Method")
    if unknown := sorted(arguments.keys() - _REQUEST_ARGUMENTS):
        return _add_placeholder(
            values, arguments, timeout, f"The argument {unknown[0][:80]} of http:invoke is not supported."
        )
    is_form = transform == {"RequestBodyEncoding": "URL_ENCODED"}
    if not is_form and transform not in ({}, {"RequestBodyEncoding": "NONE"}):
        return _add_placeholder(values, arguments, timeout, "Its Transform is not supported.")
    if "${" in url and not isinstance(url, TemplatedExpression):
        return _add_placeholder(
            values,
            arguments,
            timeout,
            "Its ApiEndpoint has a ${…} that CloudFormation fills in: replace it with a literal value.",
        )
    data: Tree = {"url": url, "method": method}
    for step_field, argument in (
        ("headers", "Headers"),
        ("query", "QueryParameters"),
        ("form" if is_form else "body", "RequestBody"),
    ):
        if argument in arguments:
            if step_field != "body" and not isinstance(arguments[argument], (dict, TemplatedExpression)):
                return _add_placeholder(values, arguments, timeout, f"Its {argument} is not an object.")
            data[step_field] = arguments[argument]
    login = arguments.get("Authentication") or arguments.get("InvocationConfig")
    if login is not None:
        arn = login.get("ConnectionArn") if isinstance(login, dict) else None
        if not isinstance(arn, str) or isinstance(arn, TemplatedExpression):
            return _add_placeholder(
                values,
                arguments,
                timeout,
                "Its connection is chosen at run time: replace it with a literal value.",
            )
        data["client"] = chain.flow.builder.connection_name(
            arn.rpartition(":connection/")[2].partition("/")[0], arn
        )
        about = "Replaces the EventBridge connection: the base URL of the requests, and the credentials."
        chain.flow.builder.require(ImportPrerequisite("connection", data["client"], about, "http"))
    if isinstance(timeout, TemplatedExpression):
        chain.report_difference(
            "A request that takes longer than its computed timeout fails as States.Http.Socket."
        )
        data["timeout"], timeout = TemplatedExpression(f"min({timeout}, {_REQUEST_S_MAX})"), None
    else:
        timeout = min(timeout or _REQUEST_S_MAX, _REQUEST_S_MAX)
        # Let the policy's timeout fire first, because its error code identifies a timeout.
        data["timeout"] = timeout + 1
    data |= {"response": "full", "expected_statuses": ["2xx", "3xx", "4xx", "5xx"]}
    chain.catchable.append(chain.add("request", "http", data, **_policy(timeout)))
    response = member("node", chain.tail[0])
    is_good = chain.add("status", "condition", {"condition": BareExpression("input.status < 300")})
    code = TemplatedExpression(f'"States.Http.StatusCode." + {response}.status')
    chain.fail("refused", (is_good, "false"), code, TemplatedExpression(f"text({response}.body)"))
    chain.tail = (is_good, "true")
    chain.report_difference("The result has no StatusText, and its Headers are strings with lowercase names.")
    return f"{{Headers: {response}.headers, ResponseBody: {response}.body, StatusCode: {response}.status}}"


def _child(values: StateDataFlow, service: str, arguments: Tree, timeout: Any) -> str:
    chain = values.chain
    arn = arguments.get("StateMachineArn")
    if not isinstance(arn, str) or isinstance(arn, TemplatedExpression):
        return _add_placeholder(
            values,
            arguments,
            timeout,
            "Its state machine is chosen at run time: replace it with a literal value.",
        )
    name, _, version = arn.rpartition(":stateMachine:")[2].partition(":")
    workflow_id = UniqueNameGenerator("-", "workflow").new(name)
    about = f"The state machine {name[:80]}: import it too, and register it under this id."
    chain.flow.builder.require(ImportPrerequisite("workflow", workflow_id, about))
    given = chain.materialize("arguments", chain.value("arguments", arguments.get("Input", {})))
    given = chain.materialize("parsed", f'type({given}) == "text" ? parseJson({given}) : {given}')
    inputs = TemplatedExpression(f'type({given}) == "object" ? {given} : {{"$": {given}}}')
    waits = service != _CHILDREN[0]
    data = {"workflow_id": workflow_id, "inputs": inputs, **({} if waits else {"wait": False})}
    step = chain.add("call", "sub_workflow", data, **_policy(timeout))
    preserved_codes = literal([NOT_CARRIED_OVER, "timeout"])
    code = TemplatedExpression(
        f'input.error.code in {preserved_codes} ? input.error.code : "States.TaskFailed"'
    )
    chain.fail("call_failed", (step, "error"), code, TemplatedExpression("input.error.message"))
    if version:
        chain.report_difference("The live version of the other workflow runs.")
    if isinstance(timeout, TemplatedExpression):
        chain.report_difference("Its computed timeout is not enforced.")
    if not waits:
        chain.report_difference("The result has only ExecutionArn (a Thaiyyal execution id) and StartDate.")
        return f"{{ExecutionArn: node.{step}.execution_id, StartDate: formatDate(now())}}"
    chain.report_difference(
        "The result has only ExecutionArn (a Thaiyyal execution id), Status, Input and Output; a Cause is "
        "plain text."
    )
    sent, output = (given, f"node.{step}.value")
    if service != _CHILDREN[2]:
        sent, output = f"toJson({sent})", f"toJson({output})"
    return f'{{ExecutionArn: node.{step}.execution_id, Status: "SUCCEEDED", Input: {sent}, Output: {output}}}'


def _policy(timeout: Any) -> Tree:
    return {"policy": {"timeout_s": min(timeout, EXECUTION_S_MAX)}} if isinstance(timeout, int) else {}
