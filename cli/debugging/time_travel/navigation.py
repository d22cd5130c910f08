"""Finds the event that a navigation command leads to, using the execution's history. Pure.

`events` is always the history from the first event to the last that can be shown.
"""

from __future__ import annotations

import difflib
from collections.abc import Sequence
from dataclasses import dataclass

from cli.debugging.time_travel.command_parser import DebugCommandError, StepTarget
from cli.debugging.time_travel.formatting import format_step
from cli.ui.text import abbreviate_list
from thaiyyal.client import Event


@dataclass(frozen=True, slots=True)
class DebuggerPosition:
    """The position after event `at` (None: the last event).

    `path` and `step` default to those of the event. `within` is the loop and round to which moves are confined.
    """

    execution: str
    at: int | None = None
    path: tuple[int, ...] | None = None
    step: str | None = None
    within: StepTarget | None = None


def events_of(events: Sequence[Event], step: StepTarget) -> list[Event]:
    """Return the events of a step in exactly this round."""
    return [event for event in events if event.step == step.step and event.path == step.path]


def events_within(events: Sequence[Event], round: StepTarget) -> list[Event]:
    """Return the events of a round and its nested rounds. The list is empty if the loop is summarized."""
    return [
        event for event in _events_during_loop(events, round) if event.path[: len(round.path)] == round.path
    ]


def last_progress(events: Sequence[Event], round: StepTarget) -> Event | None:
    """Return the last progress event of the round's loop, if that loop is summarized."""
    candidates = reversed(_events_during_loop(events, round))
    return next(
        (event for event in candidates if (event.type, event.path) == ("loop_progress", round.path[:-1])),
        None,
    )


def event_with_all_rounds(events: Sequence[Event], progress: Event) -> int:
    """Return an event at which all of a loop's rounds are visible, given its last progress event.

    A failed or running loop has continued past that event.
    """
    return progress.seq if progress.detail.get("done") == progress.detail.get("items") else events[-1].seq


def end_of_loop(events: Sequence[Event], round: StepTarget) -> Event | None:
    """Return the event that ended the round's loop, or None if it has not ended."""
    own = events_of(events, StepTarget(round.step, round.path[:-1]))
    return own[-1] if own and own[-1].type in ("step_completed", "step_failed") else None


def move_within_round(events: Sequence[Event], round: StepTarget, at: int, by: int) -> int:
    """Return the event up to `by` events away within a round. Raises `DebugCommandError` if already at its end."""
    seqs = [event.seq for event in events_within(events, round)]
    remaining = [seq for seq in seqs if seq > at] if by > 0 else [seq for seq in reversed(seqs) if seq < at]
    if not remaining:
        raise DebugCommandError(
            f"{format_step(round.step, round.path)} has no {'later' if by > 0 else 'earlier'} event: `out` leaves it"
        )
    return remaining[: abs(by)][-1]


def resolve_step(events: Sequence[Event], target: StepTarget, here: tuple[int, ...]) -> StepTarget:
    """Return the step with its full round path, preferring the round nearest to `here`, then the first.

    Raises `DebugCommandError` if the step is not in the history.
    """
    if events_of(events, literal := StepTarget(format_step(target.step, target.path))):
        return literal  # its id has brackets
    paths = sorted({event.path for event in events if event.step == target.step})
    fitting = [path for path in paths if path[: len(target.path)] == target.path]
    if fitting:
        return StepTarget(target.step, max(fitting, key=lambda path: _common_depth(path, here)))
    if loop_summary_event(events, target.step) is not None:
        return StepTarget(target.step, target.path or here or (0,))
    if paths:
        others = abbreviate_list(format_step(target.step, path) for path in paths)
        raise DebugCommandError(f"there is no {format_step(target.step, target.path)}, only {others}")
    suggestions = difflib.get_close_matches(target.step, steps_in(events), n=1)
    hint = f"did you mean {suggestions[0]}?" if suggestions else "`show` lists the steps"
    raise DebugCommandError(f"no step {target.step} has started in the recording: {hint}")


def loop_summary_event(events: Sequence[Event], step: str) -> Event | None:
    """Return the last progress event of a summarized loop that contains the step."""
    candidates = (event for event in reversed(events) if event.type == "loop_progress")
    return next((event for event in candidates if step in event.detail.get("steps", ())), None)


def steps_in(events: Sequence[Event]) -> list[str]:
    """Return the distinct steps in the events."""
    return list(dict.fromkeys(event.step for event in events if event.step is not None))


def is_loop(events: Sequence[Event], step: StepTarget) -> bool:
    """Return whether the step has started rounds. The rounds of an approval are its notifications."""
    return any(map(_opens_rounds, events_of(events, step)))


def enclosing_loop(events: Sequence[Event], path: tuple[int, ...], at: int) -> StepTarget:
    """Return the round `path` with the loop that started last before event `at`. Raises `DebugCommandError`."""
    for event in reversed(events[:at]):
        if event.path == path[:-1] and event.step is not None and _opens_rounds(event):
            return StepTarget(event.step, path)
    raise DebugCommandError(
        f"the history does not show which loop iteration {format_step('', path)} belongs to"
    )


def child_of(events: Sequence[Event], step: StepTarget, at: int) -> str | None:
    """Return the last child that the step had started by event `at`, or else the next one it starts."""
    started = [(event.seq, child) for event in events_of(events, step) if (child := _child(event))]
    earlier = [child for seq, child in started if seq <= at]
    return earlier[-1] if earlier else started[0][1] if started else None


def starter_of(events: Sequence[Event], child: str) -> Event | None:
    """Return the event at which a step started to wait for this child execution."""
    return next((event for event in events if _child(event) == child), None)


def _events_during_loop(events: Sequence[Event], round: StepTarget) -> Sequence[Event]:
    """Return all events from the start of the round's loop to its end."""
    own, end = events_of(events, StepTarget(round.step, round.path[:-1])), end_of_loop(events, round)
    return events[own[0].seq : None if end is None else end.seq] if own else ()


def _opens_rounds(event: Event) -> bool:
    return event.detail.get("waits_for") == "loop" or event.type.startswith("question_")


def _child(event: Event) -> str | None:
    kind, _, name = str(event.detail.get("waits_for", "")).partition(" ")
    return name if kind == "child" else None


def _common_depth(one: tuple[int, ...], other: tuple[int, ...]) -> int:
    """Return the length of the common prefix of two paths."""
    return sum(one[:depth] == other[:depth] for depth in range(1, min(len(one), len(other)) + 1))
