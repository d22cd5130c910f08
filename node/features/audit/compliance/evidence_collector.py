"""Collects the evidence for compliance reports, on the leader.

Reading a year of records takes longer than one request may. The work therefore runs in small steps during requests and
pauses between them, so nothing runs for a client that has left. A new leader starts from scratch.
"""

from __future__ import annotations

import asyncio
import zlib
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final
from weakref import WeakKeyDictionary, proxy

import msgspec
from msgspec.structs import replace

from node.authorization.caller import current_caller
from node.coordinator.state.audit.audit_records import CLUSTER, AuditRecord, record_of
from node.coordinator.state.auth.rbac import ALL
from node.coordinator.state.store.audit import ChainPosition
from node.errors import Conflict, Overloaded, Unavailable
from node.features.audit.compliance import state
from node.features.audit.compliance.checks import CHECKS
from node.features.audit.compliance.coverage import ROLLBACKS, PeriodExtent, find_period_extent
from node.features.audit.compliance.findings import ReviewTimes, StateEvidence, format_day
from node.features.audit.compliance.log_checks import (
    LOOKBACK_ACTIONS,
    PERIOD_ACTIONS,
    AuditLogChecker,
    tracked_max,
)
from node.features.audit.compliance.processing_record import ProcessingRecordBuilder
from node.features.audit.compliance.report import ReportEvidence, ReportPeriod
from node.features.audit.compliance.state_checks import ClusterStateChecker, to_milliseconds
from node.features.audit.moves.reader import MovedRecords
from node.features.audit.storage.corruption import report_corruption
from node.features.audit.storage.reader import AuditLog
from node.features.audit.storage.record_filter import AuditRecordFilter
from node.features.audit.storage.removals import TENANT_REMOVALS

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

WORK_S: Final = 3.0
"""The working time per request. A call between nodes may take up to 15 s."""
under_way_max: Final = 4
"""The limit on periods in progress for one tenant, or for the cluster. Further ones are refused."""
running_total_max: Final = 16
_ABANDON_AFTER_S: Final = 60.0
"""Unfinished work is discarded after this time without a request."""
_SLICE: Final = 500  # Records per event loop iteration: about 2 ms.
_REFUSED: Final = AuditRecordFilter(refused=True)


@dataclass(slots=True)
class _LogScan:
    """One scan of the audit log, which has reached record `after`."""

    record_filter: AuditRecordFilter
    consume: Callable[[AuditRecord], None]
    after: int
    up_to: int
    moved: list[AuditRecord] = field(default_factory=list)
    """The records from other partitions that the scan has yet to merge with its own, newest first."""

    async def consume_moved(self, until_ms: float) -> None:
        """Consume the records from other partitions up to a time."""
        while self.moved and self.moved[-1].at <= until_ms:
            self.consume(self.moved.pop())
            if len(self.moved) % _SLICE == 0:
                await asyncio.sleep(0)


class EvidenceCollector:
    """Collects the evidence for one period. An interrupted step can be retried without counting anything twice."""

    def __init__(
        self,
        leader: Coordinator,
        period: ReportPeriod,
        extent: PeriodExtent,
        now: int,
        copied: int = 0,
        elsewhere: Sequence[ReviewTimes] = (),
    ) -> None:
        """`copied` is the result of `MovedRecords.copied_up_to` for the period's tenant."""
        self._leader, self._period, self._extent, self._now = leader, period, extent, now
        self._end = min(period.until, now + 1)
        log_checker = self._log_checker = AuditLogChecker(
            since=period.since, until=self._end, known_from=extent.known_from, elsewhere=elsewhere
        )
        tenant, rollbacks = period.tenant, AuditRecordFilter(tenant=CLUSTER, actions=frozenset(ROLLBACKS))
        self._rollbacks: list[AuditRecord] = []
        self._scans = [
            _LogScan(
                AuditRecordFilter(tenant=tenant, actions=LOOKBACK_ACTIONS),
                log_checker.consume,
                extent.before,
                extent.after,
            ),
            _LogScan(
                AuditRecordFilter(tenant=tenant, actions=PERIOD_ACTIONS),
                log_checker.consume,
                extent.after,
                extent.last,
            ),
            _LogScan(
                AuditRecordFilter(tenant=tenant, refused=True),
                log_checker.consume_refused,
                extent.after,
                extent.last,
            ),
        ]
        # A tenant's records from other partitions come first. They include those of an earlier stay in this one.
        # A report on all tenants merges them with its own records by time, and omits those that have moved away.
        blocks = leader.singleton(MovedRecords).blocks_of(tenant or None)
        self._blocks = [(name, block) for name, block in blocks if block.since < period.until]
        removals = {} if tenant else TENANT_REMOVALS.of(leader.state)
        self._moved_up_to = {name: row.up_to for name, row in removals.items()}
        self._has_moved_records = bool(self._blocks)
        self._block_position = 0
        for scan in self._scans:
            scan.after = max(scan.after, copied)
        self._scans.append(_LogScan(rollbacks, self._rollbacks.append, extent.after, extent.next))
        self._checked: ChainPosition | None = None
        self._is_checked = False
        self._records = self._records_left()
        self._key = (tenant or ALL, format_day(period.until - 1))
        self._state_work: tuple[ClusterStateChecker, ProcessingRecordBuilder] | None = None
        self.evidence: ReportEvidence | None = None
        self.lock = asyncio.Lock()
        self.requested_at = 0.0

    @property
    def progress(self) -> float:
        """The completed fraction, from 0 to less than 1."""
        return round(0.95 * (1 - self._records_left() / max(self._records, 1)), 3)

    async def step(self) -> None:
        """Do the next unit of work. Raises `Unavailable`, after which it can be called again."""
        scan = next((each for each in self._scans if each.after < each.up_to or each.moved), None)
        if self._blocks:
            await self._read_block()
        elif scan is not None:
            await self._read(scan)
        elif not self._is_checked:
            await self._verify_chain()
        elif not (self._extent.last or self._has_moved_records) or self._now < self._period.since:
            # The current state is no evidence for it.
            self._finish(None, is_stored=False)
        elif (stored := self._stored_evidence()) is not None:
            self._finish(stored, is_stored=True)
        elif self._state_work is None:
            state_checker = ClusterStateChecker(
                self._leader, self._period.tenant, self._end, self._log_checker
            )
            processing = ProcessingRecordBuilder(self._leader, state_checker)
            await state_checker.run()
            await processing.start()
            self._state_work = state_checker, processing
        elif self._state_work[1].waiting:
            await self._state_work[1].step()
        else:
            (state_checker, processing), self._state_work = self._state_work, None
            record, left_out = await processing.finish()
            found = {check.id: state_checker.found[check.id] for check in CHECKS if check.basis == "state"}
            state_evidence = StateEvidence(self._now, found, state_checker.protected, record, left_out)
            await self._store_evidence(state_evidence)
            self._finish(
                self._stored_evidence() or state_evidence, is_stored=self._stored_evidence() is not None
            )

    def _records_left(self) -> int:
        return sum(max(each.up_to - each.after, 0) for each in self._scans)

    async def _read(self, scan: _LogScan) -> None:
        found = await self._leader.singleton(AuditLog).oldest(
            scan.record_filter, after=scan.after, up_to=scan.up_to
        )
        for position, text in enumerate(found.texts, 1):
            record = record_of(text)
            if scan.moved:
                await scan.consume_moved(record.at)
            if record.number > self._moved_up_to.get(record.tenant, 0):
                scan.consume(record)
            scan.after = record.number
            if position % _SLICE == 0:
                await asyncio.sleep(0)
        scan.after = scan.up_to if found.next is None else found.next
        if found.next is None:
            await scan.consume_moved(float("inf"))

    async def _read_block(self) -> None:
        """Check the next block of the records that a tenant has brought from another partition."""
        period, (lookback, actions, refused, _) = self._period, self._scans
        texts = await self._leader.singleton(MovedRecords).texts(*self._blocks[0])
        for text in texts[self._block_position :]:
            record = record_of(text)
            is_in_period = period.since <= record.at < period.until
            if is_in_period and _REFUSED.matches(record):
                self._take_moved(refused, record)
            elif record.at < period.until and record.action in (
                PERIOD_ACTIONS if is_in_period else LOOKBACK_ACTIONS
            ):
                self._take_moved(actions if is_in_period else lookback, record)
            self._block_position += 1
            if self._block_position % _SLICE == 0:
                await asyncio.sleep(0)
        self._blocks, self._block_position = self._blocks[1:], 0
        for scan in () if self._blocks else self._scans:
            scan.moved.sort(key=lambda record: record.at)
            scan.moved.reverse()

    def _take_moved(self, scan: _LogScan, record: AuditRecord) -> None:
        if self._period.tenant:
            scan.consume(record)
        elif len(scan.moved) < tracked_max:
            scan.moved.append(record)
        else:
            self._log_checker.is_overrun = True

    async def _verify_chain(self) -> None:
        """Verify the next rows of history.db against the chain. Segments are verified on every read. Raises
        `Conflict`.
        """
        log, position, extent = self._leader.singleton(AuditLog), self._checked, self._extent
        found = await log.read_rows(extent.before if position is None else position.number, extent.last)
        if found.texts:
            if position is not None and found.start.number == position.number and found.start != position:
                raise report_corruption(
                    f"record {position.number + 1} of the audit log does not match the hash chain"
                )
            await log.check(found)
            self._checked = found.end
            return
        if position is not None:
            await log.verify_chain_from(position)
        # Recompute the extent, because records may have been deleted in the meantime.
        self._extent = await find_period_extent(log, self._period, self._now, self._rollbacks)
        self._is_checked = True

    def _stored_evidence(self) -> StateEvidence | None:
        row = state.STATE_EVIDENCE.of(self._leader.state).get(self._key) if self._extent.is_over else None
        return msgspec.json.decode(zlib.decompress(row.look), type=StateEvidence) if row is not None else None

    async def _store_evidence(self, state_evidence: StateEvidence) -> None:
        if not self._extent.is_over:
            return
        packed = await asyncio.to_thread(zlib.compress, msgspec.json.encode(state_evidence))
        caller = current_caller()
        if caller is not None and self._period.tenant is not None:
            caller = replace(caller, tenant=self._period.tenant)
        if len(packed) <= state.evidence_bytes_max:
            with suppress(Conflict):  # Another report stored it first, or the table is full.
                await self._leader.commands.propose(
                    state.StoreStateEvidence(*self._key, packed), size=len(packed), caller=caller
                )

    def _finish(self, state_evidence: StateEvidence | None, *, is_stored: bool) -> None:
        extent = self._extent
        findings = {
            **self._log_checker.finish(state_evidence.protected if state_evidence else []),
            "log-whole": extent.gaps,
        }
        has_records = (extent.has_records or self._has_moved_records) and self._now >= self._period.since
        lacks = (self._log_checker.is_overrun, extent.lacks_before)
        interventions, reviews = self._log_checker.interventions, self._log_checker.review_times()
        self.evidence = ReportEvidence(
            extent.coverage, has_records, findings, state_evidence, is_stored, *lacks, interventions, reviews
        )


_running: Final[WeakKeyDictionary[Coordinator, dict[ReportPeriod, EvidenceCollector]]] = WeakKeyDictionary()


async def collect_evidence(
    leader: Coordinator, period: ReportPeriod, elsewhere: Sequence[ReviewTimes] = ()
) -> ReportEvidence | float:
    """Work on a period for about `WORK_S`, and return its evidence, or the progress if it is unfinished.

    `elsewhere` holds the access reviews in other partitions. Raises `Unavailable` or `Overloaded`, and `Conflict` if
    the log was modified on this node's disk.
    """
    if not leader.history_complete:
        raise Unavailable("this node is still copying the audit log from another node; try again in a moment")
    clock = asyncio.get_running_loop().time
    deadline = clock() + WORK_S
    known = _running.setdefault(leader, {})
    for abandoned in [
        each for each, collector in known.items() if collector.requested_at < clock() - _ABANDON_AFTER_S
    ]:
        del known[abandoned]
    if period not in known:
        now = to_milliseconds(leader.cluster_clock.now())
        extent = await find_period_extent(leader.singleton(AuditLog), period, now)
        copied = await leader.singleton(MovedRecords).copied_up_to(period.tenant or ALL)
        own = sum(each.tenant == period.tenant for each in known)
        if own >= under_way_max or len(known) >= running_total_max:
            text = f"reports for {len(known)} periods are already being generated; wait for one to finish"
            raise Overloaded(text, limit="reports.under_way_max", retry_after_s=5.0)
        known.setdefault(period, EvidenceCollector(proxy(leader), period, extent, now, copied, elsewhere))
    collector = known[period]
    collector.requested_at = clock()
    async with collector.lock:
        while collector.evidence is None:
            try:
                await collector.step()
            except Conflict:  # The records read so far cannot be trusted.
                known.pop(period, None)
                raise
            if clock() >= deadline:
                break
            await asyncio.sleep(0)
    if collector.evidence is None:
        return collector.progress
    if known.get(period) is collector:
        del known[period]
    return collector.evidence
