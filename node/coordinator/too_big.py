"""Steps with `resources` that no member could take, however idle it were. Pure.

That is a warning and no refusal: the node may still come. Members that are down, paused or draining count.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from difflib import get_close_matches
from typing import Final

from msgspec import Struct

from node.coordinator.state.members import Member
from workflow.messages import ControlPlan, Resources, SegmentPlan, Size
from workflow.placing import where_text
from workflow.policy import required_labels
from workflow.resources import CPU, MEMORY, PREEMPTIBLE, amount_text, amounts_of, fits, memory_text, size_text

warnings_max: Final = 100


class Room(Struct, frozen=True, array_like=True):
    """Of a member that takes steps."""

    queues: list[str] | None  # None: all
    labels: dict[str, str]
    size: Size | None  # None: it has not told yet


def rooms_of(members: Iterable[Member]) -> list[Room]:
    """One for each member that takes steps, but for those that went down before they told what they have."""
    return [
        Room(each.queues, each.labels, None if each.offer is None else each.offer.size)
        for each in members
        if each.slots > 0 and (each.up or each.offer is not None)
    ]


def too_big(plan: ControlPlan, rooms: Sequence[Room]) -> Iterator[tuple[str, str, str]]:
    """(id of the step, place in its policy, what is wrong and what to do), at most `warnings_max`."""
    told = 0
    for segment in plan.segments:
        if segment.policy is not None and segment.policy.resources is not None and told < warnings_max:
            step = plan.step_ids[segment.steps[-1]]
            if found := _lack(segment, segment.policy.resources, rooms):
                told += 1
                yield step, found[0], f"step {step!r} {found[1]}"


def _lack(segment: SegmentPlan, asked: Resources, rooms: Sequence[Room]) -> tuple[str, str] | None:
    assert segment.policy is not None
    queue, labels = segment.policy.queue or "default", required_labels(segment.policy.labels)
    there = [
        room
        for room in rooms
        if (room.queues is None or queue in room.queues) and labels.items() <= room.labels.items()
    ]
    which = "" if len(there) == len(rooms) > 0 else _that_takes(queue, labels)
    if segment.effect == "write" and PREEMPTIBLE not in labels.items():
        steady = [room for room in there if PREEMPTIBLE not in room.labels.items()]
        which += " for writes (these keep off pre-emptible nodes)" if len(steady) < len(there) else ""
        there = steady
    sizes = [room.size for room in there if room.size is not None]
    if len(sizes) < len(there):
        return None
    if not sizes:
        return "resources", f"finds no node{which}. It waits until one comes"
    fitting = [size for size in sizes if fits(asked.size, size)]
    if not fitting:
        place, lacks = _beyond(asked.size, sizes, which)
        return place, f"{lacks}. It waits until such a node comes"
    most = max(size.memory for size in fitting)
    if asked.memory_max > most and segment.effect != "write":
        return "resources.memory_max", (
            f"may grow to {memory_text(asked.memory_max)}; the largest node that can take it has "
            f"{memory_text(most)}. An attempt that needs more waits until a larger one comes"
        )
    return None


def _that_takes(queue: str, labels: Mapping[str, str]) -> str:
    return f" of the queue {queue}{where_text(labels)[:206]}"


def _beyond(asked: Size, sizes: Sequence[Size], which: str) -> tuple[str, str]:
    offered = [amounts_of(size) for size in sizes]
    for name, amount in amounts_of(asked).items():
        most = max(each.get(name, 0) for each in offered)
        if amount <= most:
            continue
        has = f"the largest node{which} has {amount_text(name, most)}"
        if not most and name not in (CPU, MEMORY):
            near = get_close_matches(name, {other for each in offered for other in each} - {CPU, MEMORY}, 1)
            advice = f"did you mean {near[0]!r}?" if near else f"start one with --resources {name}={amount}"
            has = f"no node{which} has any ({advice})"
        return f"resources.{name}", f"needs {amount_text(name, amount)}; {has}"
    return "resources", f"needs {size_text(asked)}; no one node{which} has all of it"
