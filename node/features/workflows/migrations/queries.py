"""Leader queries for migrations, and the mutations that start and stop them."""

from __future__ import annotations

import asyncio
import math
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from msgspec import Struct
from msgspec.structs import replace

from node.authorization.caller import resolve_actor
from node.authorization.tenants import key_of, own_tenant
from node.cluster.rpc.queries import Mutation, Query
from node.coordinator.leader.versions.callers import belongs_to_workflow
from node.errors import Conflict, NotFound, RequestInvalid
from node.features.workflows.migrations.compatibility import MigrationFit
from node.features.workflows.migrations.inputs import check_defaults_visible
from node.features.workflows.migrations.preparation import (
    MigrationPreparer,
    count_pending,
    pending_executions,
)
from node.features.workflows.migrations.reasons import CannotMigrate
from node.features.workflows.migrations.state import (
    DRY_RUN,
    MIGRATIONS,
    CreateMigration,
    EndMigration,
    Migration,
    MigrationCounts,
    count_finding,
    paused_by,
    total_counts,
)
from thaiyyal.api.workflows.names import LIVE

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

migration_named_max: Final = 1000
"""The most executions that a request or a dry run lists by ID."""
_YIELD_INTERVAL_S: Final = 0.001
"""The interval at which a dry run yields to the event loop."""
_REPLAYS_S_MAX: Final = 12.0
"""The time after which the dry run of a code workflow stops. It must end before a forwarded request times out."""


class MigrationRequest(Struct, frozen=True, array_like=True):
    """The parameters of a migration, as in `MigrationBody`. If `to` is None, the `live` label is used."""

    workflow_id: str
    to: int | str | None
    from_version: int | None = None
    executions: list[str] | None = None
    resend_unknown: bool = False
    wait_s: float = 600.0
    reason: str = ""
    at_restart: bool = False
    paused: bool = False


class MigrationView(Struct, frozen=True, array_like=True):
    """A migration's row, without its list of executions, and its progress."""

    row: Migration
    counted: MigrationCounts
    held: int
    movable: list[str] = []  # Only a dry run sets it.


class DryRunMigration(Query[MigrationView], frozen=True, tag=1):
    """Previews a migration. It raises the same errors as `StartMigration`."""

    method = "engine.migrations"
    allowed_callers = "any node"
    wanted: MigrationRequest

    async def execute(self, leader: Coordinator) -> MigrationView:
        row, target = await _plan_migration(leader, "", self.wanted)
        preparer, paused, yielded_at = MigrationPreparer(leader, target), 0, leader.clock.monotonic()
        counts, movable = MigrationCounts(), list[str]()
        has_code = leader.state.definitions[target].program.function_segment >= 0
        deadline = yielded_at + (_REPLAYS_S_MAX if has_code else math.inf)
        async for pending in pending_executions(leader, own_tenant(), row):
            id, checked = pending.id, counts.moved + counts.refused
            if checked and leader.clock.monotonic() > deadline:
                total = await count_pending(leader, own_tenant(), row)
                row = replace(row, outcome=f"only the oldest {checked:,} of {total:,} were checked in time")
                break
            if leader.clock.monotonic() - yielded_at > _YIELD_INTERVAL_S:
                await asyncio.sleep(0)
                yielded_at = leader.clock.monotonic()
            try:
                if (found := await preparer.prepare_for(row, id)) is None:
                    continue
                x, versions, inputs, replayed = found
                fit = MigrationFit(
                    leader.state,
                    x,
                    versions,
                    resend_unknown=row.resend_unknown,
                    replayed=replayed,
                    runs=leader.executions.is_running,
                )
                check_defaults_visible(x, inputs)
            except CannotMigrate as error:
                count_finding(counts.refusals, error.finding, id)
                continue
            counts.moved += 1
            movable += [id] * (len(movable) < migration_named_max)
            paused += x.active > 0
            for effect in fit.effects:
                count_finding(counts.effects, effect, id)
        return MigrationView(
            replace(row, status=DRY_RUN, total=counts.moved + counts.refused, executions=None),
            counts,
            paused,
            movable,
        )


class ListMigrations(Query[list[MigrationView]], frozen=True, tag=2):
    """Returns the migrations of a workflow, newest first."""

    method = "engine.migrations"
    allowed_callers = "any node"
    workflow_id: str

    async def execute(self, leader: Coordinator) -> list[MigrationView]:
        leader.authorizer.check_workflow(self.workflow_id)
        own = (own_tenant(), self.workflow_id)
        rows = [row for key, row in MIGRATIONS.of(leader.state).items() if (key[0], row.workflow_id) == own]
        if not rows and key_of(*own) not in leader.state.workflows:
            raise NotFound(f"no workflow {self.workflow_id!r} is registered")
        return [_view(leader, row) for row in sorted(rows, key=lambda row: -row.started_at)]


class GetMigration(Query[MigrationView], frozen=True, tag=3):
    """Returns one migration. Raises `NotFound`."""

    method = "engine.migrations"
    allowed_callers = "any node"
    workflow_id: str
    id: str

    async def execute(self, leader: Coordinator) -> MigrationView:
        return _get_view(leader, self.workflow_id, self.id)


class StartMigration(Mutation[MigrationView], frozen=True, tag=320):
    """Starts a migration of the executions that are running now.

    Raises `NotFound`, `Conflict`, `RequestInvalid` or `Overloaded`.
    """

    allowed_callers = "any node"
    id: str
    wanted: MigrationRequest

    async def execute(self, leader: Coordinator, in_doubt: bool) -> MigrationView:
        await leader.commands.read_barrier()
        if (own_tenant(), self.id) not in MIGRATIONS.of(leader.state):
            row, _ = await _plan_migration(leader, self.id, self.wanted)
            row = replace(row, total=await count_pending(leader, own_tenant(), row))
            size = len(row.reason) + sum(map(len, row.executions or ()))
            await leader.commands.propose(CreateMigration(own_tenant(), row), size=size)
        return _get_view(leader, self.wanted.workflow_id, self.id)


class StopMigration(Mutation[MigrationView], frozen=True, tag=321):
    """Stops a migration, unless it has already ended. Raises `NotFound`."""

    allowed_callers = "any node"
    workflow_id: str
    id: str

    async def execute(self, leader: Coordinator, in_doubt: bool) -> MigrationView:
        _get_view(leader, self.workflow_id, self.id)
        outcome = f"{resolve_actor('')[0]} has stopped it"
        await leader.commands.propose(EndMigration(own_tenant(), self.workflow_id, self.id, outcome))
        return _get_view(leader, self.workflow_id, self.id)


def _view(leader: Coordinator, row: Migration) -> MigrationView:
    state, key, brief = leader.state, (own_tenant(), row.id), replace(row, executions=None, counted=None)
    if row.counted is not None:
        return MigrationView(brief, row.counted, 0)
    return MigrationView(brief, total_counts(state, key), len(paused_by(state, key)))


def _get_view(leader: Coordinator, workflow_id: str, id: str) -> MigrationView:
    leader.authorizer.check_workflow(workflow_id)
    row = MIGRATIONS.of(leader.state).get((own_tenant(), id))
    if row is None or row.workflow_id != workflow_id:
        raise NotFound(f"workflow {workflow_id!r} has no migration {id[:100]!r}")
    return _view(leader, row)


async def _check_listed_executions(leader: Coordinator, request: MigrationRequest) -> None:
    """Raise `NotFound` unless every listed execution belongs to the workflow.

    Ended executions are accepted, because one may have moved and completed since the list was made.
    """
    for id in request.executions or ():
        with suppress(NotFound):
            if belongs_to_workflow(
                (await leader.executions.live_or_ended(id))[0], own_tenant(), request.workflow_id
            ):
                continue
        raise NotFound(f"workflow {request.workflow_id!r} has no execution {id!r}")


async def _plan_migration(leader: Coordinator, id: str, request: MigrationRequest) -> tuple[Migration, bytes]:
    """Validate the request, and return the migration's row and the hash of its target plan."""
    tenant, name = own_tenant(), request.workflow_id
    leader.authorizer.check_workflow(name)
    leader.authorizer.check_intervention(name)
    await _check_listed_executions(leader, request)
    state = leader.state
    version = leader.workflows.version_for_start(tenant, name, request.to)
    workflow = state.workflows[key_of(tenant, name)]
    if len(sides := workflow.versions_for(request.to)) != 1:
        points = f"versions {sides[0].version} and {sides[1].version}" if sides else "no version"
        raise Conflict(f"{name}@{request.to or 'live'} points to {points}: specify the version by its number")
    if request.from_version == version.version and not request.at_restart:
        raise RequestInvalid(f"`from` and `to` are both version {version.version}")
    if request.from_version is not None and request.from_version > workflow.versions[-1].version:
        # A lower version may be deleted and still have executions.
        leader.workflows.version_for_start(tenant, name, request.from_version)
    row = Migration(
        id=id,
        workflow_id=name,
        from_version=request.from_version,
        to_version=version.version,
        executions=request.executions and sorted(set(request.executions)),
        resend_unknown=request.resend_unknown,
        wait_s=request.wait_s,
        by=resolve_actor("")[0],
        reason=request.reason,
        up_to=state.accepted,
        started_at=leader.cluster_clock.now(),
        restart_to=str(request.to or LIVE) if request.at_restart else "",
        paused=request.paused,
    )
    return row, version.plan
