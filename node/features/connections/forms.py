"""From the fields that somebody sends, and those that are kept, to a connection. Pure; no text shows a secret.

A kept secret goes only where it went before. Which fields say where that is only a package's code knows, so all count
that are not known to say something else.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any, Final

from msgspec import json

from node.coordinator.state.connections import HTTP, Connection
from node.errors import Problem, RequestInvalid
from node.features.connections import of_http
from node.rights.step_schema import parts_of
from node.worker.redaction import PART_CHARS_MIN
from workflow.packages.described import Schema
from workflow.packages.fields import problems_of

connection_bytes_max: Final = 256 * 1024
"""Of the fields of one that are no secrets: a cloud's bundle of certificates fits."""
credentials_bytes_max: Final = 64 * 1024
"""Of its secret fields together."""

_LEAD_NOWHERE: Final = frozenset(
    (
        "user",
        "username",
        "database",
        "schema",
        "sender",
        "model",
        "prefix",
        "read_only",
        "headers",
        "test_path",
        "time_zone",
        "keys_table",
    )
)
_AMOUNT: Final = re.compile(r".*(_s|_ms|_days|_max|_size|timeout)")
_PROOF: Final = re.compile(r".*(password|passphrase|token|key|secret)")
_LOGIN_IN_URL: Final = re.compile(r"://[^/@:\s]*:[^/@\s]+@")


@dataclass(frozen=True, slots=True)
class Filled:
    """`secrets`: those that are new; the others of `connection.secrets` are kept. `changed`: names of fields."""

    connection: Connection
    secrets: dict[str, Any] = field(repr=False)
    changed: tuple[str, ...]


def filled(
    type: str, schema: Schema, given: Mapping[str, Any], known: Connection | None, stamp: str
) -> Filled:
    """None takes a field away. Of another type nothing is kept. Raises RequestInvalid."""
    if known is None or known.type != type:
        known = Connection(type, "{}", (), (), "")
    before, properties = known.fields, schema.get("properties", {})
    hidden = {name for name, each in properties.items() if _is_secret(each, schema)} | {*known.secrets}
    fields = {
        name: value
        for name, value in {**before, **given}.items()
        if value is not None and (value != "" or name not in hidden)
    }
    kept = [name for name in known.secrets if name not in given]
    changed = sorted(name for name in given if name in known.secrets or fields.get(name) != before.get(name))
    plain = {name: value for name, value in fields.items() if name not in hidden}
    secrets = {name: value for name, value in fields.items() if name in hidden}
    written = json.encode(plain)
    check_size("fields", written, connection_bytes_max, "connection_bytes_max")

    problems = [*_of_logins(plain), *_of_secrets(secrets)] or list(_by_schema(schema, fields, hidden, kept))
    problems += [
        Problem(f"fields.{name[:100]}", f"a connection of type {type} has no such field")
        for name in [*(each for each in given if each not in {*fields, *before, *hidden}), *kept]
        if name not in properties
    ]
    if not problems and type == HTTP:
        problems += of_http.problems_of(fields, kept)
    moving = [name for name in changed if _moves(name, before, fields, properties, hidden)]
    if moving and not problems:
        text = f"give it again: with another {moving[0]} the kept one might be sent somewhere else"
        problems += [Problem(f"fields.{name}", text, "secret_needed") for name in kept]
    if problems:
        raise invalid(*problems[:50])
    connection = Connection(type, written.decode(), tuple(sorted([*kept, *secrets])), known.allowed, stamp)
    return Filled(connection, secrets, tuple(changed))


def invalid(*problems: Problem) -> RequestInvalid:
    """The first one is its text."""
    return RequestInvalid(f"{problems[0].path}: {problems[0].message}", problems=problems)


def check_size(what: str, written: bytes, most: int, limit: str) -> None:
    """Raises RequestInvalid."""
    if len(written) > most:
        raise invalid(Problem("fields", f"the {what} have {len(written)} bytes (limit: {limit}={most})"))


def _is_secret(of_field: Schema, whole: Schema) -> bool:
    """Also one that has a secret somewhere in it."""
    parts = [part for part in parts_of(of_field) if isinstance(part, dict)]
    if any("$ref" in part for part in parts):
        parts += [part for part in parts_of(whole.get("$defs")) if isinstance(part, dict)]
    return any(part.get("x-secret") is True for part in parts)


def _moves(
    name: str, before: Mapping[str, Any], after: Mapping[str, Any], properties: Schema, hidden: set[str]
) -> bool:
    if name in hidden:
        return not _PROOF.fullmatch(name)
    default = properties.get(name, {}).get("default")
    is_harmless = name in _LEAD_NOWHERE or _AMOUNT.fullmatch(name)
    return not is_harmless and before.get(name, default) != after.get(name, default)


def _by_schema(
    schema: Schema, fields: dict[str, Any], hidden: set[str], kept: list[str]
) -> Iterator[Problem]:
    required = [name for name in schema.get("required", ()) if name not in kept]
    for problem in problems_of({**schema, "required": required}, fields, "fields"):
        name = re.split(r"[.\[]", problem.path.removeprefix("fields."))[0]
        if name in hidden and name in fields:
            text = (
                "this is not what the field takes; `thaiyyal-node connections types TYPE` says what that is"
            )
            yield Problem(f"fields.{name}", text)
        else:
            yield Problem(problem.path, problem.message)


def _of_logins(plain: Mapping[str, Any]) -> Iterator[Problem]:
    for name, value in plain.items():
        if any(isinstance(part, str) and _LOGIN_IN_URL.search(part) for part in parts_of(value)):
            text = (
                "this field is shown to others, and its address holds a password; give that in a secret field"
            )
            yield Problem(f"fields.{name[:100]}", text)


def _of_secrets(secrets: Mapping[str, Any]) -> Iterator[Problem]:
    for name, value in secrets.items():
        if any(isinstance(part, str) and 0 < len(part) < PART_CHARS_MIN for part in parts_of(value)):
            text = f"a secret has {PART_CHARS_MIN} characters or more: a shorter one could not be kept out of results"
            yield Problem(f"fields.{name}", text, "secret_too_short")
