"""Why an attempt waits although workers take its queue and have its labels, for `why`."""

from __future__ import annotations

import shlex
from collections.abc import Collection
from typing import NamedTuple

from node.coordinator.leader.bounds import Bounds
from node.coordinator.leader.lanes import STEADY, Waiting
from node.coordinator.leader.room import Rooms, could_take
from node.coordinator.leader.workers import Worker
from workflow.messages import Size
from workflow.resources import CPU, MEMORY, amount_text, amounts_of, fits, size_text


class Lack(NamedTuple):
    """As a `Reason` has them."""

    code: str
    text: str
    to_change: str
    detail: dict[str, object]


def lack_of(entry: Waiting, workers: Collection[Worker], rooms: Rooms, bounds: Bounds) -> Lack | None:
    """None: it waits for a slot, or no live worker has its queue and labels."""
    lane = entry.lane
    queue, required = lane.key[:2]
    fitting = [worker for worker in workers if worker.slots and worker.accepts(queue, required)]
    takers = [worker for worker in fitting if lane.size is None or could_take(worker, lane)]
    if not takers:
        loose = tuple(each for each in required if each != STEADY)
        spots = sorted(
            worker.id
            for worker in workers
            if worker.slots
            and worker.accepts(queue, loose)
            and (lane.size is None or (worker.offer is not None and fits(lane.size, worker.offer.size)))
        )
        if spots:
            return _only_preemptible(spots)
        return _too_big(lane.size, fitting) if fitting and lane.size is not None else None
    if not bounds.admits(entry):
        return _above_quota(entry, bounds)
    if lane.size is None:
        return None
    return _no_room(entry, lane.size, takers, rooms)


def _only_preemptible(nodes: list[str]) -> Lack:
    return Lack(
        "only_preemptible",
        "it may write, and every live node that would take it is pre-emptible",
        'start a node without the label preemptible=true; or give the step "effect": "read" if it changes nothing, '
        'or "labels": {"preemptible": "true"} if it may be cut off',
        {"nodes": nodes[:100]},
    )


def _too_big(size: Size, fitting: list[Worker]) -> Lack:
    offers = [amounts_of(worker.offer.size) for worker in fitting if worker.offer is not None]
    most = {name: max([offer.get(name, 0) for offer in offers], default=0) for name in amounts_of(size)}
    short = {name: amount for name, amount in amounts_of(size).items() if amount > most[name]}
    if not offers:
        text = f"needs {size_text(size)}; no live node that would take it offers resources"
    elif short:
        needs = " and ".join(amount_text(name, amount) for name, amount in short.items())
        has = " and ".join(amount_text(name, most[name]) for name in short)
        text = f"needs {needs}; the largest live node has {has}"
    else:
        text = f"needs {size_text(size)}; no live node has all of that together"
    counted = ",".join(f"{name}={amount}" for name, amount in size.counts if name in short)
    change = (
        f"start a node {f'with --resources {counted}' if counted else 'that has so much'}, or ask for less"
    )
    return Lack("too_big", text, change, {"needs": _shown(amounts_of(size)), "largest": _shown(most)})


def _above_quota(entry: Waiting, bounds: Bounds) -> Lack:
    assert entry.ready is not None, "it waits"
    tenant = entry.ready.execution.tenant
    use, used, most = bounds.use_of(entry.ready), bounds.used(tenant), bounds.most[tenant]
    is_memory = most.millicpu == float("inf") or use.memory + used.memory > most.memory
    name, place = (MEMORY, 1) if is_memory else (CPU, 0)
    needs, has, quota = (amount_text(name, int(each[place])) for each in (use, used, most))
    text = f"needs {needs}; the quota of {tenant} is {quota}"
    if use[place] <= most[place] and used[place]:
        text += f", of which its steps have {has}"
    if tenant in bounds.unknown:
        text += "; a new leader is finding out what of it is used"
    elif use.plus(used).is_within(most):
        text += "; the rest is kept for a step that has waited longer"
    change = f"thaiyyal-node access quota {shlex.quote(tenant)} --{name} …"
    return Lack("quota", text, change, {"tenant": tenant, "resource": name})


def _no_room(entry: Waiting, size: Size, takers: list[Worker], rooms: Rooms) -> Lack:
    kept = sorted(worker.id for worker, each in rooms.kept.items() if each.entry is entry)
    nodes = f"{len(takers)} nodes that have" if len(takers) > 1 else "one node that has"
    text = f"needs {size_text(size)}; on the {nodes} so much there is no room beside other steps"
    if not any(worker.capacity for worker in takers):
        text = f"needs {size_text(size)}; every node that has so much drains, is paused or is not linked"
    if kept:
        text += (
            f"; {', '.join(kept[:3])} {'fills' if len(kept) == 1 else 'fill'} up no further until there is"
        )
    detail: dict[str, object] = {"needs": _shown(amounts_of(size)), "nodes": len(takers), "kept": kept[:100]}
    return Lack("no_room", text, "more nodes, or ask for less", detail)


def _shown(amounts: dict[str, int]) -> dict[str, float]:
    return {name: amount / 1000 if name == CPU else amount for name, amount in amounts.items()}
