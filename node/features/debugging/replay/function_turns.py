"""Replays a turn of a workflow function. The calls that it makes are then replayed like any other steps."""

from __future__ import annotations

import sys
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final

from msgspec.structs import replace

from node.coordinator.run.calls.turn_inputs import turn_input_of
from node.coordinator.state.executions.execution import Execution
from node.coordinator.state.executions.mailbox import Message
from node.features.debugging.replay.context import ReplayContext
from node.features.debugging.replay.outcomes import run_synchronously
from node.features.debugging.replay.tasks import ReplayedTask, renumber_result
from node.language import codec
from node.language.errors import StepFailed
from node.language.messages import SegmentResult, StepError, Task
from node.language.runtime.executor import run_segment
from node.language.steps.base import Services, Step
from node.language.values import Value
from node.worker.python_steps.user_steps import from_result, to_plain
from thaiyyal import step_types
from thaiyyal.contract.serialization import pack, unpack

_NOT_RUN: Final = SegmentResult({}, (), None, {}, StepError("replay_ends", "its code is not loaded", None))


def match_turn(context: ReplayContext, task: Task) -> ReplayedTask:
    """Match a turn to the next recorded one. Unless that was interrupted, `run_turn` must provide its result."""
    step = context.definition.plan.segments[task.segment].steps[0]
    visit = context.recording.peek((context.names[step], task.path))
    if context.function is None:
        context.session.findings.not_run[context.definition.python[step]] = None
    if visit is None:
        return ReplayedTask(task, _NOT_RUN, context.position, None, ends_branch=context.function is None)
    visit.is_matched, report = True, visit.report
    position = max(context.position, (report.turn, step))
    recorded = renumber_result(context, task, report)
    return ReplayedTask(task, recorded, position, report, is_interrupted=bool(report.interruption))


def run_turn(context: ReplayContext, turn: ReplayedTask, x: Execution) -> SegmentResult:
    """Return the result of a turn that is being reported. Without local code, that is the recorded result.

    The function runs only now, so that it receives the same events as in the recorded turn.
    """
    recorded, history, box = turn.result, x.calls, x.mailbox
    assert history is not None
    if context.function is None or (recorded.spawn is not None and recorded.spawn.carry is None):
        return recorded
    if (was := recorded.spawn and recorded.spawn.turn) and was.received >= history.received:
        history = replace(
            history, events=history.events[: was.received - sum([at >= 0 for _, at in was.messages])]
        )
        box = box and replace(
            box, waiting=list(_oldest(box.waiting, Counter(name for name, _ in was.messages)))
        )
    resume = turn_input_of(
        replace(x, calls=history, mailbox=box), context.definition.program, turn.task.level
    )
    result = _run(context, replace(turn.task, resume=resume))
    context.session.spend(sum(map(len, result.spawn.items if result.spawn else result.outputs.values())))
    if result.error is not None and (turn.report is None or recorded.error is None):
        step = context.definition.plan.segments[turn.task.segment].steps[0]
        context.report_difference(
            "other_result", step, (), turn.position, text=f"would fail: {result.error.message}"
        )
    return result


def _oldest(messages: list[Message], counts: Counter[str]) -> Iterator[Message]:
    for message in messages:
        counts[message.name] -= 1
        if counts[message.name] >= 0:
            yield message


def _run(context: ReplayContext, task: Task) -> SegmentResult:
    async def call_function(step: Step, inputs: Sequence[Value]) -> Value:
        assert context.function is not None
        request = to_plain(step.data)
        if request["session"] is None and (original := context.record.calls) is not None:
            items = (codec.decode(context.session.decryptor.value(each.item)) for each in original.generated)
            request["generated_before"] = [to_plain(each["item"]) for each in items]
        try:
            response = context.turns.handle(context.function, unpack(pack(request)), _print_log)
        except step_types.StepFailed as failed:
            raise StepFailed(failed.message, code=failed.code, retryable=False) from None
        return from_result(unpack(pack(response)), step.id)

    services = Services(settings=context.definition.settings, call_package=call_function)
    return run_synchronously(run_segment(context.definition.plan, task, services))


def _print_log(stream: str, text: str, fields: Mapping[str, Any]) -> None:
    """Print a log line of a function, as those of Python steps are printed."""
    print(text, *(f"{name}={value}" for name, value in fields.items()), sep="  ", file=sys.stderr)
