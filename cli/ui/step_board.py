"""Shows the steps of a running execution in a display that is redrawn in place."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from typing import Any, Final

from rich.console import Group
from rich.spinner import Spinner
from rich.table import Table
from rich.text import Text

from cli.ui.event_output import event_detail_text
from cli.ui.statuses import COLOURS, SYMBOLS
from cli.ui.text import duration_text
from thaiyyal.models import TERMINAL, Event

# The most steps on screen. A longer workflow shows its active steps first.
_shown_steps_max: Final = 24


class _LoopItemStates:
    """The state of a loop step for each item. Counts are updated incrementally, as there may be 100,000 items."""

    def __init__(self) -> None:
        self.states: dict[tuple[int, ...], str] = {}  # by loop path
        self.counts: Counter[str] = Counter()
        self.depth = 0

    def update(self, path: tuple[int, ...], state: str | None) -> None:
        self.depth = max(self.depth, len(path))
        if state is not None:
            before = self.states.get(path)
            if before is not None:
                self.counts[before] -= 1
            self.states[path] = state
            self.counts[state] += 1

    @property
    def settled(self) -> int:
        return sum([self.counts[name] for name in _SETTLED])


class StepBoard:
    """A live Rich display of an execution's steps. The caller feeds it events from any source."""

    def __init__(self, execution_id: str, steps: Sequence[tuple[str, str]]) -> None:
        from rich.progress import BarColumn, MofNCompleteColumn, Progress, TextColumn, TimeElapsedColumn

        self.execution_id = execution_id
        self.status = "queued"
        self._types = dict(steps)
        self._states: dict[str, str] = dict.fromkeys(self._types, "pending")
        self._notes: dict[str, str] = {}
        self._items: dict[str, _LoopItemStates] = {}  # For steps in loops.
        self._times: dict[str, tuple[str | None, str | None]] = {}
        self._progress = Progress(
            TextColumn("{task.description}"),
            BarColumn(bar_width=40),
            MofNCompleteColumn(),
            TimeElapsedColumn(),
        )
        self._bar = self._progress.add_task(f"execution {execution_id}", total=len(self._types) or None)

    def update(self, event: Event) -> None:
        """Update the display's state from an event."""
        kind = event.type
        if kind.startswith("execution_"):
            status = kind.removeprefix("execution_")
            self.status = {"accepted": "queued", "started": "running"}.get(status, status)
        elif event.step is not None and kind.startswith("compensation_"):
            self._notes[event.step] = kind.replace("_", " ")
        elif event.step is not None:
            self._update_step(event, event.step)
        if self.status in TERMINAL:
            self._progress.stop_task(self._bar)

    def _update_step(self, event: Event, step: str) -> None:
        state = "completed" if event.detail.get("resolved") else _STATE_AFTER.get(event.type)
        if event.path:
            self._update_item(event, step, state)
            return
        if state is not None:
            self._states[step] = state
        if event.type == "loop_progress":
            is_over = event.detail["done"] == event.detail["items"]
            self._states |= dict.fromkeys(event.detail["steps"], "completed" if is_over else "running")
        started, finished = self._times.get(step, (None, None))
        if event.type in ("step_scheduled", "step_started") and started is None:
            started = event.time
        elif state in _SETTLED:
            finished = event.time
            self._notes.pop(step, None)
        self._times[step] = (started, finished)
        text = event_detail_text(event)
        if text:
            self._notes[step] = text

    def _update_item(self, event: Event, step: str, state: str | None) -> None:
        """Update a step in a loop body for one item."""
        items = self._items.setdefault(step, _LoopItemStates())
        items.update(event.path, state)
        settled, failed, count = items.settled, items.counts["failed"], len(items.states)
        self._states[step] = "running" if settled < count else "failed" if failed else "completed"
        self._notes[step] = f"{settled} of {count} items" + (f", {failed} failed" if failed else "")
        started, _ = self._times.get(step, (event.time, None))
        self._times[step] = (started, event.time if settled == count else None)

    def _name(self, step: str) -> str:
        """Return the step's name, indented by its loop depth."""
        depth = self._items[step].depth if step in self._items else 0
        return "  " * (depth - 1) + "└ " + step if depth else step

    def __rich__(self) -> Group:
        settled = sum(1 for state in self._states.values() if state in _SETTLED)
        self._progress.update(self._bar, completed=settled, total=len(self._states) or None)
        table = Table(box=None, pad_edge=False, show_header=False)
        for step in self._shown():
            state = self._states[step]
            style = COLOURS.get(state, "")
            symbol: Any = Text(SYMBOLS.get(state, "·"), style=style)
            if state == "running":
                symbol = Spinner("dots", style=style)
            started, finished = self._times.get(step, (None, None))
            time = duration_text(started, finished) if started and (finished or state != "pending") else ""
            type_, note = self._types.get(step, ""), self._notes.get(step, "")
            table.add_row(
                symbol, self._name(step), Text(type_, style="bright_black"), Text(state, style=style), time,
                Text(note, style="bright_black"),
            )  # fmt: skip
        hidden = len(self._states) - len(self._shown())
        more = [Text(f"  … and {hidden} more", style="bright_black")] if hidden else []
        return Group(table, *more, self._progress)

    def _shown(self) -> list[str]:
        names = list(self._states)
        if len(names) <= _shown_steps_max:
            return names
        moving = [name for name in names if self._states[name] not in (*_SETTLED, "pending")]
        chosen = set(moving[:_shown_steps_max])
        for name in reversed([name for name in names if self._states[name] in _SETTLED]):
            if len(chosen) >= _shown_steps_max:
                break
            chosen.add(name)
        for name in names:
            if len(chosen) >= _shown_steps_max:
                break
            chosen.add(name)
        return [name for name in names if name in chosen]


_SETTLED = ("completed", "failed", "skipped", "cancelled", "outcome_unknown")
_STATE_AFTER = {
    "step_scheduled": "queued",
    "step_started": "running",
    "step_completed": "completed",
    "step_failed": "failed",
    "write_in_doubt": "outcome_unknown",
    "step_skipped": "skipped",
    "step_waiting": "waiting",
    "step_continued": "queued",
    "timer_fired": "running",
    "signal_received": "running",
    "update_accepted": "running",
    "attempt_failed": "queued",
    "step_dead_lettered": "waiting",
}
