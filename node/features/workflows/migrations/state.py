"""The replicated tables and commands of migrations.

A tenant row says which executions move to which version. One row in each slice has the progress and the paused
executions. The current leader drives the migration, and resumes those executions when it ends (`background.py`).
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Annotated, Final
from zlib import crc32

from msgspec import Struct
from msgspec.structs import replace

from node.coordinator.run.interventions.operation_rules import remember_operation
from node.coordinator.run.transition import Transition
from node.coordinator.state.commands import AuditDescription, Command, InternalCommand
from node.coordinator.state.executions.execution import Execution, Stage
from node.coordinator.state.executions.scopes import scopes_of
from node.coordinator.state.refusal import Refusal
from node.coordinator.state.row_movers import Conversion, RowMover
from node.coordinator.state.state import State
from node.coordinator.state.tables import SLICES, Rows, Table
from node.coordinator.state.timers import ROW_TIMER, TimerKey, TimerSet
from node.features.workflows.migrations.compatibility import MigrationFit
from node.features.workflows.migrations.execution_move import (
    move_execution,
    pause_for_migration,
    pending_version,
    resume_after_migration,
)
from node.features.workflows.migrations.function_replay import ReplayedCalls, is_replayed
from node.features.workflows.migrations.inputs import MigratedInputs, check_defaults_visible
from node.features.workflows.migrations.reasons import CannotMigrate, MigrationFinding
from node.features.workflows.migrations.restart_moves import (
    mark_for_restart,
    move_successor,
    plan_of,
    refuse_successor,
)
from node.features.workflows.migrations.version_diff import MigrationDiff, VersionPair
from node.schema.feature_levels import LEVEL_0_24
from node.schema.json_fields import Count, Doc, Flattened, schema_name

migration_held_max: Final = 100
"""The most executions that a migration pauses at once. The others keep running until their turn."""
migrations_running_max: Final = 10
"""The most running migrations of a tenant. Each workflow may have one. Further ones are refused."""
migrations_retained_max: Final = 100
"""The most stored migrations of a tenant. Above it, the oldest finished one is deleted."""
migration_groups_max: Final = 100
"""The most distinct findings that a migration counts. Further ones share one group."""
SAMPLE_SIZE: Final = 5
RUNNING, COMPLETED, STOPPED, DRY_RUN = "running", "completed", "stopped", "dry_run"
MigrationKey = tuple[str, str]  # (tenant, id)


@schema_name("MigrationGroup")
class MigrationFindingGroup(Struct, array_like=True):
    """The number of executions with the same finding, and the first few of their IDs."""

    finding: Flattened[MigrationFinding]
    count: Count
    executions: Annotated[list[str], Doc("The first five executions in the group.")]


class MigrationCounts(Struct, array_like=True):
    """The outcomes of the executions that have been processed."""

    moved: int = 0
    ended: int = 0
    refusals: list[MigrationFindingGroup] = []
    effects: list[MigrationFindingGroup] = []

    @property
    def refused(self) -> int:
        return sum([group.count for group in self.refusals])


class MigrationProgress(Struct, array_like=True):
    """A migration's progress in one slice. The row belongs to that slice.

    Executions are processed in order of their numbers. Those above `after` are still pending.
    """

    counted: MigrationCounts
    after: int = 0
    held: dict[str, float] = {}  # The deadline of each paused execution.


class Migration(Struct, array_like=True, kw_only=True, frozen=True):
    """A migration of executions whose numbers are at most `up_to`. The row belongs to the tenant."""

    id: str
    workflow_id: str
    from_version: int | None
    to_version: int
    executions: list[str] | None  # None means all executions of `from_version`.
    resend_unknown: bool
    wait_s: float
    by: str
    reason: str
    up_to: int
    total: int = 0
    status: str = RUNNING
    started_at: float = 0.0
    ended_at: float = 0.0
    outcome: str = ""  # If set while running, the leader must end it for this reason.
    counted: MigrationCounts | None = None  # The totals of all slices, set at the end.
    restart_to: str = ""  # If set, executions are only marked to restart on this version or label.
    paused: bool = False  # It selects only the executions that a bug or a differing replay has paused.

    def selects(self, version: int | None) -> bool:
        """Return whether the executions of a version are processed.

        Those on the target version are marked only on request, which is how a user replaces an earlier mark. Paused
        ones are refused, so that the user hears of them.
        """
        if self.from_version is not None:
            return version == self.from_version
        return (
            version != self.to_version
            or self.paused
            or (bool(self.restart_to) and self.executions is not None)
        )


class MigrationRows(Rows[MigrationKey, Migration]):
    """The migrations of all tenants."""

    __slots__ = ()

    def reset_after_recovery(self, now: float) -> None:
        """Mark the running migrations to be stopped, after a restore or recovery.

        Since the backup, their dead letters may have run, or a user may have stopped them.
        """
        for key in sorted([key for key, row in self.items() if row.status == RUNNING]):
            self[key] = replace(self[key], outcome="the cluster was restored or recovered: migrate again")


class _MigrationMover(RowMover[MigrationKey, Migration]):
    def convert(self, row: Migration, conversion: Conversion) -> Migration:
        return replace(row, up_to=conversion.number(row.up_to))


class _ProgressMover(RowMover[tuple[str, str, int], MigrationProgress]):
    def convert(self, row: MigrationProgress, conversion: Conversion) -> MigrationProgress:
        held = {id: conversion.time(deadline) for id, deadline in row.held.items()}
        return replace(row, after=conversion.number(row.after), held=held)


MIGRATIONS: Final = Table(
    "migrations",
    "tenant TEXT, id TEXT, row BLOB",
    MigrationRows,
    home="tenant",
    is_big=True,
    mover=_MigrationMover(),
)
PROGRESS: Final = Table(
    "migration_progress",
    "tenant TEXT, id TEXT, slice INTEGER, row BLOB",
    Rows[tuple[str, str, int], MigrationProgress],
    home="slice",
    is_big=True,
    mover=_ProgressMover(),
)


def slice_of(execution_id: str) -> int:
    """Return the slice of an execution, computed as for the counts of a release."""
    return crc32(execution_id.encode()) % SLICES


def progress_of(state: State, key: MigrationKey) -> dict[int, MigrationProgress]:
    """Return the migration's progress in each slice where it has started."""
    rows = PROGRESS.of(state)
    return {at: rows[*key, at] for at in range(SLICES) if (*key, at) in rows}


def paused_by(state: State, key: MigrationKey) -> dict[str, float]:
    """Return the deadline of each execution that the migration has paused."""
    return {id: until for each in progress_of(state, key).values() for id, until in each.held.items()}


def total_counts(state: State, key: MigrationKey) -> MigrationCounts:
    """Return the counts of a running migration, summed over all slices."""
    total = MigrationCounts()
    for each in progress_of(state, key).values():
        total.moved += each.counted.moved
        total.ended += each.counted.ended
        for groups, more in ((total.refusals, each.counted.refusals), (total.effects, each.counted.effects)):
            for group in more:
                _add(groups, group.finding, group.count, group.executions)
    return total


def count_finding(groups: list[MigrationFindingGroup], finding: MigrationFinding, execution_id: str) -> None:
    """Add an execution to the group for its finding."""
    _add(groups, finding, 1, [execution_id])


def _add(
    groups: list[MigrationFindingGroup], finding: MigrationFinding, more: int, executions: Iterable[str]
) -> None:
    if len(groups) >= migration_groups_max - 1 and all(group.finding != finding for group in groups):
        finding = MigrationFinding("others")
    group = next((group for group in groups if group.finding == finding), None)
    if group is None:
        groups.append(group := MigrationFindingGroup(finding, 0, []))
    group.count += more
    group.executions = sorted({*group.executions, *executions})[:SAMPLE_SIZE]


def target_of(state: State, tenant: str, migration: Migration) -> bytes | None:
    """Return the hash of the target plan, or None if that version was deleted."""
    return plan_of(state, tenant, migration.workflow_id, migration.to_version)


class CreateMigration(Command, frozen=True, tag=320):
    """Stores a new migration. Repeating it with the same ID changes nothing."""

    tenant: str
    migration: Migration

    def apply(self, t: Transition) -> None:
        rows, new = MIGRATIONS.of(t.state), self.migration
        if (self.tenant, new.id) in rows:
            return
        own = [row for (tenant, _), row in rows.items() if tenant == self.tenant]
        running = {row.workflow_id: row.id for row in own if row.status == RUNNING}
        if new.workflow_id in running:
            text = (
                f"migration {running[new.workflow_id]} of {new.workflow_id} is still running: wait for it "
                "to end, or stop it"
            )
            raise Refusal("conflict", text)
        if len(running) >= migrations_running_max:
            raise Refusal(
                "overloaded", f"{len(running)} migrations are already running", "migrations_running_max"
            )
        if len(own) >= migrations_retained_max:
            del rows[self.tenant, min([(row.ended_at, row.id) for row in own if row.status != RUNNING])[1]]
        rows[self.tenant, new.id] = replace(new, started_at=t.now)
        t.fx.timers.append(TimerSet(TimerKey(f"{MIGRATIONS.name}/", ROW_TIMER, (), 0), t.now))

    def audit_description(self) -> AuditDescription:
        row = self.migration
        source = "" if row.from_version is None else f" from version {row.from_version}"
        summary = f"{row.id}: {row.total} executions{source} to version {row.to_version}"
        summary += (
            ", resend_unknown" * row.resend_unknown
            + ", at_restart" * bool(row.restart_to)
            + ", paused" * row.paused
        )
        return AuditDescription("startMigration", row.workflow_id, summary)


class EndMigration(Command, frozen=True, tag=321):
    """Ends a migration, and leaves the moved executions on the new version.

    An empty `outcome` means that all executions were processed.
    """

    tenant: str
    workflow_id: str
    id: str
    outcome: str

    def apply(self, t: Transition) -> None:
        rows = MIGRATIONS.of(t.state)
        row = rows.get((self.tenant, self.id))
        if row is None or row.status != RUNNING:
            return
        counts = total_counts(t.state, (self.tenant, self.id))
        if not self.outcome:
            counts.ended = max(row.total - counts.moved - counts.refused, 0)
        rows[self.tenant, self.id] = replace(
            row,
            status=STOPPED if self.outcome else COMPLETED,
            outcome=self.outcome,
            ended_at=t.now,
            counted=counts,
            executions=None,
        )

    def audit_description(self) -> AuditDescription:
        return AuditDescription("stopMigration", self.workflow_id, self.id)


class ClearMigration(InternalCommand, frozen=True, tag=323):
    """Deletes the progress rows of an ended migration, and resumes the executions that it paused."""

    tenant: str
    id: str

    def apply(self, t: Transition) -> None:
        for at, progress in progress_of(t.state, (self.tenant, self.id)).items():
            del PROGRESS.of(t.state)[self.tenant, self.id, at]
            for id in progress.held:
                if id in t.state.executions:
                    resume_after_migration(t, t.state.executions[id])


class MigrationItem(Struct, frozen=True, array_like=True):
    """One execution in a batch. `refusal` is set if the leader has already refused it."""

    id: str
    number: int
    given: MigratedInputs | None = None
    refusal: MigrationFinding | None = None
    replayed: ReplayedCalls | None = None  # Set for a workflow function.


class MoveExecutions(InternalCommand, frozen=True, tag=322):
    """Moves, refuses or pauses each execution of a batch. Repeating it changes nothing.

    An execution is paused until its running attempts have ended.
    """

    tenant: str
    id: str
    target: bytes
    bridges: dict[bytes, MigrationDiff]  # Keyed by source plan.
    turns: list[MigrationItem]

    def apply(self, t: Transition) -> None:
        state, rows = t.state, PROGRESS.of(t.state)
        row = MIGRATIONS.of(state).get((self.tenant, self.id))
        if row is None or row.status != RUNNING or target_of(state, self.tenant, row) != self.target:
            return
        versions = {
            plan: VersionPair(state.definitions[plan].program, state.definitions[self.target].program, diff)
            for plan, diff in self.bridges.items()
            if plan in state.definitions
        }
        for item in self.turns:
            key = self.tenant, self.id, slice_of(item.id)
            progress = rows[key] = rows.get(key) or MigrationProgress(MigrationCounts())
            if item.id not in progress.held:
                if item.number <= progress.after:
                    continue
                progress.after = item.number
            until = progress.held.pop(item.id, t.now + row.wait_s)
            t.settle_slots()
            x = state.executions.get(item.id)
            if x is None or x.number != item.number:
                progress.counted.ended += 1
                continue
            if item.refusal is not None:
                refusal: MigrationFinding | None = item.refusal
            elif row.restart_to:
                refusal = mark_for_restart(
                    t, x, row.restart_to, migration=row.id, by=row.by, reason=row.reason
                )
                progress.counted.moved += refusal is None
            elif x.plan in versions:
                refusal = _migrate_one(t, row, progress, x, versions[x.plan], item, until)
            else:  # Its restart has moved it since the leader prepared it, so the leader prepares it again.
                refusal, progress.held[x.id] = None, until
                pause_for_migration(t, x)
            if refusal is not None:
                count_finding(progress.counted.refusals, refusal, x.id)
                resume_after_migration(t, x)


class MoveSuccessors(InternalCommand, frozen=True, tag=324):
    """Moves restarted executions to a version, or lets them continue on their own. Repeating it changes nothing."""

    feature_level = LEVEL_0_24
    tenant: str
    version: int
    target: bytes
    bridges: dict[bytes, MigrationDiff]  # Keyed by source plan.
    successors: list[MigrationItem]

    def apply(self, t: Transition) -> None:
        state = t.state
        for item in self.successors:
            t.settle_slots()
            x = state.executions.get(item.id)
            if x is None or x.number != item.number or pending_version(x) != self.version:
                continue
            if (
                item.refusal is not None
                or plan_of(state, x.tenant, x.workflow_id, self.version) != self.target
            ):
                refuse_successor(t, x, item.refusal or MigrationFinding("version_deleted"))
                continue
            old, new = state.definitions[x.plan].program, state.definitions[self.target].program
            move_successor(t, x, VersionPair(old, new, self.bridges[x.plan]), item.given or MigratedInputs())


def _migrate_one(
    t: Transition,
    row: Migration,
    progress: MigrationProgress,
    x: Execution,
    versions: VersionPair,
    item: MigrationItem,
    until: float,
) -> MigrationFinding | None:
    inputs, fit = item.given or MigratedInputs(), None
    try:
        if is_replayed(
            x, item.replayed
        ):  # Otherwise the function has continued, and the leader replays it again.
            fit = MigrationFit(
                t.state, x, versions, resend_unknown=row.resend_unknown, replayed=item.replayed
            )
        check_defaults_visible(x, inputs)
    except CannotMigrate as error:
        return error.finding
    if fit is not None and not x.active:
        move_execution(
            t, x, versions, fit, inputs, row.to_version, migration=row.id, by=row.by, reason=row.reason
        )
        remember_operation(x, row.id)  # This invalidates pending change requests for the execution.
        progress.counted.moved += 1
        for effect in fit.effects:
            count_finding(progress.counted.effects, effect, x.id)
    elif t.now < until:
        pause_for_migration(t, x)
        progress.held[x.id] = until
    else:
        active = (
            at for scope in scopes_of(x) for at, each in scope.attempts.items() if each.stage == Stage.ACTIVE
        )
        return MigrationFinding("still_running", versions.old.program.last_steps[next(active, 0)])
    return None
