"""Which hosts start, and which make room for others. Pure.

Those that wait are served in order. An idle host makes room at once; a busy one that has had its turn gets no new work,
and ends with its last. That may take hours, so after a turn the next one is asked. Nothing that runs is ended, and a
host that reads triggers stays.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, Literal, NamedTuple

TIME_SLICE_S: Final = 2.0


class HostSlot(NamedTuple):
    """Of a host that has a process. `since`: it is idle, it was ready, or it is `finishing` its last work."""

    state: Literal["idle", "busy", "stays", "finishing", "leaving"]
    since: float


def choose_hosts_to_evict(slots: Sequence[HostSlot], *, waiting: int, idle_s: float, now: float) -> list[int]:
    """Which of these are to leave, for so many that find no place."""
    by_age = sorted(range(len(slots)), key=lambda at: slots[at].since)
    idle = [at for at in by_age if slots[at].state == "idle"]
    busy = [at for at in by_age if slots[at].state == "busy" and now - slots[at].since >= TIME_SLICE_S]
    needed = waiting - sum(each.state == "leaving" for each in slots)
    soon = sum(each.state == "finishing" and now - each.since < TIME_SLICE_S for each in slots)
    unused = sum(now - slots[at].since >= idle_s for at in idle)
    return [*idle[: max(needed, unused)], *busy[: max(needed - len(idle) - soon, 0)]]
