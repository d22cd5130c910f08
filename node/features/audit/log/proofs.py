"""Builds the proof that one record is in the audit log."""

from __future__ import annotations

import asyncio

import msgspec

from node.coordinator.coordinator import Coordinator
from node.errors import NotFound
from node.features.audit.log.archive_format import (
    CHAIN_COMPLETE,
    PROOF_FORMAT,
    ArchivedAuthority,
    InclusionProof,
    build_statement,
)
from node.features.audit.log.certificate_authorities import sign_chain_head
from node.features.audit.log.local_segments import load_timestamp
from node.features.audit.log.maintenance import get_audit_maintenance
from node.features.audit.storage.corruption import decode_audit_row
from node.features.audit.storage.merkle import leaves_of, path_of, root_of
from node.features.audit.storage.reader import AuditLog, AuditRecordRange
from node.features.audit.storage.segment_copy import SegmentCopy
from node.features.audit.storage.segments import AuditSegment
from node.features.audit.storage.stubs import is_stub, leaves_of_lines


async def build_inclusion_proof(leader: Coordinator, number: int, tenant: str | None) -> InclusionProof:
    """Return the proof for a record of `tenant`, or of any tenant if that is None.

    Raises `NotFound`, `Unavailable` or `Conflict`.
    """
    log = leader.singleton(AuditLog)
    head = await log.head()
    if not 1 <= number <= head.number:
        raise _no_record(number)
    found = await log.read(number - 1, number)
    if found.start.number >= number:
        raise NotFound(f"record {number} of the audit log no longer exists on any voter or in any archive")
    if found.texts and is_stub(found.texts[0]):
        if tenant is not None:
            raise _no_record(number)
        raise NotFound(
            f"record {number} has moved to another partition with its tenant; only an earlier archive can prove it"
        )
    if not found.texts or tenant not in (None, decode_audit_row(found.texts[0]).tenant):
        raise _no_record(number)
    segment = log.segments.find_by_record(number)
    path: list[bytes] = []
    if segment is None:
        await log.check(found)
        await log.verify_chain_from(found.end)
        segment, text = _single_record_segment(found), found.texts[0]
    else:
        text, path = await log.finalized.use(segment, lambda copy: _record_and_merkle_path(copy, number))
    statement = build_statement(segment)
    seal = sign_chain_head(leader, CHAIN_COMPLETE, segment.number, statement.digest())
    authorities = (await get_audit_maintenance(leader).authorities.files()).values()
    return InclusionProof(
        format=PROOF_FORMAT,
        record=text.decode(),
        path=[each.hex() for each in path],
        segment=statement,
        seal=seal,
        stamp=await load_timestamp(leader, segment),
        authorities=[msgspec.json.decode(each, type=ArchivedAuthority) for each in authorities],
    )


def _no_record(number: int) -> NotFound:
    return NotFound(
        f"record {number} does not exist, or you may not read it; `thaiyyal-node audit list` shows the record numbers"
    )


def _single_record_segment(found: AuditRecordRange) -> AuditSegment:
    at, number = decode_audit_row(found.texts[0]).at, found.end.number
    return AuditSegment(
        0, number, number, at, at, found.start.hash, found.end.hash, root_of(leaves_of(found.texts))
    )


async def _record_and_merkle_path(copy: SegmentCopy, number: int) -> tuple[bytes, list[bytes]]:
    block = copy.block_of(number)
    texts, at = await copy.texts(block), number - copy.first_of(block)
    if is_stub(texts[at]):  # It was removed just now.
        raise _no_record(number)
    leaves = leaves_of_lines(texts)
    await asyncio.sleep(0)
    return texts[at], path_of(leaves, at) + path_of([each.root for each in copy.index.head.blocks], block)
