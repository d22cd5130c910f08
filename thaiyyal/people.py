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

from thaiyyal.connection import Connection
from thaiyyal.errors import ApiError, Unreachable, WaitsForAgreement

Answer = Mapping[str, Any]
Progress = Callable[[int], None]

STOPPED: Final = b"\n--- the export was stopped ---\n"
"""In an export that breaks off, before the problem that says why."""
_EXPORT: Final = "/v1/data/export"
_ANSWER_S: Final = 120.0
_TAIL_BYTES: Final = 8192
_EXAMPLES: Final = 5


class PeopleCalls:
    """The calls; a part of Client."""

    def __init__(self, connection: Connection) -> None:
        self._connection = connection

    async def find(self, subject: str, *, limit: int = 100, cursor: str | None = None) -> Answer:
        """What is marked as this person's: `totals` (on the first page), `items`, and the `cursor` of what follows."""
        return await self._post("find", subject=subject, limit=limit, cursor=cursor)

    async def search(self, subject: str, *, progress: Progress | None = None) -> Answer:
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
                    known["examples"] = (known["examples"] + each["examples"])[:_EXAMPLES]
            if progress is not None:
                progress(counts["executions"])
        return {"places": [places[key] for key in sorted(places)], **counts}

    async def reads(self, subject: str) -> Answer:
        """Who has seen this person's data: `reads`, newest first."""
        by_id: dict[tuple[str, str], list[Answer]] = {}
        counts = {"hidden": 0, "cut": 0}
        async for page in self._pages("reads", subject):
            counts = {name: count + page[name] for name, count in counts.items()}
            fresh: dict[tuple[str, str], list[Answer]] = {}
            for read in page["reads"]:
                fresh.setdefault((read["id"], read["at"]), []).append(read)
            by_id |= fresh  # an execution may be on several pages
        reads = [read for each in by_id.values() for read in each]
        return {"reads": sorted(reads, key=lambda read: read["at"], reverse=True), **counts}

    async def check(self, workflow_id: str | None = None, *, sample: int = 50) -> Answer:
        """The unmarked `places` where the newest executions have what seems to be personal."""
        return await self._post("check", workflow_id=workflow_id, sample=sample)

    async def export(
        self,
        subject: str,
        path: str | os.PathLike[str],
        *,
        shared: bool = False,
        workflow_id: str | None = None,
        progress: Progress | None = None,
    ) -> Answer:
        """Write this person's data as a ZIP, whole or not at all; its `totals` and `counts`. `shared`: also what is
        about other people too. `progress` hears how many bytes have come. Raises OSError, too."""
        return await self._export(
            {"subject": subject, "shared": shared, "workflow_id": workflow_id}, Path(path), progress
        )

    async def export_login(
        self, login: str, path: str | os.PathLike[str], *, progress: Progress | None = None
    ) -> Answer:
        """The same of what the audit log has of somebody who has worked with the cluster."""
        return await self._export({"login": login}, Path(path), progress)

    async def _post(self, name: str, **body: Any) -> Answer:
        answer: Answer = await self._connection.call(
            "POST", f"/v1/data/{name}", body=body, answer_s=_ANSWER_S
        )
        return answer

    async def _pages(self, name: str, subject: str) -> AsyncIterator[Answer]:
        cursor = None
        while True:
            page = await self._post(name, subject=subject, cursor=cursor)
            yield page
            if (cursor := page["cursor"]) is None:
                return

    async def _export(self, body: Answer, path: Path, progress: Progress | None) -> Answer:
        key = secrets.token_hex(12)

        async def send() -> Answer:
            return await _saved(self._connection.parts(_EXPORT, body=body, key=key), path, progress)

        try:
            return await send()
        except WaitsForAgreement as held:
            if self._connection.after_hold is None:
                raise
            summary: Answer = await self._connection.after_hold(held, "POST", _EXPORT, send)
            return summary


async def _saved(parts: AsyncIterator[bytes], path: Path, progress: Progress | None) -> Answer:
    descriptor, name = tempfile.mkstemp(".part", f"{path.name}.", path.parent)  # only its owner reads it
    tail = b""
    try:
        with os.fdopen(descriptor, "w+b") as file:
            async for part in parts:
                file.write(part)
                tail = (tail + part[-_TAIL_BYTES:])[-_TAIL_BYTES:]
                if progress is not None:
                    progress(file.tell())
            summary = await asyncio.to_thread(_summary_of, file)
        os.replace(name, path)
    except BaseException as error:
        os.unlink(name)
        _, is_stopped, said = tail.rpartition(STOPPED)
        if isinstance(error, Unreachable) and is_stopped and said.endswith(b"}\n"):
            problem = json.loads(said)
            raise ApiError(problem["status"], problem) from None
        raise
    return summary


def _summary_of(file: IO[bytes]) -> Answer:
    """A proxy may end a stream that broke off as if it were whole."""
    import zipfile

    file.flush()
    os.fsync(file.fileno())
    try:
        with zipfile.ZipFile(file) as archive:
            summary: Answer = json.loads(archive.read("summary.json"))
    except (zipfile.BadZipFile, KeyError):
        raise Unreachable("the export broke off before its end; ask for it again") from None
    return summary


class SyncPeople:
    """PeopleCalls for SyncClient."""

    def __init__(self, calls: PeopleCalls, wait: Callable[[Coroutine[Any, Any, Answer]], Answer]) -> None:
        self._calls = calls
        self._wait = wait

    def find(self, subject: str, **options: Any) -> Answer:
        """See PeopleCalls.find."""
        return self._wait(self._calls.find(subject, **options))

    def search(self, subject: str, **options: Any) -> Answer:
        """See PeopleCalls.search."""
        return self._wait(self._calls.search(subject, **options))

    def reads(self, subject: str) -> Answer:
        """See PeopleCalls.reads."""
        return self._wait(self._calls.reads(subject))

    def check(self, workflow_id: str | None = None, **options: Any) -> Answer:
        """See PeopleCalls.check."""
        return self._wait(self._calls.check(workflow_id, **options))

    def export(self, subject: str, path: str | os.PathLike[str], **options: Any) -> Answer:
        """See PeopleCalls.export."""
        return self._wait(self._calls.export(subject, path, **options))

    def export_login(self, login: str, path: str | os.PathLike[str], **options: Any) -> Answer:
        """See PeopleCalls.export_login."""
        return self._wait(self._calls.export_login(login, path, **options))
