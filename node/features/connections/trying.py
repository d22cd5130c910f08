"""A test of a connection from each node that runs steps. The leader asks them all; secrets travel sealed."""

from __future__ import annotations

import asyncio
from dataclasses import replace
from typing import Final

from msgspec import Struct, msgpack

from node import clocks
from node.cluster.asking import Asker
from node.cluster.background import Around
from node.coordinator.state.connections import HTTP, Connection
from node.errors import Overloaded, ThaiyyalError
from node.features.connections.opening import Opening, Stamped, shown, told
from node.features.connections.requests import try_http
from node.features.connections.troubles import Troubles
from node.worker.hosts.terms import HostFailed

EVERYWHERE: Final = "connections.test"
HERE: Final = "connections.test_here"

test_s_max: Final = 40.0
"""For the test of a connection on one node, with the start of its host."""
tests_max: Final = 4
"""Tests of one tenant's connections at once."""
all_tests_max: Final = 16
"""The same of all tenants."""


class Trial(Struct, frozen=True, array_like=True):
    """`pin`: of the package that has its type. `credentials`: sealed."""

    tenant: str
    name: str
    pin: str
    connection: Connection
    credentials: bytes


class Tested(Struct, frozen=True, array_like=True):
    """On one node. `code` "": it has worked."""

    node: str
    code: str
    text: str
    field: str = ""
    allow: str = ""
    ms: int = 0


class Trying:
    """One for each node."""

    def __init__(self, node: Around, asker: Asker, opening: Opening, troubles: Troubles) -> None:
        self._node = node
        self._asker = asker
        self._opening = opening
        self._troubles = troubles
        self._under_way: list[str] = []  # their tenants
        node.calls.serve(HERE, self._on_here)
        if node.coordinator is not None:
            node.calls.serve(EVERYWHERE, self._on_everywhere)

    async def everywhere(self, trial: Trial) -> list[Tested]:
        """By node. Raises Overloaded, Unavailable."""
        wait_s = test_s_max + 15
        answer = await self._asker.ask(
            EVERYWHERE, msgpack.encode(trial), patience_s=wait_s, try_s=wait_s, repeatable=True
        )
        return msgpack.decode(answer, type=list[Tested])

    async def _on_everywhere(self, caller: str, payload: bytes) -> bytes:
        leader, tenant = self._node.coordinator, msgpack.decode(payload, type=Trial).tenant
        assert leader is not None
        await leader.read_barrier()
        nodes = sorted(id for id, worker in leader.leader.scheduler.workers.items() if worker.slots > 0)
        is_own_full = self._under_way.count(tenant) >= tests_max
        if is_own_full or len(self._under_way) >= all_tests_max:
            limit = "tests_max" if is_own_full else "all_tests_max"
            raise Overloaded("too many connections are being tested", limit=limit, retry_after_s=2.0)
        self._under_way.append(tenant)
        try:
            return msgpack.encode(await asyncio.gather(*(self._at(id, payload) for id in nodes)))
        finally:
            self._under_way.remove(tenant)

    async def _at(self, node_id: str, payload: bytes) -> Tested:
        try:
            answer = await self._node.calls.call(node_id, HERE, payload, timeout_s=test_s_max + 10)
        except ThaiyyalError as error:
            return Tested(node_id, error.code, error.message)
        return msgpack.decode(answer, type=Tested)

    async def _on_here(self, caller: str, payload: bytes) -> bytes:
        trial, me = msgpack.decode(payload, type=Trial), self._node.node_id
        await self._node.vault.catch_up(trial.tenant)  # for its rules
        try:
            opened = self._opening.unsealed(trial.tenant, trial.name, trial.connection, trial.credentials)
        except HostFailed as error:
            return msgpack.encode(Tested(me, error.code, error.message))
        refused: list[str] = []
        connection, began = replace(opened, refused=refused), clocks.awake()
        found = await self._outcome(trial.pin, connection)
        ms = round((clocks.awake() - began) * 1000)
        self._opening.tell(connection, found if isinstance(found, HostFailed) else None)
        await self._troubles.tell()
        if isinstance(found, str):
            return msgpack.encode(Tested(me, "", shown(connection, found), ms=ms))
        code, text, field = told(connection, found)
        return msgpack.encode(
            Tested(me, code or HostFailed.code, text, field, shown(connection, "".join(refused)), ms)
        )

    async def _outcome(self, pin: str, connection: Stamped) -> str | HostFailed:
        try:
            async with asyncio.timeout(test_s_max):
                if connection.type == HTTP:
                    return await try_http(connection, self._opening, self._node.door, self._node.worker)
                return await self._node.hosts.test(pin, connection)
        except TimeoutError:
            return HostFailed(f"no answer within {test_s_max:g} s", code="connection_failed")
        except HostFailed as error:
            return error
        except ThaiyyalError as error:
            return HostFailed(error.message, code=error.code)
