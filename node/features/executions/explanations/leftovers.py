"""Explains the work that an ended execution has left undone: cut-off tasks, unread signals and resolved writes."""

from __future__ import annotations

from itertools import islice
from typing import Any, Final

from node.coordinator.operations import StepWaitReason
from node.coordinator.run.approvals.decisions import APPROVAL
from node.coordinator.run.commands.operations import format_place
from node.coordinator.state.executions.execution import Execution
from node.coordinator.state.executions.journal import SIGNALS_UNREAD, TASK_CUT_OFF, EntryKind, operation_of
from node.coordinator.state.executions.program import Program
from node.coordinator.state.executions.retry_state import Finding
from node.features.executions.explanations.wording import format_count

_FINDINGS_MAX: Final = 20


def leftover_reasons(x: Execution, program: Program) -> list[StepWaitReason]:
    """Return a reason for each such event since the execution was last retried."""
    found = []
    for entry in reversed(x.journal[:-1]):
        if entry.kind == EntryKind.FINISHED:
            break
        detail = operation_of(entry) if entry.kind == EntryKind.OPERATION else {}
        event = detail.pop("event", "")
        if event == TASK_CUT_OFF:
            found.append(_cut_off(x, program, detail))
        elif event == SIGNALS_UNREAD:
            found.append(_unread(x, program, detail))
    findings = x.retry_state.findings.values() if x.retry_state is not None else ()
    return found[::-1] + [_resolved(each) for each in islice(findings, _FINDINGS_MAX) if not each.is_skip]


def _resolved(finding: Finding) -> StepWaitReason:
    took_effect = finding.value is not None
    outcome = "it took effect, and is not sent again" if took_effect else "it had no effect"
    return StepWaitReason(
        step=finding.step,
        path=finding.path,
        code="write_resolved",
        text=f"the write {format_place(finding.step, finding.path)} is resolved: {outcome}",
        detail={"took_effect": took_effect},
    )


def _cut_off(x: Execution, program: Program, detail: dict[str, Any]) -> StepWaitReason:
    end = "restart" if x.saga is not None and x.saga.restarted_as else "end"
    text = f"{detail['location']}: the {end} of the function cut off {format_count(detail['count'], 'task')}"
    if step := detail.get("call"):
        kind = program.last_types[program.call_segments[step]] if step in program.call_segments else ""
        text += f" waiting for {describe_call(kind, step)}"
    if "signal_step" in detail:
        text += f", so signal {detail['signal_step']} was only partly handled"
    return StepWaitReason(
        step=program.last_steps[program.function_segment],
        code=TASK_CUT_OFF,
        text=text,
        to_change="wait for the task before the function returns or restarts" * (x.status == "completed"),
        detail=detail,
    )


def _unread(x: Execution, program: Program, detail: dict[str, Any]) -> StepWaitReason:
    signals = format_count(detail["count"], "signal")
    return StepWaitReason(
        step=program.last_steps[program.function_segment] if x.calls is not None else detail["name"],
        code=SIGNALS_UNREAD,
        text=f"the execution ended without reading {signals} named {detail['name']}",
        detail=detail,
    )


def describe_call(kind: str, step: str) -> str:
    """Name what a call of a step with this type waits for."""
    return {"delay": "a timer", APPROVAL: "an approval", "sub_workflow": f"child workflow {step}"}.get(
        kind, f"step {step}"
    )
