"""The routes that move tenants between partitions, and show where they live."""

from __future__ import annotations

import asyncio
import contextlib
from typing import Annotated, Final, Literal

from msgspec import Struct

from node.api.auth.authentication import TENANT_NAME
from node.api.call import Call
from node.api.openapi.schema import UPDATE_PROBLEMS
from node.api.requests.query_parameters import Cursor, Limit
from node.api.responses.problems import invalid_value
from node.api.router import Route
from node.api.signatures import Response
from node.authorization.permissions import Permission
from node.cluster.partitions.calls import PartitionCalls
from node.cluster.partitions.directory import DEFAULT_PARTITION, unknown_partition_text
from node.cluster.rpc.wire import encode
from node.errors import Conflict, NotFound, ThaiyyalError
from node.features.partitions.moves import wire
from node.features.partitions.moves.queries import (
    AbandonMoveMutation,
    GetTenant,
    ListTenants,
    RequestMoveMutation,
    TenantRecord,
)
from node.features.partitions.moves.state import Departure
from node.schema.json_fields import Count, Doc, Envelope, NullIfEmpty, Timestamp, from_fields, schema_name
from node.schema.pages import Page

TAG: Final = "cluster"

PROGRESS_S: Final = 2.0
"""The time that a source gets to report the progress of a move."""
CHECK_S: Final = 8.0
"""The time that a target gets to prove that it has a quorum. It allows for an election."""
BACKUP_WAIT_S: Final = 20.0
"""The time that a request for a move waits for a backup."""
_BACKUP_POLL_S: Final = 0.25

MovePhase = Literal[
    "starting",
    "copying",
    "paused",
    "cleaning_up",
    "abandoning",
    "unknown",
    "completed",
    "abandoned",
    "recovered",
]


class MoveBody(Struct, frozen=True, forbid_unknown_fields=True):
    """The body of `POST /v1/tenants/{name}/move`. `to` is the name of a partition."""

    to: str


@schema_name("TenantMove")
class MoveView(Struct, frozen=True):
    """The running or last move of a tenant."""

    source: str
    target: str
    phase: Annotated[MovePhase, Doc("`unknown` means that the source does not respond.")]
    attempt: Annotated[Count, Doc("A move starts again when the leader of the source changes.")]
    started_at: Timestamp
    ended_at: Annotated[NullIfEmpty[Timestamp], Doc("Null while the move runs.")]
    copied_bytes: Count
    remaining_items: Annotated[Count | None, Doc("The items that changed during the last round of copying.")]
    pause_ms: Annotated[
        Count | None, Doc("The time from closing the tenant until its new location was known.")
    ]
    error: NullIfEmpty[str]


@schema_name("Tenant")
class TenantView(Struct, frozen=True):
    """The partition in which a tenant lives."""

    tenant: str
    partition: str
    epoch: Annotated[Count, Doc("Increases each time that the tenant changes its partition.")]
    move: MoveView | None


TenantPage = Annotated[Page[TenantView], Envelope("TenantPage", "tenants")]


@Route("GET /v1/tenants", "listTenants", Permission.CLUSTER, problems=(400, 409, 503))
async def list_tenants(call: Call, *, limit: Limit = 100, cursor: Cursor = None) -> TenantPage:
    """List the tenants that live outside the partition `default` or are moving, sorted by name."""
    page = await call.call_leader(ListTenants(limit, cursor))
    return Page(await asyncio.gather(*(_view(call, each) for each in page.items)), page.cursor)


@Route("GET /v1/tenants/{name}", "getTenant", Permission.CLUSTER, problems=(400, 409, 503))
async def get_tenant(call: Call) -> TenantView:
    """Get the partition of a tenant, and its running or last move."""
    return await _view(call, await call.call_leader(GetTenant(_tenant_of(call))))


@Route(
    "POST /v1/tenants/{name}/move",
    "moveTenant",
    Permission.CLUSTER_ADMIN,
    statuses=(202, 200),
    problems=UPDATE_PROBLEMS,
)
async def move_tenant(call: Call, body: MoveBody) -> Response[TenantView]:
    """Start moving a tenant to another partition. The status is 200 if it already lives there."""
    tenant = _tenant_of(call)
    placement = (await call.call_leader(GetTenant(tenant))).placement
    if not placement.target and placement.partition != body.to:
        await _check_target(call, body.to)
        await _check_source(call, placement.partition)
    deadline = asyncio.get_running_loop().time() + BACKUP_WAIT_S
    while (record := await call.call_leader(RequestMoveMutation(tenant, body.to))).awaits_backup:
        if asyncio.get_running_loop().time() > deadline:
            raise Conflict(
                "a backup is running, or waiting for other moves; start the move after it has ended"
            )
        await asyncio.sleep(_BACKUP_POLL_S)
    return Response(await _view(call, record), status=202 if record.placement.target else 200)


@Route(
    "DELETE /v1/tenants/{name}/move",
    "abandonMove",
    Permission.CLUSTER_ADMIN,
    statuses=(202,),
    problems=UPDATE_PROBLEMS,
)
async def abandon_move(call: Call) -> TenantView:
    """Abandon a tenant's move. A move that has already paused the tenant still completes."""
    return await _view(call, await call.call_leader(AbandonMoveMutation(_tenant_of(call))))


@Route("POST /v1/tenants/{name}/recover", "recoverTenant", Permission.CLUSTER_ADMIN, problems=UPDATE_PROBLEMS)
async def recover_tenant(call: Call) -> TenantView:
    """Resume a paused tenant at the source of its move, because the target is lost for good.

    If the target comes back, it runs none of the tenant's steps, and deletes its copy.
    """
    tenant, calls = _tenant_of(call), _calls(call)
    record = await call.call_leader(GetTenant(tenant))
    placement = record.placement
    if placement.target in ("", placement.partition):
        raise Conflict(f"the tenant {tenant} is not paused by a move, so there is nothing to recover")
    try:
        await wire.inspect(calls, placement.target, timeout_s=CHECK_S)
    except ThaiyyalError:
        request = encode(wire.MoveRequest(tenant, placement.move_epoch))
        await calls.call(placement.source, wire.RECOVER, request, timeout_s=CHECK_S)
    else:
        raise Conflict(f"the partition {placement.target} responds, so the move continues automatically")
    partitions = call.node.partitions
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(PROGRESS_S):
            while partitions.directory.placement_of(tenant).target:
                await partitions.changed.wait()
    return await _view(call, await call.call_leader(GetTenant(tenant)))


def _tenant_of(call: Call) -> str:
    if not TENANT_NAME.fullmatch(tenant := call.parameters["name"]):
        raise invalid_value("name", "a tenant's name has 1 to 63 letters, digits, '.', '_' and '-'")
    return tenant


def _calls(call: Call) -> PartitionCalls:
    return call.node.partitions.default_context().partition_calls


async def _check_target(call: Call, name: str) -> None:
    """Raise `NotFound` or `Conflict` unless the partition can accept a tenant."""
    await call.node.partitions.refresh()
    if name != DEFAULT_PARTITION and name not in call.node.partitions.directory.partitions:
        raise NotFound(unknown_partition_text(name))
    try:
        found = await wire.inspect(_calls(call), name, timeout_s=CHECK_S, checks_voters=True)
    except ThaiyyalError as error:
        raise Conflict(
            f"the partition {name} has no quorum, or has not started yet: {error.message}"
        ) from None
    if found.storage_problem:
        raise Conflict(f"the partition {name} lacks disk space: {found.storage_problem}")
    if found.missing_voters:
        raise Conflict(f"the partition {name} is not ready: {found.missing_voters}; try again shortly")
    if found.is_paused:
        raise _paused_error(name)


async def _check_source(call: Call, name: str) -> None:
    """Raise `Conflict` if the partition is paused, because the tenant's executions would run in the target."""
    try:
        found = await wire.inspect(_calls(call), name, timeout_s=CHECK_S)
    except ThaiyyalError:
        return  # The move waits for the partition.
    if found.is_paused:
        raise _paused_error(name)


def _paused_error(name: str) -> Conflict:
    return Conflict(
        f"the partition {name} is paused after a restore or recovery; run `thaiyyal-node cluster resume` first"
    )


async def _view(call: Call, record: TenantRecord) -> TenantView:
    """Combine the directory's rows with the progress that the source of a running move reports."""
    placement, move = record.placement, record.move
    if move is None:
        return TenantView(record.name, placement.partition, placement.epoch, None)
    report, remaining = move.report or Departure(0, ""), None
    phase: MovePhase
    if move.ended_at:
        phase = report.phase if report.phase == "completed" or report.phase == "recovered" else "abandoned"
    elif placement.partition == move.target:
        phase = "cleaning_up"
    else:
        try:
            found = await wire.inspect(_calls(call), move.source, record.name, timeout_s=PROGRESS_S)
        except ThaiyyalError:
            phase = "unknown"
        else:
            if found.departure is not None and found.departure.epoch == placement.move_epoch:
                report, remaining = found.departure, found.remaining_items
            phase = _running_phase(report, placement.is_abandoning)
    view = from_fields(MoveView, move, report, phase=phase, remaining_items=remaining)
    return TenantView(record.name, placement.partition, placement.epoch, view)


def _running_phase(departure: Departure, is_abandoning: bool) -> MovePhase:
    if departure.phase == "closed":
        return "paused"
    if departure.phase in ("released", "delivered", "completed"):
        return "cleaning_up"
    if is_abandoning or departure.phase in ("abandoned", "recovered"):
        return "abandoning"
    return "copying" if departure.epoch and departure.phase == "copying" else "starting"
