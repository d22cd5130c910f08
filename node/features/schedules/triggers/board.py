"""What only the leader knows of triggers, and no next one: who may read, who does, and what they report."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final, NamedTuple
from weakref import WeakKeyDictionary

from node.coordinator.leader.lanes import PACKAGE, WALLS, Labels
from node.coordinator.leader.scheduler import labels_of
from node.features.schedules.rows import Key
from node.features.schedules.triggers.rows import Trigger
from node.features.schedules.triggers.wire import Duty, Failure, Report
from node.sites import site_of

if TYPE_CHECKING:
    from node.cluster.facts import CallFace
    from node.coordinator.coordinator import Coordinator


@dataclass(slots=True)
class Board:
    """Written by the office, read by questions."""

    calls: CallFace | None = None
    holders: dict[Duty, str] = field(default_factory=dict)
    reports: dict[Duty, Report] = field(default_factory=dict)
    failures: dict[Key, Failure] = field(default_factory=dict)


_boards: Final[WeakKeyDictionary[Coordinator, Board]] = WeakKeyDictionary()


def board_of(leader: Coordinator) -> Board:
    """Empty while it does not lead."""
    if leader not in _boards:
        _boards[leader] = Board()
    return _boards[leader]


class Needs(NamedTuple):
    """Of a node that is to read a trigger."""

    tenant: str
    pin: str
    queue: str
    required: Labels
    preferred: Labels


def needs_of(tenant: str, trigger: Trigger) -> Needs:
    """As of a task."""
    return Needs(tenant, trigger.pin, trigger.queue, *labels_of(trigger.labels))


def nodes_for(leader: Coordinator, needs: Needs) -> tuple[str, ...]:
    """Those that fit best now."""
    if needs.queue in leader.state.paused_queues:
        return ()
    required = (*needs.required, (PACKAGE, needs.pin), *([WALLS] if _is_walled(leader, needs) else []))
    likings = {
        id: worker.liking(needs.preferred)
        for id, worker in leader.leader.scheduler.workers.items()
        if worker.capacity and worker.accepts(needs.queue, required)
    }
    best = max(likings.values(), default=0)
    return tuple(sorted(id for id, liking in likings.items() if liking == best))


def why_no_node(leader: Coordinator, needs: Needs) -> str:
    """Where `nodes_for` has none."""
    if needs.queue in leader.state.paused_queues:
        return f"its queue {needs.queue!r} is paused"
    texts = []
    for id, worker in sorted(leader.leader.scheduler.workers.items()):
        if site_of(worker.labels).is_witness or not worker.accepts(needs.queue, needs.required):
            continue
        if why := worker.why_lacks(needs.pin):
            texts.append(f"{id} lacks {needs.pin}: {why}")
        elif _is_walled(leader, needs) and not worker.has_walls:
            texts.append(f"{id} has no walls, which `connect` rules need: {worker.why_no_walls}")
        elif worker.is_drained:
            texts.append(f"{id} stands in region {worker.region}, which is drained")
        else:
            texts.append(f"{id} is paused, drains or does not answer")
    labels = "".join(f" and has the label {name}={value}" for name, value in needs.required)
    return "; ".join(texts[:3]) or f"no node takes the queue {needs.queue!r}{labels}"


def _is_walled(leader: Coordinator, needs: Needs) -> bool:
    return leader.leader.dispatching.ruled.has_walls(leader.state.rights, needs.tenant)
