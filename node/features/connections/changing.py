"""What a caller's fields make of a connection, with its secrets sealed: to be kept, tested, or shown to who agrees."""

from __future__ import annotations

import secrets
from collections.abc import Mapping
from typing import Any, NamedTuple

from msgspec import json

from node.api.server import Call
from node.coordinator.state.connections import CONNECTIONS_LEVEL, HTTP, Connection, connection_in
from node.errors import Conflict, Problem
from node.features.connections import of_http
from node.features.connections.forms import Filled, check_size, credentials_bytes_max, filled, invalid
from node.rights.step_faults import CONNECTION_NAME
from workflow.packages.described import ConnectionDescribed, Package


class Type(NamedTuple):
    """As the newest package has it; None: it is built in."""

    described: ConnectionDescribed
    package: Package | None


class Kept(NamedTuple):
    """What the tenant has under a name."""

    connection: Connection | None
    credentials: bytes


def is_below_level(call: Call) -> bool:
    """Then the leader may be of a release that knows no connections. 1: no leader has told a worker yet."""
    return 1 < call.node.level() < CONNECTIONS_LEVEL


def check_level(call: Call) -> None:
    """Raises Conflict."""
    if is_below_level(call):
        raise Conflict(
            f"connections need feature level {CONNECTIONS_LEVEL} of the cluster: upgrade all its members first "
            "(`thaiyyal-node members` shows their versions)"
        )


async def types_of(call: Call) -> dict[str, Type]:
    """By name."""
    newest = (await call.node.catalog.shelf()).newest("connections")
    found = {name: Type(package.connections[name], package) for name, package in newest.items()}
    return dict(sorted((found | {HTTP: Type(of_http.DESCRIBED, None)}).items()))


async def type_named(call: Call, name: str) -> Type:
    """Raises RequestInvalid."""
    types = await types_of(call)
    if name not in types:
        what = f"no package has the type {name}" if name else "a new connection needs one"
        advice = (
            f"take one of {', '.join(list(types)[:30])}, or add its package by `thaiyyal-node packages add`"
        )
        raise invalid(Problem("type", f"{what}; {advice}"))
    return types[name]


async def kept_for(call: Call) -> Kept:
    """With every change that was acknowledged. Raises RequestInvalid for what is no name."""
    tenant, name = call.caller.tenant, call.parameters["name"]
    if not CONNECTION_NAME.fullmatch(name):
        raise invalid(
            Problem("name", "has 1 to 100 letters, digits and _.-, and begins with a letter or digit")
        )
    check_level(call)
    await call.node.vault.catch_up(tenant)
    rows = call.node.vault.rows_of(tenant)
    sealed = rows.get(("credentials", name))
    return Kept(connection_in(rows, name), sealed.value if sealed is not None else b"")


async def changed(call: Call, kept: Kept, type: str | None, fields: Mapping[str, Any]) -> Filled:
    """Raises RequestInvalid."""
    type = type or (kept.connection.type if kept.connection is not None else "")
    return filled(type, (await type_named(call, type)).described.schema, fields, kept.connection, new_stamp())


def credentials_of(call: Call, kept: Kept, form: Filled) -> bytes:
    """Sealed. Raises RequestInvalid, KeyMissing."""
    tenant, name, vault = call.caller.tenant, call.parameters["name"], call.node.vault
    names, values = form.connection.secrets, form.secrets
    if not names:
        return b""
    if not values and kept.connection is not None and names == kept.connection.secrets:
        return kept.credentials
    if len(values) < len(names):
        values = json.decode(vault.open_credentials(tenant, name, kept.credentials)) | values
    written = json.encode({each: values[each] for each in names})
    check_size("secret fields", written, credentials_bytes_max, "credentials_bytes_max")
    return vault.seal_credentials(tenant, name, written)


def new_stamp() -> str:
    """See `Connection.stamp`."""
    return secrets.token_hex(8)
