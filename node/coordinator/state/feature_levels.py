"""The cluster feature level, which determines the commands allowed in the log and the rules of `apply`.

Replicas of different versions must derive the same state from the same log. So a new command or behaviour is not used
until every member supports it. Each node reports the highest level that it supports, and the leader raises the
cluster's level to the lowest of these. Members that are down count with their last report.

The level is replicated and never decreases. A version that does not support it stops before changing anything.

A release that needs a new level increases it by one. New commands do so automatically (`Schema.level`). For new fields
and rules, raise `LEVEL` and check `State.level` before using them. Name the level in
node/schema/feature_levels.py. See docs/internals/adr/0011-versions-and-upgrades.md. This module is pure.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final, NamedTuple

from node.coordinator.state.cluster.members import ClusterMember
from node.errors import Conflict, ThaiyyalError, Unavailable
from node.schema.feature_levels import LEVEL_0_1, LEVEL_0_22

LEVEL: Final = 21
"""The highest feature level that any field or rule requires."""


class LevelUnknown(ThaiyyalError):
    """Raised when this version does not support the cluster's feature level. Nothing was changed."""

    code = "level_unknown"
    definite = True


class CommandUnknown(LevelUnknown):
    """Raised when this version cannot decode a log entry.

    Either a feature level check was skipped, or this version is older than it appears to be.
    """

    code = "command_unknown"


class LevelSupport(NamedTuple):
    """The feature levels that the members support. `held_back_by` has the ids of those below `highest`."""

    reachable: int
    highest: int
    held_back_by: tuple[str, ...]


def level_support(members: Iterable[ClusterMember]) -> LevelSupport:
    """Return the level that all members support and the highest that any supports. Both are 1 without members."""
    levels = {member.id: member.level for member in members}
    highest = max(levels.values(), default=LEVEL_0_1)
    behind = tuple(sorted(id for id, level in levels.items() if level < highest))
    return LevelSupport(min(levels.values(), default=LEVEL_0_1), highest, behind)


def level_not_reached_error(level: int, members: Iterable[ClusterMember]) -> ThaiyyalError:
    """Return the error for a command that needs a higher feature level than the cluster has.

    The error is retryable only if no member needs an upgrade.
    """
    behind = sorted(f"{member.id} ({member.version})" for member in members if member.level < level)
    if not behind:
        return Unavailable(f"the cluster is switching to feature level {level}; try again in a moment")
    names = ", ".join(behind[:5]) + (" …" if len(behind) > 5 else "")
    return Conflict(f"this needs feature level {level} of the cluster: upgrade {names} first")


def check_level_supported(level: int, own: int = LEVEL) -> None:
    """Raise `LevelUnknown` if the cluster's `level` was never released, or is above `own`, the highest supported."""
    if LEVEL_0_1 < level < LEVEL_0_22:
        raise LevelUnknown(
            f"the data has feature level {level}, which only development versions wrote: run release 0.23.0 on all "
            "nodes until `thaiyyal-node status` shows feature level 20, stop them, and then upgrade"
        )
    if level > own:
        raise LevelUnknown(
            f"the cluster has feature level {level}, and this version supports levels up to {own}: start the version "
            "that it was upgraded to, or a newer one, on this data directory; the directory was not changed"
        )
