"""Leader requests that list, export and prove audit records, and record calls that produced no command.

Data is checked for tampering on disk before it is signed. An export's chain is verified against the replicated state,
and an execution's history is compared with another voter's copy.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import AsyncIterator
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Final

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from node.authorization.caller import Caller
from node.cluster.rpc.queries import LeaderCaller, Mutation, Query
from node.coordinator.engine import ExecutionEvent
from node.coordinator.run import commands as c
from node.coordinator.state.audit.audit_chain import START, digest, link
from node.coordinator.state.audit.audit_records import CLUSTER, ReportedCall, record_of
from node.coordinator.state.executions.execution import Execution, decode_execution
from node.coordinator.state.executions.journal import expand
from node.coordinator.state.store.history_copy import decode_record
from node.errors import Conflict, ThaiyyalError, Unavailable
from node.features.audit.log.archive_format import SegmentStatement, build_statement
from node.features.audit.log.certificate_authorities import sign_chain_head
from node.features.audit.log.maintenance import get_audit_maintenance
from node.features.audit.log.proofs import build_inclusion_proof
from node.features.audit.log.state import RecordFinalizeRequest
from node.features.audit.log.status import AuditStatus, build_audit_status
from node.features.audit.log.verification.export_verifier import record_line, seal_line, withheld_line
from node.features.audit.moves.reader import MovedRecords
from node.features.audit.storage.corruption import report_corruption
from node.features.audit.storage.reader import AuditLog
from node.features.audit.storage.record_filter import AuditRecordFilter
from node.features.audit.storage.stubs import is_stub, line_digest
from node.identity.chain_signatures import AUDIT
from node.values.classified_format import mask_classified_text, may_contain_classified
from node.values.fields import Plain

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator


NEWEST: Final = (1 << 63) - 1
_SLICE: Final = 512
_EXPORT_EVENTS: Final = 1_000
_CALL_BYTES: Final = 1_000
_ACTION_PARTS_MAX: Final = 50
_EXECUTION_ID: Final = re.compile(r"[0-9a-f]{26}")

_encode_event: Final = msgspec.json.Encoder().encode


class AuditFilter(Struct, frozen=True, array_like=True, kw_only=True):
    """Selects audit records. An empty string matches anything.

    If `tenant` is None, the records of all tenants and of the cluster itself match.
    """

    tenant: str | None
    who: str = ""
    """A substring of the caller's subject."""
    action: str = ""
    target: str = ""
    refused: bool = False
    since: float = 0.0
    until: float = 0.0
    """The end time, or 0 for no limit."""
    partial: bool = False
    """Whether `who`, `action` and `target` match substrings in any case. From feature level 21 on."""

    def to_reader_filter(self) -> AuditRecordFilter:
        """Convert this filter to the form that the audit log reader takes."""
        common = AuditRecordFilter(
            tenant=self.tenant, refused=self.refused, since_ms=self.since * 1000, until_ms=self.until * 1000
        )
        if not self.partial:
            actions = frozenset([self.action] if self.action else [])
            return replace(common, who=self.who, actions=actions, target=self.target)
        target = self.target.casefold()
        is_indexed = _EXECUTION_ID.fullmatch(target) is not None
        parts = self.action.casefold().replace(" ", "").split(",")
        return replace(
            common,
            who_part=self.who.casefold(),
            action_parts=tuple(filter(None, parts))[:_ACTION_PARTS_MAX],
            target=target if is_indexed else "",
            target_part="" if is_indexed else target,
        )


class AuditPage(Struct, frozen=True, array_like=True):
    """A page of canonical record texts, newest first. Even a short page may have a `cursor` for the next one."""

    records: list[Plain]
    cursor: int | None


class AuditExportChunk(Struct, frozen=True, array_like=True):
    """Some lines of an export, in the format of `verification/export_verifier.py`.

    `next` is the query for the following chunk, or None at the end.
    """

    lines: Plain
    next: ExportAudit | ExportHistory | None


class ListAudit(Query[AuditPage], frozen=True, tag=1):
    """List the records whose number is less than `below`."""

    method = "engine.audit"
    allowed_callers = "any node"
    filter: AuditFilter
    below: int = NEWEST
    limit: int = 50

    async def execute(self, leader: Coordinator) -> AuditPage:
        await leader.singleton(AuditLog).head()
        return AuditPage(
            *await leader.singleton(MovedRecords).newest(
                self.filter.to_reader_filter(), below=self.below, limit=self.limit
            )
        )


class ExportAudit(Query[AuditExportChunk], frozen=True, tag=2):
    """Get one chunk of an audit export.

    `after` is -1 for the first chunk, and `up_to` is 0 for no limit. Only the filter's times and tenant apply. Records
    of other tenants, and removed records, are exported as hashes.
    """

    method = "engine.audit"
    allowed_callers = "any node"
    filter: AuditFilter
    after: int = -1
    up_to: int = 0

    async def execute(self, leader: Coordinator) -> AuditExportChunk:
        log, audit_filter, after, up_to = leader.singleton(AuditLog), self.filter, self.after, self.up_to
        await log.head()
        if not leader.history_complete:
            raise Unavailable(
                "this node is still copying the audit log from another node; try again in a moment"
            )
        if after < 0:
            after, up_to = await log.between(audit_filter.since * 1000, audit_filter.until * 1000)
        found = await log.read(after, up_to)
        lines: list[bytes] = []
        if self.after < 0:
            await _check_no_gaps(leader, found.start.number, up_to)
            lines.append(_signed_head_line(leader, AUDIT, found.start.number, found.start.hash))
        elif found.start.number != after:
            raise Unavailable("old records were deleted during the export; run the export again")
        await log.check(found)
        hash = found.start.hash
        for at, text in enumerate(found.texts, start=1):
            hash = link(hash, inner := line_digest(text))
            is_visible = not is_stub(text) and (
                audit_filter.tenant is None or audit_filter.tenant == record_of(text).tenant
            )
            lines.append(record_line(text, hash) if is_visible else withheld_line(inner, hash))
            if at % _SLICE == 0:
                await asyncio.sleep(0)
        if found.texts and found.end.number < up_to:
            return AuditExportChunk(b"".join(lines), ExportAudit(audit_filter, found.end.number, up_to))
        await log.verify_chain_from(found.end)
        lines.append(_signed_head_line(leader, AUDIT, found.end.number, hash))
        return AuditExportChunk(b"".join(lines), None)


class ExportHistory(Query[AuditExportChunk], frozen=True, tag=3):
    """Export an execution's events that follow event `after`, where the chain has `hash`. Raises `NotFound`.

    The chain is built at export time from the stored execution, so it proves that nothing has changed since the export.
    """

    method = "engine.audit"
    allowed_callers = "any node"
    execution_id: str
    after: int = 0
    hash: Plain = b""

    async def execute(self, leader: Coordinator) -> AuditExportChunk:
        x, plan = await leader.executions.live_or_ended(self.execution_id)
        if x.status and not self.after:
            await _compare_with_other_voter(leader, x)
        chain = f"execution:{x.id}"
        number, hash = self.after, self.hash or START
        lines = [_signed_head_line(leader, chain, 0, START)] if number == 0 else []
        for event in expand(list(x.journal), plan):
            if event.seq <= self.after:
                continue
            if event.seq > self.after + _EXPORT_EVENTS:
                return AuditExportChunk(b"".join(lines), ExportHistory(x.id, number, hash))
            text = _event_text(event)
            number, hash = event.seq, link(hash, digest(text))
            lines.append(record_line(text, hash))
        return AuditExportChunk(b"".join([*lines, _signed_head_line(leader, chain, number, hash)]), None)


class ProveAuditRecord(Query[Plain], frozen=True, tag=4):
    """Get a record's inclusion proof as JSON. If `tenant` is None, the record may belong to any tenant."""

    method = "engine.audit"
    allowed_callers = "any node"
    number: int
    tenant: str | None

    async def execute(self, leader: Coordinator) -> Plain:
        return msgspec.json.encode(await build_inclusion_proof(leader, self.number, self.tenant))


class GetAuditStatus(Query[AuditStatus], frozen=True, tag=5):
    """Get the audit log status. `is_whole` adds the details for callers who may see the records of all tenants."""

    method = "engine.audit"
    allowed_callers = "any node"
    is_cross_region = True
    is_whole: bool

    async def execute(self, leader: Coordinator) -> AuditStatus:
        return await build_audit_status(get_audit_maintenance(leader), include_details=self.is_whole)


class FinalizeAuditSegment(Mutation[SegmentStatement], frozen=True, tag=229):
    """Finalize the open segment, with the audit record of this call as its last record."""

    allowed_callers = "any node"

    async def execute(self, leader: Coordinator, in_doubt: bool) -> SegmentStatement:
        await leader.commands.propose(RecordFinalizeRequest())
        return build_statement(await get_audit_maintenance(leader).finalize_open_segment())


class FinalizePartitionSegment(Query[SegmentStatement], frozen=True, tag=20):
    """Finalize the open segment of a partition, for a node that may not run it. A repetition only adds a segment."""

    method = "engine.audit"
    allowed_callers = "any node"
    is_cross_region = True

    async def execute(self, leader: Coordinator) -> SegmentStatement:
        return await FinalizeAuditSegment().execute(leader, False)


class RecordAuditCalls(Mutation[None], frozen=True, tag=80):
    """Record calls that produced no command. A retry after an in-doubt write may record them twice."""

    allowed_callers = "any node"
    node: str
    calls: list[ReportedCall]

    async def execute(self, leader: Coordinator, in_doubt: bool) -> None:
        node = Caller(f"node:{self.node}", CLUSTER, "", "node")
        await leader.commands.propose(
            c.ReportCalls(self.node, self.calls), size=_CALL_BYTES * len(self.calls), caller=node
        )


async def stream_export(
    call_leader: LeaderCaller, first: ExportAudit | ExportHistory
) -> AsyncIterator[bytes]:
    """Yield the chunks of a signed export, oldest record first.

    The export survives a change of leader, because all voters have the same chain.
    """
    query: ExportAudit | ExportHistory | None = first
    while query is not None:
        chunk: AuditExportChunk = await call_leader(query)
        yield chunk.lines
        query = chunk.next


# ---- leader-side helpers -----------------------------------------------------------------------------------


def _signed_head_line(leader: Coordinator, chain: str, number: int, hash: bytes) -> bytes:
    return seal_line(sign_chain_head(leader, chain, number, hash))


async def _check_no_gaps(leader: Coordinator, after: int, up_to: int) -> None:
    """Raise `Conflict` if records in the range are missing, because an export must be one unbroken chain."""
    for first, last in await leader.singleton(AuditLog).deleted_ranges():
        if after < first <= up_to:
            segment = leader.singleton(AuditLog).segments.find_by_record(last)
            ends = datetime.fromtimestamp((segment.until if segment else 0) // 1000 + 1, UTC)
            raise Conflict(
                f"records {first} to {last} no longer exist, and an export cannot have gaps: start the "
                f"export at {ends:%FT%TZ}, or use the archive, whose seals list the missing records"
            )


async def _compare_with_other_voter(leader: Coordinator, x: Execution) -> None:
    """Raise an error if another voter has a different history. If none is reachable, trust the local copy."""
    if leader.history_transfer.fetch_record is None:
        return
    try:
        found = await leader.history_transfer.fetch_record(x.id)
    except ThaiyyalError:
        return
    other = decode_execution(decode_record(found)[0]) if found else x
    if other.number == x.number and other.journal != x.journal:
        raise report_corruption(f"another node has a different history of execution {x.id}")


def _event_text(event: ExecutionEvent) -> bytes:
    """Encode an event as a chain record, omitting empty fields.

    Classified values are masked, because an export is the same for all readers and outlives an erasure.
    """
    head = {"number": event.seq, "at": int(event.time * 1000), "type": event.type}
    more = {"step": event.step, "path": event.path, "attempt": event.attempt, "detail": event.detail}
    text = _encode_event(head | {name: value for name, value in more.items() if value})
    return msgspec.json.encode(_masked(msgspec.json.decode(text))) if may_contain_classified(text) else text


def _masked(found: object) -> object:
    if isinstance(found, dict):
        return {name: _masked(each) for name, each in found.items()}
    if isinstance(found, list):
        return list(map(_masked, found))
    return mask_classified_text(found) if isinstance(found, str) else found
