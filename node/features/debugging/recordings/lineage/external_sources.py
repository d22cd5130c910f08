"""Describes values from outside the execution: signals, HTTP responses and results supplied by users."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterator
from dataclasses import replace
from typing import Final
from urllib.parse import unquote

from node.coordinator.run import commands as c
from node.coordinator.run.encoded_values import RECEIVED
from node.coordinator.run.recordings.recorded_events import CommandApplied
from node.coordinator.state.executions.scopes import scope_at
from node.features.debugging.recordings.lineage.clues import ResolvedClue
from node.features.debugging.recordings.lineage.step_rules import StepTraceContext
from node.features.debugging.recordings.timeline import Timeline, TimelineResult, TimelineTurn
from node.language.messages import BREAKPOINT
from node.language.steps import uris
from node.language.v2.expressions.scope import ExpressionError, tolerating_mistakes
from node.language.v2.lineage.tracer import TracingScope
from node.language.v2.lineage.traces import ValueTrace
from node.language.v2.steps.http import method_of
from node.language.v2.steps.url_templates import compile_url_template

_SENDERS_MAX: Final = 10
_VISITS_MAX: Final = 1000


def request_of(step_context: StepTraceContext) -> tuple[str, str]:
    """Return the method and URL path of an `http` step, without the query, user or secrets.

    If the URL cannot be determined, the path is returned as written in the definition.
    """
    written, scope = str(step_context.data.get("url")), step_context.scope
    method = method_of({**step_context.data, "method": step_context.field("method").value})
    url = step_context.field("url")
    if not _is_certain(url):
        return method, path_of(written)
    try:
        address = compile_url_template(written, step_context.data)
        with tolerating_mistakes():  # The step may have run in an earlier release.
            filled = url.value if address is None else address.fill(TracingScope(scope))
    except ExpressionError:
        return method, path_of(written)
    return method, path_of(filled if type(filled) is str else written)


def path_of(url: str) -> str:
    """Return the path of a URL or URL template."""
    if url.startswith("{{"):
        return url.partition("?")[0]
    path = uris.split(uris.redact_url(url, strict=True)).path
    return unquote(path if path.startswith("/") else f"/{path}")


def _is_certain(trace: ValueTrace) -> bool:
    read = trace.iter_sources(_VISITS_MAX)
    return all(each is not None and each.path not in (("now()",), ("link()",)) for each in read)


def as_signal(line: ResolvedClue, timeline: Timeline, result: TimelineResult) -> ResolvedClue:
    """Describe the result of a step whose wait was ended by a signal."""
    ran = timeline.turns[result.turn].ran
    assert ran is not None, "it has run"
    began, name = _wait_of(timeline, result.turn)
    signals = [(at, each) for at, each in _signals(timeline, result.turn) if name in (None, each.name)]
    taken = [at for at, each in signals if RECEIVED + each.payload == ran.task.resume]
    if len(taken) > 1:
        taken = [_consumed_signal(timeline, taken, began, result.turn)]
    taken = taken or [at for at, _ in signals if at > began]  # several decisions were combined
    if not taken:
        return line.described_as("signal", "a signal that arrived before this recording starts")
    sent = dict(signals)
    senders = ", ".join([sent[at].by for at in taken if sent[at].by][:_SENDERS_MAX])
    text = f"signal {sent[taken[-1]].name}" + (f", sent by {senders}" if senders else "")
    return replace(line, came=timeline.turns[taken[-1]].first).described_as("signal", text)


def _signals(timeline: Timeline, until: int) -> Iterator[tuple[int, c.Signal]]:
    for at in range(until):
        move = timeline.turns[at].move
        if isinstance(move, CommandApplied) and isinstance(move.command, c.Signal):
            yield at, move.command


def _wait_of(timeline: Timeline, turn: int) -> tuple[int, str | None]:
    """Return the turn in which this turn's step started to wait, and the signal name that it waited for."""
    ended = _step_and_path(timeline.turns[turn])
    for at in range(turn - 1, -1, -1):
        ran = timeline.turns[at].ran
        wait = None if ran is None else ran.result.wait
        if wait is not None and wait.kind != BREAKPOINT and _step_and_path(timeline.turns[at]) == ended:
            return at, wait.name
    return 0, None


def _step_and_path(turn: TimelineTurn) -> tuple[str, tuple[int, ...]]:
    assert turn.ran is not None
    plan, task = turn.base.definition.plan, turn.ran.task
    return plan.step_ids[plan.segments[task.segment].steps[0]], task.path


def _consumed_signal(timeline: Timeline, equal: list[int], began: int, ended: int) -> int:
    """Return the turn of the signal that the step consumed, among several with the same name and payload."""
    step, path = _step_and_path(timeline.turns[ended])

    def has_it(turn: int) -> bool:
        program = timeline.turns[turn].base.definition.program
        if step not in program.plan.step_ids:
            return False
        segment = program.segment_of(program.plan.step_ids.index(step))
        scope = scope_at(timeline.after(turn), program, segment, path)
        attempt = scope.attempts.get(segment) if scope is not None else None
        return attempt is not None and attempt.resume is not None

    early = bisect_right(equal, began)
    if early and has_it(began):  # the step took the oldest buffered signal
        signal = dict(_signals(timeline, began))[equal[0]]
        buffered = (timeline.after(began - 1).signals or {}).get(signal.name, []).count(signal.payload)
        return equal[max(early - max(buffered, 1), 0)]
    return next((at for at in equal[early:] if has_it(at)), equal[-1])


def as_given(line: ResolvedClue, timeline: Timeline, result: TimelineResult) -> ResolvedClue | None:
    """Describe a result that a user supplied, or return None if no user did."""
    turn, name = timeline.turns[result.turn], result.step + "".join(f"[{index}]" for index in result.path)
    for event in timeline.events[turn.first - 1 : turn.last]:
        if event.type == "execution_forked" and name in event.detail.get("given", ()):
            return line.described_as(
                "given", f"provided when this execution was forked from execution {timeline.record.origin}"
            )
        if (event.step, event.path) != (result.step, result.path):
            continue
        if event.type == "dead_letter_resolved":
            return line.described_as(
                "given", f"provided to resolve dead letter {event.detail.get('dead_letter')}"
            )
        if event.type == "step_skipped" and event.detail.get("given"):
            by = event.detail.get("by")
            if event.detail.get("resolved"):
                return line.described_as("given", f"provided{f' by {by}' * bool(by)} to resolve the write")
            return line.described_as(
                "given", f"provided by {by}, who skipped the step" if by else "provided to skip the step"
            )
    return (
        line.described_as("given", "provided in place of the step's result")
        if result.how == "given"
        else None
    )
