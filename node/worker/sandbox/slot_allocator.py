"""Shares the limited slots for sandboxed runners between lanes. This module has no side effects.

A *lane* is a group of tasks that may share a runner. Lanes without a runner come first. Among them, the tenant with the
fewest slots wins, and then the longest wait. A lane takes a free slot, or else that of an idle runner. Failing that, a
busy runner that has used its time slice is told to *leave*: it gets no new tasks, and exits after its last one. Running
tasks are never interrupted.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Hashable, Sequence
from dataclasses import dataclass, field
from typing import Final, Literal, NamedTuple

TIME_SLICE_S: Final = 2.0
"""The time for which a busy runner keeps its slot even if others wait: several times its startup cost."""

SlotState = Literal["kept", "idle", "busy", "leaving", "ending"]
"""The state of a runner. `kept` means that it is starting or outdated, and must be left alone."""


class SandboxSlot(NamedTuple):
    """The state of one runner. `since` is when it became idle, was told to leave, or started its time slice."""

    lane: Hashable
    tenant: str
    state: SlotState
    since: float


class SlotRequest(NamedTuple):
    """A lane's request for a runner."""

    lane: Hashable
    tenant: str


@dataclass(slots=True)
class SlotChanges:
    """The actions that the allocator has chosen. Runners are identified by their index in `slots`."""

    start: list[Hashable] = field(default_factory=list)
    end: list[int] = field(default_factory=list)
    leave: list[int] = field(default_factory=list)
    stay: list[int] = field(default_factory=list)


def allocate_slots(
    slots: Sequence[SandboxSlot],
    *,
    first: Sequence[SlotRequest],
    further: Sequence[SlotRequest],
    slots_max: int,
    now: float,
) -> SlotChanges:
    """Decide which runners to start, stop, drain or retain.

    `first` has the lanes without an active runner, longest wait first. `further` has the lanes with too few runners.
    """
    changes = SlotChanges()

    def in_state(state: SlotState) -> list[int]:
        found = [number for number, slot in enumerate(slots) if slot.state == state]
        return sorted(found, key=lambda number: slots[number].since)

    idle, leaving = in_state("idle"), in_state("leaving")
    draining_lanes = {slots[number].lane for number in leaving}
    waiting = list(first)
    # The lanes that they were leaving for have been served.
    if all(request.lane in draining_lanes for request in waiting):
        changes.stay, leaving, waiting = leaving, [], []
    free, coming = slots_max - len(slots), len(in_state("ending"))
    promised = sum(now - slots[number].since < TIME_SLICE_S for number in leaving)  # the others may take long
    preemptible = [number for number in in_state("busy") if now - slots[number].since >= TIME_SLICE_S]
    slots_by_tenant = Counter(slot.tenant for slot in slots if slot.state not in ("ending", "leaving"))
    while waiting and (free > 0 or coming or idle or promised or preemptible):
        request = min(waiting, key=lambda request: slots_by_tenant[request.tenant])
        waiting.remove(request)
        if free > 0:
            free -= 1
            changes.start.append(request.lane)
        elif coming:
            coming -= 1
        elif idle:
            changes.end.append(idle.pop(0))
            slots_by_tenant[slots[changes.end[-1]].tenant] -= 1
        elif promised:
            promised -= 1
        else:
            number = max(preemptible, key=lambda number: slots_by_tenant[slots[number].tenant])
            if slots_by_tenant[slots[number].tenant] < slots_by_tenant[request.tenant]:
                break
            preemptible.remove(number)
            changes.leave.append(number)
            slots_by_tenant[slots[number].tenant] -= 1
        slots_by_tenant[request.tenant] += 1
    for request in sorted(further, key=lambda request: slots_by_tenant[request.tenant]):
        if free > 0:
            free -= 1
            changes.start.append(request.lane)
        elif coming:
            coming -= 1
        elif idle and now - slots[idle[0]].since >= TIME_SLICE_S:
            changes.end.append(idle.pop(0))
    return changes
