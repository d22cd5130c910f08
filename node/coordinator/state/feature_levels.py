"""The cluster feature level, which determines the commands allowed in the log and the rules of `apply`.

Replicas of different versions must derive the same state from the same log. So a new command or behaviour is not used
until every member supports it. Each node reports the highest level that it supports, and the leader raises the
cluster's level to the lowest of these. Members that are down count with their last report.

The level is replicated and never decreases. A version that does not support it stops before changing anything.

A release that needs a new level increases it by one. New commands do so automatically (`Schema.level`). For new fields
and rules, raise `LEVEL` and check `Coordinator.cluster_level` before using them. See
docs/adr/0011-versions-and-upgrades.md. This module is pure.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final, NamedTuple

from node.coordinator.state.cluster.members import ClusterMember
from node.errors import Conflict, ThaiyyalError, Unavailable

LEVEL: Final = 20
"""The highest feature level that any field or rule requires. Each level adds the following:

- 1: Everything in release 0.1.0.
- 2: New fields of commands and rows (noted at each field), and new kinds of values. Below this level, the fields keep
  their defaults and values use the 0.1.0 format (`codec.for_older`).
- 3: Loops that continue after a failure, and loops that are longer than the history.
- 4: Executions started by triggers.
- 5: Approvals with several approvers, and change requests.
- 6: Approval forms, reminders and delegation. Drafts and test runs.
- 7: Step policies, workload identity, linked secrets and signed workflows. Variables downstream of an error port.
- 8: Data classes and key rows. A loop's failure is not attributed to the step after it.
- 9: Audit log segments and their readers.
- 10: Workflow labels, canary releases, and migration of executions to another version.
- 11: Step packages, connections, and the triggers of packages.
- 12: GraphQL: batched reads, the change feed, trusted documents, and tokens restricted to those.
- 13: Analytics: each attempt's node and waits in the journal, SLOs, saved queries and imported logs.
- 14: Steps with `resources`, occupied and metered usage, node uptime, CPU and memory quotas, shares, prices and
  budgets.
- 15: Recordings of executions, and forks from any event.
- 16: Template catalogues, and test runs on sample data.
- 17: Breakpoints.
- 18: Optimizer suggestions and experiments. Read attempts record a hash of their input.
- 19: Regions, their drains and drills, and steps that name a region.
- 20: All formats and rules that version 0.23 adds.
"""
GRAPHQL_LEVEL: Final = 12
ANALYTICS_LEVEL: Final = 13
COST_LEVEL: Final = 14
RECORDING_LEVEL: Final = 15
TEMPLATES_LEVEL: Final = 16
BREAKPOINTS_LEVEL: Final = 17
OPTIMIZING_LEVEL: Final = 18
REGIONS_LEVEL: Final = 19
LEVEL_0_23: Final = 20


class LevelUnknown(ThaiyyalError):
    """Raised when the cluster's feature level is higher than this version supports. Nothing was changed."""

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
    highest = max(levels.values(), default=1)
    behind = tuple(sorted(id for id, level in levels.items() if level < highest))
    return LevelSupport(min(levels.values(), default=1), highest, behind)


def level_not_reached_error(level: int, members: Iterable[ClusterMember]) -> ThaiyyalError:
    """Return the error for a command that needs a higher feature level than the cluster has.

    The error is retryable only if no member needs an upgrade.
    """
    behind = sorted(f"{member.id} ({member.version})" for member in members if member.level < level)
    if not behind:
        return Unavailable(f"the cluster takes up feature level {level}; try again in a moment")
    names = ", ".join(behind[:5]) + (" …" if len(behind) > 5 else "")
    return Conflict(f"this needs feature level {level} of the cluster: upgrade {names} first")


def check_level_supported(level: int, own: int = LEVEL) -> None:
    """Raise `LevelUnknown` if the cluster's `level` is above `own`, the highest that this version supports."""
    if level > own:
        raise LevelUnknown(
            f"the cluster has feature level {level}, and this version speaks levels up to {own}: start the version "
            "that it was upgraded to, or a newer one, on this data directory; nothing in it was changed"
        )
