"""Where a node stands. It tells that among its labels, which its join, its reports, gossip and its member's row carry
anyway: a node without a region says not a byte more, and to an earlier release these are labels like any other."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final, NamedTuple

from workflow.regions import REGION

WITNESS: Final = "=witness"
HOME: Final = "=home"
_NAMES: Final = frozenset({REGION, WITNESS, HOME})


class Site(NamedTuple):
    """As the options of `start` say it."""

    region: str = ""  # "": it names none
    is_witness: bool = False  # it has the role of a voter, runs nothing, and does not stay leader
    home: str = ""  # the region in which it wants the leader; "": where most work is

    def labels(self) -> dict[str, str]:
        """What is told beside the user's own."""
        told = {REGION: self.region, WITNESS: "yes" if self.is_witness else "", HOME: self.home}
        return {name: value for name, value in told.items() if value}


NOWHERE: Final = Site()
"""Of a node without any of these options."""


def site_of(labels: Mapping[str, str]) -> Site:
    """Of a member, a worker or a neighbour."""
    return Site(labels.get(REGION, ""), WITNESS in labels, labels.get(HOME, ""))


def own_labels(labels: Mapping[str, str]) -> dict[str, str]:
    """Those of `--labels`: what people are shown as labels."""
    return {name: value for name, value in labels.items() if name not in _NAMES}
