"""A migration is a row: which executions go where, how far it is, and which of them it holds. Whoever leads goes on
with it (background.py), and whatever ends it lets go of those."""

from __future__ import annotations

from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from node.coordinator.run.operations import remember
from node.coordinator.run.transition import Transition
from node.coordinator.state.commands import Command, Own, Told
from node.coordinator.state.effects import ROW_TIMER, TimerKey, TimerSet
from node.coordinator.state.refusal import Refusal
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
    """Executions of which the same is to be said, and the first of them."""

    finding: Finding
    count: int
    executions: list[str]


class Migration(Struct, array_like=True, kw_only=True):
    """Executions are taken in the order of their numbers: those in (`after`, `up_to`] have not had their turn.
    It belongs to the tenant."""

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
    outcome: str = ""
    after: int = 0
    held: dict[str, float] = {}  # execution -> until when
    moved: int = 0
    ended: int = 0
    refusals: list[Group] = []
    effects: list[Group] = []

    @property
    def refused(self) -> int:
        return sum([group.count for group in self.refusals])


MIGRATIONS: Final = Table(
    "migrations", "tenant TEXT, id TEXT, row BLOB", Rows[Key, Migration], home="tenant", is_big=True
)


def count(groups: list[Group], finding: Finding, execution_id: str) -> None:
    """One more."""
    if len(groups) >= migration_groups_max - 1 and all(group.finding != finding for group in groups):
        finding = Finding("others")
    group = next((group for group in groups if group.finding == finding), None)
    if group is None:
        groups.append(group := Group(finding, 0, []))
    group.count += 1
    if len(group.executions) < SAMPLE:
        group.executions.append(execution_id)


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
        rows[self.tenant, new.id] = replace(new, started_at=t.now, held={}, refusals=[], effects=[])
        t.fx.timers.append(TimerSet(TimerKey(f"{MIGRATIONS.name}/", ROW_TIMER, (), 0), t.now))

    def told(self) -> Told:
        row = self.migration
        source = "" if row.from_version is None else f" from version {row.from_version}"
        about = f"{row.id}: {row.total} executions{source} to version {row.to_version}"
        return Told("startMigration", row.workflow_id, about + ", resend_unknown" * row.resend_unknown)


class EndMigration(Command, frozen=True, tag=321):
    """What has moved stays where it is; what it holds goes on as it is. `outcome` "": all had their turn."""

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
        for id in row.held:
            if id in t.state.executions:
                release(t, t.state.executions[id])
        rows[self.tenant, self.id] = replace(
            row,
            status=STOPPED if self.outcome else COMPLETED,
            outcome=self.outcome,
            ended_at=t.now,
            ended=row.ended if self.outcome else max(row.total - row.moved - row.refused, 0),
            held={},
            executions=None,
        )

    def told(self) -> Told:
        return Told("stopMigration", self.workflow_id, self.id)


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
        state, rows = t.state, MIGRATIONS.of(t.state)
        row = rows.get((self.tenant, self.id))
        if row is None or row.status != RUNNING or target_of(state, self.tenant, row) != self.target:
            return
        rows[self.tenant, self.id] = row
        versions = {
            plan: Versions(state.definitions[plan].program, state.definitions[self.target].program, bridge)
            for plan, bridge in self.bridges.items()
            if plan in state.definitions
        }
        for turn in self.turns:
            if turn.id not in row.held:
                if turn.number <= row.after or len(row.held) >= migration_held_max:
                    continue
                row.after = turn.number
            until = row.held.pop(turn.id, t.now + row.wait_s)
            t.settle_slots()
            x = state.executions.get(turn.id)
            if x is None or x.number != turn.number:
                row.ended += 1
                continue
            refusal = turn.refusal or _take_turn(t, row, x, versions[x.plan], turn.given or Given(), until)
            if refusal is not None:
                count(row.refusals, refusal, x.id)
                release(t, x)


def _take_turn(
    t: Transition, row: Migration, x: Execution, versions: Versions, given: Given, until: float
) -> Finding | None:
    try:
        fit = Fit(t.state, x, versions, resend_unknown=row.resend_unknown)
        check_seen(x, given)
    except DoesNotFit as error:
        return error.finding
    if not x.active:
        move(t, x, versions, fit, given, row.to_version, migration=row.id, by=row.by, reason=row.reason)
        remember(x, row.id)  # a call about it that waits for an agreement is void
        row.moved += 1
        for effect in fit.effects:
            count(row.effects, effect, x.id)
    elif t.now < until:
        hold(t, x)
        row.held[x.id] = until
    else:
        active = (
            at for scope in scopes_of(x) for at, each in scope.attempts.items() if each.stage == Stage.ACTIVE
        )
        return Finding("still_running", versions.old.program.last_steps[next(active)])
    return None
