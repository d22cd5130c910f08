"""Finds steps whose `resources` exceed what any member could provide, even when idle. This module is pure.

This produces warnings and not errors, because a suitable node may still join. Members that are down, paused or draining
are included.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from difflib import get_close_matches
from typing import Final

from msgspec import Struct

from node.coordinator.state.cluster.members import ClusterMember
from node.language.messages import ControlPlan, Resources, ResourceSize, SegmentPlan
from node.language.policies.placement import describe_placement
from node.language.policies.policy import required_labels
from node.language.policies.resources import (
    CPU,
    MEMORY,
    PREEMPTIBLE,
    amount_text,
    amounts_of,
    fits,
    memory_text,
    size_text,
)

warnings_max: Final = 100


class MemberResources(Struct, frozen=True, array_like=True):
    """The queues, labels and resources of a member that runs steps."""

    queues: list[str] | None  # None means all queues.
    labels: dict[str, str]
    size: ResourceSize | None  # None if it has not reported yet.


def member_resources_of(members: Iterable[ClusterMember]) -> list[MemberResources]:
    """Return the resources of each member that runs steps, except those that went down before reporting them."""
    return [
        MemberResources(each.queues, each.labels, None if each.offer is None else each.offer.size)
        for each in members
        if each.slots > 0 and (each.up or each.offer is not None)
    ]


def find_oversized_steps(
    plan: ControlPlan, nodes: Sequence[MemberResources]
) -> Iterator[tuple[str, str, str]]:
    """Yield up to `warnings_max` warnings as (step id, path in its policy, message)."""
    count = 0
    for segment in plan.segments:
        if segment.policy is not None and segment.policy.resources is not None and count < warnings_max:
            step = plan.step_ids[segment.steps[-1]]
            if found := _why_oversized(segment, segment.policy.resources, nodes):
                count += 1
                yield step, found[0], f"step {step!r} {found[1]}"


def _why_oversized(
    segment: SegmentPlan, requested: Resources, nodes: Sequence[MemberResources]
) -> tuple[str, str] | None:
    assert segment.policy is not None
    queue, labels = segment.policy.queue or "default", required_labels(segment.policy.labels)
    matching = [
        node
        for node in nodes
        if (node.queues is None or queue in node.queues) and labels.items() <= node.labels.items()
    ]
    which = "" if len(matching) == len(nodes) > 0 else _node_filter_text(queue, labels)
    if segment.effect == "write" and PREEMPTIBLE not in labels.items():
        steady = [node for node in matching if PREEMPTIBLE not in node.labels.items()]
        which += " for writes (which avoid preemptible nodes)" if len(steady) < len(matching) else ""
        matching = steady
    sizes = [node.size for node in matching if node.size is not None]
    if len(sizes) < len(matching):
        return None
    if not sizes:
        return "resources", f"cannot run yet: there is no node{which}. The step waits until one joins"
    fitting = [size for size in sizes if fits(requested.size, size)]
    if not fitting:
        place, lacks = _describe_shortfall(requested.size, sizes, which)
        return place, f"{lacks}. The step waits until such a node joins"
    largest = max(size.memory for size in fitting)
    if requested.memory_max > largest and segment.effect != "write":
        return "resources.memory_max", (
            f"may grow to {memory_text(requested.memory_max)}; the largest node that can run it has "
            f"{memory_text(largest)}. An attempt that needs more waits until a larger node joins"
        )
    return None


def _node_filter_text(queue: str, labels: Mapping[str, str]) -> str:
    return f" of the queue {queue}{describe_placement(labels)[:206]}"


def _describe_shortfall(
    requested: ResourceSize, sizes: Sequence[ResourceSize], which: str
) -> tuple[str, str]:
    offered = [amounts_of(size) for size in sizes]
    for name, amount in amounts_of(requested).items():
        largest = max(each.get(name, 0) for each in offered)
        if amount <= largest:
            continue
        has = f"the largest node{which} has {amount_text(name, largest)}"
        if not largest and name not in (CPU, MEMORY):
            similar = get_close_matches(
                name, {other for each in offered for other in each} - {CPU, MEMORY}, 1
            )
            advice = (
                f"did you mean {similar[0]!r}?" if similar else f"start one with --resources {name}={amount}"
            )
            has = f"no node{which} has any ({advice})"
        return f"resources.{name}", f"needs {amount_text(name, amount)}; {has}"
    return "resources", f"needs {size_text(requested)}; no single node{which} has all of it"
