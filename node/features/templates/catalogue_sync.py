"""Adds and refreshes catalogues.

A subprocess fetches and verifies the source. This node then stores the verified content as payloads and reports it to
the leader.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import secrets
import time
from collections.abc import AsyncIterator, Sequence
from pathlib import Path
from typing import Final

import msgspec
from msgspec.structs import replace

from node.authorization.caller import Caller
from node.cluster.background import NodeContext
from node.coordinator.state.audit.audit_records import DONE, ReportedCall
from node.errors import Conflict, NotFound, Overloaded, RequestInvalid, StorageFull, TooLarge
from node.features.templates.egress import CatalogueEgress
from node.features.templates.format.index import CatalogueRefused
from node.features.templates.messages import (
    CONTENTS,
    FOLDER,
    CatalogueFetched,
    CatalogueFetchFailed,
    CatalogueFetchJob,
    CatalogueUnchanged,
    FetchConnectRequest,
    FromProcess,
    message_bytes_max,
)
from node.features.templates.queries import (
    AddCatalogueMutation,
    CatalogueListing,
    CheckCanAddCatalogue,
    RecordCatalogueCheckMutation,
    RenewCatalogueMutation,
)
from node.features.templates.state import Catalogue, CatalogueSource, Kind, StoredEdition
from node.features.templates.storage import PackageFile, read_stored_file, store_file
from node.supervision.framing import encode_frame
from node.supervision.helper_process import temporary_helper

log = logging.getLogger(__name__)

fetch_s_max: Final = 600.0
"""The time limit for fetching and verifying one catalogue."""
fetches_max: Final = 2
"""The limit on concurrent fetches per node.

Each owner runs one fetch at a time, so a slow server only delays the tenant that uses it.
"""
waiting_max: Final = 8
"""The limit on running and queued fetches. Further ones are rejected."""
waiting_of_owner_max: Final = 4
REFUSED: Final = "catalogue_refused"
_PROBLEM_CHARS_MAX: Final = 1000

_decode: Final = msgspec.msgpack.Decoder(FromProcess).decode


class CatalogueSyncer:
    """Runs the catalogue fetches of one node.

    In its methods, `parts` names the payloads of the tenant `sender` that make up an uploaded folder's zip file.
    """

    def __init__(self, node: NodeContext) -> None:
        self._node = node
        self._slots = asyncio.Semaphore(fetches_max)
        self._waiting: list[str] = []  # the owner of each running or queued fetch
        self._owner_locks: dict[str, asyncio.Lock] = {}

    def is_busy_for(self, owner: str) -> bool:
        """Return whether the owner already has a running or queued fetch."""
        return owner in self._waiting

    async def add(
        self, owner: str, name: str, source: CatalogueSource, parts: Sequence[str], *, by: str
    ) -> None:
        """Fetch a new catalogue and add it to the cluster. A source of kind `http` is tried as Git first.

        Raises `RequestInvalid`, `Conflict`, `Overloaded`, or an error of the payload store.
        """
        if why := await self._node.call_leader(CheckCanAddCatalogue(owner, name)):
            raise Conflict(why)
        try:
            async with self._fetch_slot(owner):
                found = await self._fetch(owner, name, source, None, parts, source.tenant, is_brief=False)
        except CatalogueRefused as error:
            raise RequestInvalid(f"the catalogue {name} was not added: {error}", code=REFUSED) from None
        assert found is not None, "only a brief look finds nothing"
        row = Catalogue(replace(source, kind=found[0]), found[1], secrets.token_hex(8), by)
        await self._node.call_leader(AddCatalogueMutation(owner, name, row))

    async def refresh(self, listed: CatalogueListing, parts: Sequence[str], *, sender: str) -> None:
        """Fetch every file of the catalogue again.

        Raises the same errors as `add`. The reason for a rejection is also recorded on the catalogue.
        """
        async with self._fetch_slot(listed.owner):
            problem, _ = await self._renew(listed, parts, sender, is_brief=False)
        if problem:
            text = f"the update was rejected, and the catalogue {listed.name} is unchanged: {problem}"
            raise RequestInvalid(text, code=REFUSED)

    async def poll(self, listed: CatalogueListing) -> None:
        """Check a catalogue that is due for a new edition.

        Raises `ThaiyyalError` if the result could not be recorded in the catalogue's row.
        """
        is_brief = not listed.row.problem and time.time() < listed.row.taken.edition.expires_at
        async with self._fetch_slot(listed.owner):
            problem, is_new = await self._renew(listed, (), listed.owner, is_brief=is_brief)
        if is_new or problem not in ("", listed.row.problem):
            me = Caller(f"node:{self._node.node_id}", listed.owner, "", "node")
            self._node.report_audit_event(
                ReportedCall(me, "refreshCatalogue", listed.name, REFUSED if problem else DONE)
            )
        if problem not in ("", listed.row.problem):
            about = {"tenant": listed.owner, "catalogue": listed.name, "reason": problem}
            log.warning("a catalogue was not updated", extra={"event": "catalogues.refused", **about})

    async def _renew(
        self, listed: CatalogueListing, parts: Sequence[str], sender: str, *, is_brief: bool
    ) -> tuple[str, bool]:
        """Fetch the catalogue, record the result, and return (problem, whether the content changed)."""
        key, current, problem = (listed.owner, listed.name, listed.row.revision), listed.row.taken, ""
        try:
            found = await self._fetch(
                listed.owner, listed.name, listed.row.source, current, parts, sender, is_brief=is_brief
            )
            if found is not None and replace(found[1], payloads=()) != replace(current, payloads=()):
                await self._node.call_leader(RenewCatalogueMutation(*key, found[1]))
                return "", True
        except CatalogueRefused as error:
            problem = str(error)
        except (Conflict, Overloaded, StorageFull, TooLarge) as error:
            problem = error.message
        await self._node.call_leader(RecordCatalogueCheckMutation(*key, problem[:_PROBLEM_CHARS_MAX]))
        return problem[:_PROBLEM_CHARS_MAX], False

    @contextlib.asynccontextmanager
    async def _fetch_slot(self, owner: str) -> AsyncIterator[None]:
        if self._waiting.count(owner) >= waiting_of_owner_max:
            text = f"{waiting_of_owner_max} of your catalogues are already waiting to be fetched by this node"
            raise Overloaded(text, limit="waiting_of_owner_max", retry_after_s=5.0)
        if len(self._waiting) >= waiting_max:
            text = f"{waiting_max} catalogues are already waiting to be fetched by this node"
            raise Overloaded(text, limit="waiting_max", retry_after_s=5.0)
        self._waiting.append(owner)
        try:
            async with self._owner_locks.setdefault(owner, asyncio.Lock()), self._slots:
                yield
        finally:
            self._waiting.remove(owner)
            if owner not in self._waiting:
                del self._owner_locks[owner]

    async def _fetch(
        self,
        owner: str,
        name: str,
        source: CatalogueSource,
        known: StoredEdition | None,
        parts: Sequence[str],
        sender: str,
        *,
        is_brief: bool,
    ) -> tuple[Kind, StoredEdition] | None:
        """Fetch and store the catalogue, or return None if it is unchanged.

        Raises `CatalogueRefused` or `ThaiyyalError`.
        """
        egress = CatalogueEgress(self._node, name, source)
        files = self._node.payloads.spool.absolute() / secrets.token_hex(16)
        try:
            job = CatalogueFetchJob(
                kind="" if known is None and source.kind == "http" else source.kind,
                address=source.address,
                ref=source.ref,
                key=source.key,
                headers=await egress.auth_headers(),
                rules=egress.rules,
                proxies=self._node.worker.proxies,
                now=time.time(),
                files=str(files),
                known=known.edition if known else None,
                known_commit=known.commit if known else "",
                is_brief=is_brief,
            )
            if source.kind == "folder":
                await self._join_parts(parts, sender, Path(job.file(FOLDER)))
            result = await _fetch_in_subprocess(job, egress)
            if isinstance(result, CatalogueFetchFailed):
                raise CatalogueRefused(egress.redact(result.why))
            return (
                (result.kind, await self._store(owner, job, result))
                if isinstance(result, CatalogueFetched)
                else None
            )
        except OSError as error:
            raise StorageFull(f"it cannot be stored in the data directory: {error.strerror}") from error
        finally:
            egress.close()
            await asyncio.to_thread(_remove, files)

    async def _join_parts(self, parts: Sequence[str], sender: str, path: Path) -> None:
        with path.open("wb") as file:
            try:
                for part in parts:
                    async for chunk in read_stored_file(self._node.payloads, part, sender):
                        await asyncio.to_thread(file.write, chunk)
            except NotFound:
                text = "a part of the folder is missing or has expired; upload the folder again"
                raise RequestInvalid(text, code="payload_unknown") from None

    async def _store(self, owner: str, job: CatalogueFetchJob, fetched: CatalogueFetched) -> StoredEdition:
        async def store(name: str | int) -> str:
            return await store_file(self._node.payloads, Path(job.file(name)), owner)

        chunks = [await store(number) for number in range(fetched.pieces)]
        packages = [
            PackageFile(*each, await store(f"package-{at}")) for at, each in enumerate(fetched.packages)
        ]
        packages.sort(key=lambda each: each.file)
        await asyncio.to_thread(_write_manifest, Path(job.file(CONTENTS)), chunks, packages)
        manifest = await store(CONTENTS)
        return StoredEdition(
            *(fetched.edition, fetched.commit, fetched.templates, fetched.left_out, fetched.size),
            *(manifest, (manifest, *chunks, *(each.payload for each in packages))),
        )


async def _fetch_in_subprocess(
    job: CatalogueFetchJob, egress: CatalogueEgress
) -> CatalogueFetched | CatalogueUnchanged | CatalogueFetchFailed:
    frame = encode_frame(job)
    try:
        async with (
            temporary_helper("node.features.templates.fetch_process") as process,
            asyncio.timeout(fetch_s_max),
        ):
            while True:
                await process.send(frame)
                message: FromProcess = _decode(await process.receive(message_bytes_max, what="its summary"))
                if not isinstance(message, FetchConnectRequest):
                    return message
                frame = encode_frame(await egress.admit(message))
    except TimeoutError:
        return CatalogueFetchFailed(
            f"it was not fetched and checked within {fetch_s_max:g} s (limit: fetch_s_max)"
        )
    except EOFError, ConnectionError:
        return CatalogueFetchFailed(
            "the process that was reading it exited: the catalogue may be too large or damaged; see the "
            "node's log"
        )


def _write_manifest(path: Path, chunks: list[str], packages: list[PackageFile]) -> None:
    """Replace the table of contents in the file with a manifest that embeds it, without decoding it."""
    manifest = {"contents": msgspec.Raw(path.read_bytes()), "pieces": chunks, "packages": packages}
    path.write_bytes(msgspec.msgpack.encode(manifest))


def _remove(files: Path) -> None:
    for path in files.parent.glob(f"{files.name}.*"):
        path.unlink(missing_ok=True)
