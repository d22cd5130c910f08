"""What has come from outside, in words: signals, answers, and results that people gave."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterator
from dataclasses import replace
from typing import Final
from urllib.parse import unquote

from node.coordinator.replay.origins.clues import Found
from node.coordinator.replay.origins.steps import Making
from node.coordinator.replay.timeline import Result, Timeline, Turn
from node.coordinator.run import commands as c
from node.coordinator.run.moves import Commanded
from node.coordinator.run.values import RECEIVED
from node.coordinator.state.state import scope_at
from workflow.level2.addresses import compile_address
from workflow.level2.http import method_of
from workflow.level2.noting import NotingScope
from workflow.level2.scope import ExpressionError
from workflow.level2.traces import Trace
from workflow.messages import BREAKPOINT
from workflow.steps import uris

_SENDERS_MAX: Final = 10
_VISITS_MAX: Final = 1000


def request_of(making: Making) -> tuple[str, str]:
    """Method and path of an `http` step. Never its query, user or secrets; as written, where it cannot be told."""
    written, scope = str(making.data.get("url")), making.scope
    method = method_of({**making.data, "method": making.field("method").value})
    url = making.field("url")
    if not _is_certain(url):
        return method, path_of(written)
    try:
        address = compile_address(written, below_client=making.data.get("client") is not None)
        filled = url.value if address is None else address.fill(NotingScope(scope))
    except ExpressionError:
        return method, path_of(written)
    return method, path_of(filled if type(filled) is str else written)


def path_of(url: str) -> str:
    """Of an address, or of its template."""
    if url.startswith("{{"):
        return url.partition("?")[0]
    path = uris.split(uris.shown(url, strict=True)).path
    return unquote(path if path.startswith("/") else f"/{path}")


def _is_certain(trace: Trace) -> bool:
    read = trace.made_of(_VISITS_MAX)
    return all(each is not None and each.path not in (("now()",), ("link()",)) for each in read)


def as_signal(line: Found, timeline: Timeline, result: Result) -> Found:
    """Of a step whose wait a signal has ended."""
    ran = timeline.turns[result.turn].ran
    assert ran is not None, "it has run"
    began, name = _wait_of(timeline, result.turn)
    signals = [(at, each) for at, each in _signals(timeline, result.turn) if name in (None, each.name)]
    taken = [at for at, each in signals if RECEIVED + each.payload == ran.task.resume]
    if len(taken) > 1:
        taken = [_taken_of(timeline, taken, began, result.turn)]
    taken = taken or [at for at, _ in signals if at > began]  # the decisions of several were put together
    if not taken:
        return line.being("signal", "a signal that came before this recording begins")
    sent = dict(signals)
    senders = ", ".join([sent[at].by for at in taken if sent[at].by][:_SENDERS_MAX])
    text = f"signal {sent[taken[-1]].name}" + (f", sent by {senders}" if senders else "")
    return replace(line, came=timeline.turns[taken[-1]].first).being("signal", text)


def _signals(timeline: Timeline, until: int) -> Iterator[tuple[int, c.Signal]]:
    for at in range(until):
        move = timeline.turns[at].move
        if isinstance(move, Commanded) and isinstance(move.command, c.Signal):
            yield at, move.command


def _wait_of(timeline: Timeline, turn: int) -> tuple[int, str | None]:
    """The turn in which the step of this one began to wait, and the name that it waited for."""
    ended = _place_of(timeline.turns[turn])
    for at in range(turn - 1, -1, -1):
        ran = timeline.turns[at].ran
        wait = None if ran is None else ran.result.wait
        if wait is not None and wait.kind != BREAKPOINT and _place_of(timeline.turns[at]) == ended:
            return at, wait.name
    return 0, None


def _place_of(turn: Turn) -> tuple[str, tuple[int, ...]]:
    assert turn.ran is not None
    plan, task = turn.base.definition.plan, turn.ran.task
    return plan.step_ids[plan.segments[task.segment].steps[0]], task.path


def _taken_of(timeline: Timeline, equal: list[int], began: int, ended: int) -> int:
    """Which of several signals with the same name and payload the step has got."""
    step, path = _place_of(timeline.turns[ended])

    def has_it(turn: int) -> bool:
        program = timeline.turns[turn].base.definition.program
        if step not in program.plan.step_ids:
            return False
        segment = program.segment_of(program.plan.step_ids.index(step))
        scope = scope_at(timeline.after(turn), program, segment, path)
        attempt = scope.attempts.get(segment) if scope is not None else None
        return attempt is not None and attempt.resume is not None

    early = bisect_right(equal, began)
    if early and has_it(began):  # it was kept for the step: the oldest of those that were
        signal = dict(_signals(timeline, began))[equal[0]]
        kept = (timeline.after(began - 1).signals or {}).get(signal.name, []).count(signal.payload)
        return equal[max(early - max(kept, 1), 0)]
    return next((at for at in equal[early:] if has_it(at)), equal[-1])


def as_given(line: Found, timeline: Timeline, result: Result) -> Found | None:
    """Where the history says that a person has given this result."""
    turn, name = timeline.turns[result.turn], result.step + "".join(f"[{index}]" for index in result.path)
    for event in timeline.events[turn.first - 1 : turn.last]:
        if event.type == "execution_forked" and name in event.detail.get("given", ()):
            return line.being("given", f"given when this was forked from execution {timeline.record.origin}")
        if (event.step, event.path) != (result.step, result.path):
            continue
        if event.type == "dead_letter_resolved":
            return line.being("given", f"given to resolve dead letter {event.detail.get('dead_letter')}")
        if event.type == "step_skipped" and event.detail.get("given"):
            by = event.detail.get("by")
            return line.being(
                "given", f"given by {by}, who has skipped the step" if by else "given to skip the step"
            )
    return line.being("given", "given in place of the step's result") if result.how == "given" else None
