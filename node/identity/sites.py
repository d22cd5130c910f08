"""A node's site: its region, its witness flag and its preferred home region.

The site is encoded in reserved labels, which join requests, reports, gossip and member rows already carry. A node
without a region therefore sends nothing extra.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Mapping
from difflib import get_close_matches
from typing import Final, NamedTuple

from node.language.policies.regions import REGION, checked_region, regions_max

WITNESS: Final = "=witness"
HOME: Final = "=home"
_NAMES: Final = frozenset({REGION, WITNESS, HOME})

SITES_UNSUPPORTED: Final = (
    "the node has a region (--region), but this build does not include the regions feature"
)
"""The reason why a cluster without the regions feature refuses a node with a site."""

MAY_BE_CUT_OFF: Final = (
    "This region may only be cut off while the others are still running. A recovery would then create a "
    "second cluster, so check a node in another region first."
)
"""The warning that accompanies every suggestion to run `recover` on a node without a quorum."""


class Site(NamedTuple):
    """The region settings of a node, from the options of `start`."""

    region: str = ""  # "" if not set
    is_witness: bool = False  # votes, but runs no steps and does not stay leader
    home: str = ""  # preferred region for the leader; "" means the busiest one

    def labels(self) -> dict[str, str]:
        """Return the reserved labels that encode this site."""
        reserved = {REGION: self.region, WITNESS: "yes" if self.is_witness else "", HOME: self.home}
        return {name: value for name, value in reserved.items() if value}

    def to_document(self) -> dict[str, str | bool]:
        """Return the fields that are set, for use in a JSON document."""
        fields: dict[str, str | bool] = {"region": self.region, "witness": self.is_witness, "home": self.home}
        return {name: value for name, value in fields.items() if value}


NO_SITE: Final = Site()
"""The site of a node that has no region options."""


def site_of(labels: Mapping[str, str]) -> Site:
    """Decode a site from a node's labels. Invalid region names are ignored, because they come from another node."""
    if REGION not in labels:
        return NO_SITE
    return Site(
        _valid_region_or_empty(labels[REGION]),
        WITNESS in labels,
        _valid_region_or_empty(labels.get(HOME, "")),
    )


def has_site(labels: Mapping[str, str]) -> bool:
    """Return whether any of the labels encodes a part of a site, even an invalid one."""
    return not _NAMES.isdisjoint(labels)


def _valid_region_or_empty(name: str) -> str:
    try:
        return name and checked_region(name)
    except ValueError:
        return ""


def check_site(labels: Mapping[str, str], *, role: str, slots: int) -> None:
    """Raise `ValueError` if no valid options of `start` could produce these labels."""
    for name in (REGION, HOME):
        if name in labels:
            checked_region(labels[name])
    if REGION not in labels and (WITNESS in labels or HOME in labels):
        raise ValueError("a witness needs a region, and so does a node with a home region")
    if WITNESS in labels and (role != "voter" or slots):
        raise ValueError("a witness must have the voter role and no slots")


def describe_site_conflict(who: str, before: Site, now: Site) -> str:
    """Explain why a node cannot restart with a changed site and what to do, or return "" if it can.

    A node without a region may be given one.
    """
    rejoin_hint = (
        "run `thaiyyal-node cluster leave`, then join again with an empty --data-dir and a new token"
    )
    if before.region and now.region != before.region:
        where = f"in {now.region}" if now.region else "without a region"
        return (
            f"{who} belongs to region {before.region}, but was started {where}. A node cannot change its "
            f"region. Start it with --region {before.region}; to move it, {rejoin_hint}"
        )
    if before.is_witness and not now.is_witness:
        return (
            f"{who} is a witness and cannot change its role. Start it with --role witness; to run steps "
            f"there, {rejoin_hint}"
        )
    if now.is_witness and not before.is_witness:
        return (
            f"{who} is not a witness, and may hold keys that a witness must not have. Start it without --role "
            f"witness; to run a witness there, {rejoin_hint}"
        )
    return ""


def user_labels(labels: Mapping[str, str]) -> dict[str, str]:
    """Return the labels from `--labels`, without the reserved ones."""
    return {name: value for name, value in labels.items() if name not in _NAMES}


def regions_of(nodes: Iterable[Mapping[str, str]]) -> list[str]:
    """Return the sorted region names in these nodes' labels."""
    return sorted({site_of(labels).region for labels in nodes} - {""})[: regions_max + 1]


def no_such_region(region: str, known_regions: list[str]) -> tuple[str, str]:
    """Return the problem and the remedy for a region that has no nodes."""
    start = f"start a node with --region {shlex.quote(region[:80])}"
    if not known_regions:
        return f"there is no node in region {region[:80]}: the nodes of this cluster have no regions", start
    similar = get_close_matches(region[:80], known_regions, 1)
    return (
        f"there is no node in region {region[:80]}; the cluster's regions are {', '.join(known_regions)}",
        f"{start}, or correct the policy" + (f" (did you mean {similar[0]}?)" if similar else ""),
    )
