"""Where a node stands. It tells that among its labels, which its join, its reports, gossip and its member's row carry
anyway: a node without a region says not a byte more, and to an earlier release these are labels like any other."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final, NamedTuple

from node.language.policies.regions import REGION, checked_region

WITNESS: Final = "=witness"
HOME: Final = "=home"
_NAMES: Final = frozenset({REGION, WITNESS, HOME})

MAY_BE_CUT_OFF: Final = (
    "This region may only be cut off while the others go on, and a recovery would then make a second cluster: ask "
    "a node of another region first."
)
"""Said of a node without a majority, wherever `recover` is named."""


class Site(NamedTuple):
    """As the options of `start` say it."""

    region: str = ""  # "": it names none
    is_witness: bool = False  # it has the role of a voter, runs nothing, and does not stay leader
    home: str = ""  # the region in which it wants the leader; "": where most work is

    def labels(self) -> dict[str, str]:
        """What is told beside the user's own."""
        reserved = {REGION: self.region, WITNESS: "yes" if self.is_witness else "", HOME: self.home}
        return {name: value for name, value in reserved.items() if value}

    def to_document(self) -> dict[str, str | bool]:
        """As fields of a document: those that are set."""
        fields: dict[str, str | bool] = {"region": self.region, "witness": self.is_witness, "home": self.home}
        return {name: value for name, value in fields.items() if value}


NO_SITE: Final = Site()
"""Of a node without any of these options."""


def site_of(labels: Mapping[str, str]) -> Site:
    """Of a member, a worker or a neighbour. What is no name of a region counts as none: it is another node's word."""
    if REGION not in labels:
        return NO_SITE
    return Site(
        _valid_region_or_empty(labels[REGION]),
        WITNESS in labels,
        _valid_region_or_empty(labels.get(HOME, "")),
    )


def _valid_region_or_empty(name: str) -> str:
    try:
        return name and checked_region(name)
    except ValueError:
        return ""


def check_site(labels: Mapping[str, str], *, role: str, slots: int) -> None:
    """Raises ValueError for what no options of `start` stand for."""
    for name in (REGION, HOME):
        if name in labels:
            checked_region(labels[name])
    if REGION not in labels and (WITNESS in labels or HOME in labels):
        raise ValueError("a witness names its region, and so does a node that names a home")
    if WITNESS in labels and (role != "voter" or slots):
        raise ValueError("a witness has the role of a voter, and no slots")


def describe_site_conflict(who: str, before: Site, now: Site) -> str:
    """Why a node cannot come back so, and what to do; "" when it can. One without a region may get one."""
    rejoin_hint = "let it leave (`thaiyyal-node leave`), and join with an empty --data-dir and a new token"
    if before.region and now.region != before.region:
        where = f"in {now.region}" if now.region else "without a region"
        return (
            f"{who} stands in {before.region}, and is started {where}: the cluster counts on where its nodes stand. "
            f"Start it with --region {before.region}; to move it, {rejoin_hint}"
        )
    if before.is_witness and not now.is_witness:
        return f"{who} is a witness, and stays one. Start it with --role witness; to run steps there, {rejoin_hint}"
    if now.is_witness and not before.is_witness:
        return (
            f"{who} is no witness, and may hold keys that a witness must not. Start it without --role witness; to "
            f"have a witness there, {rejoin_hint}"
        )
    return ""


def user_labels(labels: Mapping[str, str]) -> dict[str, str]:
    """Those of `--labels`: what people are shown as labels."""
    return {name: value for name, value in labels.items() if name not in _NAMES}
