"""Who gets a place for a walled runner, and who gives one up, when there are too few. Pure.

A *lane* is the tasks that may share a runner. One that has none comes first; of those, that of the tenant with the
fewest places, then the one that has waited longest. It takes a free place, or that of an idle runner, or a busy one is
told to *leave* once it has had its turn: it gets nothing new, and ends with its last task. Nothing that runs is ended.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Hashable, Sequence
from dataclasses import dataclass, field
from typing import Final, Literal, NamedTuple

TIME_SLICE_S: Final = 2.0
"""A runner has its place so long, whoever waits: several times what its start costs."""

SlotState = Literal["kept", "idle", "busy", "leaving", "ending"]
"""`kept`: it is starting, or leaves for good: nothing is to be done with it."""


class SandboxSlot(NamedTuple):
    """A runner. `since`: when it became idle, or was told to leave; of a busy one when its turn began."""

    lane: Hashable
    tenant: str
    state: SlotState
    since: float


class SlotRequest(NamedTuple):
    """A lane wants a runner."""

    lane: Hashable
    tenant: str


@dataclass(slots=True)
class SlotChanges:
    """What to do; runners by their numbers among the places."""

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
    """`first`: lanes without a runner that takes tasks, longest wait first. `further`: those that have too few."""
    changes = SlotChanges()

    def in_state(state: SlotState) -> list[int]:
        found = [number for number, slot in enumerate(slots) if slot.state == state]
        return sorted(found, key=lambda number: slots[number].since)

    idle, leaving = in_state("idle"), in_state("leaving")
    draining_lanes = {slots[number].lane for number in leaving}
    waiting = list(first)
    if all(
        request.lane in draining_lanes for request in waiting
    ):  # those for whom they were to leave have their places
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
