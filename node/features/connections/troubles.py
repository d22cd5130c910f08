"""The last error of each connection. Nodes remember their own and tell each leader; nothing of it is replicated."""

from __future__ import annotations

import asyncio
from itertools import islice
from typing import Final

from msgspec import Struct, msgpack

from node.cluster.asking import Asker
from node.cluster.background import Around
from node.errors import ThaiyyalError

TELL: Final = "connections.tell"
ERRORS: Final = "connections.errors"

troubles_max: Final = 20_000
"""Last errors of connections that a node remembers, or a leader of all nodes; the oldest makes room."""
_AT_ONCE: Final = 500
_PAUSE_S: Final = 1.0
_PATIENCE_S: Final = 5.0


class Trouble(Struct, frozen=True, array_like=True):
    """Of the connection with this stamp. `at`: by the wall clock of its node."""

    stamp: str
    at: float
    node: str
    code: str
    text: str
    field: str


_News = list[tuple[str, str, Trouble | None]]


class Troubles:
    """One for each node."""

    def __init__(self, node: Around, asker: Asker) -> None:
        self._asker = asker
        self._coordinator = node.coordinator
        self._own: dict[tuple[str, str], Trouble] = {}
        self._untold: set[tuple[str, str]] = set()
        self._heard: dict[tuple[str, str, str], Trouble] = {}  # by tenant, name, node
        self._wake = asyncio.Event()
        self._telling = asyncio.Lock()
        node.watch.add_listener(self._leader_changed)
        if node.coordinator is not None:
            node.calls.serve(TELL, self._on_tell)
            node.calls.serve(ERRORS, self._on_errors)

    def has(self, tenant: str, name: str) -> bool:
        """Did its last use here fail?"""
        return (tenant, name) in self._own

    def note(self, tenant: str, name: str, trouble: Trouble | None) -> None:
        """None: it has worked."""
        self._own.pop((tenant, name), None)
        if trouble is not None:
            if len(self._own) >= troubles_max:
                del self._own[next(iter(self._own))]
            self._own[tenant, name] = trouble
        if len(self._untold) < troubles_max:
            self._untold.add((tenant, name))
        self._wake.set()

    async def run(self) -> None:
        """Until cancelled."""
        while True:
            await self._wake.wait()
            self._wake.clear()
            await self.tell()
            await asyncio.sleep(_PAUSE_S)

    async def tell(self) -> None:
        """What the leader does not know yet; if there is none, later."""
        async with self._telling:
            if keys := list(islice(self._untold, _AT_ONCE)):
                self._untold.difference_update(keys)
                try:
                    await self._ask(TELL, [(*key, self._own.get(key)) for key in keys])
                except ThaiyyalError:
                    self._untold.update(keys)
        if self._untold:
            self._wake.set()

    async def newest(self, tenant: str, stamps: dict[str, str]) -> dict[str, Trouble]:
        """By name, of connections as they are now. Raises ThaiyyalError."""
        return msgpack.decode(await self._ask(ERRORS, (tenant, stamps)), type=dict[str, Trouble])

    async def _ask(self, method: str, what: object) -> bytes:
        return await self._asker.ask(method, msgpack.encode(what), patience_s=_PATIENCE_S, repeatable=True)

    def _leader_changed(self, leader_id: str | None, term: int) -> None:
        self._heard.clear()
        if self._own:
            self._untold.update(self._own)
            self._wake.set()

    async def _on_tell(self, caller: str, payload: bytes) -> bytes:
        for tenant, name, trouble in msgpack.decode(payload, type=_News):
            self._heard.pop((tenant, name, caller), None)
            if trouble is not None:
                if len(self._heard) >= troubles_max:
                    del self._heard[next(iter(self._heard))]
                self._heard[tenant, name, caller] = trouble
        return b""

    async def _on_errors(self, caller: str, payload: bytes) -> bytes:
        assert self._coordinator is not None
        tenant, stamps = msgpack.decode(payload, type=tuple[str, dict[str, str]])
        up = self._coordinator.leader.scheduler.workers
        return msgpack.encode(
            {
                name: trouble
                for (owner, name, node), trouble in self._heard.items()
                if owner == tenant and stamps.get(name) == trouble.stamp and node in up
            }
        )
