"""Replicates payloads to a majority of the voters, fetches them on demand, and collects unused ones.

A payload is stored in three steps:

- `pin` on the leader. Once that commits, the chunks may be written, and nothing deletes them before the pin expires.
- The chunks are sent to all voters in parallel, until a majority has synced all of them. A voter accepts a chunk only
  after its replica has the pin, so the replicated state accounts for every file.
- `stored` on the leader, which checks that the holders are a majority of the current voters.

Commands can then reference the payload. The other replicas fetch what they lack, and a joining node must do so before
it can vote (`is_complete`). A `PayloadRouter` (node/cluster/topology.py) can wait for more copies than a majority, and
fetch chunks through a relay.

Each payload belongs to one tenant. Every lookup names a tenant, and another tenant's payload is reported as
nonexistent.

Deletion is a command. After applying it, each replica unlinks the files that no row needs. A periodic scan removes the
leftovers of crashes. It spares recent files, because a replica that has just started may be behind its own disk.

Memory use is bounded by a window of chunks per transfer and a limit on transfers. A node without a replica caches the
payloads of its tasks, up to `cache_bytes_max`.
"""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import logging
import os
import random
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final, Protocol

from node.cluster.payloads import wire
from node.cluster.payloads.outbox import ResultOutbox, remove_files
from node.cluster.payloads.sources import BytesSource, PayloadSource
from node.cluster.payloads.store import DISK_RESERVE_BYTES, ObjectDamaged, ObjectStore
from node.cluster.rpc.leader_client import LeaderClient
from node.coordinator.coordinator import Coordinator
from node.coordinator.state.resources.payloads import PayloadView
from node.errors import (
    NotFound,
    NotLeader,
    OutcomeUnknown,
    RequestInvalid,
    StorageFull,
    ThaiyyalError,
    TooLarge,
    Unavailable,
)
from node.values.references import (
    HASH_BYTES,
    PAYLOAD_BYTES_MAX,
    PayloadManifest,
    PayloadReference,
    ReferenceInvalid,
    decode_manifest,
    split_hashes,
)
from node.worker.supervision.runner_user import RunnerUser

log = logging.getLogger(__name__)


_RECENTLY_USED_MAX: Final = 256
_MANIFEST_BYTES_MAX: Final = 16 * 1024
_PENALTY_S: Final = 60.0
"""How long an unresponsive voter is tried last. Each attempt can wait several seconds for a connection."""


class PayloadRpc(Protocol):
    """The subset of `node.peers.rpc.PeerRpc` that payload transfers need."""

    def serve(self, method: str, handler: Callable[[str, bytes], Awaitable[bytes]]) -> None: ...

    async def call(self, peer: str, method: str, payload: bytes, *, timeout_s: float | None) -> bytes: ...


@dataclass(frozen=True, slots=True, kw_only=True)
class PayloadSettings:
    """Settings for storing, transferring and collecting payloads."""

    keep_s: float = 3600.0
    """Time for which a newly stored payload is retained until a command references it."""
    store_timeout_s: float = 120.0
    """Time limit for storing one payload on a majority of the voters, including any elections."""
    leader_wait_s: float = 10.0
    """Time to wait for a responsive leader before a payload operation fails. An election takes one or two seconds."""
    call_timeout_s: float = 15.0
    """Time limit for transferring one chunk, or for one response from the leader."""
    window_chunks: int = 1
    """Maximum chunks of one transfer in flight to or from one node."""
    far_window_chunks: int = 4
    """Replaces `window_chunks` in a multi-region cluster, where each chunk costs a long round trip."""
    spread_wait_s: float = 2.0
    """Extra wait for copies beyond a majority in a multi-region cluster. The time that the majority took is added to
    it."""
    transfers_max: int = 4
    """Maximum multi-chunk payloads that are stored or fetched at once. Further transfers wait."""
    small_transfers_max: int = 32
    """Maximum single-chunk payloads that are stored or fetched at once. Further transfers wait."""
    cache_bytes_max: int = 2 * 1024**3
    """Size of the payload cache on a node without a replica. The least recently used payloads are evicted."""
    disk_reserve_bytes: int = DISK_RESERVE_BYTES
    """Free disk space that payloads must leave for the Raft log. A rejected payload fails one step, but a full disk
    stops the node."""
    pin_wait_s: float = 5.0
    """Time that a voter waits for the log entry that announces a payload before it rejects an incoming chunk."""
    tick_s: float = 5.0
    """Interval between checks for expired payloads and for payloads that this node is missing."""
    sweep_s: float = 300.0
    """Interval between scans of the payload directory for unused files."""
    orphan_age_s: float = 900.0
    """Minimum age at which a file that belongs to no known payload is deleted."""
    left_age_s: float = 3600.0
    """Minimum age at which leftover files of uploads and unreported results are deleted."""
    late_s: float = 30.0
    """Time for which a node may lack a newly stored payload before its replica counts as incomplete."""
    retry_s: float = 0.1
    """Delay before storing a payload is retried when the leader did not confirm it."""


class PayloadService:
    """Manages the payloads of one node. Call `run` in a task, and `close` at shutdown."""

    def __init__(
        self,
        *,
        node_id: str,
        directory: Path,
        calls: PayloadRpc,
        leader_client: LeaderClient,
        coordinator: Coordinator | None,
        voters: Callable[[], frozenset[str]],
        settings: PayloadSettings | None = None,
        rng: random.Random | None = None,
        runners: RunnerUser | None = None,
    ) -> None:
        """Scan the directory, which blocks for about one second per 100,000 objects.

        `runners` is the OS user of the runners, if it differs from the node's.
        """
        self.settings = settings = settings or PayloadSettings()
        self._node_id = node_id
        self._calls = calls
        self._leader_client = leader_client
        self._coordinator = coordinator
        self._voters = voters
        self._rng = rng or random.Random()  # noqa: S311 - not used for security
        self._loop = asyncio.get_running_loop()
        self.outbox = ResultOutbox(directory / "outbox")
        self.spool = directory / "spool"
        for folder in (self.outbox.directory, self.spool):
            folder.mkdir(mode=0o700, parents=True, exist_ok=True)
            remove_files(folder)
        if runners is not None:
            os.chown(self.outbox.directory, runners.uid, runners.gid)
        self.store = ObjectStore(
            directory,
            reserve_bytes=settings.disk_reserve_bytes,
            sync=coordinator is not None,
            readers=None if runners is None else runners.gid,
        )
        self._threads = ThreadPoolExecutor(2, thread_name_prefix="payloads")
        self._big = asyncio.Semaphore(settings.transfers_max)
        self._small = asyncio.Semaphore(settings.small_transfers_max)
        self._storing: dict[bytes, asyncio.Task[PayloadReference]] = {}
        self._fetching: dict[tuple[bytes, str], asyncio.Task[None]] = {}  # by name and tenant
        self._penalized_until: dict[str, float] = {}  # unresponsive voters are tried last until then
        self._in_use: dict[bytes, int] = {}  # payloads that a task here reads
        self._recently_used: dict[bytes, PayloadManifest] = {}
        self._backlog: dict[bytes, None] = {}  # missing payloads that a full scan found
        self._recent: dict[bytes, float] = {}  # missing, recently stored payloads, and since when
        # time of the oldest unprocessed table change; multi-region only
        self._unfollowed_since: float | None = None
        self._closed = False
        self._news = asyncio.Event()
        self._wake = asyncio.Event()
        self._scan_wanted = coordinator is not None
        self._counts = {
            "stored": 0, "stored_bytes": 0, "known": 0, "fetched_bytes": 0, "deleted": 0, "damaged": 0,
        }  # fmt: skip
        if coordinator is not None:
            coordinator.on_payloads = self._table_changed
            coordinator.payloads_complete = self.is_complete
            coordinator.payloads_awaited_s = self.awaited_s
            calls.serve(wire.PIN, self._on_pin)
            calls.serve(wire.STORED, self._on_stored)
            calls.serve(wire.LOOKUP, self._on_look)
            calls.serve(wire.PUT, self._on_put)
            calls.serve(wire.SPREAD, self._on_spread)
            calls.serve(wire.GET, self._on_get)

    async def close(self) -> None:
        """Cancel all transfers and stop the threads."""
        self._closed = True
        tasks = [*self._storing.values(), *self._fetching.values()]
        for task in tasks:
            task.cancel()
        if tasks:
            await asyncio.wait(tasks)
        self._threads.shutdown(wait=False, cancel_futures=True)

    def stats(self) -> dict[str, Any]:
        """Return the counters for `/v1/status` and the metrics."""
        figures: dict[str, Any] = {
            "objects": len(self.store),
            "bytes": self.store.bytes_stored,
            "missing": len(self._backlog) + len(self._recent),
            "transfers": len(self._storing) + len(self._fetching),
            **{f"{name}_total": count for name, count in self._counts.items()},
        }
        if self._coordinator is not None:
            table = self._coordinator.payloads
            figures |= {"payloads": len(table.rows), "payload_bytes": table.bytes_total}
        return figures

    def is_complete(self) -> bool:
        """Return whether this node has every payload that it should. Until then, it is not ready to vote."""
        if self._scan_wanted or self._backlog:
            return False
        horizon = self._loop.time() - self.settings.late_s
        return all(since > horizon for since in self._recent.values())

    def awaited_s(self) -> float:
        """Return how long the oldest recent payload has been missing, or 0.0 with a single region.

        `is_complete` tolerates such payloads. To a replica that catches up from the log, every payload looks recent,
        however old it is.
        """
        if self._leader_client.vicinity is None or not self._recent:
            return 0.0
        return self._loop.time() - min(self._recent.values())

    # ---- storing ----------------------------------------------------------------------------------------------

    async def keep(
        self,
        source: PayloadSource | bytes,
        *,
        tenant: str,
        keep_s: float | None = None,
        repair: bool = False,
        is_rounded: bool = False,
    ) -> PayloadReference:
        """Store a tenant's value on a majority of the voters for at least `keep_s`, and return its reference.

        With `repair`, the value is sent even if it is already stored. Raises `TooLarge`, `StorageFull` or
        `Unavailable`. Anything that a failure leaves behind is collected later. For `is_rounded`, see `PayloadRow`.
        """
        if isinstance(source, bytes):
            source = BytesSource(source)
        manifest = (await self._in_thread(source.manifest))._replace(tenant=tenant)
        if manifest.size > PAYLOAD_BYTES_MAX + 1024:
            raise TooLarge(
                f"a value is limited to {PAYLOAD_BYTES_MAX} bytes, but this one has {manifest.size}"
            )
        reference = manifest.reference
        while True:
            storing = self._storing.get(reference.hash)
            if storing is None:
                break
            await asyncio.wait({storing})
        work = self._replicate(
            manifest, source, self.settings.keep_s if keep_s is None else keep_s, repair, is_rounded
        )
        storing = self._loop.create_task(work, name="payloads.keep")
        self._storing[reference.hash] = storing
        try:
            return await storing
        finally:
            if not storing.done():
                storing.cancel()
            if self._storing.get(reference.hash) is storing:
                del self._storing[reference.hash]

    async def _replicate(
        self, manifest: PayloadManifest, source: PayloadSource, keep_s: float, repair: bool, is_rounded: bool
    ) -> PayloadReference:
        reference = manifest.reference
        chunks = b"".join(manifest.chunks)
        pin = wire.encode(
            wire.PinCall(manifest.size, manifest.head, chunks, keep_s, manifest.tenant, is_rounded)
        )
        try:
            async with asyncio.timeout(self.settings.store_timeout_s):
                async with self._transfer_slot(len(manifest.chunks)):
                    while True:
                        pinned = wire.decode_pinned(await self._call_leader(wire.PIN, pin))
                        if pinned.view.stored and not repair:
                            self._counts["known"] += 1
                            return reference
                        holders = await self._push(reference.hash, manifest, source, pinned.voters)
                        stored = wire.StoredCall(reference.hash, keep_s, sorted(holders))
                        try:
                            await self._call_leader(wire.STORED, wire.encode(stored), final=(Unavailable,))
                        except Unavailable, NotFound:
                            # the voters changed, or the pin expired
                            await asyncio.sleep(self.settings.retry_s)
                            continue
                        self._counts["stored"] += 1
                        self._counts["stored_bytes"] += manifest.size
                        return reference
        except TimeoutError:
            raise Unavailable(
                f"a value of {manifest.size} bytes could not be stored on a majority of the voters within "
                f"{self.settings.store_timeout_s:g} s"
            ) from None

    @contextlib.asynccontextmanager
    async def _transfer_slot(self, chunks: int) -> AsyncIterator[None]:
        async with self._small if chunks <= 1 else self._big:
            yield

    async def _push(
        self, name: bytes, manifest: PayloadManifest, source: PayloadSource, voters: list[str]
    ) -> set[str]:
        """Push all chunks to the voters, and return those that have them. Raises an error if they are not a
        majority.
        """
        needed = len(voters) // 2 + 1
        pushes = {
            self._loop.create_task(self._push_to(voter, name, manifest, source), name="payloads.push"): voter
            for voter in voters
        }
        holders: set[str] = set()
        failures: list[ThaiyyalError] = []
        pending = set(pushes)
        started_at, until = self._loop.time(), None
        try:
            while pending:
                if len(holders) >= needed:
                    now = self._loop.time()
                    until = until or 2 * now - started_at + self.settings.spread_wait_s
                    if now >= until or not self._wants_more(
                        holders, [pushes[push] for push in pending], voters
                    ):
                        break
                done, pending = await asyncio.wait(
                    pending, timeout=until and until - self._loop.time(), return_when=asyncio.FIRST_COMPLETED
                )
                for push in done:
                    error = push.exception()
                    if error is None:
                        holders.add(pushes[push])
                    elif isinstance(error, ThaiyyalError):
                        failures.append(error)
                    elif isinstance(error, OSError):
                        failures.append(Unavailable(f"the disk of node {pushes[push]} failed: {error}"))
                    else:
                        raise error
        finally:
            for push in pending:
                push.cancel()
            if pending:
                await asyncio.wait(pending)
        if len(holders) >= needed:
            return holders
        for failure in failures:
            if isinstance(failure, StorageFull):
                raise failure
        reasons = "; ".join(sorted({failure.message for failure in failures})) or "there are no voters"
        raise Unavailable(f"only {len(holders)} of {len(voters)} voters stored the value: {reasons}")

    def _wants_more(self, holders: set[str], coming: list[str], voters: list[str]) -> bool:
        topology = self._leader_client.vicinity
        return topology is not None and topology.payloads.wants_more_copies(holders, coming, voters)

    def _window(self) -> asyncio.Semaphore:
        is_far = self._leader_client.vicinity is not None
        return asyncio.Semaphore(self.settings.far_window_chunks if is_far else self.settings.window_chunks)

    def _timeout_s(self, node: str) -> float:
        """Return the timeout for transferring one chunk. The chunks of a window share the connection."""
        topology, settings = self._leader_client.vicinity, self.settings
        return settings.call_timeout_s + (
            settings.far_window_chunks * topology.latency_allowance_s(node) if topology else 0.0
        )

    async def _push_to(
        self, voter: str, name: bytes, manifest: PayloadManifest, source: PayloadSource
    ) -> None:
        window = self._window()

        async def push(number: int) -> None:
            async with window:
                chunk = await self._in_thread(source.chunk, number)
                if voter == self._node_id:
                    await self._store_chunk(name, chunk)
                else:
                    await self._calls.call(voter, wire.PUT, name + chunk, timeout_s=self._timeout_s(voter))

        await _run_all(push(number) for number in range(len(manifest.chunks)))

    # ---- reading ----------------------------------------------------------------------------------------------

    async def look(self, name: bytes, tenant: str) -> wire.PayloadLocation:
        """Look up a stored payload of this tenant.

        Raises `NotFound` in the same way, and after the same steps, for another tenant's payload as for a nonexistent
        one.
        """
        is_here = self._coordinator is not None and not self._leader_client.is_standby()
        found = self._lookup_local(name) if is_here else None
        if found is None or not found.view.stored or found.view.tenant != tenant:
            found = await self._lookup_remote(name, tenant)
        if found.view.tenant != tenant:
            raise _not_stored(name)
        return found

    async def _lookup_remote(self, name: bytes, tenant: str) -> wire.PayloadLocation:
        """Look up a payload on a local replica or the leader. Payloads are immutable, so either is authoritative."""
        response = await self._leader_client.call_local_replica(wire.LOOKUP, name)
        if response is not None and (found := wire.decode_location(response)).view.tenant == tenant:
            return found
        return wire.decode_location(await self._call_leader(wire.LOOKUP, name))

    async def read(self, name: bytes, tenant: str) -> AsyncGenerator[bytes]:
        """Yield the chunks of a tenant's payload, from this disk or other nodes. Raises `NotFound` or
        `Unavailable`.
        """
        location = await self.look(name, tenant)
        for digest in decode_manifest(location.manifest).chunks:
            chunk = await self.object_here(digest)
            yield chunk if chunk is not None else await self._fetch_chunk(name, digest, location.voters)

    async def use(self, names: Iterable[bytes], tenant: str) -> None:
        """Fetch a tenant's payloads to this disk, and retain them until `done_with` is called.

        Raises `NotFound`, `Unavailable` or `StorageFull`, in which case none of them is retained.
        """
        names = list(dict.fromkeys(names))
        self.retain(names)
        try:
            await _run_all(self._ensure_local(name, tenant) for name in names)
        except BaseException:
            self.done_with(names)
            raise

    def is_local(self, name: bytes, tenant: str) -> bool:
        """Return whether a payload that `use` has recently fetched for this tenant is still whole on this disk."""
        manifest = self._recently_used.get(name)
        objects = () if manifest is None or manifest.tenant != tenant else (name, *manifest.chunks)
        return bool(objects) and all(map(self.store.verify, objects))

    def retain(self, names: Iterable[bytes]) -> None:
        """Retain distinct payloads on this disk until `done_with` is called."""
        for name in names:
            self._in_use[name] = self._in_use.get(name, 0) + 1

    def done_with(self, names: Iterable[bytes]) -> None:
        """Release payloads after a successful `use`."""
        for name in dict.fromkeys(names):
            left = self._in_use[name] - 1
            if left:
                self._in_use[name] = left
            else:
                del self._in_use[name]

    async def _ensure_local(self, name: bytes, tenant: str) -> None:
        while True:
            fetching = self._fetching.get((name, tenant))
            if fetching is None:
                fetching = self._loop.create_task(self._fetch(name, tenant), name="payloads.fetch")
                self._fetching[name, tenant] = fetching
                fetching.add_done_callback(lambda _: self._fetching.pop((name, tenant), None))
            try:
                await asyncio.shield(fetching)
            except asyncio.CancelledError:
                if not fetching.cancelled() or self._loop.is_closed():
                    raise
                raise Unavailable("this node is stopping") from None
            return

    async def _fetch(self, name: bytes, tenant: str) -> None:
        """Fetch the manifest and all missing chunks of a tenant's payload to this disk."""
        manifest_data = await self.object_here(name, touch=True)
        voters: list[str] = []
        if manifest_data is None:
            location = await self.look(name, tenant)
            manifest_data, voters = location.manifest, location.voters
            if hashlib.sha256(manifest_data).digest() != name:
                raise Unavailable(f"received the wrong manifest for payload {name.hex()}")
            await self._in_thread(self.store.put, manifest_data)
        manifest = decode_manifest(manifest_data)
        if manifest.tenant != tenant:
            raise _not_stored(name)
        self._recently_used[name] = manifest
        if len(self._recently_used) > _RECENTLY_USED_MAX:
            del self._recently_used[next(iter(self._recently_used))]
        missing = [digest for digest in dict.fromkeys(manifest.chunks) if not self.store.verify(digest)]
        if not missing:
            return
        if not voters:
            voters = (await self.look(name, tenant)).voters
        if self._coordinator is None:
            await self._evict_for(manifest.size)
        window = self._window()

        async def fetch(digest: bytes) -> None:
            async with window:
                chunk = await self._fetch_chunk(name, digest, voters)
                # this node may have stored it as the relay
                if self._leader_client.vicinity is None or not self.store.verify(digest):
                    await self._in_thread(self.store.put, chunk)

        async with self._transfer_slot(len(missing)):
            await _run_all(fetch(digest) for digest in missing)

    async def object_here(self, digest: bytes, *, touch: bool = False) -> bytes | None:
        """Return an object from this node's disk, or None if it is missing or damaged."""
        if not self.store.has(digest):
            return None
        try:
            return await self._in_thread(lambda: self.store.get(digest, touch=touch))
        except ObjectDamaged:
            self._counts["damaged"] += 1
            self._scan_wanted = self._coordinator is not None
            self._wake.set()
            return None

    async def _fetch_chunk(self, name: bytes, digest: bytes, voters: list[str]) -> bytes:
        topology = self._leader_client.vicinity
        if topology is None:
            return await self.fetch_object(digest, voters)
        return await topology.payloads.fetch_chunk(name, digest, voters)

    async def store_relayed(self, name: bytes, chunk: bytes) -> None:
        """Store a chunk of the payload `name` that this node has fetched as a relay."""
        if self._node_id in self._voters() and not self._leader_client.is_standby():
            await self._store_chunk(name, chunk)
            return
        if self._coordinator is None:
            await self._evict_for(len(chunk))
        await self._in_thread(self.store.put, chunk)

    async def fetch_object(self, digest: bytes, voters: list[str]) -> bytes:
        """Fetch an object from the nearest voter. Recently unresponsive voters are tried last."""
        others = [voter for voter in voters if voter != self._node_id]
        self._rng.shuffle(others)
        if (topology := self._leader_client.vicinity) is not None:
            others = topology.payloads.sources(others)
        now = self._loop.time()
        others.sort(key=lambda voter: self._penalized_until.get(voter, now) > now)
        failures: list[str] = []
        for voter in others:
            try:
                data = await self._calls.call(voter, wire.GET, digest, timeout_s=self._timeout_s(voter))
            except ThaiyyalError as error:
                failures.append(error.message)
                if not isinstance(error, NotFound):
                    self._penalized_until[voter] = self._loop.time() + _PENALTY_S
                continue
            self._penalized_until.pop(voter, None)
            if hashlib.sha256(data).digest() == digest:
                self._counts["fetched_bytes"] += len(data)
                return data
            failures.append(f"{voter} sent corrupt data")
        raise Unavailable(
            f"no voter returned a chunk of the value: {'; '.join(failures) or 'there is no other voter'}"
        )

    async def _evict_for(self, size: int) -> None:
        """Evict the least recently used objects until `size` bytes fit in the cache of a node without a replica."""
        if self.store.bytes_stored + size <= self.settings.cache_bytes_max:
            return
        in_use = await self._objects_in_use()
        for entry in await self._in_thread(self.store.oldest):
            if self.store.bytes_stored + size <= self.settings.cache_bytes_max:
                return
            if entry.hash not in in_use:
                self.store.delete(entry.hash)

    async def evict_tenants(self, has_left: Callable[[str], bool]) -> bool:
        """Delete the cached payloads of tenants on a node without a replica. Return False if a task still uses one."""
        found: dict[bytes, tuple[bytes, ...]] = {}
        for entry in await self._in_thread(self.store.oldest):
            if entry.size <= _MANIFEST_BYTES_MAX and (data := await self.object_here(entry.hash)) is not None:
                with contextlib.suppress(ReferenceInvalid):
                    manifest = decode_manifest(data)
                    if has_left(manifest.tenant):
                        found[entry.hash] = (*manifest.chunks, entry.hash)
        in_use = await self._objects_in_use()
        is_free = {name: in_use.isdisjoint(objects) for name, objects in found.items()}
        for digest in [digest for name, objects in found.items() if is_free[name] for digest in objects]:
            self.store.delete(digest)
        return all(is_free.values())

    async def _objects_in_use(self) -> set[bytes]:
        in_use: set[bytes] = set()
        while names := [name for name in self._in_use if name not in in_use]:
            data = await self.object_here(names[0])
            in_use |= {names[0], *(decode_manifest(data).chunks if data is not None else ())}
        return in_use

    # ---- RPC handlers --------------------------------------------------------------------------------------

    async def _on_pin(self, caller: str, payload: bytes) -> bytes:
        assert self._coordinator is not None
        call = wire.decoded(wire.decode_pin, payload)
        manifest = PayloadManifest(call.size, call.head, split_hashes(call.chunks), call.tenant)
        if manifest.problem:
            raise RequestInvalid(manifest.problem)
        view = await self._coordinator.payload_pins.pin(manifest, call.keep_s, is_rounded=call.is_rounded)
        return wire.encode(wire.PinResponse(view, sorted(self._voters())))

    async def _on_stored(self, caller: str, payload: bytes) -> bytes:
        assert self._coordinator is not None
        call = wire.decoded(wire.decode_stored, payload)
        voters = self._voters()
        if not self._coordinator.is_leading:
            raise NotLeader("this node is not the leader; the request was not accepted")
        if len(voters & set(call.holders)) <= len(voters) // 2:
            raise Unavailable("the value is no longer stored on a majority of the voters")
        return wire.encode(await self._coordinator.payload_pins.mark_stored(call.hash, call.keep_s))

    async def _on_look(self, caller: str, payload: bytes) -> bytes:
        assert self._coordinator is not None
        if not self._coordinator.is_leading:
            raise NotLeader("this node is not the leader")
        return await self.serve_lookup(payload)

    async def serve_lookup(self, payload: bytes) -> bytes:
        """Look up a stored payload in this replica for another node. Raises `NotFound`."""
        found = self._lookup_local(payload)
        if found is None or not found.view.stored:
            assert self._coordinator is not None
            self._coordinator.commands.check_caller()
            raise _not_stored(payload)
        return wire.encode(found)

    def _lookup_local(self, name: bytes) -> wire.PayloadLocation | None:
        assert self._coordinator is not None
        row = self._coordinator.payloads.rows.get(name)
        if row is None:
            return None
        view = PayloadView(name, row.size, row.head, row.stored, row.keep_until, row.tenant, row.is_rounded)
        return wire.PayloadLocation(view, row.manifest.encoded(), sorted(self._voters()))

    async def _on_put(self, caller: str, payload: bytes) -> bytes:
        await self._store_chunk(payload[:HASH_BYTES], payload[HASH_BYTES:])
        return b""

    async def _on_spread(self, caller: str, payload: bytes) -> bytes:
        assert self._coordinator is not None
        if not self._coordinator.is_leading:
            raise NotLeader("this node is not the leader; the chunk was not accepted")
        source = BytesSource(payload[HASH_BYTES:])
        manifest = await self._in_thread(source.manifest)
        return wire.encode(
            sorted(await self._push(payload[:HASH_BYTES], manifest, source, sorted(self._voters())))
        )

    async def _store_chunk(self, name: bytes, chunk: bytes) -> None:
        """Write a chunk to this disk, after waiting for the local replica to apply its pin."""
        assert self._coordinator is not None
        digest = await self._in_thread(_sha256, chunk)
        deadline = self._loop.time() + self.settings.pin_wait_s
        while True:
            row = self._coordinator.payloads.rows.get(name)
            if row is not None:
                break
            self._news.clear()
            try:
                async with asyncio.timeout_at(deadline):
                    await self._news.wait()
            except TimeoutError:
                raise Unavailable(
                    f"node {self._node_id} does not know payload {name.hex()} yet; nothing was stored"
                ) from None
        if digest not in split_hashes(row.chunks):
            raise Unavailable(f"received a chunk that is not part of payload {name.hex()}")
        await self._in_thread(self.store.put, chunk)

    async def _on_get(self, caller: str, payload: bytes) -> bytes:
        data = await self.object_here(payload)
        if data is None:
            raise NotFound(f"node {self._node_id} does not have this chunk")
        return data

    # ---- in the background ------------------------------------------------------------------------------------

    def _table_changed(self, replaced: bool) -> None:
        if replaced:
            self._scan_wanted = True
        if self._unfollowed_since is None and self._leader_client.vicinity is not None:
            self._unfollowed_since = self._loop.time()
        self._news.set()
        self._wake.set()

    async def run(self) -> None:
        """Delete unused files and, on a replica, fetch missing payloads, until cancelled."""
        swept_at = tick_at = self._loop.time()
        while True:
            progress = False
            if self._coordinator is not None:
                self._follow_table()
                progress = await self._catch_up()
                if self._loop.time() - tick_at >= self.settings.tick_s:
                    tick_at = self._loop.time()
                    self._coordinator.payload_pins.drop_expired()
            if self._loop.time() - swept_at >= self.settings.sweep_s:
                swept_at = self._loop.time()
                await self.sweep()
            if progress and (self._backlog or self._recent):
                continue
            waits = bool(self._backlog or self._recent)
            self._wake.clear()
            if self._coordinator is not None and self._coordinator.payloads.fresh:
                continue
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(1.0 if waits else self.settings.tick_s):
                    await self._wake.wait()

    def _follow_table(self) -> None:
        """Note newly stored payloads that are missing here, and unlink the files of deleted ones."""
        assert self._coordinator is not None
        table = self._coordinator.payloads
        if self._scan_wanted:
            self._scan_wanted = False
            self._recent.clear()
            self._backlog = dict.fromkeys(
                name for name, row in table.rows.items() if row.stored and not self._has(row.chunks)
            )
        fresh, table.fresh = table.fresh, []
        since, self._unfollowed_since = self._unfollowed_since or self._loop.time(), None
        for name in fresh:
            row = table.rows.get(name)
            if row is not None and row.stored and name not in self._backlog and not self._has(row.chunks):
                self._recent.setdefault(name, since)
        dropped, table.dropped = table.dropped, []
        for name, chunks in dropped:
            self._backlog.pop(name, None)
            self._recent.pop(name, None)
            # Do not yield between the check and the unlink. A pin that is applied later then finds the file gone, and
            # any chunk that is being written has a row.
            for digest in (name, *split_hashes(chunks)):
                if self.store.has(digest) and not table.needs(digest):
                    self.store.delete(digest)
                    self._counts["deleted"] += 1

    def _has(self, chunks: bytes) -> bool:
        return all(self.store.has(digest) for digest in split_hashes(chunks))

    async def _catch_up(self) -> bool:
        """Fetch a few missing payloads, newest first, and return whether any succeeded."""
        assert self._coordinator is not None
        progress = False
        names = [*reversed(self._recent), *self._backlog][: self.settings.transfers_max]
        for name in names:
            try:
                row = self._coordinator.payloads.rows.get(name)
                if row is not None:
                    await self._ensure_local(name, row.tenant)
            except ThaiyyalError as error:
                log.debug(
                    "a payload could not be fetched yet",
                    extra={"event": "payloads.not_fetched", "reason": error.message},
                )
                continue
            row = self._coordinator.payloads.rows.get(name)
            if row is not None and not self._has(row.chunks):
                continue  # lost again meanwhile
            self._recent.pop(name, None)
            self._backlog.pop(name, None)
            progress = True
        return progress

    async def sweep(self) -> int:
        """Delete old, unused files, and return the number of deleted objects.

        On a node without a replica, the objects are a cache with its own eviction, and are not touched.
        """
        self.outbox.sweep(self.settings.left_age_s)
        remove_files(self.spool, age_s=self.settings.left_age_s)
        if self._coordinator is None:
            return 0
        return self._unlink_orphans(await self._in_thread(self.store.older_than, self.settings.orphan_age_s))

    async def scrub(self) -> None:
        """Delete all orphaned objects, even recent ones, because a snapshot does not list deleted payloads.

        Each file is written after its pin, so after the barrier the table covers every file that was listed before it.
        Raises `NotLeader` or `Unavailable`.
        """
        assert self._coordinator is not None
        found = await self._in_thread(self.store.older_than, float("-inf"))
        await self._coordinator.commands.read_barrier()
        self._unlink_orphans(found)

    def _unlink_orphans(self, old: Iterable[bytes]) -> int:
        assert self._coordinator is not None
        table = self._coordinator.payloads
        orphans = [digest for digest in old if not table.needs(digest)]
        for digest in orphans:
            self.store.delete(digest)
        if orphans:
            log.info(
                "removed unreferenced objects from the payload store",
                extra={"event": "payloads.swept", "objects": len(orphans)},
            )
        return len(orphans)

    # ---- the leader -------------------------------------------------------------------------------------------

    async def _call_leader(
        self, method: str, payload: bytes, *, final: tuple[type[ThaiyyalError], ...] = ()
    ) -> bytes:
        """Call the leader, retrying for `leader_wait_s`.

        It then raises `Unavailable` even if the call took effect, because these calls are safe to repeat.
        """
        try:
            return await self._leader_client.call(
                method, payload, patience_s=self.settings.leader_wait_s, repeatable=True, final=final
            )
        except (NotLeader, OutcomeUnknown) as error:
            raise Unavailable(error.message) from error

    async def _in_thread[T](self, work: Callable[..., T], *arguments: Any) -> T:
        if self._closed:
            raise Unavailable("this node is stopping")
        return await self._loop.run_in_executor(self._threads, work, *arguments)


def _not_stored(name: bytes) -> NotFound:
    return NotFound(f"payload {name.hex()[:64]} does not exist or has been deleted")


def _sha256(data: bytes) -> bytes:
    return hashlib.sha256(data).digest()


async def _run_all(works: Iterable[Awaitable[None]]) -> None:
    """Await all concurrently. The first error cancels the others and is raised unwrapped."""
    tasks = [asyncio.ensure_future(work) for work in works]
    if not tasks:
        return
    try:
        await asyncio.wait(tasks, return_when=asyncio.FIRST_EXCEPTION)
    except asyncio.CancelledError:
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)
        raise
    for task in tasks:
        task.cancel()
    await asyncio.wait(tasks)
    for task in tasks:
        if not task.cancelled() and (error := task.exception()) is not None:
            raise error
