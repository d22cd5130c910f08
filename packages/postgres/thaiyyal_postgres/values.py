"""Converts values to and from PostgreSQL. A type without a workflow equivalent is read as text."""

from __future__ import annotations

from collections.abc import Callable
from datetime import datetime, tzinfo
from typing import Any, Final

import psycopg
from psycopg.abc import Buffer
from psycopg.adapt import AdaptersMap, Loader
from psycopg.types.string import TextLoader

from thaiyyal_kit.sql.columns import Unsupported, read_decimal, read_float, read_timestamp
from thaiyyal_kit.sql.json_values import dump_json, is_json_document, load_json
from thaiyyal_kit.sql.sessions import Refused

_OIDS: Final = {each.name: each.oid for each in psycopg.postgres.types}
_AS_THEY_ARE: Final = ("bool", "bytea", "int2", "int4", "int8", "oid")

_JSON: Final = (_OIDS["json"], _OIDS["jsonb"])
_JSON_ARRAYS: Final = tuple(psycopg.postgres.types[name].array_oid for name in ("json", "jsonb"))

JSON_TYPES: Final = (*_JSON, *_JSON_ARRAYS)
TYPE_NAMES: Final = {0: "unknown"} | {each.oid: each.regtype for each in psycopg.postgres.types}


class Untyped(float):
    """A number that is sent without a type, so that it takes the type of the column that it is compared with."""


def adapters(zone: tzinfo) -> AdaptersMap:
    readers: dict[tuple[str, ...], Callable[[str], Any]] = {
        ("numeric",): read_decimal,
        ("float4", "float8"): read_float,
        ("timestamp",): lambda text: _local(text, zone),
        ("timestamptz",): lambda text: read_timestamp(text, zone),
        ("json", "jsonb"): load_json,
    }
    made = AdaptersMap(psycopg.adapters)
    for name in _OIDS.keys() - _AS_THEY_ARE:
        made.register_loader(name, TextLoader)
    for names, reader in readers.items():
        for name in names:
            made.register_loader(name, _loader(reader))
    return made


def _local(text: str, zone: tzinfo) -> datetime | Unsupported:
    """Parse a local timestamp. If a clock change makes it ambiguous, use the later instant, as PostgreSQL does.

    With the earlier instant, the value would compare as less than the row that it came from.
    """
    first = read_timestamp(text, zone)
    return (
        first if isinstance(first, Unsupported) else max(first, first.replace(fold=1), key=datetime.timestamp)
    )


def _loader(reader: Callable[[str], Any]) -> type[Loader]:
    class Reading(Loader):
        def load(self, data: Buffer) -> Any:
            return reader(str(data, "utf-8"))

    return Reading


def type_of(value: Any) -> int:
    """Return the type OID that the value would have as an SQL literal, or 0 to let the server infer it."""
    if isinstance(value, Untyped):
        return 0
    if isinstance(value, bool):
        return _OIDS["bool"]
    if isinstance(value, int) and abs(value) < 2**63:
        return _OIDS["int4" if abs(value) < 2**31 else "int8"]
    if isinstance(value, int | float):
        return _OIDS["numeric"]
    if isinstance(value, bytes):
        return _OIDS["bytea"]
    return _OIDS["timestamptz"] if isinstance(value, datetime) else 0


def written(name: str, value: Any, json_type: int | None) -> bytes | None:
    """Encode a parameter. `json_type` is one of JSON_TYPES if the statement expects JSON there."""
    if value is None:
        return None
    if json_type in _JSON:
        value = _json(value)
    elif json_type in _JSON_ARRAYS and isinstance(value, list):
        value = [None if each is None else _json(each) for each in value]
    text = _text(value)
    if "\0" in text:
        message = (
            f"%({name})s contains the character NUL, which PostgreSQL text cannot hold: pass it as bytes"
        )
        raise Refused(message, "value_refused")
    return text.encode()


def _json(value: Any) -> str:
    return value if isinstance(value, str) and is_json_document(value) else dump_json(value)


def _text(value: Any) -> str:
    if isinstance(value, list):
        return "{" + ",".join(map(_element, value)) + "}"
    if isinstance(value, bytes):
        return "\\x" + value.hex()
    return dump_json(value) if isinstance(value, dict | bool) else str(value)


def _element(value: Any) -> str:
    if value is None:
        return "NULL"
    if isinstance(value, list):
        return _text(value)
    return '"' + _text(value).replace("\\", "\\\\").replace('"', '\\"') + '"'
