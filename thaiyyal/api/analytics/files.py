"""The export and import methods of `client.analytics`.

For example:

    with open("order.xes", "wb") as file:
        await client.analytics.export(file.write, "order", format="xes", last="30d")
    await client.analytics.import_log("loans", Path("loans.xes.gz").read_bytes())
"""

from __future__ import annotations

import json
from collections.abc import AsyncGenerator, Callable, Mapping, Sequence
from contextlib import aclosing
from dataclasses import dataclass
from typing import Any, Final, cast
from urllib.parse import quote

from thaiyyal._generated.analytics_files import AnalyticsFilesRequests
from thaiyyal._generated.analytics_files import ImportedLog as ImportedLog
from thaiyyal._generated.analytics_files import TableFile as TableFile
from thaiyyal._generated.analytics_files import TableFiles as TableFiles
from thaiyyal._transport.connection import ClusterConnection
from thaiyyal._transport.decoding import decode
from thaiyyal.files import File

ChunkWriter = Callable[[bytes], object]

EXPORT_HEADER: Final = "X-Thaiyyal-Export"
"""The response header that holds the fields of `ExportSummary` as JSON."""
_IMPORT_TIMEOUT_S: Final = 1500.0  # covers uploading a log, parsing it, and copying it to the voters
_DELETE_TIMEOUT_S: Final = 30.0


@dataclass(frozen=True, slots=True)
class ExportSummary:
    """The size and freshness of an export.

    Depending on the format, `counts` has `rows`, or `cases` and `events`, or `objects` and `events`.
    """

    counts: Mapping[str, int]
    bytes: int
    complete_until: str
    gaps: Sequence[Mapping[str, str]]
    node: str
    withheld: Sequence[Mapping[str, Any]] = ()  # facts that are NULL in some rows because of encrypted data


class AnalyticsFiles(AnalyticsFilesRequests):
    """The file methods of `client.analytics`. Each can raise `ApiError` or `Unreachable`."""

    def __init__(self, connection: ClusterConnection) -> None:
        self._connection = connection

    async def export(
        self,
        write: ChunkWriter,
        workflow: str | None = None,
        *,
        format: str = "parquet",
        table: str | None = None,
        last: str | None = None,
        since: str | None = None,
        until: str | None = None,
        tags: Sequence[str] = (),
        starts: bool = False,
    ) -> ExportSummary:
        """Export analytics data, and pass the file to `write` in chunks.

        - `parquet` and `csv` export one `table`.
        - `xes` exports an event log. With `starts`, each attempt has two events.
        - `ocel` exports an object-centric log, in which `tags` become objects.

        The node builds the whole file before it sends the first chunk, which can take up to five minutes. For an export
        that takes more than a minute, increase `RetrySettings.response_timeout_s`.
        """
        given = {"workflow": workflow, "table": table, "last": last, "since": since, "until": until}
        given |= {"format": format, "tags": ",".join(tags) or None, "starts": "1" if starts else None}
        headers = await self._download("/v1/analytics/export", given, write)
        return decode(ExportSummary, json.loads(headers[EXPORT_HEADER]))

    async def import_log(self, name: str, content: bytes, *, replace: bool = False) -> ImportedLog:
        """Import an XES log, which may be gzipped, as the workflow `log/NAME`.

        Without `replace`, this fails with `conflict` if another log has that name.
        """
        response = await self._connection.call(
            "PUT",
            _log_path(name),
            query={"replace": "1"} if replace else {},
            body=File(content),
            answer_s=_IMPORT_TIMEOUT_S,
        )
        return decode(ImportedLog, response)

    async def delete_log(self, name: str) -> None:
        """Delete an imported log and its rows, or fail with `not_found`."""
        await self._connection.call("DELETE", _log_path(name), answer_s=_DELETE_TIMEOUT_S)

    async def read_file(self, write: ChunkWriter, files: TableFiles, file: TableFile) -> None:
        """Pass a table file to `write` in chunks. This fails with `not_found` once the file has been merged."""
        given = {"node": files.node, "day": file.day, "all_tenants": "1" if files.tenant is None else None}
        await self._download(f"/v1/analytics/files/{quote(file.name, safe='')}", given, write)

    async def _download(
        self, path: str, given: Mapping[str, str | None], write: ChunkWriter
    ) -> Mapping[str, str]:
        headers: list[Mapping[str, str]] = []
        chunks = self._connection.parts(path, query=_without_none(given), on_headers=headers.append)
        async with aclosing(cast(AsyncGenerator[bytes], chunks)):
            async for chunk in chunks:
                write(chunk)
        return headers[0]


def _log_path(name: str) -> str:
    return f"/v1/analytics/logs/{quote(name.removeprefix('log/'), safe='')}"


def _without_none(given: Mapping[str, str | None]) -> dict[str, str]:
    return {name: value for name, value in given.items() if value is not None}
