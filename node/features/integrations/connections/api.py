"""The routes under /v1/connections and /v1/connection-types. Responses never contain secret values."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from typing import Annotated, Any, Final

from msgspec import Meta, Struct

from node.api.openapi.schema import (
    COUNT,
    CREATE_PROBLEMS,
    CURSOR_QUERY,
    LIMIT_QUERY,
    TEXT,
    TEXT_OR_NULL,
    TIME,
    TIME_OR_NULL,
    VALIDATED_UPDATE_PROBLEMS,
    Json,
    object_of,
    query,
    ref,
)
from node.api.requests.bodies import ShortText, reader_of
from node.api.responses.render import time_or_null, time_text
from node.api.responses.replies import AnyReply, Reply, as_json
from node.api.router import Route
from node.api.server import Call
from node.authorization.evaluator import CLUSTER
from node.authorization.permissions import Permission
from node.coordinator.state.resources.connections import StoredConnection
from node.errors import Conflict, Forbidden, LoginTooOld, NotFound, Problem, RequestInvalid
from node.features.integrations.connections import edits
from node.features.integrations.connections.background import ConnectionService
from node.features.integrations.connections.connection_tester import ConnectionTestRequest
from node.features.integrations.connections.egress import normalize_allowlist_entry
from node.features.integrations.connections.last_errors import LastConnectionError
from node.features.integrations.connections.queries import (
    AllowConnectionMutation,
    ConnectionView,
    DeleteConnectionMutation,
    ListConnections,
    PutConnectionMutation,
    file_client_error,
)
from node.features.integrations.connections.state import allowed_max, missing_connection_message
from node.features.integrations.connections.validation import validation_error

TAG: Final = "connections"
TAG_ABOUT: Final = "How steps and triggers reach databases, queues and services"

_TRIES: Final = 8  # attempts when the connection is changed concurrently

_Destinations = Annotated[tuple[Annotated[str, Meta(max_length=1000)], ...], Meta(max_length=allowed_max)]


class ConnectionBody(Struct, frozen=True, forbid_unknown_fields=True):
    """The body of `PUT /v1/connections/{name}` and of a connection test.

    Omitted fields are unchanged, and null removes a field. Changing `type` discards all fields. With `only_new`, the
    request fails if the name is already in use.
    """

    type: ShortText | None = None
    fields: Annotated[dict[str, Any], Meta(max_length=200)] = {}
    only_new: bool = False


class AllowedBody(Struct, frozen=True, forbid_unknown_fields=True):
    """The body of `POST /v1/connections/{name}/allowed`. Each entry is `HOST:PORT` or an absolute folder path."""

    add: _Destinations = ()
    remove: _Destinations = ()


@Route(
    "GET /v1/connection-types",
    "listConnectionTypes",
    Permission.LOOK,
    {200: "ConnectionTypes"},
    problems=(400, 503),
)
async def list_types(call: Call) -> AnyReply:
    """List the connection types: `http` and those from packages.

    Each has a JSON Schema for its fields, in which `x-secret` identifies a secret field.
    """
    call.query()
    items = [
        {
            "name": name,
            "package": package and package.name,
            "version": package and package.version,
            "does": described.does,
            "schema": described.schema,
        }
        for name, (described, package) in (await edits.connection_types(call)).items()
    ]
    return Reply(as_json({"items": items}))


@Route(
    "GET /v1/connections",
    "listConnections",
    Permission.WORKFLOWS,
    {200: "ConnectionPage"},
    parameters=(query("type", TEXT, "Only those of this type."), LIMIT_QUERY, CURSOR_QUERY),
    problems=(400, 503),
)
async def list_connections(call: Call) -> AnyReply:
    """List the tenant's connections and the HTTP clients configured on nodes, sorted by name."""
    params = call.query()
    limit = params.integer("limit", 100)
    request = ListConnections(call.caller.tenant, params.get("cursor", ""), limit + 1, params.get("type", ""))
    views = [] if edits.is_below_level(call) else await call.call_leader(request)
    cursor = views[limit].name if len(views) > limit else None
    return Reply(as_json({"items": await _objects(call, views[:limit]), "cursor": cursor}))


@Route(
    "GET /v1/connections/{name}",
    "getConnection",
    Permission.WORKFLOWS,
    {200: "Connection"},
    problems=(400, 404, 409, 503),
)
async def get(call: Call) -> AnyReply:
    """Get a connection, with the workflows and schedules that use it and its last error."""
    call.query()
    return await _connection_reply(call)


def _redacted(connection: StoredConnection, new: Sequence[str] = ()) -> dict[str, Any]:
    secrets = {name: "[new secret]" if name in new else "[secret]" for name in connection.secrets}
    return {"type": connection.type, "fields": connection.fields | secrets}


async def _before(call: Call) -> object:
    return _redacted((await _view(call)).connection)


async def _without_secrets(call: Call, body: bytes) -> bytes:
    given = reader_of(ConnectionBody).decode(body)
    form = await edits.apply_edit(call, await _load_stored(call, given), given.type, given.fields)
    return as_json(_redacted(form.connection, list(form.secrets)))


@Route(
    "PUT /v1/connections/{name}",
    "putConnection",
    Permission.WRITE,
    {200: "Connection"},
    body=ConnectionBody,
    problems=CREATE_PROBLEMS,
    resource="Connection name",
    row="connections name",
    before=_before,
    is_secret=True,
    has_secret_body=True,
    redact_body=_without_secrets,
)
async def put(call: Call) -> AnyReply:
    """Create a connection, or change some of its fields.

    If you change where it connects to, you must provide its secrets again.
    """
    given = await call.read(ConnectionBody)
    for _ in range(_TRIES - 1):
        with suppress(Conflict):
            return await _put(call, given)
    return await _put(call, given)


async def _put(call: Call, given: ConnectionBody) -> Reply:
    stored = await _load_stored(call, given)
    existing, form = stored.connection, await edits.apply_edit(call, stored, given.type, given.fields)
    if existing is None or form.changed or form.secrets or form.connection.type != existing.type:
        encrypted = edits.encrypted_credentials(call, stored, form)
        await call.call_leader(
            PutConnectionMutation(
                call.caller.tenant,
                call.parameters["name"],
                form.connection,
                None if encrypted == stored.credentials else encrypted,
                existing.stamp if existing is not None else "",
                form.changed,
            )
        )
    return await _connection_reply(call)


async def _load_stored(call: Call, given: ConnectionBody) -> edits.ExistingConnection:
    stored = await edits.load_connection(call)
    if given.only_new and stored.connection is not None:
        text = f"there is a connection {call.parameters['name']} already; take another name"
        raise RequestInvalid(text, code="conflict", status=409, problems=[Problem("name", text)])
    return stored


@Route(
    "DELETE /v1/connections/{name}",
    "deleteConnection",
    Permission.WRITE,
    {204: None},
    parameters=(query("force", {"type": "boolean"}, "Also if it is used."),),
    problems=(400, 404, 409, 503),
    resource="Connection name",
    row="connections name",
)
async def delete(call: Call) -> AnyReply:
    """Delete a connection that no workflow or schedule uses."""
    force = call.query().flag("force")
    edits.check_level(call)
    await call.call_leader(DeleteConnectionMutation(call.caller.tenant, call.parameters["name"], force))
    return Reply(b"", status=204, content_type="")


@Route(
    "POST /v1/connections/{name}/test",
    "testConnection",
    Permission.WRITE,
    {200: "ConnectionTest"},
    body=ConnectionBody,
    body_optional=True,
    problems=VALIDATED_UPDATE_PROBLEMS,
    resource="Connection name",
    has_secret_body=True,
    is_dry_run=True,
    is_audited=True,
)
async def test(call: Call) -> AnyReply:
    """Test a connection from every node that runs steps.

    Changes in the request body are applied for the test, but are not saved.
    """
    given, name = await call.read(ConnectionBody), call.parameters["name"]
    connection, credentials = stored = await _load_stored(call, given)
    if given.type or given.fields:
        form = await edits.apply_edit(call, stored, given.type, given.fields)
        connection, credentials = form.connection, edits.encrypted_credentials(call, stored, form)
    if connection is None:
        raise file_client_error((await _view(call)).name)
    package = (await edits.type_named(call, connection.type)).package
    test_request = ConnectionTestRequest(
        call.caller.tenant, name, package.pin if package else "", connection, credentials
    )
    nodes, shows_node_names = [], await _may_see_node_names(call)
    for number, each in enumerate(
        await call.node.service(ConnectionService).tester.run_on_all_nodes(test_request), 1
    ):
        node = each.node if shows_node_names else f"#{number}"
        details = {"code": each.code or None, "field": each.field or None, "allow": each.allow or None}
        text = each.text.replace(each.node, node)
        nodes.append({"node": node, "ok": not each.code, "text": text, "ms": each.ms, **details})
    return Reply(as_json({"ok": bool(nodes) and all(each["ok"] for each in nodes), "nodes": nodes}))


@Route(
    "POST /v1/connections/{name}/allowed",
    "allowConnection",
    Permission.CLUSTER_ADMIN,
    {200: "Connection"},
    body=AllowedBody,
    problems=VALIDATED_UPDATE_PROBLEMS,
    row="connections name",
)
async def allow(call: Call) -> AnyReply:
    """Allow a connection to reach a private address or a folder, or revoke that permission."""
    given = await call.read(AllowedBody)
    add, remove = _allowances("add", given.add), _allowances("remove", given.remove)
    edits.check_level(call)
    await call.call_leader(
        AllowConnectionMutation(call.caller.tenant, call.parameters["name"], add, remove, edits.new_stamp())
    )
    return await _connection_reply(call)


def _allowances(path: str, given: Sequence[str]) -> tuple[str, ...]:
    found = []
    for at, text in enumerate(given):
        try:
            found.append(normalize_allowlist_entry(text))
        except ValueError as error:
            raise validation_error(Problem(f"{path}[{at}]", str(error))) from None
    return tuple(found)


async def _may_see_node_names(call: Call) -> bool:
    try:
        await call.check(Permission.CLUSTER, CLUSTER)
    except (Forbidden, LoginTooOld):
        return False
    return True


async def _view(call: Call) -> ConnectionView:
    name = call.parameters["name"]
    edits.check_level(call)
    views = await call.call_leader(ListConnections(call.caller.tenant, name, 1))
    if not views or views[0].name != name:
        raise NotFound(missing_connection_message(name))
    return views[0]


async def _connection_reply(call: Call) -> Reply:
    [found] = await _objects(call, [await _view(call)])
    return Reply(as_json(found))


async def _objects(call: Call, views: Sequence[ConnectionView]) -> list[dict[str, Any]]:
    stamps = {view.name: view.connection.stamp for view in views}
    errors = (
        await call.node.service(ConnectionService).errors.newest(call.caller.tenant, stamps) if views else {}
    )
    shows_node_names = bool(errors) and await _may_see_node_names(call)
    return [
        {
            "name": view.name,
            "type": view.connection.type,
            "source": "file" if view.created_at is None else "cluster",
            "fields": view.connection.fields,
            "secrets": view.connection.secrets,
            "allowed": view.connection.allowed,
            "created_at": time_or_null(view.created_at),
            "changed_at": time_or_null(view.changed_at),
            "used_by": {
                "workflows": sorted(view.users.workflows),
                "schedules": sorted(view.users.schedules),
                "others": view.users.others,
            },
            "last_error": _error(errors[view.name], shows_node_names) if view.name in errors else None,
        }
        for view in views
    ]


def _error(last_error: LastConnectionError, shows_node_names: bool) -> dict[str, Any]:
    return {
        "at": time_text(last_error.at),
        "node": last_error.node if shows_node_names else "a node",
        "code": last_error.code,
        "text": last_error.text,
        "field": last_error.field or None,
    }


def _array(items: Json) -> Json:
    return {"type": "array", "items": items}


_OBJECT: Final = {"type": "object"}
_FLAG: Final = {"type": "boolean"}
_TYPE: Final = object_of(
    {"name": TEXT, "package": TEXT_OR_NULL, "version": TEXT_OR_NULL, "does": TEXT, "schema": _OBJECT}
)
_ERROR: Final = object_of({"at": TIME, "node": TEXT, "code": TEXT, "text": TEXT, "field": TEXT_OR_NULL})
_TESTED: Final = object_of(
    {"node": TEXT, "ok": _FLAG, "text": TEXT, "ms": COUNT}
    | dict.fromkeys(("code", "field", "allow"), TEXT_OR_NULL)
)

SCHEMAS: Final[dict[str, Json]] = {
    "ConnectionTypes": object_of({"items": _array(_TYPE)}),
    "Connection": object_of(
        {
            "name": TEXT,
            "type": TEXT,
            "source": {"enum": ["cluster", "file"]},
            "fields": _OBJECT,
            "secrets": _array(TEXT),
            "allowed": _array(TEXT),
            "created_at": TIME_OR_NULL,
            "changed_at": TIME_OR_NULL,
            "used_by": object_of({"workflows": _array(TEXT), "schedules": _array(TEXT), "others": COUNT}),
            "last_error": {"anyOf": [_ERROR, {"type": "null"}]},
        }
    ),
    "ConnectionPage": object_of({"items": _array(ref("Connection")), "cursor": TEXT_OR_NULL}),
    "ConnectionTest": object_of({"ok": _FLAG, "nodes": _array(_TESTED)}),
}
