"""Tracks outages of secret stores. However many tasks wait for a store, only one request at a time probes it."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from typing import Final

from cachetools import FIFOCache

from node.errors import ThaiyyalError
from node.features.secrets.locations import SecretLocation
from node.features.secrets.store import StoreOutage
from thaiyyal._backoff import backoff_s

log = logging.getLogger("thaiyyal.secrets")


PAUSE_S: Final = 0.25
pause_s_max: Final = 5.0
"""The longest backoff between two probes of an unavailable store."""
_OUTAGES_MAX: Final = 10_000  # the oldest is evicted, because its path may never be read again

_Key = tuple[str, ...]  # (store,) or (store, tenant, path)


@dataclass(slots=True)
class _Outage:
    text: str
    probes: int = 0
    probe_lock: asyncio.Lock = field(default_factory=asyncio.Lock)


class StoreOutageTracker:
    """Tracks the stores and paths that one node currently cannot read."""

    def __init__(self) -> None:
        self._known: FIFOCache[_Key, _Outage] = FIFOCache(_OUTAGES_MAX)

    def reason(self, tenant: str, location: SecretLocation) -> str:
        """Return why the last read failed, such as "cannot be reached", or "" if there is no outage."""
        outage = self._find(tenant, location)
        return "" if outage is None else outage.text

    async def read_with_retry[T](
        self,
        tenant: str,
        location: SecretLocation,
        read: Callable[[], Awaitable[T]],
        is_wanted: Callable[[], bool],
    ) -> T | None:
        """Retry `read` until it stops raising StoreOutage. Return None if `is_wanted` becomes false first."""
        while is_wanted():
            outage = self._find(tenant, location)
            try:
                if outage is None:
                    return await self._try(tenant, location, read)
                async with outage.probe_lock:
                    if self._find(tenant, location) is outage and is_wanted():
                        await asyncio.sleep(backoff_s(outage.probes, PAUSE_S, pause_s_max))
                        outage.probes += 1
                        return await self._try(tenant, location, read)
            except StoreOutage:
                continue
        return None

    def _find(self, tenant: str, location: SecretLocation) -> _Outage | None:
        return self._known.get((location.store,)) or self._known.get((location.store, tenant, location.path))

    async def _try[T](self, tenant: str, location: SecretLocation, read: Callable[[], Awaitable[T]]) -> T:
        store_key, path_key = (location.store,), (location.store, tenant, location.path)
        try:
            found = await read()
        except StoreOutage as error:
            self._record(store_key if error.is_whole else path_key, error.text)
            if not error.is_whole:
                self._clear(store_key)
            raise
        except ThaiyyalError:
            self._clear(store_key, path_key)
            raise
        self._clear(store_key, path_key)
        return found

    def _record(self, key: _Key, text: str) -> None:
        if key not in self._known:
            log.warning(
                "a secret store is unavailable; tasks are waiting for it",
                extra={"event": "secrets.store_away", "store": key[0], "reason": text},
            )
        self._known.setdefault(key, _Outage(text)).text = text

    def _clear(self, *keys: _Key) -> None:
        for key in keys:
            if self._known.pop(key, None) is not None:
                log.info(
                    "a secret store is available again",
                    extra={"event": "secrets.store_back", "store": key[0]},
                )
