"""Measures the *active time* of an execution: its duration without declared waits. Canary analysis uses it as latency.

The time runs unless everything that the execution has open is a declared wait. A step that waits for a child adds the
child's active time, and children that run in parallel overlap. All times are whole microseconds, so that the result
does not depend on how often the stopwatch was updated.
"""

from __future__ import annotations

from typing import Final

from node.coordinator.state.executions.deadletters import BY_POLICY
from node.coordinator.state.executions.execution import Execution, Gate, Stage, Stopwatch
from node.coordinator.state.executions.journal import EntryKind
from node.coordinator.state.executions.scopes import scopes_of
from node.coordinator.state.old_levels import level_19
from node.coordinator.state.state import State

DECLARED_STAGES: Final = frozenset({Stage.TIMER, Stage.SIGNAL, Stage.BREAKPOINT, Stage.CHILD})
"""Backoff, limits, circuit breakers and dead letters are not among these, because a worse version causes them."""
_DECLARED_GATES: Final = frozenset({Gate.TURN, Gate.AFTER, Gate.BUDGET, Gate.WINDOW, Gate.KEY, Gate.DELAY})


def active_s(state: State, x: Execution, now: float) -> float | None:
    """Return the active time of a running or ended execution, in seconds.

    Below feature level 20 this is the whole duration. From then on, it is None for an execution that started at an
    earlier level and has waited, because the length of its waits is unknown.
    """
    if x.stopwatch is not None:
        return active_us(state, x, now) / 1e6
    if (
        not level_19.applies(state)
        and not x.is_timed
        and any(entry.kind in (EntryKind.WAITING, EntryKind.OPERATION) for entry in x.journal)
    ):
        return None
    return (x.finished_at or now) - x.created_at


def active_us(state: State, x: Execution, now: float) -> int:
    """Return the active time, including that of the running children that the execution waits for."""
    longest = own_active_us(x, now)
    if x.stopwatch is not None and x.stopwatch.children:
        for scope in scopes_of(x):
            for attempt in scope.attempts.values():
                if attempt.stage == Stage.CHILD and (child := state.executions.get(attempt.name or "")):
                    longest = max(longest, parent_active_us(state, child, now))
    return longest


def parent_active_us(state: State, child: Execution, now: float) -> int:
    """Return the active time of the parent along the branch that waits for this child."""
    return child.parent.active_offset_us + active_us(state, child, now) if child.parent is not None else 0


def own_active_us(x: Execution, now: float) -> int:
    """Return the active time without the children that are still running."""
    watch, until = x.stopwatch, x.finished_at or now
    if watch is None:
        return _micros(until) - _micros(x.created_at)
    return watch.active_us + (0 if _is_waiting(x, watch) else max(_micros(until) - watch.updated_us, 0))


def update_stopwatch(x: Execution, now: float) -> Stopwatch | None:
    """Add the time since the last update. Call this before the execution changes, and when a declared wait starts."""
    if x.is_timed:
        active, watch = own_active_us(x, now), x.stopwatch or Stopwatch()
        # The replay process makes shallow copies of executions, so the stopwatch is replaced instead of modified.
        x.stopwatch = Stopwatch(active, _micros(now), watch.waits, watch.children)
    return x.stopwatch


def count_wait(x: Execution, stage: int, change: int, now: float) -> None:
    """Count a declared wait of a step that starts (`change` is 1) or ends (-1)."""
    if (watch := update_stopwatch(x, now)) is not None:
        watch.waits += change
        watch.children += change * (stage == Stage.CHILD)


def _is_waiting(x: Execution, watch: Stopwatch) -> bool:
    if x.active:
        return False
    is_paused = x.paused is not None and x.paused.by != BY_POLICY  # A policy pauses after a failure.
    return x.parked == watch.waits or is_paused or x.is_migrating or x.gate in _DECLARED_GATES


def _micros(time: float) -> int:
    return round(time * 1e6)
