"""What a caller's fields make of a connection, with its secrets sealed: to be kept, tested, or shown to who agrees."""

from __future__ import annotations

import secrets
from collections.abc import Mapping
from typing import Any, NamedTuple

from msgspec import json

from node.api.server import Call
from node.authorization.step_validation import CONNECTION_NAME
from node.coordinator.state.resources.connections import (
    CONNECTIONS_LEVEL,
    HTTP,
    StoredConnection,
    connection_in,
)
from node.errors import Conflict, Problem
from node.features.integrations.connections import http_type
from node.features.integrations.connections.validation import (
    EditedConnection,
    check_size,
    credentials_bytes_max,
    merge_fields,
    validation_error,
)
from node.language.packages.descriptions import ConnectionTypeDescription, PackageDescription


class ConnectionTypeInfo(NamedTuple):
    """As the newest package has it; None: it is built in."""

    described: ConnectionTypeDescription
    package: PackageDescription | None


class ExistingConnection(NamedTuple):
    """What the tenant has under a name."""

    connection: StoredConnection | None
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


async def connection_types(call: Call) -> dict[str, ConnectionTypeInfo]:
    """By name."""
    newest = (await call.node.catalog.shelf()).newest("connections")
    found = {name: ConnectionTypeInfo(package.connections[name], package) for name, package in newest.items()}
    return dict(sorted((found | {HTTP: ConnectionTypeInfo(http_type.DESCRIPTION, None)}).items()))


async def type_named(call: Call, name: str) -> ConnectionTypeInfo:
    """Raises RequestInvalid."""
    types = await connection_types(call)
    if name not in types:
        what = f"no package has the type {name}" if name else "a new connection needs one"
        advice = (
            f"take one of {', '.join(list(types)[:30])}, or add its package by `thaiyyal-node packages add`"
        )
        raise validation_error(Problem("type", f"{what}; {advice}"))
    return types[name]


async def load_connection(call: Call) -> ExistingConnection:
    """With every change that was acknowledged. Raises RequestInvalid for what is no name."""
    tenant, name = call.caller.tenant, call.parameters["name"]
    if not CONNECTION_NAME.fullmatch(name):
        raise validation_error(
            Problem("name", "has 1 to 100 letters, digits and _.-, and begins with a letter or digit")
        )
    check_level(call)
    await call.node.vault.catch_up(tenant)
    rows = call.node.vault.rows_of(tenant)
    encrypted = rows.get(("credentials", name))
    return ExistingConnection(connection_in(rows, name), encrypted.value if encrypted is not None else b"")


async def apply_edit(
    call: Call, stored: ExistingConnection, type: str | None, fields: Mapping[str, Any]
) -> EditedConnection:
    """Raises RequestInvalid."""
    type = type or (stored.connection.type if stored.connection is not None else "")
    return merge_fields(
        type, (await type_named(call, type)).described.schema, fields, stored.connection, new_stamp()
    )


def encrypted_credentials(call: Call, stored: ExistingConnection, form: EditedConnection) -> bytes:
    """Sealed. Raises RequestInvalid, KeyMissing."""
    tenant, name, vault = call.caller.tenant, call.parameters["name"], call.node.vault
    names, values = form.connection.secrets, form.secrets
    if not names:
        return b""
    if not values and stored.connection is not None and names == stored.connection.secrets:
        return stored.credentials
    if len(values) < len(names):
        values = json.decode(vault.decrypt_credentials(tenant, name, stored.credentials)) | values
    encoded = json.encode({each: values[each] for each in names})
    check_size("secret fields", encoded, credentials_bytes_max, "credentials_bytes_max")
    return vault.encrypt_credentials(tenant, name, encoded)


def new_stamp() -> str:
    """See `Connection.stamp`."""
    return secrets.token_hex(8)
