"""Background work for erasures, on every node that has a replica.

The node scrubs its disk when a scrub starts, and retains executions under legal hold in its history. The leader also
drives erasures and retention.
"""

from __future__ import annotations

import asyncio
import logging
import sqlite3
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from typing import Any, Final

from node.authorization.tenants import key_of
from node.cluster.background import BackgroundService, NodeContext
from node.cluster.disk_scrub import DiskScrubber
from node.coordinator.coordinator import Coordinator
from node.coordinator.state.store.retention_exemptions import ALL_EXEMPT, NO_EXEMPTIONS, RetentionExemptions
from node.errors import NotFound, NotLeader, StorageFull, ThaiyyalError
from node.features.privacy.erasure import state as c
from node.features.privacy.erasure.driver import ErasureDriver
from node.features.privacy.erasure.item_rows import ROWS_PER_BATCH
from node.features.privacy.erasure.legal_hold_payloads import record_hold_payloads
from node.features.privacy.erasure.queries import ConfirmScrubMutation, ReportScrubFailure
from node.features.privacy.erasure.retention import RetentionSweeper
from node.features.privacy.erasure.rows import ERASURES, SCRUBS, is_scrubbed, replica_nodes
from node.features.privacy.erasure.scrub_failures import ScrubFailure
from node.features.privacy.erasure.survey import resolve_legal_holds
from node.features.privacy.erasure.views import is_overdue, status_of
from node.features.privacy.protection.legal_holds import HOLDS, LegalHolds
from node.system.beat import until_beat
from thaiyyal._backoff import backoff_s

log = logging.getLogger(__name__)

HAS_KEYS: Final = "erasure.has_keys"
_CALL_TIMEOUT_S: Final = 2.0
_RETRY_S: Final = 3.0
_SCRUB_RETRY_S_MAX: Final = 60.0
"""The longest backoff between scrub attempts. One that fails late has rewritten a store and delayed flushes."""


class ErasureService(BackgroundService):
    """Schedules the erasure jobs. At most one job of each kind runs at a time, independently of the others."""

    def __init__(self, node: NodeContext) -> None:
        self._node = node
        self._running: set[str] = set()
        self._leader_jobs: tuple[ErasureDriver, RetentionSweeper] | None = None
        self._scrubbed = 0  # the number of the last scrub that this process completed
        self._failed = 0, 0, 0.0  # the failed scrub's number, its retries, and when the backoff ends
        self._expired_total = 0
        # cached by table of legal holds and its revision
        self._exemptions: tuple[LegalHolds | None, int, RetentionExemptions] = None, 0, NO_EXEMPTIONS
        if node.coordinator is not None:
            node.coordinator.stores.exemptions = self._retention_exemptions
            self._scrubber = DiskScrubber(node.coordinator, node.background)
            node.calls.serve(HAS_KEYS, self._on_has_keys)

    @property
    def _coordinator(self) -> Coordinator:
        assert self._node.coordinator is not None, "a worker has no chores"
        return self._node.coordinator

    async def run(self) -> None:
        """Start the jobs that are due, on every beat."""
        if self._node.coordinator is None:
            await super().run()
        async with asyncio.TaskGroup() as jobs:
            while True:
                await until_beat()
                for name, job in self._due_jobs().items():
                    if name not in self._running:
                        self._running.add(name)
                        jobs.create_task(self._run_job(name, job), name=f"erasure.{name}")

    def figures(self) -> Mapping[str, Any]:
        """Return the values of the erasure metrics."""
        if self._node.coordinator is None:
            return {}
        state, now = self._coordinator.state, self._coordinator.cluster_clock.now()
        erasures = ERASURES.of(state)
        unfinished = [erasures[key] for key in erasures.unfinished]
        statuses = list(map(status_of, unfinished))
        return {
            "open": {status: statuses.count(status) for status in set(statuses)},
            "overdue": sum(is_overdue(state, each, now) for each in unfinished),
            "holds": len(HOLDS.of(state)),
            "expired_total": self._expired_total,
        }

    def _retention_exemptions(self) -> RetentionExemptions:
        holds = HOLDS.of(self._coordinator.state)
        if not holds:
            return NO_EXEMPTIONS
        if not holds.advance_index(ROWS_PER_BATCH):
            return ALL_EXEMPT
        known, revision, exemptions = self._exemptions
        if known is not holds or revision != holds.revision:
            workflows = [
                key_of(tenant, hold.workflow) for (tenant, _), hold in holds.items() if hold.workflow
            ]
            exemptions = RetentionExemptions(holds.executions(), frozenset(workflows))
            self._exemptions = holds, holds.revision, exemptions
        return exemptions

    def _due_jobs(self) -> dict[str, Callable[[], Awaitable[None]]]:
        coordinator = self._coordinator
        state = coordinator.state
        due: dict[str, Callable[[], Awaitable[None]]] = {}
        scrub = SCRUBS.of(state).last
        failed, _, pause_end = self._failed
        pauses = failed == scrub.number and coordinator.clock.monotonic() < pause_end
        if not scrub.has_confirmed(self._node.node_id, scrub.number) and not pauses:
            due["scrub"] = self._scrub
        if not HOLDS.of(state).advance_index(1):
            due["holds"] = lambda: resolve_legal_holds(coordinator)
        if not coordinator.is_leading:
            self._leader_jobs = None
            return due
        self._leader_jobs = self._leader_jobs or (ErasureDriver(coordinator), RetentionSweeper(coordinator))
        driver, retention = self._leader_jobs
        if scrub.due or ERASURES.of(state).unfinished:
            due["erasures"] = driver.step
        if scrub.number and not is_scrubbed(state, scrub.number):
            due["standby"] = self._confirm_keyless_standbys
        if retention.is_due():
            due["retention"] = lambda: self._sweep(retention)
        if HOLDS.of(state).unsearched and coordinator.history_complete:
            due["payloads"] = self._find_payloads
        return due

    async def _run_job(self, name: str, job: Callable[[], Awaitable[None]]) -> None:
        try:
            with suppress(NotLeader):
                await job()
        except (ThaiyyalError, OSError, sqlite3.Error) as error:
            log.warning(
                "an erasure or retention job failed; will retry",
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
                await self._scrubber.scrub()
            except NotLeader:
                raise
            except (ThaiyyalError, OSError, sqlite3.Error) as error:
                await self._back_off_and_report(
                    ScrubFailure(number, str(error), isinstance(error, StorageFull))
                )
                raise
            self._scrubbed = number
        await self._node.call_leader(ConfirmScrubMutation(self._node.node_id, number))

    async def _back_off_and_report(self, failure: ScrubFailure) -> None:
        failed, retries, _ = self._failed
        retries = retries + 1 if failed == failure.number else 0
        pause_s = backoff_s(retries, _RETRY_S, _SCRUB_RETRY_S_MAX)
        self._failed = failure.number, retries, self._coordinator.clock.monotonic() + pause_s
        with suppress(ThaiyyalError):
            await self._node.call_leader(ReportScrubFailure(self._node.node_id, failure))

    async def _sweep(self, retention: RetentionSweeper) -> None:
        self._expired_total += await retention.sweep()

    async def _find_payloads(self) -> None:
        holds = HOLDS.of(self._coordinator.state)
        for key in [(tenant, name) for tenant, names in holds.unsearched.items() for name in names]:
            if (hold := holds.get(key)) is not None and self._coordinator.serves(key[0]):
                with suppress(NotFound):
                    await record_hold_payloads(self._coordinator, key, hold)

    async def _confirm_keyless_standbys(self) -> None:
        """Confirm the scrub on behalf of standby voters that have no keys.

        A standby receives the log only once it is needed, so it never learns of a scrub. It is checked after the voters
        have confirmed, so anything that it later gets from them is clean. Learners are skipped: they may be receiving
        an older snapshot, and they learn of the scrub from the log.
        """
        state = self._coordinator.state
        scrub, members = SCRUBS.of(state).last, state.membership.members
        number = min(map(scrub.last_confirmed_by, self._node.voters()), default=0)
        standby = sorted(set(replica_nodes(state)) - self._node.learners())
        for id in [id for id in standby if members[id].up and not scrub.has_confirmed(id, number)]:
            if await self._has_no_keys(id):
                await self._coordinator.commands.propose(c.ConfirmScrub(id, number, has_no_keys=True))

    async def _has_no_keys(self, node_id: str) -> bool:
        try:
            return await self._node.calls.call(node_id, HAS_KEYS, b"", timeout_s=_CALL_TIMEOUT_S) == b"no"
        except ThaiyyalError:
            return False

    async def _on_has_keys(self, caller: str, payload: bytes) -> bytes:
        return b"yes" if self._coordinator.has_keys else b"no"
