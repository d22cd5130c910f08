"""Moves the live executions of a tenant to another partition. See node/coordinator/state/row_movers.py."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from itertools import chain, islice
from operator import attrgetter
from typing import Final

from node.coordinator.state.executions.execution import Execution, decode_execution, encode_execution
from node.coordinator.state.executions.recordings import NEEDS_IMAGE
from node.coordinator.state.executions.scopes import scopes_of
from node.coordinator.state.row_movers import PAGE_KEYS, Arrival, Conversion, RowMover, Unwatch, watch_changes
from node.coordinator.state.state import State
from node.coordinator.state.tables import Columns

_REMOVED: Final = "moved"
"""The status that makes the next flush delete an execution's row. It is never stored."""


class ExecutionMover(RowMover[str, Execution]):
    """Moves executions by ID. Reading leaves a sleeping one asleep, and the target's next flush puts it to sleep."""

    def get(self, state: State, key: str) -> Execution | None:
        return state.executions.get(key)

    def owner(self, key: str, row: Execution) -> str:
        return row.tenant

    def pages(self, state: State, tenant: str) -> Iterator[list[str]]:
        """Yield the IDs. An execution that wakes during the scan may be missing, but `watch` reports it."""
        awake = [x.id for x in state.executions.awake.values() if x.tenant == tenant]
        sleeping = state.executions.sleeping.entries(lambda group: group.tenant == tenant)
        ids = chain(awake, (entry.id for entry in sleeping))
        while page := list(islice(ids, PAGE_KEYS)):
            yield page

    def watch(self, state: State, tenant: str, on_change: Callable[[str], None]) -> Unwatch:
        return watch_changes(state, "changed", lambda _, x: on_change(x.id) if x.tenant == tenant else None)

    def convert(self, row: Execution, conversion: Conversion) -> Execution:
        """Convert the numbers and the pending deadlines. The times of past events do not change."""
        x, time = decode_execution(encode_execution(row)), conversion.time
        x.number = conversion.number(x.number)
        if x.recording:
            x.recording, x.rules = conversion.number(x.recording), NEEDS_IMAGE
        x.deadline, x.gate_due = time(x.deadline), time(x.gate_due)
        if x.pending_start is not None:
            x.pending_start.start_at = time(x.pending_start.start_at)
        if x.stopwatch is not None:
            x.stopwatch.updated_us += round(conversion.clock_offset_s * 1e6)
        for scope in scopes_of(x):
            for attempt in scope.attempts.values():
                attempt.since, attempt.expires = time(attempt.since), time(attempt.expires)
                if not attempt.wall:
                    attempt.due = time(attempt.due)
                if attempt.asked is not None:
                    attempt.asked = conversion.times(attempt.asked, "until", "remind_at", "escalate_at")
        return x

    def encode(self, key: str, row: Execution) -> Columns:
        return (encode_execution(row),)

    def decode(self, columns: Columns) -> tuple[str, Execution]:
        x = decode_execution(columns[0])
        return x.id, x

    def numbers_of(self, row: Execution) -> Iterable[int]:
        return row.number, row.recording

    def plans_of(self, row: Execution) -> Iterable[bytes]:
        return (row.plan,)

    def payloads_of(self, state: State, row: Execution) -> Iterable[bytes]:
        return row.payloads or ()

    def store(self, state: State, key: str, row: Execution | None) -> None:
        if (old := state.executions.get(key)) is not None:
            state.before_change(old)
            state.remove_loaded(old)
            old.status = _REMOVED
        if row is not None:
            state.add_loaded(row)
            state.changed[row.number] = row

    def complete(self, state: State, arrival: Arrival) -> None:
        for trigger in [trigger for trigger in state.runs if trigger[1] == arrival.tenant]:
            state.runs[trigger] = oldest_first(state.runs[trigger])


def oldest_first(executions: dict[str, Execution]) -> dict[str, Execution]:
    """Return an index of executions in the order in which a restart would load them."""
    return {x.id: x for x in sorted(executions.values(), key=attrgetter("number"))}
