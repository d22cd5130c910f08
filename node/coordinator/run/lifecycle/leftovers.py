"""Records the work that the end of an execution leaves undone: unfinished tasks of its function, and unread signals."""

from __future__ import annotations

from collections import Counter
from typing import Final

from node.coordinator.run.transition import Transition
from node.coordinator.state.executions.execution import Execution
from node.coordinator.state.executions.journal import SIGNALS_UNREAD, TASK_CUT_OFF, operation_entry
from node.language.messages import Turn
from node.schema.feature_levels import LEVEL_0_24

_SIGNAL_NAMES_MAX: Final = 20  # Changing this changes a rule of `apply`.


def record_cut_offs(t: Transition, x: Execution, turn: Turn) -> None:
    """Add an event for each source line at which the end of the function has cancelled tasks."""
    if t.state.level < LEVEL_0_24:
        return
    x.journal += [
        operation_entry(t.now, TASK_CUT_OFF, location=location, call=step, signal_step=signal, count=count)
        for location, step, signal, count in turn.cut_offs
    ]


def record_unread_signals(t: Transition, x: Execution) -> None:
    """Add an event for each name of the signals that an ending execution has not read. A restart passes them on."""
    if t.state.level < LEVEL_0_24 or (x.saga is not None and x.saga.restarted_as):
        return
    counts = Counter({name: len(queue) for name, queue in (x.signals or {}).items()})
    # A function that returns has given back the signals that it has not looked at, so it has read the others.
    if x.calls is not None and x.status != "completed":
        counts.update(name for name, _ in x.calls.signals.values())
    x.journal += [
        operation_entry(t.now, SIGNALS_UNREAD, name=name, count=counts[name])
        for name in sorted(counts)[:_SIGNAL_NAMES_MAX]
    ]
