"""What it means for the loss of a region that a member goes: for `drain`, `leave` and `remove`."""

from __future__ import annotations

from collections.abc import Sequence

from cli.region_lines import name_text
from node.cluster.survival import Vote, fatal_regions
from thaiyyal.cluster import Member


def holds_a_region(member: Member | None) -> bool:
    """Is it a voter that stands in one?"""
    return member is not None and bool(member.region) and member.vote in ("leader", "voter")


def cost_of_going(members: Sequence[Member], going: Member) -> str:
    """A sentence, with a space after it; "": no fewer losses are survived without it."""

    def fatal(without: str) -> set[str]:
        return set(
            fatal_regions(
                Vote(member.region, member.status in ("up", "deaf") and member.id != without, member.witness)
                for member in members
                if member.vote in ("leader", "voter")
            )
        )

    names = sorted(fatal(going.id) - fatal(""))
    worse = " or ".join(name_text(name) if name else "the unnamed region" for name in names)
    return (
        f"Until its vote is placed anew, the cluster does not survive the loss of {worse}. " if worse else ""
    )
