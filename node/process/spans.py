"""Records trace spans: executions and queue waits on the leader, and attempts and steps on workers."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from node.coordinator.state.effects import ReadyAttempt
from node.coordinator.state.executions.execution import Execution
from node.language.messages import SegmentResult, Task, try_number_of
from node.telemetry.trace_ids import execution_span, loop_span, span_id_of, step_span, task_span
from node.telemetry.tracing import Tracer
from node.worker.messages import AttemptLoss, SegmentKind

WAIT_SPAN_S_MIN: Final = 0.01
"""The shortest queue wait that gets a span. A shorter one shows as a gap, and is not worth the cost."""


def record_execution_span(tracer: Tracer, x: Execution) -> None:
    """Record the span of an execution that has ended."""
    attributes = {
        "thaiyyal.execution_id": x.id,
        "thaiyyal.workflow_id": x.workflow_id,
        "thaiyyal.status": x.status,
    }
    tracer.span(
        f"execution {x.workflow_id}".rstrip(),
        x.trace,
        execution_span(x.id, x.generation),
        start=x.created_at,
        end=x.finished_at,
        attributes=attributes,
        error=x.error.code if x.error is not None else "",
    )


def record_wait_span(tracer: Tracer, ready: ReadyAttempt, queue: str, now: float) -> None:
    """Record the queue wait of an attempt that is being sent to a worker."""
    x, attempt = ready.execution, ready.attempt
    if now - attempt.since < WAIT_SPAN_S_MIN:
        return
    tracer.span(
        f"wait in {queue}",
        x.trace,
        span_id_of("wait", x.id, attempt.segment, ready.scope.path, ready.number),
        parent_id=execution_span(x.id, x.generation),
        start=attempt.since,
        end=now,
        attributes={
            "thaiyyal.execution_id": x.id,
            "thaiyyal.queue": queue,
            "thaiyyal.attempt": try_number_of(ready.number),
        },
    )


def attempt_span_id(task: Task, kind: SegmentKind) -> str:
    """Return an attempt's span ID. For the attempt that starts a loop, it is derived from the loop."""
    if kind.body is not None and task.resume is None:
        return loop_span(task.execution_id, task.path, kind.body)
    return task_span(task)


def record_task_spans(
    tracer: Tracer,
    task: Task,
    kind: SegmentKind,
    outcome: SegmentResult | AttemptLoss,
    start: float,
    end: float,
    requests: Mapping[str, Mapping[str, str | int]],
) -> None:
    """Record the spans of an ended attempt and of each step that ran.

    `requests` has the span attributes of the steps' HTTP requests.
    """
    links = []
    if try_number_of(task.attempt) > 1 and kind.body is None:
        links.append(task_span(task, task.attempt - 1))  # a retry, or a continuation after a wait
    if kind.scope:
        links.append(loop_span(task.execution_id, task.path[:-1], kind.scope))
    span_id = attempt_span_id(task, kind)
    error = (
        outcome.code
        if isinstance(outcome, AttemptLoss)
        else outcome.error.code
        if outcome.error is not None
        else ""
    )
    common = {"thaiyyal.execution_id": task.execution_id, "thaiyyal.attempt": try_number_of(task.attempt)}
    if task.path:
        common["thaiyyal.path"] = ".".join(map(str, task.path))
    tracer.span(
        f"task {kind.step_type}",
        task.trace,
        span_id,
        start=start,
        end=end,
        attributes={**common, "thaiyyal.step_id": kind.step_id, "thaiyyal.steps": kind.steps_total},
        links=links,
        error=error,
    )
    if isinstance(outcome, AttemptLoss):
        return
    failed = outcome.error.node if outcome.error is not None else None
    for index, step_id, step_type in kind.names:
        timing = outcome.timings.get(index)
        if timing is None and step_id != failed:
            continue
        offset_us, duration_us = timing or (0, int((end - start) * 1e6))
        request = requests.get(step_id, {})
        why = error if step_id == failed else ""
        status = request.get("http.response.status_code")
        if why and type(status) is int and not 200 <= status < 300:
            why = str(status)  # `error.type` in the semantic conventions
        tracer.span(
            f"step {step_type}",
            task.trace,
            step_span(task, step_id),
            parent_id=span_id,
            start=start + offset_us / 1e6,
            end=start + (offset_us + duration_us) / 1e6,
            kind="client" if request else "internal",
            attributes={**common, "thaiyyal.step_id": step_id, **request},
            error=why,
        )
