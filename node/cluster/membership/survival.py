"""A pure function that finds the regions whose loss would stop the cluster."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from typing import NamedTuple


class RegionVote(NamedTuple):
    """The region and health of one voter."""

    region: str
    is_working: bool = True
    is_witness: bool = False


def fatal_regions(votes: Iterable[RegionVote]) -> list[str]:
    """Return the regions whose loss would leave no working majority, or no voter that can lead."""
    votes = list(votes)
    working = Counter(vote.region for vote in votes if vote.is_working)
    leading = {vote.region for vote in votes if vote.is_working and not vote.is_witness}
    return sorted(
        region
        for region in {vote.region for vote in votes}
        if working.total() - working[region] <= len(votes) // 2 or not leading - {region}
    )
