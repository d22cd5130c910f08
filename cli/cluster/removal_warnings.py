"""Warns in `drain`, `leave` and `remove` if the cluster would no longer survive the loss of a region."""

from __future__ import annotations

from collections.abc import Sequence

from cli.regions.output import name_text
from node.cluster.membership.survival import RegionVote, fatal_regions
from thaiyyal.api.cluster import Member


def is_regional_voter(member: Member | None) -> bool:
    """Return whether the member is a voter that has a region."""
    return member is not None and bool(member.region) and member.vote in ("leader", "voter")


def region_tolerance_warning(members: Sequence[Member], departing: Member) -> str:
    """Return a warning with a trailing space, or "" if the departure does not reduce region fault tolerance."""

    def fatal(without: str) -> set[str]:
        return set(
            fatal_regions(
                RegionVote(
                    member.region, member.status in ("up", "deaf") and member.id != without, member.witness
                )
                for member in members
                if member.vote in ("leader", "voter")
            )
        )

    names = sorted(fatal(departing.id) - fatal(""))
    worse = " or ".join(name_text(name) if name else "the unnamed region" for name in names)
    return (
        f"Until another node takes over its vote, the cluster does not survive the loss of {worse}. "
        if worse
        else ""
    )
