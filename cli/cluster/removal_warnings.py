"""What it means for the loss of a region that a member goes: for `drain`, `leave` and `remove`."""

from __future__ import annotations

from collections.abc import Sequence

from cli.regions.output import name_text
from node.cluster.regions.survival import RegionVote, fatal_regions
from thaiyyal.api.cluster import Member


def is_regional_voter(member: Member | None) -> bool:
    """Is it a voter that stands in one?"""
    return member is not None and bool(member.region) and member.vote in ("leader", "voter")


def region_tolerance_warning(members: Sequence[Member], departing: Member) -> str:
    """A sentence, with a space after it; "": no fewer losses are survived without it."""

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
        f"Until its vote is placed anew, the cluster does not survive the loss of {worse}. " if worse else ""
    )
