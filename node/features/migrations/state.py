"""A migration is a row of its tenant: which executions go where. How far it is, and which of them it holds, is a row
in each slice. Whoever leads goes on with it, and lets go of those when it has ended (background.py)."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final
from zlib import crc32

from msgspec import Struct
from msgspec.structs import replace

from node.coordinator.run.operations import remember
from node.coordinator.run.transition import Transition
from node.coordinator.state.commands import Command, Own, Told
from node.coordinator.state.effects import ROW_TIMER, TimerKey, TimerSet
from node.coordinator.state.refusal import Refusal
from node.coordinator.state.releases import SLICES
from node.coordinator.state.state import Execution, Stage, State, scopes_of
from node.coordinator.state.tables import Rows, Table
from node.features.migrations.bridge import Bridge, Versions
from node.features.migrations.fitting import Fit
from node.features.migrations.inputs import Given, check_seen
from node.features.migrations.moving import hold, move, release
from node.features.migrations.reasons import DoesNotFit, Finding
from node.tenants import key_of

migration_held_max: Final = 100
"""Executions that a migration holds at once; the others run on until it is their turn."""
migrations_running_max: Final = 10
"""Of a tenant, and one for a workflow; more are refused."""
migrations_kept_max: Final = 100
"""Of a tenant; the oldest that has ended is forgotten."""
migration_groups_max: Final = 100
"""Reasons that a migration counts apart; further ones are counted together."""
SAMPLE: Final = 5
RUNNING, COMPLETED, STOPPED, DRY_RUN = "running", "completed", "stopped", "dry_run"
Key = tuple[str, str]  # (tenant, id)


class Group(Struct, array_like=True):
    """Executions of which the same is to be said, and the first of them by id."""

    finding: Finding
    count: int
    executions: list[str]


class Counted(Struct, array_like=True):
    """What has become of executions that had their turn."""

    moved: int = 0
    ended: int = 0
    refusals: list[Group] = []
    effects: list[Group] = []

    @property
    def refused(self) -> int:
        return sum([group.count for group in self.refusals])


class Progress(Struct, array_like=True):
    """Of a migration among the executions of one slice, to which it belongs. They are taken in the order of their
    numbers: those above `after` have not had their turn."""

    counted: Counted
    after: int = 0
    held: dict[str, float] = {}  # execution -> until when


class Migration(Struct, array_like=True, kw_only=True, frozen=True):
    """Of executions with numbers `up_to` that one. It belongs to the tenant."""

    id: str
    workflow_id: str
    from_version: int | None
    to_version: int
    executions: list[str] | None  # None: all of that version
    resend_unknown: bool
    wait_s: float
    by: str
    reason: str
    up_to: int
    total: int = 0
    status: str = RUNNING
    started_at: float = 0.0
    ended_at: float = 0.0
    outcome: str = ""  # while it runs: why the leader is to end it
    counted: Counted | None = None  # of all slices, once it has ended


class Migrations(Rows[Key, Migration]):
    """Of all tenants."""

    __slots__ = ()

    def begin_again(self) -> None:
        """Its dead letters may have run since the copy was made, or somebody may have stopped it."""
        for key in sorted([key for key, row in self.items() if row.status == RUNNING]):
            self[key] = replace(self[key], outcome="the cluster was restored or recovered: migrate again")


MIGRATIONS: Final = Table(
    "migrations", "tenant TEXT, id TEXT, row BLOB", Migrations, home="tenant", is_big=True
)
PROGRESS: Final = Table(
    "migration_progress",
    "tenant TEXT, id TEXT, slice INTEGER, row BLOB",
    Rows[tuple[str, str, int], Progress],
    home="slice",
    is_big=True,
)


def slice_of(execution_id: str) -> int:
    """As for the counts of a release."""
    return crc32(execution_id.encode()) % SLICES


def progress_of(state: State, key: Key) -> dict[int, Progress]:
    """By slice, of those in which it has begun."""
    rows = PROGRESS.of(state)
    return {at: rows[*key, at] for at in range(SLICES) if (*key, at) in rows}


def held_by(state: State, key: Key) -> dict[str, float]:
    """Execution -> until when."""
    return {id: until for each in progress_of(state, key).values() for id, until in each.held.items()}


def counted_so_far(state: State, key: Key) -> Counted:
    """The sum of all slices, of a migration that runs."""
    total = Counted()
    for each in progress_of(state, key).values():
        total.moved += each.counted.moved
        total.ended += each.counted.ended
        for groups, more in ((total.refusals, each.counted.refusals), (total.effects, each.counted.effects)):
            for group in more:
                _add(groups, group.finding, group.count, group.executions)
    return total


def count(groups: list[Group], finding: Finding, execution_id: str) -> None:
    """One more."""
    _add(groups, finding, 1, [execution_id])


def _add(groups: list[Group], finding: Finding, more: int, executions: Iterable[str]) -> None:
    if len(groups) >= migration_groups_max - 1 and all(group.finding != finding for group in groups):
        finding = Finding("others")
    group = next((group for group in groups if group.finding == finding), None)
    if group is None:
        groups.append(group := Group(finding, 0, []))
    group.count += more
    group.executions = sorted({*group.executions, *executions})[:SAMPLE]


def target_of(state: State, tenant: str, migration: Migration) -> bytes | None:
    """The plan that it leads to; None: the version is gone."""
    workflow = state.workflows.get(key_of(tenant, migration.workflow_id))
    version = workflow.numbered(migration.to_version) if workflow is not None else None
    return version.plan if version is not None else None


class BeginMigration(Command, frozen=True, tag=320):
    """A repetition under the same id changes nothing."""

    feature_level = 10
    tenant: str
    migration: Migration

    def apply(self, t: Transition) -> None:
        rows, new = MIGRATIONS.of(t.state), self.migration
        if (self.tenant, new.id) in rows:
            return
        own = [row for (tenant, _), row in rows.items() if tenant == self.tenant]
        running = {row.workflow_id: row.id for row in own if row.status == RUNNING}
        if new.workflow_id in running:
            text = f"migration {running[new.workflow_id]} of {new.workflow_id} runs: wait for it, or stop it"
            raise Refusal("conflict", text)
        if len(running) >= migrations_running_max:
            raise Refusal("overloaded", f"{len(running)} migrations run", "migrations_running_max")
        if len(own) >= migrations_kept_max:
            del rows[self.tenant, min([(row.ended_at, row.id) for row in own if row.status != RUNNING])[1]]
        rows[self.tenant, new.id] = replace(new, started_at=t.now)
        t.fx.timers.append(TimerSet(TimerKey(f"{MIGRATIONS.name}/", ROW_TIMER, (), 0), t.now))

    def told(self) -> Told:
        row = self.migration
        source = "" if row.from_version is None else f" from version {row.from_version}"
        about = f"{row.id}: {row.total} executions{source} to version {row.to_version}"
        return Told("startMigration", row.workflow_id, about + ", resend_unknown" * row.resend_unknown)


class EndMigration(Command, frozen=True, tag=321):
    """What has moved stays where it is, and nothing more moves. `outcome` "": all had their turn."""

    feature_level = 10
    tenant: str
    workflow_id: str
    id: str
    outcome: str

    def apply(self, t: Transition) -> None:
        rows = MIGRATIONS.of(t.state)
        row = rows.get((self.tenant, self.id))
        if row is None or row.status != RUNNING:
            return
        counted = counted_so_far(t.state, (self.tenant, self.id))
        if not self.outcome:
            counted.ended = max(row.total - counted.moved - counted.refused, 0)
        rows[self.tenant, self.id] = replace(
            row,
            status=STOPPED if self.outcome else COMPLETED,
            outcome=self.outcome,
            ended_at=t.now,
            counted=counted,
            executions=None,
        )

    def told(self) -> Told:
        return Told("stopMigration", self.workflow_id, self.id)


class ClearMigration(Own, frozen=True, tag=323):
    """Slices forget a migration that has ended; what it holds goes on as it is."""

    feature_level = 10
    tenant: str
    id: str

    def apply(self, t: Transition) -> None:
        for at, progress in progress_of(t.state, (self.tenant, self.id)).items():
            del PROGRESS.of(t.state)[self.tenant, self.id, at]
            for id in progress.held:
                if id in t.state.executions:
                    release(t, t.state.executions[id])


class Turn(Struct, frozen=True, array_like=True):
    """Of one execution. `refusal`: what the leader has against it."""

    id: str
    number: int
    given: Given | None = None
    refusal: Finding | None = None


class MoveExecutions(Own, frozen=True, tag=322):
    """Each moves, is refused, or is held until what runs has ended. A repetition changes nothing."""

    feature_level = 10
    tenant: str
    id: str
    target: bytes
    bridges: dict[bytes, Bridge]  # by the plan that they lead from
    turns: list[Turn]

    def apply(self, t: Transition) -> None:
        state, rows = t.state, PROGRESS.of(t.state)
        row = MIGRATIONS.of(state).get((self.tenant, self.id))
        if row is None or row.status != RUNNING or target_of(state, self.tenant, row) != self.target:
            return
        versions = {
            plan: Versions(state.definitions[plan].program, state.definitions[self.target].program, bridge)
            for plan, bridge in self.bridges.items()
            if plan in state.definitions
        }
        for turn in self.turns:
            place = self.tenant, self.id, slice_of(turn.id)
            progress = rows[place] = rows.get(place) or Progress(Counted())
            if turn.id not in progress.held:
                if turn.number <= progress.after:
                    continue
                progress.after = turn.number
            until = progress.held.pop(turn.id, t.now + row.wait_s)
            t.settle_slots()
            x = state.executions.get(turn.id)
            if x is None or x.number != turn.number:
                progress.counted.ended += 1
                continue
            given = turn.given or Given()
            refusal = turn.refusal or _take_turn(t, row, progress, x, versions[x.plan], given, until)
            if refusal is not None:
                count(progress.counted.refusals, refusal, x.id)
                release(t, x)


def _take_turn(
    t: Transition,
    row: Migration,
    progress: Progress,
    x: Execution,
    versions: Versions,
    given: Given,
    until: float,
) -> Finding | None:
    try:
        fit = Fit(t.state, x, versions, resend_unknown=row.resend_unknown)
        check_seen(x, given)
    except DoesNotFit as error:
        return error.finding
    if not x.active:
        move(t, x, versions, fit, given, row.to_version, migration=row.id, by=row.by, reason=row.reason)
        remember(x, row.id)  # a call about it that waits for an agreement is void
        progress.counted.moved += 1
        for effect in fit.effects:
            count(progress.counted.effects, effect, x.id)
    elif t.now < until:
        hold(t, x)
        progress.held[x.id] = until
    else:
        active = (
            at for scope in scopes_of(x) for at, each in scope.attempts.items() if each.stage == Stage.ACTIVE
        )
        return Finding("still_running", versions.old.program.last_steps[next(active)])
    return None
