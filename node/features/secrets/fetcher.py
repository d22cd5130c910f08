"""Reads secrets from external stores for attempts: gets the step's token, caches static secrets, renews leases."""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine, Mapping, Sequence
from contextlib import AsyncExitStack
from dataclasses import dataclass, field
from typing import Any, Final

from cachetools import FIFOCache

from node.authorization.audiences import STORE_AUDIENCE
from node.authorization.step_evaluator import StepPrincipal
from node.errors import ThaiyyalError
from node.features.secrets.locations import SecretLocation
from node.features.secrets.store import SecretLease, SecretStoreReader, StoreOutage, StoreUnknown
from node.system import clocks
from node.worker.broker.access_broker import AccessBroker, AccessSession, is_retryable_broker_error
from node.worker.broker.secret_stores import CommandStore, FileStore, SecretStoreConfig

reads_max: Final = 8
"""The maximum number of concurrent reads from one store. Further reads wait."""
remembered_max: Final = 1024
"""The maximum number of cached static secrets. The oldest is evicted first."""
_CLOSE_S: Final = 3.0  # time at shutdown for revoking leases

_Key = tuple[str, str, str, StepPrincipal | None]  # store, tenant, path, step


@dataclass(slots=True)
class _Read:
    """One read of a path by one step of an attempt.

    All links to the path share it, so that a user name and its password come from the same lease.
    """

    value: Any = None
    lock: asyncio.Lock = field(default_factory=asyncio.Lock)


class SecretFetcher:
    """Reads from the secret stores of one node."""

    def __init__(
        self,
        access_broker: AccessBroker,
        declared: Mapping[str, SecretStoreConfig],
        node_paths: Sequence[str],
    ) -> None:
        """Create a reader for each store. `node_paths` are the node's own files, which file stores never serve."""
        self._access_broker = access_broker
        self._configs = declared
        self._stores = {
            name: (_create_reader(name, store, node_paths), asyncio.Semaphore(reads_max))
            for name, store in declared.items()
        }
        self._cache: FIFOCache[_Key, tuple[float, Any]] = FIFOCache(remembered_max)
        self._reads: dict[tuple[AccessSession, str, str, str], _Read] = {}  # visit, step, store, path
        self._tasks: set[asyncio.Task[Any]] = set()

    def cached(self, who: StepPrincipal, location: SecretLocation) -> Any:
        """Return the value that is cached for this step and location, or None. Raises StoreUnknown."""
        until, value = self._cache.get(self._key(who, location), (0.0, None))
        return value if clocks.elapsed() < until else None

    async def read(self, visit: AccessSession, step: str, location: SecretLocation) -> Any:
        """Read a location once for each step of an attempt. Raises StoreOutage or ThaiyyalError."""
        key = visit, step, location.store, location.path
        read = self._reads.get(key)
        if read is None:
            read = self._reads[key] = _Read()
            visit.at_end(lambda: self._reads.__delitem__(key))
        async with read.lock:
            if read.value is None:
                read.value = await self._read_with_limit(visit, step, location)
            return read.value

    async def close(self) -> None:
        """Wait briefly for leases to be revoked, then cancel the rest. All attempts must have ended."""
        until = clocks.awake() + _CLOSE_S
        while self._tasks and (left_s := until - clocks.awake()) > 0:
            await asyncio.wait(self._tasks, timeout=left_s)
        for work in self._tasks:
            work.cancel()

    async def _read_with_limit(self, visit: AccessSession, step: str, location: SecretLocation) -> Any:
        who = visit.name(step)
        store, semaphore = self._store(who.tenant, location.store)
        async with AsyncExitStack() as stack:
            await stack.enter_async_context(semaphore)
            if (value := self.cached(who, location)) is not None:  # another attempt read it meanwhile
                return value
            token = await self._token(visit, step, location.store) if store.wants_token else ""
            work = self._start(self._read(visit, who, store, location, token))
            stack.pop_all()
        work.add_done_callback(lambda _: semaphore.release())
        return await asyncio.shield(work)  # so that a lease granted after the attempt ends is revoked too

    async def _token(self, visit: AccessSession, step: str, store: str) -> str:
        try:
            return str(await self._access_broker.fetch(visit, step, "token", STORE_AUDIENCE + store))
        except ThaiyyalError as error:
            if not is_retryable_broker_error(error):
                raise
            raise StoreOutage(f"needs the step's token: {error.message}", is_whole=False) from None

    async def _read(
        self,
        visit: AccessSession,
        who: StepPrincipal,
        store: SecretStoreReader,
        location: SecretLocation,
        token: str,
    ) -> Any:
        value, lease = await store.read(who, location.path, token)
        if lease is not None:
            self._maintain_lease(visit, lease)
        elif ttl_s := self._configs[location.store].remember_s:
            self._add_to_cache(self._key(who, location), value, ttl_s)
        return value

    def _maintain_lease(self, visit: AccessSession, lease: SecretLease) -> None:
        renewal = self._start(lease.keep_alive())

        def revoke() -> None:
            renewal.cancel()
            self._start(lease.revoke())

        visit.at_end(revoke)

    def _add_to_cache(self, key: _Key, value: Any, ttl_s: float) -> None:
        until = clocks.elapsed() + ttl_s
        self._cache[key] = until, value
        asyncio.get_running_loop().call_later(ttl_s, self._evict, key, until)

    def _evict(self, key: _Key, until: float) -> None:
        if self._cache.get(key, (0.0,))[0] == until:
            del self._cache[key]

    def _key(self, who: StepPrincipal, location: SecretLocation) -> _Key:
        store, _ = self._store(who.tenant, location.store)
        return location.store, who.tenant, location.path, who if store.decides_by_step else None

    def _store(self, tenant: str, name: str) -> tuple[SecretStoreReader, asyncio.Semaphore]:
        declared = self._configs.get(name)
        if declared is None or not declared.serves(tenant):
            raise StoreUnknown(
                f"this node has no store {name} for tenant {tenant}: the operator must declare it in the "
                "file passed to `thaiyyal-node start --secret-stores FILE`"
            )
        return self._stores[name]

    def _start[T](self, work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        task = asyncio.get_running_loop().create_task(work, name="secret store")
        self._tasks.add(task)
        task.add_done_callback(self._on_task_done)
        return task

    def _on_task_done(self, task: asyncio.Task[Any]) -> None:
        self._tasks.discard(task)
        error = None if task.cancelled() else task.exception()
        if error is not None and not isinstance(error, StoreOutage | ThaiyyalError):
            task.get_loop().call_exception_handler({"message": "a secret store failed", "exception": error})


def _create_reader(name: str, declared: SecretStoreConfig, node_paths: Sequence[str]) -> SecretStoreReader:
    """Create the reader for a store.

    Each kind is imported only by nodes that declare it, and at startup, because a later import would block the event
    loop.
    """
    if isinstance(declared, FileStore):
        from node.features.secrets.file_store import FileStoreReader

        return FileStoreReader(declared, node_paths)
    if isinstance(declared, CommandStore):
        from node.features.secrets.command_store import CommandStoreReader

        return CommandStoreReader(declared)
    from node.features.secrets.vault_store import VaultStoreReader

    return VaultStoreReader(name, declared)
