"""/v1/connections and /v1/connection-types. No answer has the value of a secret field."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from typing import Annotated, Any, Final

from msgspec import Meta, Struct

from node.api.bodies import ShortText, reader_of
from node.api.openapi.schema import (
    ADDITIONS,
    CHANGES_WITH_CONTENT,
    COUNT,
    CURSOR_QUERY,
    LIMIT_QUERY,
    TEXT,
    TEXT_OR_NULL,
    TIME,
    TIME_OR_NULL,
    Json,
    object_of,
    query,
    ref,
)
from node.api.render import time_or_null, time_text
from node.api.replies import AnyReply, Reply, as_json
from node.api.router import Route
from node.api.server import Call
from node.coordinator.state.connections import Connection
from node.errors import Conflict, Forbidden, LoginTooOld, NotFound, Problem, RequestInvalid
from node.features.connections import changing
from node.features.connections.background import Connecting
from node.features.connections.forms import invalid
from node.features.connections.questions import (
    AllowConnection,
    ConnectionView,
    DeleteConnection,
    ListConnections,
    PutConnection,
    of_file,
)
from node.features.connections.reaching import allowance
from node.features.connections.state import allowed_max, missing
from node.features.connections.troubles import Trouble
from node.features.connections.trying import Trial
from node.rights.judge import CLUSTER
from node.rights.permissions import Permission

TAG: Final = "connections"
TAG_ABOUT: Final = "How steps and triggers reach databases, queues and services"

_TRIES: Final = 8  # while others change the same connection

_Places = Annotated[tuple[Annotated[str, Meta(max_length=1000)], ...], Meta(max_length=allowed_max)]


class ConnectionBody(Struct, frozen=True, forbid_unknown_fields=True):
    """`PUT /v1/connections/{name}`, and its test. Fields that are left out stay, and null takes one away. With another
    `type` nothing stays. `only_new`: refuse it if there is one of this name."""

    type: ShortText | None = None
    fields: Annotated[dict[str, Any], Meta(max_length=200)] = {}
    only_new: bool = False


class AllowedBody(Struct, frozen=True, forbid_unknown_fields=True):
    """`POST /v1/connections/{name}/allowed`. Each is `HOST:PORT`, or a folder from the root."""

    add: _Places = ()
    remove: _Places = ()


@Route(
    "GET /v1/connection-types",
    "listConnectionTypes",
    Permission.LOOK,
    {200: "ConnectionTypes"},
    problems=(400, 503),
)
async def list_types(call: Call) -> AnyReply:
    """`http` and those of packages, each with the JSON Schema of its fields; `x-secret` marks a secret."""
    call.query()
    items = [
        {
            "name": name,
            "package": package and package.name,
            "version": package and package.version,
            "does": described.does,
            "schema": described.schema,
        }
        for name, (described, package) in (await changing.types_of(call)).items()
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
    """The tenant's connections and the named clients of nodes, by name."""
    asked = call.query()
    limit = asked.whole("limit", 100)
    question = ListConnections(call.caller.tenant, asked.get("cursor", ""), limit + 1, asked.get("type", ""))
    views = [] if changing.is_below_level(call) else await call.ask(question)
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
    """One of them, with who uses it and its last error."""
    call.query()
    return await _one(call)


def _for_others(connection: Connection, new: Sequence[str] = ()) -> dict[str, Any]:
    secrets = {name: "[new secret]" if name in new else "[secret]" for name in connection.secrets}
    return {"type": connection.type, "fields": connection.fields | secrets}


async def _before(call: Call) -> object:
    return _for_others((await _view(call)).connection)


async def _without_secrets(call: Call, body: bytes) -> bytes:
    given = reader_of(ConnectionBody).decode(body)
    form = await changing.changed(call, await _kept(call, given), given.type, given.fields)
    return as_json(_for_others(form.connection, list(form.secrets)))


@Route(
    "PUT /v1/connections/{name}",
    "putConnection",
    Permission.WRITE,
    {200: "Connection"},
    body=ConnectionBody,
    problems=ADDITIONS,
    thing="Connection name",
    row="connections name",
    before=_before,
    is_secret=True,
    has_secret_body=True,
    stands_for=_without_secrets,
)
async def put(call: Call) -> AnyReply:
    """Keep a connection, or change some of its fields.

    A change of where it leads needs its secrets again.
    """
    given = await call.read(ConnectionBody)
    for _ in range(_TRIES - 1):
        with suppress(Conflict):
            return await _put(call, given)
    return await _put(call, given)


async def _put(call: Call, given: ConnectionBody) -> Reply:
    kept = await _kept(call, given)
    known, form = kept.connection, await changing.changed(call, kept, given.type, given.fields)
    if known is None or form.changed or form.secrets or form.connection.type != known.type:
        sealed = changing.credentials_of(call, kept, form)
        await call.ask(
            PutConnection(
                call.caller.tenant,
                call.parameters["name"],
                form.connection,
                None if sealed == kept.credentials else sealed,
                known.stamp if known is not None else "",
                form.changed,
            )
        )
    return await _one(call)


async def _kept(call: Call, given: ConnectionBody) -> changing.Kept:
    kept = await changing.kept_for(call)
    if given.only_new and kept.connection is not None:
        text = f"there is a connection {call.parameters['name']} already; take another name"
        raise RequestInvalid(text, code="conflict", status=409, problems=[Problem("name", text)])
    return kept


@Route(
    "DELETE /v1/connections/{name}",
    "deleteConnection",
    Permission.WRITE,
    {204: None},
    parameters=(query("force", {"type": "boolean"}, "Also if it is used."),),
    problems=(400, 404, 409, 503),
    thing="Connection name",
    row="connections name",
)
async def delete(call: Call) -> AnyReply:
    """Forget a connection that no workflow or schedule uses."""
    force = call.query().flag("force")
    changing.check_level(call)
    await call.ask(DeleteConnection(call.caller.tenant, call.parameters["name"], force))
    return Reply(b"", status=204, content_type="")


@Route(
    "POST /v1/connections/{name}/test",
    "testConnection",
    Permission.WRITE,
    {200: "ConnectionTest"},
    body=ConnectionBody,
    body_optional=True,
    problems=CHANGES_WITH_CONTENT,
    thing="Connection name",
    has_secret_body=True,
    is_dry_run=True,
    is_told=True,
)
async def test(call: Call) -> AnyReply:
    """Try it from each node that runs steps; with a body as it would be after that, which is not kept."""
    given, name = await call.read(ConnectionBody), call.parameters["name"]
    connection, credentials = kept = await _kept(call, given)
    if given.type or given.fields:
        form = await changing.changed(call, kept, given.type, given.fields)
        connection, credentials = form.connection, changing.credentials_of(call, kept, form)
    if connection is None:
        raise of_file((await _view(call)).name)
    package = (await changing.type_named(call, connection.type)).package
    trial = Trial(call.caller.tenant, name, package.pin if package else "", connection, credentials)
    nodes, knows_nodes = [], await _knows_nodes(call)
    for number, each in enumerate(await call.node.part(Connecting).trying.everywhere(trial), 1):
        node = each.node if knows_nodes else f"#{number}"
        told = {"code": each.code or None, "field": each.field or None, "allow": each.allow or None}
        text = each.text.replace(each.node, node)
        nodes.append({"node": node, "ok": not each.code, "text": text, "ms": each.ms, **told})
    return Reply(as_json({"ok": bool(nodes) and all(each["ok"] for each in nodes), "nodes": nodes}))


@Route(
    "POST /v1/connections/{name}/allowed",
    "allowConnection",
    Permission.CLUSTER_ADMIN,
    {200: "Connection"},
    body=AllowedBody,
    problems=CHANGES_WITH_CONTENT,
    row="connections name",
)
async def allow(call: Call) -> AnyReply:
    """Let one connection reach a private address or a folder, or no longer."""
    given = await call.read(AllowedBody)
    add, remove = _allowances("add", given.add), _allowances("remove", given.remove)
    changing.check_level(call)
    await call.ask(
        AllowConnection(call.caller.tenant, call.parameters["name"], add, remove, changing.new_stamp())
    )
    return await _one(call)


def _allowances(path: str, given: Sequence[str]) -> tuple[str, ...]:
    found = []
    for at, text in enumerate(given):
        try:
            found.append(allowance(text))
        except ValueError as error:
            raise invalid(Problem(f"{path}[{at}]", str(error))) from None
    return tuple(found)


async def _knows_nodes(call: Call) -> bool:
    try:
        await call.check(Permission.CLUSTER, CLUSTER)
    except (Forbidden, LoginTooOld):
        return False
    return True


async def _view(call: Call) -> ConnectionView:
    name = call.parameters["name"]
    changing.check_level(call)
    views = await call.ask(ListConnections(call.caller.tenant, name, 1))
    if not views or views[0].name != name:
        raise NotFound(missing(name))
    return views[0]


async def _one(call: Call) -> Reply:
    [found] = await _objects(call, [await _view(call)])
    return Reply(as_json(found))


async def _objects(call: Call, views: Sequence[ConnectionView]) -> list[dict[str, Any]]:
    stamps = {view.name: view.connection.stamp for view in views}
    errors = await call.node.part(Connecting).troubles.newest(call.caller.tenant, stamps) if views else {}
    knows_nodes = bool(errors) and await _knows_nodes(call)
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
            "last_error": _error(errors[view.name], knows_nodes) if view.name in errors else None,
        }
        for view in views
    ]


def _error(trouble: Trouble, knows_nodes: bool) -> dict[str, Any]:
    return {
        "at": time_text(trouble.at),
        "node": trouble.node if knows_nodes else "a node",
        "code": trouble.code,
        "text": trouble.text,
        "field": trouble.field or None,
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
