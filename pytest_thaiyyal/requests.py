"""Delivers the requests that a workflow function sends to other executions of the test."""

from __future__ import annotations

from typing import TYPE_CHECKING, NoReturn

from node.coordinator.leader.operations.callbacks import payload_type_name
from node.coordinator.run import commands as c
from node.coordinator.run.approvals.decisions import APPROVAL, signal_steps_in
from node.coordinator.state.executions.execution import Execution
from node.language import codec
from node.language.errors import StepFailed
from node.language.v2.steps.code import UPDATE
from node.language.v2.steps.execution_requests import ExecutionRequest
from node.language.values import Value
from node.worker.python_steps.user_steps import to_plain
from pytest_thaiyyal.waits import signal_command
from thaiyyal import workflows
from thaiyyal.workflows.values.arrivals import refusal_of

if TYPE_CHECKING:
    from pytest_thaiyyal.steps import TaskRunner


def deliver(runner: TaskRunner, request: ExecutionRequest) -> Value:
    """Return the result of an `execution_request` step. Raises `StepFailed` with the code that a node would use."""
    x = find_execution(runner, request.execution)
    if request.action == "cancel" and not x.status:
        runner.world.apply(c.Cancel(x.id, codec.decode(request.payload) or ""))
    elif request.action == "signal":
        _signal(runner, x, request.name, request.payload)
    return {"execution_id": x.id}


def find_execution(runner: TaskRunner, address: str) -> Execution:
    """Return the execution with this ID or `WORKFLOW/KEY`, or its latest successor. Raises `StepFailed`."""
    executions = runner.world.executions
    found = [x for x in executions.values() if address in (x.id, _address_of(runner, x))]
    if not found:
        _refuse(
            "not_found", f"the test has no execution {address}; start it first, or mock the step `execution`"
        )
    x = next((each for each in found if not each.status), found[-1])
    while x.status and x.saga is not None and x.saga.restarted_as:
        x = executions[x.saga.restarted_as]
    return x


def _address_of(runner: TaskRunner, x: Execution) -> str:
    """Return `WORKFLOW/KEY`, or "". An execution that a test starts does not hold its key, but has computed it."""
    key = runner.world.state.definitions[x.plan].program.business_key_in(x.keys)
    return key and f"{x.workflow_id}/{key}"


def _signal(runner: TaskRunner, x: Execution, name: str, payload: bytes) -> None:
    if x.status or x.ending:
        _refuse("conflict", f"execution {x.id} accepts no more signals")
    definition = runner.world.state.definitions[x.plan]
    steps = [
        each
        for each in signal_steps_in(definition.program, definition.payload) or ()
        if each.type != UPDATE and each.may_wait_for(name)
    ]
    if not steps:
        _refuse("signal_unknown", f"no step of execution {x.id} ever waits for signal {name}")
    if any(each.type == APPROVAL for each in steps):
        _refuse("not_an_approver", f"signal {name} decides an approval, which a workflow cannot do")
    if problem := payload_problem(runner, x, name, payload):
        _refuse("signal_invalid", problem)
    runner.world.apply(signal_command(runner.world.state, x, name, payload))


def payload_problem(runner: TaskRunner, x: Execution, name: str, payload: bytes) -> str:
    """Return why a node would refuse the payload of a signal, or ""."""
    types, declared = runner.plans[x.plan].definition.types, payload_type_name(x, name)
    if types and (refusal := refusal_of_code(x.workflow_id, declared, payload)):
        return f"signal {name} was not accepted: {refusal}"
    if (
        types
        and (schema := types.of_signal(declared))
        and (found := types.mismatch(schema, codec.decode(payload), name=name))
    ):
        return f"signal {name} was not accepted: payload{found.path} {found.text}"
    return ""


def refusal_of_code(workflow_id: str, signal: str | None, value: bytes | None) -> str:
    """Return why a node would refuse the payload of a signal, or else the inputs of a start, or ""."""
    declared = workflows.registered().get(workflow_id)
    found = declared and refusal_of(declared, signal, {} if value is None else to_plain(codec.decode(value)))
    return ": ".join(filter(None, found or ()))


def _refuse(code: str, message: str) -> NoReturn:
    raise StepFailed(message, code=code, retryable=False)
