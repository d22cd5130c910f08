"""Sends the queries and updates of a test to workflow functions."""

from __future__ import annotations

import math
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from msgspec.structs import replace

from node.api.shared.updates import PENDING, check_handler
from node.authorization.caller import EXECUTION
from node.coordinator.run import commands as c
from node.coordinator.run.calls.mailbox import DEADLOCK, would_deadlock
from node.coordinator.state.executions import mailbox as m
from node.coordinator.state.executions.execution import Execution
from node.errors import RequestInvalid
from node.language import codec, errors
from node.language.inputs import bind_inputs
from node.language.v2.steps.code import QUERY, UPDATE, turn_request
from node.language.v2.steps.execution_requests import ExecutionRequest
from node.language.values import Value
from node.worker.python_steps.user_steps import to_plain
from pytest_thaiyyal.mocks import fail
from pytest_thaiyyal.requests import find_execution, payload_problem
from pytest_thaiyyal.waits import waits_text
from thaiyyal import Rejected, StepFailed, workflows
from thaiyyal.contract.conversion import ConversionError, hints_of
from thaiyyal.contract.serialization import pack, unpack
from thaiyyal.workflows.call_sites import call_sites_of
from thaiyyal.workflows.handlers.queries import QueryHandler
from thaiyyal.workflows.values.stored import load_value

if TYPE_CHECKING:
    from pytest_thaiyyal.steps import TaskRunner


def check_request(runner: TaskRunner, x: Execution, kind: str, name: str, payload: bytes) -> None:
    """Raise `StepFailed` if a node would refuse a query or an update before its handler runs."""
    try:
        check_handler(runner.plans[x.plan].control(), kind, name)
    except RequestInvalid as error:
        raise StepFailed(error.message, code=error.detail_code, retryable=False) from None
    if problem := payload_problem(runner, x, name, payload):
        raise StepFailed(problem.replace("signal", kind, 1), code="payload_invalid", retryable=False)


def run_query(runner: TaskRunner, x: Execution, name: str, payload: bytes) -> Any:
    """Return the result of a query, from a replay of the function. Raises the handler's error."""
    check_request(runner, x, QUERY, name, payload)
    plan, history = runner.plans[x.plan], x.calls
    assert history is not None
    assert plan.code_step is not None
    inputs = bind_inputs(plan.definition, codec.decode(x.context) if x.context else None, is_stored=True)
    received = codec.decode(replace(history, events=x.received_events(), session=None).turn_input())
    request = turn_request(plan.steps[plan.code_step].step, x.id, inputs, received)
    request |= {"query": [name, codec.decode(payload)], "new_session": ""}
    copies = QueryHandler()
    response = copies.handle(workflows.registered()[x.workflow_id], unpack(pack(to_plain(request))))
    copies.discard_idle(0)
    if "error" in response:
        raise _error_of(response["error"])
    return _typed(x, name, response["result"])


def post_update(runner: TaskRunner, x: Execution, name: str, payload: bytes, key: str, by: str = "") -> None:
    """Queue an update with an idempotency key that is unique in the test."""
    check_request(runner, x, UPDATE, name, payload)
    if would_deadlock(runner.world.state, x, name, key, by):
        text = f"update {name} was not sent, because a handler of execution {x.id} is waiting for the sender"
        raise StepFailed(text, code=DEADLOCK, retryable=False)
    runner.world.apply(c.Signal(x.id, name, payload, key, by))


def find_update(runner: TaskRunner, key: str) -> tuple[Execution, m.Update] | None:
    """Return the update with this key, and the execution that has it."""
    boxes = ((x, x.mailbox.updates) for x in runner.world.executions.values() if x.mailbox is not None)
    return next(((x, updates[key]) for x, updates in boxes if key in updates), None)


def await_reply(runner: TaskRunner, key: str) -> Any:
    """Advance the virtual time until an update has its reply. Return its result, or raise its error."""
    __tracebackhide__ = True

    def current() -> tuple[Execution, m.Update]:
        found = find_update(runner, key)
        assert found is not None
        return found

    def is_pending() -> bool:
        x, update = current()
        return update.status in PENDING and not x.status and x.paused is None

    runner.world.run(lambda: math.inf if is_pending() else runner.world.now)
    x, update = current()
    if update.status in PENDING and not x.status:
        fail(
            f"update {update.name} gets no reply, because its workflow waits for {waits_text(runner.world.state, x)}"
        )
    if not update.reply:
        cause = f": {x.error.message}" if x.error else ""
        text = f"the execution ended as {x.status} before update {update.name} had a reply{cause}"
        raise StepFailed(text, code="conflict" if update.status == m.DROPPED else "update_interrupted")
    value = to_plain(codec.decode(update.reply)["item"])
    if update.status != m.COMPLETED:
        raise _error_of(value)
    return _typed(x, update.name, value)


def deliver_update(runner: TaskRunner, request: ExecutionRequest) -> Value:
    """Return the result of an `execution_request` step that sends an update, or that asks for its reply."""
    if find_update(runner, request.key) is None:
        x = find_execution(runner, request.execution)
        if x.status or x.ending:
            raise errors.StepFailed(
                f"execution {x.id} accepts no more updates", code="conflict", retryable=False
            )
        try:
            sender = f"{EXECUTION}:{request.key.partition(':')[0]}"
            post_update(runner, x, request.name, request.payload, request.key, sender)
        except StepFailed as error:
            raise errors.StepFailed(error.message, code=error.code, retryable=False) from None
    runner.world.run()
    found = find_update(runner, request.key)
    assert found is not None
    x, update = found
    if update.status in PENDING and not x.status:
        return {"execution_id": x.id, "key": request.key}
    reply = codec.decode(update.reply)["item"] if update.reply else {"message": f"execution {x.id} has ended"}
    if update.status == m.COMPLETED:
        return {"execution_id": x.id, "result": reply}
    code = {m.REJECTED: "update_rejected", m.FAILED: "update_failed", m.DROPPED: "conflict"}.get(
        update.status
    )
    raise errors.StepFailed(reply["message"], code=code or "update_interrupted", retryable=False)


def _error_of(error: dict[str, str]) -> StepFailed:
    if error.get("type") == Rejected.__name__:
        return Rejected(error["message"], code=error["code"])
    return StepFailed(error["message"], code=error["code"], retryable=False)


def _typed(x: Execution, name: str, value: Any) -> Any:
    """Restore a result to the return annotation of its handler."""
    handler = call_sites_of(workflows.registered()[x.workflow_id]).handlers[name]
    with suppress(ConversionError):
        return load_value(value, hints_of(handler.signature)["return"], "result", is_checked=False)
    return value
