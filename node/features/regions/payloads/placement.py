"""Pure rules for spreading a payload's copies over regions, and for choosing a region's relay."""

from __future__ import annotations

import hashlib
from collections import Counter
from collections.abc import Collection, Iterable, Mapping


def copies_outside(holders: Iterable[str], regions: Mapping[str, str]) -> int:
    """Return the number of copies that survive the loss of any region. `regions` maps each voter to its region."""
    counts = Counter(regions[holder] for holder in holders)
    return counts.total() - max(counts.values(), default=0)


def is_worth_waiting(holders: Collection[str], pending: Collection[str], regions: Mapping[str, str]) -> bool:
    """Return whether to wait for `pending` voters although a majority already has the payload.

    A majority has a copy outside each region whose loss the cluster survives. However, replacing voters removes one
    voter from a cluster of up to six, or two from a cluster of seven, and those voters may hold that copy. That many
    extra copies are awaited.
    """
    target = 1 if len(regions) <= 3 else max(2, len(regions) - 4)
    possible = copies_outside([*holders, *pending], regions)
    return copies_outside(holders, regions) < min(target, possible)


def relays_for(name: bytes, nodes: Iterable[str]) -> list[str]:
    """Rank a region's nodes as relays for a payload, by rendezvous hashing.

    All nodes compute the same order, or nearly the same if they know different members.
    """
    return sorted(nodes, key=lambda node: hashlib.sha256(name + node.encode()).digest())
