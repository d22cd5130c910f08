"""Explains, for `why`, why an attempt waits although there are workers with its queue and labels."""

from __future__ import annotations

import shlex
from collections.abc import Collection
from typing import NamedTuple

from node.coordinator.leader.scheduling.lanes import NON_PREEMPTIBLE_LABEL, LaneEntry
from node.coordinator.leader.scheduling.resource_allocator import ResourceAllocator, could_take
from node.coordinator.leader.scheduling.resource_quota import ResourceQuotas
from node.coordinator.leader.scheduling.worker_selection import Worker
from node.language.messages import ResourceSize
from node.language.policies.resources import CPU, MEMORY, amount_text, amounts_of, fits, size_text


class UnschedulableReason(NamedTuple):
    """The reason why an attempt cannot be scheduled. The fields are those of a `StepWaitReason`."""

    code: str
    text: str
    to_change: str
    detail: dict[str, object]


def why_unschedulable(
    entry: LaneEntry, workers: Collection[Worker], allocator: ResourceAllocator, quotas: ResourceQuotas
) -> UnschedulableReason | None:
    """Return the reason, or None if the attempt only waits for a slot or no live worker has its queue and labels."""
    lane = entry.lane
    queue, required = lane.key[:2]
    fitting = [worker for worker in workers if worker.slots and worker.accepts(queue, required)]
    capable = [worker for worker in fitting if lane.size is None or could_take(worker, lane)]
    if not capable:
        loose = tuple(each for each in required if each != NON_PREEMPTIBLE_LABEL)
        preemptible = sorted(
            worker.id
            for worker in workers
            if worker.slots
            and worker.accepts(queue, loose)
            and (lane.size is None or (worker.offer is not None and fits(lane.size, worker.offer.size)))
        )
        if preemptible:
            return _only_preemptible(preemptible)
        return _too_big(lane.size, fitting) if fitting and lane.size is not None else None
    if not quotas.admits(entry):
        return _above_quota(entry, quotas)
    if lane.size is None:
        return None
    return _no_capacity(entry, lane.size, capable, allocator)


def _only_preemptible(nodes: list[str]) -> UnschedulableReason:
    return UnschedulableReason(
        "only_preemptible",
        "it may write, and every live node that could run it is preemptible",
        'start a node without the label preemptible=true; or give the step "effect": "read" if it changes nothing, or '
        '"labels": {"preemptible": "true"} if it may be interrupted',
        {"nodes": nodes[:100]},
    )


def _too_big(size: ResourceSize, fitting: list[Worker]) -> UnschedulableReason:
    offers = [amounts_of(worker.offer.size) for worker in fitting if worker.offer is not None]
    largest = {name: max([offer.get(name, 0) for offer in offers], default=0) for name in amounts_of(size)}
    short = {name: amount for name, amount in amounts_of(size).items() if amount > largest[name]}
    if not offers:
        text = f"needs {size_text(size)}; no live node that could run it offers resources"
    elif short:
        needs = " and ".join(amount_text(name, amount) for name, amount in short.items())
        has = " and ".join(amount_text(name, largest[name]) for name in short)
        text = f"needs {needs}; the largest live node has {has}"
    else:
        text = f"needs {size_text(size)}; no single live node has all of these resources"
    counted = ",".join(f"{name}={amount}" for name, amount in size.counts if name in short)
    change = f"start a node {f'with --resources {counted}' if counted else 'with enough resources'}, or request less"
    return UnschedulableReason(
        "too_big",
        text,
        change,
        {"needs": _in_display_units(amounts_of(size)), "largest": _in_display_units(largest)},
    )


def _above_quota(entry: LaneEntry, quotas: ResourceQuotas) -> UnschedulableReason:
    assert entry.ready is not None, "it waits"
    tenant = entry.ready.execution.tenant
    use, used, limit = quotas.usage_of(entry.ready), quotas.used(tenant), quotas.limits[tenant]
    is_memory = limit.millicpu == float("inf") or use.memory + used.memory > limit.memory
    name, index = (MEMORY, 1) if is_memory else (CPU, 0)
    needs, has, quota = (amount_text(name, int(each[index])) for each in (use, used, limit))
    text = f"needs {needs}; the quota of {tenant} is {quota}"
    if use[index] <= limit[index] and used[index]:
        text += f", of which its steps are using {has}"
    if tenant in quotas.unknown_tenants:
        text += "; a new leader is still determining the current usage"
    elif use.plus(used).is_within(limit):
        text += "; the rest is reserved for a step that has waited longer"
    change = f"thaiyyal-node access quotas set {shlex.quote(tenant)} --{name} …"
    return UnschedulableReason("quota", text, change, {"tenant": tenant, "resource": name})


def _no_capacity(
    entry: LaneEntry, size: ResourceSize, capable: list[Worker], allocator: ResourceAllocator
) -> UnschedulableReason:
    reserved = sorted(worker.id for worker, each in allocator.reservations.items() if each.entry is entry)
    nodes = f"{len(capable)} nodes that are" if len(capable) > 1 else "one node that is"
    text = f"needs {size_text(size)}; other steps are using the capacity of the {nodes} large enough"
    if not any(worker.capacity for worker in capable):
        text = f"needs {size_text(size)}; every node that is large enough is draining, paused or disconnected"
    if reserved:
        text += f"; capacity is being reserved for it on {', '.join(reserved[:3])}"
    detail: dict[str, object] = {
        "needs": _in_display_units(amounts_of(size)),
        "nodes": len(capable),
        "kept": reserved[:100],
    }
    return UnschedulableReason("no_room", text, "add nodes, or request less", detail)


def _in_display_units(amounts: dict[str, int]) -> dict[str, float]:
    return {name: amount / 1000 if name == CPU else amount for name, amount in amounts.items()}
