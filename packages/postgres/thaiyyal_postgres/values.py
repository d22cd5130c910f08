"""Values on their way to and from PostgreSQL. A type that plain data has not is the text that PostgreSQL writes."""

from __future__ import annotations

from collections.abc import Callable
from datetime import datetime, tzinfo
from typing import Any, Final

import psycopg
from psycopg.abc import Buffer
from psycopg.adapt import AdaptersMap, Loader
from psycopg.types.string import TextLoader

from thaiyyal_kit.sql.sessions import Refused
from thaiyyal_kit.values import finite, json_text, moment, number, read_json

_OIDS: Final = {each.name: each.oid for each in psycopg.postgres.types}
_AS_THEY_ARE: Final = ("bool", "bytea", "int2", "int4", "int8", "oid")

JSON_TYPES: Final = (_OIDS["json"], _OIDS["jsonb"])


def adapters(zone: tzinfo) -> AdaptersMap:
    readers: dict[tuple[str, ...], Callable[[str], Any]] = {
        ("numeric",): number,
        ("float4", "float8"): lambda text: finite(float(text)),
        ("timestamp",): lambda text: _local(text, zone),
        ("timestamptz",): lambda text: moment(text, zone),
        ("json", "jsonb"): read_json,
    }
    made = AdaptersMap(psycopg.adapters)
    for name in _OIDS.keys() - _AS_THEY_ARE:
        made.register_loader(name, TextLoader)
    for names, reader in readers.items():
        for name in names:
            made.register_loader(name, _loader(reader))
    return made


def _local(text: str, zone: tzinfo) -> datetime | str:
    """Of an hour that comes twice PostgreSQL means the second. As the first, a value would be less than its own row."""
    first = moment(text, zone)
    return first if isinstance(first, str) else max(first, first.replace(fold=1), key=datetime.timestamp)


def _loader(reader: Callable[[str], Any]) -> type[Loader]:
    class Reading(Loader):
        def load(self, data: Buffer) -> Any:
            return reader(str(data, "utf-8"))

    return Reading


def type_of(value: Any) -> int:
    """That of the same value written in SQL; 0 lets its place decide."""
    if isinstance(value, bool):
        return _OIDS["bool"]
    if isinstance(value, int) and abs(value) < 2**63:
        return _OIDS["int4" if abs(value) < 2**31 else "int8"]
    if isinstance(value, int | float):
        return _OIDS["numeric"]
    if isinstance(value, bytes):
        return _OIDS["bytea"]
    return _OIDS["timestamptz"] if isinstance(value, datetime) else 0


def written(value: Any, *, is_json: bool) -> bytes | None:
    if value is None:
        return None
    text = json_text(value) if is_json and isinstance(value, list) else _text(value)
    if "\0" in text:
        raise Refused("a text of PostgreSQL cannot hold the character NUL: give it as bytes", "value_refused")
    return text.encode()


def _text(value: Any) -> str:
    if isinstance(value, list):
        return "{" + ",".join(map(_element, value)) + "}"
    if isinstance(value, bytes):
        return "\\x" + value.hex()
    return json_text(value) if isinstance(value, dict | bool) else str(value)


def _element(value: Any) -> str:
    if value is None:
        return "NULL"
    if isinstance(value, list):
        return _text(value)
    return '"' + _text(value).replace("\\", "\\\\").replace('"', '\\"') + '"'
