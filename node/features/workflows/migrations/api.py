"""Routes for `/v1/workflows/{id}/migrations`, which move running executions to another version."""

from __future__ import annotations

import secrets
from hashlib import sha256
from typing import Annotated, Final

from msgspec import Meta, Struct, field

from node.api.call import Call
from node.api.openapi.schema import UPDATE_PROBLEMS, VALIDATED_UPDATE_PROBLEMS
from node.api.requests.bodies import ReasonText
from node.api.requests.idempotency import idempotency_key_of
from node.api.requests.short_ids import execution_named
from node.api.responses.problems import ApiError, invalid_value
from node.api.responses.replies import as_json
from node.api.router import Route
from node.api.shared.key_addresses import ADDRESS_CHARS_MAX
from node.authorization.permissions import Permission
from node.errors import Problem
from node.features.workflows.migrations import queries as q
from node.features.workflows.migrations.reasons import EFFECTS, REFUSALS
from node.features.workflows.migrations.state import (
    COMPLETED,
    DRY_RUN,
    RUNNING,
    STOPPED,
    MigrationFindingGroup,
)
from node.schema.feature_levels import LEVEL_0_24
from node.schema.json_fields import (
    Convert,
    Count,
    Doc,
    Envelope,
    NullIfEmpty,
    Schema,
    Timestamp,
    from_fields,
    schema_name,
)
from thaiyyal.api.workflows.names import LIVE, parse_pin

TAG: Final = "migrations"
TAG_ABOUT: Final = "Migrate running executions to another version of their workflow"

_Version = Annotated[int, Meta(ge=1, le=2**53)]
_Name = Annotated[str, Meta(min_length=1, max_length=100)]
_Execution = Annotated[str, Meta(min_length=1, max_length=ADDRESS_CHARS_MAX)]


class MigrationBody(Struct, frozen=True, forbid_unknown_fields=True):
    """Moves the executions of version `from`, or those listed in `executions`, to the version or label `to`.

    `resend_unknown` also moves executions with an in-doubt write, which is sent again with the same key. `wait_s` is
    how long an execution is paused while a running step finishes. After that, it is refused and continues on its own
    version. With `at_restart`, executions move when they next restart, and by default all of them do. `paused`
    selects the executions of any version that a bug or a differing replay has paused, and resumes them.
    """

    to: _Version | _Name = LIVE
    from_: _Version | None = field(name="from", default=None)
    executions: Annotated[list[_Execution], Meta(min_length=1, max_length=q.migration_named_max)] | None = (
        None
    )
    resend_unknown: bool = False
    wait_s: Annotated[float, Meta(ge=1, le=86_400)] = 600.0
    reason: ReasonText = ""
    at_restart: bool = False
    paused: bool = False


def _largest_first(groups: list[MigrationFindingGroup]) -> list[MigrationFindingGroup]:
    return sorted(groups, key=lambda group: (-group.count, group.executions))


_Groups = Annotated[list[MigrationFindingGroup], Convert(_largest_first)]


@schema_name("Migration")
class MigrationResponse(Struct, frozen=True, kw_only=True):
    """A migration and its progress."""

    id: Annotated[NullIfEmpty[str], Doc("Null for a dry run.")]
    workflow_id: str
    from_version: Count | None
    to_version: Count
    at_restart: Annotated[bool, Doc("Whether the executions in `moved` only move when they next restart.")]
    paused: Annotated[
        bool, Doc("Whether it selects only executions that a fault of their function has paused.")
    ]
    status: Annotated[str, Schema(enum=[DRY_RUN, RUNNING, COMPLETED, STOPPED])]
    by: str
    reason: str
    started_at: Timestamp
    ended_at: NullIfEmpty[Timestamp]
    outcome: Annotated[str, Doc("Why the migration was stopped, or why a dry run is incomplete.")]
    total: Count
    moved: Annotated[Count, Doc("Executions migrated. In a dry run, those that could be migrated.")]
    refused: Count
    ended: Annotated[Count, Doc("Executions that ended before they could be migrated.")]
    held: Annotated[
        Count, Doc("Executions waiting for a running step to end. A dry run also counts them in `moved`.")
    ]
    refusals: Annotated[
        _Groups,
        Doc(
            "Executions that cannot be migrated, grouped by reason, largest group first. Reasons: "
            f"{', '.join(REFUSALS)}."
        ),
    ]
    effects: Annotated[_Groups, Doc(f"Side effects on the migrated executions: {', '.join(EFFECTS)}.")]
    movable: Annotated[list[str], Doc("In a dry run, the oldest 1,000 executions that could be migrated.")]


@Route(
    "POST /v1/workflows/{id}/migrations:dry-run",
    "tryMigration",
    Permission.OPERATE,
    problems=VALIDATED_UPDATE_PROBLEMS,
    resource="Workflow id",
    is_dry_run=True,
)
async def dry_run_migration(call: Call, body: MigrationBody) -> MigrationResponse:
    """Preview a migration: count the executions that could move, and group the others by reason and step."""
    return _response(await call.call_leader(q.DryRunMigration(await _request(call, body))))


@Route(
    "POST /v1/workflows/{id}/migrations",
    "startMigration",
    Permission.OPERATE,
    statuses=(201,),
    problems=VALIDATED_UPDATE_PROBLEMS,
    resource="Workflow id",
)
async def start_migration(call: Call, body: MigrationBody) -> MigrationResponse:
    """Start moving the running executions to another version. The migration continues in the background.

    Returns 409 while another migration of the workflow is running. Repeating the request with the same Idempotency-Key
    returns the same migration.
    """
    request = await _request(call, body)
    key = idempotency_key_of(call, None) or secrets.token_hex(16)
    id = "mg-" + sha256(as_json([key, request])).hexdigest()[:12]
    return _response(await call.call_leader(q.StartMigration(id, request)))


@Route(
    "GET /v1/workflows/{id}/migrations",
    "listMigrations",
    Permission.READ,
    problems=(400, 404, 503),
    resource="Workflow id",
)
async def list_migrations(
    call: Call,
) -> Annotated[list[MigrationResponse], Envelope("Migrations", "migrations")]:
    """List the migrations of a workflow, newest first."""
    call.query()
    views = await call.call_leader(q.ListMigrations(call.parameters["id"]))
    return [_response(view) for view in views]


@Route(
    "GET /v1/workflows/{id}/migrations/{migration}",
    "getMigration",
    Permission.READ,
    problems=(400, 404, 503),
    resource="Workflow id",
)
async def get_migration(call: Call) -> MigrationResponse:
    """Get the progress of a migration, and the executions that it refused."""
    call.query()
    view = await call.call_leader(q.GetMigration(call.parameters["id"], call.parameters["migration"]))
    return _response(view)


@Route(
    "POST /v1/workflows/{id}/migrations/{migration}/stop",
    "stopMigration",
    Permission.OPERATE,
    problems=UPDATE_PROBLEMS,
    resource="Workflow id",
)
async def stop_migration(call: Call) -> MigrationResponse:
    """Stop a migration. The executions that it paused continue on their own version."""
    if call.request.body_exists:
        await call.body()
    view = await call.call_leader(q.StopMigration(call.parameters["id"], call.parameters["migration"]))
    return _response(view)


async def _request(call: Call, body: MigrationBody) -> q.MigrationRequest:
    if body.at_restart and body.paused:
        raise invalid_value("paused", "a paused execution does not restart: remove `at_restart` or `paused`")
    if body.at_restart or body.paused:
        call.check_level(
            LEVEL_0_24, "migrations with `at_restart` or `paused`"
        )  # An older leader would ignore the field.
    elif body.from_ is None and body.executions is None:
        message = "specify the executions to migrate: a version in `from`, or their ids in `executions`"
        raise ApiError("missing_field", message, problems=[Problem("from", message)])
    try:
        to = parse_pin(body.to) if isinstance(body.to, str) else body.to
    except ValueError as error:
        raise invalid_value("to", str(error)) from None
    ids = body.executions and [await execution_named(call, id) if "/" in id else id for id in body.executions]
    return q.MigrationRequest(
        call.parameters["id"],
        to,
        body.from_,
        ids,
        body.resend_unknown,
        body.wait_s,
        body.reason,
        body.at_restart,
        body.paused,
    )


def _response(view: q.MigrationView) -> MigrationResponse:
    return from_fields(MigrationResponse, view, view.row, view.counted, at_restart=bool(view.row.restart_to))
