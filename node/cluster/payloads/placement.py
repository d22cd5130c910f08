"""Where the copies of a payload are to be, and through which node a region fetches it. Pure."""

from __future__ import annotations

import hashlib
from collections import Counter
from collections.abc import Collection, Iterable, Mapping


def copies_outside(holders: Iterable[str], regions: Mapping[str, str]) -> int:
    """How many of them are left whichever region is lost. `regions`: of each voter."""
    counts = Counter(regions[holder] for holder in holders)
    return counts.total() - max(counts.values(), default=0)


def is_worth_waiting(holders: Collection[str], pending: Collection[str], regions: Mapping[str, str]) -> bool:
    """For more holders than a majority, of those that are `coming`.

    A majority has a copy outside of every region whose loss the voters survive. But a replacement takes votes away, one
    of up to six and two of seven, and it may be theirs that are that copy: so many more are waited for."""
    target = 1 if len(regions) <= 3 else max(2, len(regions) - 4)
    possible = copies_outside([*holders, *pending], regions)
    return copies_outside(holders, regions) < min(target, possible)


def relays_for(name: bytes, nodes: Iterable[str]) -> list[str]:
    """In the order in which they are to fetch this payload for their region: the same for all who ask, and nearly so
    while they know of different nodes."""
    return sorted(nodes, key=lambda node: hashlib.sha256(name + node.encode()).digest())
