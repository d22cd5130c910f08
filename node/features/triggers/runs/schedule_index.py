"""Indexes the rows of all schedules."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import cast

import msgspec

from node.coordinator.state.state import State
from node.coordinator.state.tables import PackedRows
from node.features.triggers.rows import NAME, Key, Schedule


class ScheduleIndex(PackedRows[Key, Schedule]):
    """The rows of all schedules, indexed by tenant, event type and `after` dependency."""

    __slots__ = ("_dependents", "_events", "_names")

    decoder = msgspec.msgpack.Decoder(Schedule)

    def __init__(self) -> None:
        super().__init__()
        self._dependents: dict[Key, dict[str, None]] = {}  # schedule -> names of its dependents
        self._events: dict[Key, dict[str, None]] = {}  # (tenant, event type) -> schedule names
        self._names: dict[str, dict[str, None]] = {}  # tenant -> schedule names

    def __setitem__(self, key: Key, schedule: Schedule) -> None:
        self._remove_from_indexes(key)
        self._add_to_indexes(key, schedule)
        super().__setitem__(key, schedule)

    def __delitem__(self, key: Key) -> None:
        self._remove_from_indexes(key)
        super().__delitem__(key)

    def load(self, rows: Iterable[tuple[Key, Schedule]]) -> None:
        super().load(rows)
        for key, schedule in self.items():
            self._add_to_indexes(key, schedule)

    def _add_to_indexes(self, key: Key, schedule: Schedule) -> None:
        self._names.setdefault(key[0], {})[key[1]] = None
        for name in schedule.after:
            self._dependents.setdefault((key[0], name), {})[key[1]] = None
        if schedule.event:
            self._events.setdefault((key[0], schedule.event), {})[key[1]] = None

    def _remove_from_indexes(self, key: Key) -> None:
        known = self.get(key)
        if known is None:
            return
        del self._names[key[0]][key[1]]
        if not self._names[key[0]]:
            del self._names[key[0]]
        for name in known.after:
            del self._dependents[key[0], name][key[1]]
            if not self._dependents[key[0], name]:
                del self._dependents[key[0], name]
        if known.event:
            del self._events[key[0], known.event][key[1]]
            if not self._events[key[0], known.event]:
                del self._events[key[0], known.event]

    def names(self, tenant: str) -> Collection[str]:
        """Return the names of a tenant's schedules, in no particular order."""
        return self._names.get(tenant, {})

    def dependents(self, key: Key) -> list[str]:
        """Return the names of the schedules that list this one in `after`."""
        return sorted(self._dependents.get(key, ()))

    def started_by(self, tenant: str, event: str) -> list[str]:
        """Return the names of the schedules that events of this type start."""
        return sorted(self._events.get((tenant, event), ()))

    def find_cycle(self, key: Key, after: Iterable[str]) -> list[str]:
        """Return the dependency cycle that giving the schedule this `after` list would create, or [] if none."""
        tenant, name = key
        dependent = dict.fromkeys(after, name)  # visited schedule -> one of its dependents
        found = list(dependent)
        while found:
            at = found.pop()
            if at == name:
                path = [name, dependent[name]]
                while path[-1] != name:
                    path.append(dependent[path[-1]])
                return path[::-1]
            known = self.get((tenant, at))
            for other in known.after if known is not None else ():
                if other not in dependent:
                    dependent[other] = at
                    found.append(other)
        return []

    def check_invariants(self) -> None:
        rebuilt = ScheduleIndex()
        rebuilt.load(self.items())
        assert (rebuilt._names, rebuilt._dependents) == (self._names, self._dependents)
        assert rebuilt._events == self._events


def schedules_of(state: State) -> ScheduleIndex:
    """Return the rows of `SCHEDULES`, for the modules that its definition imports."""
    return cast(ScheduleIndex, state.more[NAME])
