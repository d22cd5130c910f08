"""Decides which package hosts give up their slots for waiting ones. This module has no side effects.

Waiting hosts are served in order. An idle host is evicted immediately. A busy host that has used its time slice gets no
new work, and exits after its last call. That may take hours, so the next host is asked after another time slice.
Running calls are never interrupted, and hosts that read triggers are never evicted.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, Literal, NamedTuple

TIME_SLICE_S: Final = 2.0


class HostSlot(NamedTuple):
    """The state of a running host. `since` is when it became idle, became ready, or was asked to finish."""

    state: Literal["idle", "busy", "stays", "finishing", "leaving"]
    since: float


def choose_hosts_to_evict(slots: Sequence[HostSlot], *, waiting: int, idle_s: float, now: float) -> list[int]:
    """Return the indexes of the hosts to evict, for `waiting` others or for being idle for `idle_s`."""
    by_age = sorted(range(len(slots)), key=lambda at: slots[at].since)
    idle = [at for at in by_age if slots[at].state == "idle"]
    busy = [at for at in by_age if slots[at].state == "busy" and now - slots[at].since >= TIME_SLICE_S]
    needed = waiting - sum(each.state == "leaving" for each in slots)
    soon = sum(each.state == "finishing" and now - each.since < TIME_SLICE_S for each in slots)
    unused = sum(now - slots[at].since >= idle_s for at in idle)
    return [*idle[: max(needed, unused)], *busy[: max(needed - len(idle) - soon, 0)]]
