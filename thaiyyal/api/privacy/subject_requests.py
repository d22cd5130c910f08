"""`client.subject_requests`: finds and exports a person's data for a data subject request.

    async with Client("10.0.0.1:7410", why="request of 3 March") as client:
        found = await client.subject_requests.find("customer17@example.org")
        await client.subject_requests.export("customer17@example.org", "customer17.zip")

Results are the JSON objects of the HTTP API (docs/security/subject-requests.md).
"""

from __future__ import annotations

import asyncio
import json
import os
import secrets
import tempfile
from collections.abc import AsyncIterator, Callable, Mapping
from pathlib import Path
from typing import IO, Any, Final

from thaiyyal._generated.privacy_subject_requests import SubjectRequests
from thaiyyal._transport.connection import ClusterConnection
from thaiyyal._transport.paging import pages
from thaiyyal.errors import ApiError, ApprovalRequired, Unreachable

JsonObject = Mapping[str, Any]
ProgressCallback = Callable[[int], None]

EXPORT_STOPPED_MARKER: Final = b"\n--- the export was stopped ---\n"
"""The marker in an aborted export. It is followed by a problem document that gives the reason."""
_EXPORT_PATH: Final = "/v1/data/export"
_RESPONSE_TIMEOUT_S: Final = 120.0
_TAIL_BYTES: Final = 8192
_EXAMPLES_MAX: Final = 5


class SubjectRequestCalls(SubjectRequests):
    """The methods of `client.subject_requests`."""

    def __init__(self, connection: ClusterConnection) -> None:
        self._connection = connection

    async def search(self, subject: str, *, progress: ProgressCallback | None = None) -> JsonObject:
        """Find the `places` where the subject appears in unclassified values.

        This scans all values, which is slow. `progress` receives the number of executions scanned so far.
        """
        places: dict[tuple[str, str, str], dict[str, Any]] = {}
        counts = {"executions": 0, "kept_values": 0, "hidden": 0}
        async for page in self._pages("search", subject):
            counts = {name: count + page[name] for name, count in counts.items()}
            for each in page["places"]:
                known = places.setdefault((each["workflow_id"], each["place"], each["name"]), each)
                if known is not each:
                    known["count"] += each["count"]
                    known["examples"] = (known["examples"] + each["examples"])[:_EXAMPLES_MAX]
            if progress is not None:
                progress(counts["executions"])
        return {"places": [places[key] for key in sorted(places)], **counts}

    async def reads(self, subject: str) -> JsonObject:
        """Return the recorded `reads` of the subject's data, newest first."""
        by_id: dict[tuple[str, str], list[JsonObject]] = {}
        counts = {"hidden": 0, "cut": 0}
        async for page in self._pages("reads", subject):
            counts = {name: count + page[name] for name, count in counts.items()}
            fresh: dict[tuple[str, str], list[JsonObject]] = {}
            for read in page["reads"]:
                fresh.setdefault((read["id"], read["at"]), []).append(read)
            by_id |= fresh  # an execution may be on several pages
        reads = [read for each in by_id.values() for read in each]
        return {"reads": sorted(reads, key=lambda read: read["at"], reverse=True), **counts}

    async def export(
        self,
        subject: str,
        path: str | os.PathLike[str],
        *,
        shared: bool = False,
        workflow_id: str | None = None,
        progress: ProgressCallback | None = None,
    ) -> JsonObject:
        """Write the subject's data to a ZIP file atomically, and return its `totals` and `counts`.

        `shared` includes data that also concerns other people. `progress` receives the number of bytes so far. Raises
        `OSError` if the file cannot be written.
        """
        return await self._export(
            {"subject": subject, "shared": shared, "workflow_id": workflow_id}, Path(path), progress
        )

    async def export_login(
        self, login: str, path: str | os.PathLike[str], *, progress: ProgressCallback | None = None
    ) -> JsonObject:
        """Write the audit records about a user of the cluster to a ZIP file, like `export`."""
        return await self._export({"login": login}, Path(path), progress)

    async def _post(self, name: str, **body: Any) -> JsonObject:
        response: JsonObject = await self._connection.call(
            "POST", f"/v1/data/{name}", body=body, answer_s=_RESPONSE_TIMEOUT_S
        )
        return response

    def _pages(self, name: str, subject: str) -> AsyncIterator[JsonObject]:
        return pages(lambda cursor: self._post(name, subject=subject, cursor=cursor))

    async def _export(self, body: JsonObject, path: Path, progress: ProgressCallback | None) -> JsonObject:
        key = secrets.token_hex(12)

        async def send() -> JsonObject:
            return await _save_export(
                self._connection.parts(_EXPORT_PATH, body=body, key=key), path, progress
            )

        try:
            return await send()
        except ApprovalRequired as pending:
            if self._connection.after_hold is None:
                raise
            summary: JsonObject = await self._connection.after_hold(pending, "POST", _EXPORT_PATH, send)
            return summary


async def _save_export(
    parts: AsyncIterator[bytes], path: Path, progress: ProgressCallback | None
) -> JsonObject:
    descriptor, name = tempfile.mkstemp(".part", f"{path.name}.", path.parent)  # readable only by its owner
    tail = b""
    try:
        with os.fdopen(descriptor, "w+b") as file:
            async for part in parts:
                file.write(part)
                tail = (tail + part[-_TAIL_BYTES:])[-_TAIL_BYTES:]
                if progress is not None:
                    progress(file.tell())
            summary = await asyncio.to_thread(_read_summary, file)
        os.replace(name, path)
    except BaseException as error:
        os.unlink(name)
        _, is_stopped, problem_json = tail.rpartition(EXPORT_STOPPED_MARKER)
        if isinstance(error, Unreachable) and is_stopped and problem_json.endswith(b"}\n"):
            problem = json.loads(problem_json)
            raise ApiError(problem["status"], problem) from None
        raise
    return summary


def _read_summary(file: IO[bytes]) -> JsonObject:
    """Sync the ZIP file and read its summary. This detects a truncated stream that a proxy ended normally."""
    import zipfile

    file.flush()
    os.fsync(file.fileno())
    try:
        with zipfile.ZipFile(file) as archive:
            summary: JsonObject = json.loads(archive.read("summary.json"))
    except zipfile.BadZipFile, KeyError:
        raise Unreachable("the export was interrupted; request it again") from None
    return summary
