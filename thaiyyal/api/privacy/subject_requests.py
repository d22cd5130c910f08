"""A person's data from Python: `client.people` of a `Client` or a `SyncClient`.

    async with Client("10.0.0.1:7410", why="request of 3 March") as client:
        found = await client.people.find("customer17@example.org")
        await client.people.export("customer17@example.org", "customer17.zip")

Answers are mappings with the fields of the API (docs/features/people.md).
"""

from __future__ import annotations

import asyncio
import json
import os
import secrets
import tempfile
from collections.abc import AsyncIterator, Callable, Coroutine, Mapping
from pathlib import Path
from typing import IO, Any, Final

from thaiyyal._transport.connection import ClusterConnection
from thaiyyal.errors import ApiError, Unreachable, WaitsForAgreement

JsonObject = Mapping[str, Any]
ProgressCallback = Callable[[int], None]

EXPORT_STOPPED_MARKER: Final = b"\n--- the export was stopped ---\n"
"""In an export that breaks off, before the problem that says why."""
_EXPORT_PATH: Final = "/v1/data/export"
_RESPONSE_TIMEOUT_S: Final = 120.0
_TAIL_BYTES: Final = 8192
_EXAMPLES_MAX: Final = 5


class SubjectRequestCalls:
    """The calls; a part of Client."""

    def __init__(self, connection: ClusterConnection) -> None:
        self._connection = connection

    async def find(self, subject: str, *, limit: int = 100, cursor: str | None = None) -> JsonObject:
        """What is marked as this person's: `totals` (on the first page), `items`, and the `cursor` of what follows."""
        return await self._post("find", subject=subject, limit=limit, cursor=cursor)

    async def search(self, subject: str, *, progress: ProgressCallback | None = None) -> JsonObject:
        """The `places` where the subject stands in unmarked values. It goes through all of them, which takes time:
        `progress` hears how many executions it has seen."""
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
        """Who has seen this person's data: `reads`, newest first."""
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

    async def check(self, workflow_id: str | None = None, *, sample: int = 50) -> JsonObject:
        """The unmarked `places` where the newest executions have what seems to be personal."""
        return await self._post("check", workflow_id=workflow_id, sample=sample)

    async def export(
        self,
        subject: str,
        path: str | os.PathLike[str],
        *,
        shared: bool = False,
        workflow_id: str | None = None,
        progress: ProgressCallback | None = None,
    ) -> JsonObject:
        """Write this person's data as a ZIP, whole or not at all; its `totals` and `counts`. `shared`: also what is
        about other people too. `progress` hears how many bytes have come. Raises OSError, too."""
        return await self._export(
            {"subject": subject, "shared": shared, "workflow_id": workflow_id}, Path(path), progress
        )

    async def export_login(
        self, login: str, path: str | os.PathLike[str], *, progress: ProgressCallback | None = None
    ) -> JsonObject:
        """The same of what the audit log has of somebody who has worked with the cluster."""
        return await self._export({"login": login}, Path(path), progress)

    async def _post(self, name: str, **body: Any) -> JsonObject:
        response: JsonObject = await self._connection.call(
            "POST", f"/v1/data/{name}", body=body, answer_s=_RESPONSE_TIMEOUT_S
        )
        return response

    async def _pages(self, name: str, subject: str) -> AsyncIterator[JsonObject]:
        cursor = None
        while True:
            page = await self._post(name, subject=subject, cursor=cursor)
            yield page
            if (cursor := page["cursor"]) is None:
                return

    async def _export(self, body: JsonObject, path: Path, progress: ProgressCallback | None) -> JsonObject:
        key = secrets.token_hex(12)

        async def send() -> JsonObject:
            return await _save_export(
                self._connection.parts(_EXPORT_PATH, body=body, key=key), path, progress
            )

        try:
            return await send()
        except WaitsForAgreement as pending:
            if self._connection.after_hold is None:
                raise
            summary: JsonObject = await self._connection.after_hold(pending, "POST", _EXPORT_PATH, send)
            return summary


async def _save_export(
    parts: AsyncIterator[bytes], path: Path, progress: ProgressCallback | None
) -> JsonObject:
    descriptor, name = tempfile.mkstemp(".part", f"{path.name}.", path.parent)  # only its owner reads it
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
    """A proxy may end a stream that broke off as if it were whole."""
    import zipfile

    file.flush()
    os.fsync(file.fileno())
    try:
        with zipfile.ZipFile(file) as archive:
            summary: JsonObject = json.loads(archive.read("summary.json"))
    except (zipfile.BadZipFile, KeyError):
        raise Unreachable("the export broke off before its end; ask for it again") from None
    return summary


class SyncSubjectRequests:
    """PeopleCalls for SyncClient."""

    def __init__(
        self, calls: SubjectRequestCalls, wait: Callable[[Coroutine[Any, Any, JsonObject]], JsonObject]
    ) -> None:
        self._calls = calls
        self._wait = wait

    def find(self, subject: str, **options: Any) -> JsonObject:
        """See PeopleCalls.find."""
        return self._wait(self._calls.find(subject, **options))

    def search(self, subject: str, **options: Any) -> JsonObject:
        """See PeopleCalls.search."""
        return self._wait(self._calls.search(subject, **options))

    def reads(self, subject: str) -> JsonObject:
        """See PeopleCalls.reads."""
        return self._wait(self._calls.reads(subject))

    def check(self, workflow_id: str | None = None, **options: Any) -> JsonObject:
        """See PeopleCalls.check."""
        return self._wait(self._calls.check(workflow_id, **options))

    def export(self, subject: str, path: str | os.PathLike[str], **options: Any) -> JsonObject:
        """See PeopleCalls.export."""
        return self._wait(self._calls.export(subject, path, **options))

    def export_login(self, login: str, path: str | os.PathLike[str], **options: Any) -> JsonObject:
        """See PeopleCalls.export_login."""
        return self._wait(self._calls.export_login(login, path, **options))
