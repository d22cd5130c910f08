"""Which losses of a region the voters survive. Pure."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from typing import NamedTuple


class RegionVote(NamedTuple):
    """A voter."""

    region: str
    is_working: bool = True
    is_witness: bool = False


def fatal_regions(votes: Iterable[RegionVote]) -> list[str]:
    """Regions without which the working voters are no majority, or none of them could stay leader. []: the loss of any
    is survived."""
    votes = list(votes)
    working = Counter(vote.region for vote in votes if vote.is_working)
    leading = {vote.region for vote in votes if vote.is_working and not vote.is_witness}
    return sorted(
        region
        for region in {vote.region for vote in votes}
        if working.total() - working[region] <= len(votes) // 2 or not leading - {region}
    )
