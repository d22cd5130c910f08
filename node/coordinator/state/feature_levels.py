"""The feature level: which commands may be in the log, and which rules `apply` follows.

Replicas of different versions must make the same state of the same log. So nothing that an earlier version would not
know, or would do otherwise, is proposed before every member is said to know it: each node tells the highest level that
it speaks, and the leader raises the level of the cluster to the lowest of them (members that are down count as they
were seen last). The level is replicated and never falls: a version that does not speak it stops before it changes
anything. docs/adr/0011-versions-and-upgrades.md has the rules for those who add something.

Pure. The level grows by one with a release that needs it. New commands bring it by themselves (`Schema.level`); for new
fields and rules `LEVEL` is raised, and whoever uses them asks `Coordinator.cluster_level`.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final, NamedTuple

from node.coordinator.state.cluster.members import ClusterMember
from node.errors import Conflict, ThaiyyalError, Unavailable

LEVEL: Final = 20
"""The highest level that fields and rules need. 1: everything that release 0.1.0 knows. 2: new fields of commands and
rows, which say so where they are; until the cluster has it they keep their defaults. Values of new kinds, too: until
then they are written as 0.1.0 knows them (codec.for_older). 3: rules for loops that fail and go on, and for loops that
are longer than the history (run/loops.py, run/rounds.py, run/doubts.py). 4: executions that a row has started
(run/starters.py). 5: approvals that several decide, and calls that wait for somebody's agreement. 6: approvals that ask
with a form, remind and are handed on (run/asking.py), drafts and trials. 7: rules about steps, their names, linked
secrets and signed workflows; variables behind an error port (run/results.py). 8: classes of data and the rows of their
keys (key_rows.py); the failure of a loop is not that of the step behind it (run/failures.py). 9: segments of the audit
log and their readers. 10: labels of workflows, releases, executions that move to another version. 11: step packages,
connections and triggers. 12: GraphQL: many reads in one call, the feed of changes, trusted documents and tokens that
may run nothing else. 13: analytics: the journal says which node ran an attempt and how long it waited; goals, saved
queries, imported logs. 14: steps with `resources`; what attempts occupy and meter, how long nodes are up; quotas of
processors and memory, shares, prices and budgets. 15: executions are recorded (run/recording.py), and forked from any
event. 16: catalogues of templates; trials on samples (workflow/trials/sampled.py). 17: breakpoints
(run/breakpoints.py). 18: suggestions and their trials; attempts that read record a hash of their input. 19:
regions: their rows, drains and drills; steps that name one. 20: all formats and rules that version 0.23 adds."""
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
    """The cluster has a higher level than this version speaks. Nothing was changed."""

    code = "level_unknown"
    definite = True


class CommandUnknown(LevelUnknown):
    """The log has what this version cannot read: a level was passed over, or this is an older version than it looks."""

    code = "command_unknown"


class LevelSupport(NamedTuple):
    """Where a cluster could be. `held_back_by`: members that do not speak `highest`, by id."""

    reachable: int
    highest: int
    held_back_by: tuple[str, ...]


def level_support(members: Iterable[ClusterMember]) -> LevelSupport:
    """The level that all members speak, and the highest that one of them does; 1 without members."""
    levels = {member.id: member.level for member in members}
    highest = max(levels.values(), default=1)
    behind = tuple(sorted(id for id, level in levels.items() if level < highest))
    return LevelSupport(min(levels.values(), default=1), highest, behind)


def level_not_reached_error(level: int, members: Iterable[ClusterMember]) -> ThaiyyalError:
    """Why a command that this level brings is not proposed yet. Only what passes by itself is worth another try."""
    behind = sorted(f"{member.id} ({member.version})" for member in members if member.level < level)
    if not behind:
        return Unavailable(f"the cluster takes up feature level {level}; try again in a moment")
    names = ", ".join(behind[:5]) + (" …" if len(behind) > 5 else "")
    return Conflict(f"this needs feature level {level} of the cluster: upgrade {names} first")


def check_level_supported(level: int, own: int = LEVEL) -> None:
    """Raises LevelUnknown when a version that speaks up to `own` must not go on with a cluster of `level`."""
    if level > own:
        raise LevelUnknown(
            f"the cluster has feature level {level}, and this version speaks levels up to {own}: start the version "
            "that it was upgraded to, or a newer one, on this data directory; nothing in it was changed"
        )
