"""What every node with a replica does for erasures: it scrubs its disk when a scrub has begun, and keeps held
executions in its history. While it leads, it also drives erasures and retention."""

from __future__ import annotations

import asyncio
import logging
import sqlite3
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from typing import Any, Final, Self

from node.beat import until_beat
from node.cluster.background import Around, Part
from node.coordinator.coordinator import Coordinator
from node.coordinator.state.holds import Holds
from node.coordinator.state.store.spared import EVERYTHING, NOTHING, Spared
from node.errors import NotFound, NotLeader, StorageFull, ThaiyyalError
from node.features.erasure import state as c
from node.features.erasure.batches import ROWS_AT_ONCE
from node.features.erasure.erasing import Erasing
from node.features.erasure.held_payloads import find_payloads
from node.features.erasure.questions import ConfirmScrub, TellTrouble
from node.features.erasure.retention import Retention
from node.features.erasure.rows import ERASURES, SCRUBS, is_scrubbed, keepers
from node.features.erasure.survey import know_holds
from node.features.erasure.troubles import Trouble
from node.features.erasure.views import is_overdue, status_of
from node.tenants import key_of

log = logging.getLogger(__name__)

HAS_KEYS: Final = "erasure.has_keys"
_ASK_S: Final = 2.0
_RETRY_S: Final = 3.0
_SCRUB_RETRY_S_MAX: Final = 60.0
"""A try that fails late has written a store anew, and flushes have waited for it."""


class Eraser(Part):
    """Owner of the chores. Each kind runs once at a time, and none waits for another."""

    @classmethod
    def of(cls, node: Around) -> Self:
        """See Part."""
        return cls(node)

    def __init__(self, node: Around) -> None:
        self._node = node
        self._running: set[str] = set()
        self._office: tuple[Erasing, Retention] | None = None
        self._scrubbed = 0  # the last scrub that this process has done
        self._failed = 0, 0.0, 0.0  # a scrub, the pause after its last try, and when that ends
        self._expired_total = 0
        self._spared: tuple[Holds | None, int, Spared] = None, 0, NOTHING  # of which holds, at which revision
        if node.coordinator is not None:
            node.coordinator.stores.spared = self._what_is_spared
            node.calls.serve(HAS_KEYS, self._on_has_keys)

    @property
    def _coordinator(self) -> Coordinator:
        assert self._node.coordinator is not None, "a worker has no chores"
        return self._node.coordinator

    async def run(self) -> None:
        """See Part."""
        if self._node.coordinator is None:
            await super().run()
        async with asyncio.TaskGroup() as chores:
            while True:
                await until_beat()
                for name, chore in self._due().items():
                    if name not in self._running:
                        self._running.add(name)
                        chores.create_task(self._do(name, chore), name=f"erasure.{name}")

    def figures(self) -> Mapping[str, Any]:
        """See Part."""
        if self._node.coordinator is None:
            return {}
        state, now = self._coordinator.state, self._coordinator.cluster_clock.now()
        erasures = ERASURES.of(state)
        unfinished = [erasures[key] for key in erasures.unfinished]
        statuses = list(map(status_of, unfinished))
        return {
            "open": {status: statuses.count(status) for status in set(statuses)},
            "overdue": sum(is_overdue(state, each, now) for each in unfinished),
            "holds": len(state.holds),
            "expired_total": self._expired_total,
        }

    def _what_is_spared(self) -> Spared:
        holds = self._coordinator.state.holds
        if not holds:
            return NOTHING
        if not holds.look(ROWS_AT_ONCE):
            return EVERYTHING
        known, revision, spared = self._spared
        if known is not holds or revision != holds.revision:
            workflows = [
                key_of(tenant, hold.workflow) for (tenant, _), hold in holds.items() if hold.workflow
            ]
            spared = Spared(holds.executions(), frozenset(workflows))
            self._spared = holds, holds.revision, spared
        return spared

    def _due(self) -> dict[str, Callable[[], Awaitable[None]]]:
        coordinator = self._coordinator
        state = coordinator.state
        due: dict[str, Callable[[], Awaitable[None]]] = {}
        scrub = SCRUBS.of(state).last
        failed, _, pause_end = self._failed
        pauses = failed == scrub.number and coordinator.clock.monotonic() < pause_end
        if not scrub.has(self._node.node_id, scrub.number) and not pauses:
            due["scrub"] = self._scrub
        if not state.holds.look(1):
            due["holds"] = lambda: know_holds(coordinator)
        if not coordinator.is_leading:
            self._office = None
            return due
        self._office = self._office or (Erasing(coordinator), Retention(coordinator))
        erasing, retention = self._office
        if scrub.due or ERASURES.of(state).unfinished:
            due["erasures"] = erasing.step
        if scrub.number and not is_scrubbed(state, scrub.number):
            due["standby"] = self._excuse_standby
        if retention.is_due():
            due["retention"] = lambda: self._sweep(retention)
        if state.holds.unsearched and coordinator.history_complete:
            due["payloads"] = self._find_payloads
        return due

    async def _do(self, name: str, chore: Callable[[], Awaitable[None]]) -> None:
        try:
            with suppress(NotLeader):
                await chore()
        except (ThaiyyalError, OSError, sqlite3.Error) as error:
            log.warning(
                "work for erasures or retention has failed; it will be tried again",
                extra={"event": "erasure.failed", "work": name, "error": str(error)},
            )
            await asyncio.sleep(_RETRY_S)
        finally:
            self._running.discard(name)

    async def _scrub(self) -> None:
        number = SCRUBS.of(self._coordinator.state).last.number
        if self._scrubbed < number:
            try:
                await self._node.payloads.scrub()
                await self._coordinator.scrub()
            except NotLeader:
                raise
            except (ThaiyyalError, OSError, sqlite3.Error) as error:
                await self._pause_and_tell(Trouble(number, str(error), isinstance(error, StorageFull)))
                raise
            self._scrubbed = number
        await self._node.ask(ConfirmScrub(self._node.node_id, number))

    async def _pause_and_tell(self, trouble: Trouble) -> None:
        failed, pause_s, _ = self._failed
        pause_s = min(2 * pause_s, _SCRUB_RETRY_S_MAX) if failed == trouble.number else _RETRY_S
        self._failed = trouble.number, pause_s, self._coordinator.clock.monotonic() + pause_s
        with suppress(ThaiyyalError):
            await self._node.ask(TellTrouble(self._node.node_id, trouble))

    async def _sweep(self, retention: Retention) -> None:
        self._expired_total += await retention.sweep()

    async def _find_payloads(self) -> None:
        holds = self._coordinator.state.holds
        for key in [(tenant, name) for tenant, names in holds.unsearched.items() for name in names]:
            if (hold := holds.get(key)) is not None:
                with suppress(NotFound):
                    await find_payloads(self._coordinator, key, hold)

    async def _excuse_standby(self) -> None:
        """A member that could vote gets the log only once it is needed, so it hears of no scrub. It is asked after the
        voters have confirmed: whatever it gets from them later is clean. A learner is not asked: it may be
        in the midst of a snapshot from before, and hears of the scrub itself."""
        state = self._coordinator.state
        scrub, members = SCRUBS.of(state).last, state.membership.members
        number = min(map(scrub.of, self._node.voters()), default=0)
        standby = sorted(set(keepers(state)) - self._node.learners())
        for id in [id for id in standby if members[id].up and not scrub.has(id, number)]:
            if await self._has_no_keys(id):
                await self._coordinator.propose(c.ConfirmScrub(id, number, has_no_keys=True))

    async def _has_no_keys(self, node_id: str) -> bool:
        try:
            return await self._node.calls.call(node_id, HAS_KEYS, b"", timeout_s=_ASK_S) == b"no"
        except ThaiyyalError:
            return False

    async def _on_has_keys(self, caller: str, payload: bytes) -> bytes:
        return b"yes" if self._coordinator.has_keys else b"no"
