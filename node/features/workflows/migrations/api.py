"""Routes for `/v1/workflows/{id}/migrations`, which move running executions to another version."""

from __future__ import annotations

import secrets
from hashlib import sha256
from typing import Annotated, Any, Final

from msgspec import Meta, Struct, field

from node.api.openapi.schema import (
    COUNT,
    COUNT_OR_NULL,
    TEXT,
    TEXT_OR_NULL,
    TIME,
    TIME_OR_NULL,
    UPDATE_PROBLEMS,
    VALIDATED_UPDATE_PROBLEMS,
    Json,
    object_of,
    ref,
)
from node.api.requests.bodies import ReasonText
from node.api.requests.idempotency import idempotency_key_of
from node.api.responses.problems import ApiError, invalid_value
from node.api.responses.render import time_or_null, time_text
from node.api.responses.replies import AnyReply, Reply, as_json
from node.api.router import Route
from node.api.server import Call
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
from thaiyyal.api.workflows.names import parse_pin

TAG: Final = "migrations"
TAG_ABOUT: Final = "Live executions move to another version of their workflow"

migration_named_max: Final = 1000
"""The most executions that a request may list by ID."""
_Version = Annotated[int, Meta(ge=1, le=2**53)]
_Name = Annotated[str, Meta(min_length=1, max_length=100)]


class MigrationBody(Struct, frozen=True, forbid_unknown_fields=True):
    """Moves the executions of version `from`, or those listed in `executions`, to the version or label `to`.

    `resend_unknown` also moves executions with an in-doubt write, which is sent again with the same key. `wait_s` is
    how long an execution is paused while a running step finishes. After that, it is refused and continues on its own
    version.
    """

    to: _Version | _Name
    from_: _Version | None = field(name="from", default=None)
    executions: Annotated[list[_Name], Meta(min_length=1, max_length=migration_named_max)] | None = None
    resend_unknown: bool = False
    wait_s: Annotated[float, Meta(ge=1, le=86_400)] = 600.0
    reason: ReasonText = ""


@Route(
    "POST /v1/workflows/{id}/migrations:dry-run",
    "tryMigration",
    Permission.OPERATE,
    {200: "Migration"},
    body=MigrationBody,
    problems=VALIDATED_UPDATE_PROBLEMS,
    resource="Workflow id",
    is_dry_run=True,
)
async def dry_run_migration(call: Call) -> AnyReply:
    """Preview a migration: count the executions that could move, and group the others by reason and step."""
    return Reply(as_json(_object(await call.call_leader(q.DryRunMigration(await _read_request(call))))))


@Route(
    "POST /v1/workflows/{id}/migrations",
    "startMigration",
    Permission.OPERATE,
    {201: "Migration"},
    body=MigrationBody,
    problems=VALIDATED_UPDATE_PROBLEMS,
    resource="Workflow id",
)
async def start_migration(call: Call) -> AnyReply:
    """Start moving the running executions to another version. The migration continues in the background.

    Returns 409 while another migration of the workflow is running. Repeating the request with the same Idempotency-Key
    returns the same migration.
    """
    request = await _read_request(call)
    key = idempotency_key_of(call, None) or secrets.token_hex(16)
    id = "mg-" + sha256(as_json([key, request])).hexdigest()[:12]
    return Reply(as_json(_object(await call.call_leader(q.StartMigration(id, request)))), status=201)


@Route(
    "GET /v1/workflows/{id}/migrations",
    "listMigrations",
    Permission.READ,
    {200: "Migrations"},
    problems=(400, 404, 503),
    resource="Workflow id",
)
async def list_migrations(call: Call) -> AnyReply:
    """List the migrations of a workflow, newest first."""
    call.query()
    views = await call.call_leader(q.ListMigrations(call.parameters["id"]))
    return Reply(as_json({"migrations": [_object(view) for view in views]}))


@Route(
    "GET /v1/workflows/{id}/migrations/{migration}",
    "getMigration",
    Permission.READ,
    {200: "Migration"},
    problems=(400, 404, 503),
    resource="Workflow id",
)
async def get_migration(call: Call) -> AnyReply:
    """Get the progress of a migration, and the executions that it refused."""
    call.query()
    view = await call.call_leader(q.GetMigration(call.parameters["id"], call.parameters["migration"]))
    return Reply(as_json(_object(view)))


@Route(
    "POST /v1/workflows/{id}/migrations/{migration}/stop",
    "stopMigration",
    Permission.OPERATE,
    {200: "Migration"},
    problems=UPDATE_PROBLEMS,
    resource="Workflow id",
)
async def stop_migration(call: Call) -> AnyReply:
    """Stop a migration. The executions that it paused continue on their own version."""
    if call.request.body_exists:
        await call.body()
    view = await call.call_leader(q.StopMigration(call.parameters["id"], call.parameters["migration"]))
    return Reply(as_json(_object(view)))


async def _read_request(call: Call) -> q.MigrationRequest:
    body = await call.read(MigrationBody)
    if body.from_ is None and body.executions is None:
        message = "say which executions move: `from`, a version, or `executions`, their ids"
        raise ApiError("missing_field", message, problems=[Problem("from", message)])
    try:
        to = parse_pin(body.to) if isinstance(body.to, str) else body.to
    except ValueError as error:
        raise invalid_value("to", str(error)) from None
    return q.MigrationRequest(
        call.parameters["id"], to, body.from_, body.executions, body.resend_unknown, body.wait_s, body.reason
    )


def _object(view: q.MigrationView) -> dict[str, Any]:
    row, counts = view.row, view.counted
    return {
        "id": row.id or None,
        "workflow_id": row.workflow_id,
        "from_version": row.from_version,
        "to_version": row.to_version,
        "status": row.status,
        "by": row.by,
        "reason": row.reason,
        "started_at": time_text(row.started_at),
        "ended_at": time_or_null(row.ended_at or None),
        "outcome": row.outcome,
        "total": row.total,
        "moved": counts.moved,
        "refused": counts.refused,
        "ended": counts.ended,
        "held": view.held,
        "refusals": _groups(counts.refusals),
        "effects": _groups(counts.effects),
    }


def _groups(groups: list[MigrationFindingGroup]) -> list[dict[str, Any]]:
    return [
        {
            "reason": group.finding.reason,
            "step": group.finding.step or None,
            "message": group.finding.message,
            "count": group.count,
            "executions": group.executions,
        }
        for group in sorted(groups, key=lambda group: (-group.count, group.executions))
    ]


_GROUPS: Final[Json] = {"type": "array", "items": ref("MigrationGroup")}
SCHEMAS: Final[dict[str, Json]] = {
    "Migration": object_of(
        {
            "id": {**TEXT_OR_NULL, "description": "null: a dry run."},
            "workflow_id": TEXT,
            "from_version": COUNT_OR_NULL,
            "to_version": COUNT,
            "status": {"enum": [DRY_RUN, RUNNING, COMPLETED, STOPPED]},
            "by": TEXT,
            "reason": TEXT,
            "started_at": TIME,
            "ended_at": TIME_OR_NULL,
            "outcome": {**TEXT, "description": "Why it was stopped."},
            "total": COUNT,
            "moved": {**COUNT, "description": "In a dry run: could move."},
            "refused": COUNT,
            "ended": {**COUNT, "description": "By themselves, before they could move."},
            "held": {**COUNT, "description": "Wait for a step under way; in a dry run part of `moved`."},
            "refusals": {**_GROUPS, "description": f"Largest first. Reasons: {', '.join(REFUSALS)}."},
            "effects": {**_GROUPS, "description": f"Of those that move: {', '.join(EFFECTS)}."},
        }
    ),
    "MigrationGroup": object_of(
        {
            "reason": TEXT,
            "step": TEXT_OR_NULL,
            "message": TEXT,
            "count": COUNT,
            "executions": {"type": "array", "items": TEXT, "description": "The first five."},
        }
    ),
    "Migrations": object_of({"migrations": {"type": "array", "items": ref("Migration")}}),
}
