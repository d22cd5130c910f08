"""Uploads values that are too large for a request, and downloads those that a response only references."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from thaiyyal._transport.connection import ClusterConnection
from thaiyyal._transport.values import as_data
from thaiyyal.files import File

FILES_INLINE_MAX: Final = 1024 * 1024
"""The most file bytes that are sent inline. A request may have 10 MiB, and base64 adds a third."""
REST_INLINE_MAX: Final = 6 * 1024 * 1024
INLINE_WITH_REFERENCES_MAX: Final = 30_000
"""The most inline bytes that the cluster accepts in a value that also contains references."""
_REFERENCE_BYTES: Final = 64


async def upload_if_large(
    connection: ClusterConnection, value: Any, known: dict[int, Any] | None = None
) -> Any:
    """Return a value for a request, after uploading it or its files if it is large.

    Each uploaded part is replaced by `{"$payload": …}`, and the cluster retains it for a day. `known` caches uploads by
    object identity.
    """
    return await _InlineBudget(connection, known).value(value)


async def upload_large_fields(
    connection: ClusterConnection, fields: Any, known: dict[int, Any] | None = None
) -> Any:
    """Apply `upload_if_large` to each field of an object, because the cluster handles fields separately."""
    if not isinstance(fields, Mapping):
        return fields
    budget = _InlineBudget(connection, known)
    return {name: await budget.value(value, name) for name, value in fields.items()}


class _InlineBudget:
    """Tracks the inline bytes of one request, and uploads the values that no longer fit."""

    def __init__(self, connection: ClusterConnection, known: dict[int, Any] | None) -> None:
        self._connection = connection
        self._uploaded = {} if known is None else known
        self._files = self._rest = 0

    async def value(self, value: Any, name: str = "") -> Any:
        if (sizes := _sizes_if_plain(value)) is None:
            sizes = _estimate_sizes(value := as_data(value, name))
        files, rest = sizes
        if self._files + files <= FILES_INLINE_MAX and self._rest + rest <= REST_INLINE_MAX:
            self._files += files
            self._rest += rest
            return value
        if files and rest <= INLINE_WITH_REFERENCES_MAX:
            return await self._with_file_references(value)
        return await self._reference_for(value)

    async def _with_file_references(self, value: Any) -> Any:
        if isinstance(value, bytes | bytearray | memoryview):
            return await self._reference_for(value) if len(value) > _REFERENCE_BYTES else value
        if isinstance(value, Mapping):
            return {key: await self._with_file_references(item) for key, item in value.items()}
        return (
            [await self._with_file_references(item) for item in value]
            if isinstance(value, list | tuple)
            else value
        )

    async def _reference_for(self, value: Any) -> Any:
        found = self._uploaded.get(id(value))
        if found is None:
            # The entry retains the value, so that no other value can get its identity.
            found = self._uploaded[id(value)] = value, await self._upload(value)
        return found[1]

    async def _upload(self, value: Any) -> dict[str, str]:
        query: dict[str, str] = {}
        sent = value
        if isinstance(value, bytes | bytearray | memoryview):
            name = getattr(value, "name", None)
            query = {"format": "bytes"} if name is None else {"format": "bytes", "name": name}
            sent = File(value, getattr(value, "type", None), name)  # type: ignore[arg-type]
        response = await self._connection.call("PUT", "/v1/payloads", query=query, body=sent)
        return {"$payload": response["payload"]}


def _sizes_if_plain(value: Any) -> tuple[int, int] | None:
    try:
        return _estimate_sizes(value)
    except TypeError, RecursionError:
        return None


def _estimate_sizes(value: Any) -> tuple[int, int]:
    """Return the bytes of the files in a value, and an estimate of its other bytes. Raises `TypeError` unless plain."""
    if isinstance(value, str):
        return 0, len(value) if value.isascii() else len(value.encode("utf-8", "surrogatepass"))
    if isinstance(value, bytes | bytearray | memoryview):
        return len(value), _REFERENCE_BYTES
    if isinstance(value, Mapping):
        sizes = [_estimate_sizes(part) for pair in value.items() for part in pair]
    elif isinstance(value, list | tuple):
        sizes = list(map(_estimate_sizes, value))
    elif value is None or isinstance(value, int) or (isinstance(value, float) and value - value == 0):
        return 0, 9
    else:
        raise TypeError
    return sum(files for files, _ in sizes), sum(rest for _, rest in sizes) + 5


async def fetch_references(connection: ClusterConnection, value: Any) -> Any:
    """Return the value with each `{"$payload": …, "bytes": …}` reference replaced by its content."""
    if isinstance(value, dict):
        if value.keys() == {"$payload", "bytes"}:
            return await connection.call("GET", f"/v1/payloads/{value['$payload']}", answer_s=600.0)
        return {key: await fetch_references(connection, item) for key, item in value.items()}
    return [await fetch_references(connection, item) for item in value] if isinstance(value, list) else value
