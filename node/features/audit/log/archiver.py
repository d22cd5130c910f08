"""Writes segments to the archive in order, on the leader.

The next leader can safely repeat any step: each file is written once, and an existing file is verified instead of
overwritten.
"""

from __future__ import annotations

import asyncio
import contextlib
import zlib
from dataclasses import dataclass
from importlib.resources import files
from typing import BinaryIO, Final

import msgspec
from cryptography import x509
from msgspec.structs import replace

from node.coordinator.coordinator import Coordinator
from node.errors import Conflict
from node.features.audit.log.archive_folders import ArchiveFolder
from node.features.audit.log.archive_format import (
    CHAIN_COMPLETE,
    CHAIN_ELSEWHERE,
    CHAIN_MISSING,
    SEAL_SUFFIX,
    ArchivedAuthority,
    SignedSegment,
    build_statement,
)
from node.features.audit.log.certificate_authorities import CertificateAuthorityTracker, sign_chain_head
from node.features.audit.log.local_segments import load_timestamp
from node.features.audit.log.state import ARCHIVES, ArchiveProgress, RecordArchiveProgress, find_archive
from node.features.audit.storage.files import SegmentDrafts
from node.features.audit.storage.finalized_segments import SegmentLost, SegmentUnreadable
from node.features.audit.storage.index import (
    BLOCKS_MAX,
    GZIP,
    INDEX,
    RECORDS,
    STAMP,
    SegmentDamaged,
    with_offsets,
)
from node.features.audit.storage.reader import AuditLog
from node.features.audit.storage.segment_copy import SegmentCopy, SegmentSource
from node.features.audit.storage.segments import AuditSegment
from node.identity.chain_signatures import SignedHeadInvalid, verify_signed_head

ENCLOSED: Final = ("FORMAT.md", "verify.py")
_CHECK_INTERVAL_S: Final = 60.0
_SEAL_BYTES_MAX: Final = 1 << 20
_CHUNK_BYTES: Final = 1 << 20


class SegmentArchiver:
    """A voter's archiving job, which runs only while it is the leader."""

    def __init__(
        self, coordinator: Coordinator, folder: ArchiveFolder, authorities: CertificateAuthorityTracker
    ) -> None:
        self._coordinator = coordinator
        self._log = coordinator.singleton(AuditLog)
        self.folder = folder
        self._authorities = authorities
        self._checked_at = float("-inf")
        self._written_ahead_to = 0
        self._written_files: set[str] = set()  # Non-segment files that this process has written.

    @property
    def progress(self) -> ArchiveProgress:
        """The replicated record of how much of this archive is written."""
        return find_archive(ARCHIVES.of(self._coordinator.state), self.folder.address, self.folder.cluster)[1]

    def is_due(self) -> bool:
        """Return whether there is data to write, or it is time to check that the archive still exists."""
        return (
            self._is_behind() or self._coordinator.clock.monotonic() >= self._checked_at + _CHECK_INTERVAL_S
        )

    def _is_behind(self) -> bool:
        progress, segments = self.progress, self._log.segments
        return progress.written < segments.newest.number or progress.stamps_written < segments.stamped.number

    async def step(self) -> None:
        """Write all pending segments and timestamps. Raises `ThaiyyalError` or `OSError`."""
        self._checked_at = self._coordinator.clock.monotonic()
        await self._check_last_segment_exists()
        for name in ENCLOSED:
            await self._put_once(name, (files(__package__) / "enclosed" / name).read_bytes())
        while self._is_behind():
            segments, progress = self._log.segments, self.progress
            if progress.written < segments.newest.number:
                segment = segments[max(progress.written + 1, segments.numbers[0])]
                try:
                    has_records = await self._write(segment)
                except SegmentUnreadable:
                    await self._write_ahead(segment.number)
                    raise
                await self._coordinator.commands.propose(
                    RecordArchiveProgress(replace(progress, written=segment.number), has_records)
                )
            await self._write_stamps()

    async def _write_ahead(self, stuck: int) -> None:
        """Archive the records of the segments after `stuck`, which cannot be read now.

        This protects later records while, for example, the only voter with that segment is down. Their seals are
        written later, in order.
        """
        for number in sorted(
            each for each in self._log.segments.unarchived if each > max(stuck, self._written_ahead_to)
        ):
            if self._log.files.has(segment := self._log.segments[number]):
                with contextlib.suppress(SegmentUnreadable, SegmentDamaged):
                    await self._write_files(segment)
                self._written_ahead_to = number

    async def _check_last_segment_exists(self) -> None:
        last = self._log.segments.get(self.progress.written)
        if last is not None and await self.folder.piece(last, SEAL_SUFFIX, 0, 1) is None:
            raise Conflict(
                f"segment {last.number} was archived but is now missing: check that the archive is mounted, "
                "and is the same on every voter. To start a new archive, specify another location"
            )

    async def _put_once(self, name: str, text: bytes) -> None:
        if name not in self._written_files:
            await self.folder.put(name, text)
            self._written_files.add(name)

    async def _write(self, segment: AuditSegment) -> bool:
        """Write a segment and its seal. Return whether the archive has its records too."""
        folder = self.folder
        try:
            if (chain := await self._verify_existing_segment(segment)) is None:
                chain = await self._write_files(segment)
                statement = build_statement(segment)
                seal = sign_chain_head(self._coordinator, chain, segment.number, statement.digest())
                for name, text in (await self._authorities.files()).items():  # Includes the CA of this seal.
                    await self._put_once(f"{folder.cluster}/authorities/{name}.json", text + b"\n")
                text = msgspec.json.encode(SignedSegment(statement, seal)) + b"\n"
                if not await folder.put(folder.name_of(segment, SEAL_SUFFIX), text):
                    chain = await self._verify_existing_segment(segment)
        except SegmentDamaged as error:
            raise Conflict(
                f"{folder.name_of(segment, '')} already exists, and {error}: find out who wrote it. Then "
                "move its files away, or specify another location"
            ) from None
        return chain == CHAIN_COMPLETE

    async def _verify_existing_segment(self, segment: AuditSegment) -> str | None:
        """Verify an already archived segment and return its seal's `chain`, or None without a seal. Raises
        `SegmentDamaged`.
        """
        text = await self.folder.piece(segment, SEAL_SUFFIX, 0, _SEAL_BYTES_MAX)
        if text is None:
            return None
        known = [
            msgspec.json.decode(each, type=ArchivedAuthority)
            for each in (await self._authorities.files()).values()
        ]
        try:
            signed = msgspec.json.decode(text, type=SignedSegment)
            verify_signed_head(
                signed.seal, [x509.load_pem_x509_certificate(ca.certificate.encode()) for ca in known]
            )
        except (msgspec.MsgspecError, UnicodeDecodeError, SignedHeadInvalid) as error:
            raise SegmentDamaged(f"its seal is invalid ({error})") from None
        statement, head = build_statement(segment), signed.seal.head
        if signed.segment != statement or head.hash != statement.digest().hex():
            raise SegmentDamaged("its seal is for different records")
        if head.chain == CHAIN_COMPLETE:
            await self._verify_copy(self.folder, segment)
        return head.chain

    async def _write_files(self, segment: AuditSegment) -> str:
        """Write the segment's records and index if they are available, and return the `chain` value for its seal."""
        if segment.is_gone and (not segment.digest or self._log.is_past_retention(segment)):
            return CHAIN_MISSING
        if segment.archive and not self._log.files.has(segment):
            return CHAIN_ELSEWHERE
        folder = self.folder
        # Verify while copying, so that corrupt data is never archived.
        with self._log.files.drafts() as drafts:
            try:
                await self._log.finalized.use(segment, lambda copy: _fill(drafts, copy))
            except SegmentUnreadable as error:
                if segment.is_gone:
                    return CHAIN_MISSING
                if not (segment.archive and isinstance(error, SegmentLost)):
                    raise
                return CHAIN_ELSEWHERE
            index = await asyncio.to_thread(drafts.index.read)
            is_new = await folder.put(folder.name_of(segment, RECORDS), drafts.records)
        if not is_new:
            index = with_offsets(index, await self._existing_block_offsets(segment))
            await self._verify_copy(_IndexOverlay(folder, index), segment)
        if not await folder.put(folder.name_of(segment, INDEX), index):
            await self._verify_copy(folder, segment)
        return CHAIN_COMPLETE

    async def _existing_block_offsets(self, segment: AuditSegment) -> list[int]:
        """Return the block offsets of a records file that another leader wrote, possibly with a different zlib."""
        members, at = _GzipMemberScanner(), 0
        while piece := await self.folder.piece(segment, RECORDS, at, _CHUNK_BYTES):
            at += len(piece)
            await asyncio.to_thread(members.feed, piece)
            if at > 10 * segment.size + _CHUNK_BYTES:
                break
        if members.offsets[-1] != at:
            raise SegmentDamaged("its records are truncated, or followed by extra data")
        return members.offsets

    async def _write_stamps(self) -> None:
        """Write the timestamps of the segments whose seals are already archived."""
        segments, progress = self._log.segments, self.progress
        up_to = min(progress.written, segments.stamped.number)
        if up_to <= progress.stamps_written:
            return
        for number in range(progress.stamps_written + 1, up_to + 1):
            segment = segments.get(number)
            if (
                segment is not None
                and (stamp := await load_timestamp(self._coordinator, segment)) is not None
            ):
                await self.folder.put(self.folder.name_of(segment, STAMP), stamp)
            await asyncio.sleep(0)
        await self._coordinator.commands.propose(
            RecordArchiveProgress(replace(progress, stamps_written=up_to), False)
        )

    async def _verify_copy(self, source: SegmentSource, segment: AuditSegment) -> None:
        copy = await SegmentCopy.at(source, self._log.files.versions_of(segment))
        if copy is None:
            raise SegmentDamaged("its index is missing")
        await copy.check()


@dataclass(frozen=True, slots=True)
class _IndexOverlay:
    """A view of a folder with an index that is not yet written, used to verify existing records before writing it."""

    folder: ArchiveFolder
    index: bytes
    where = "the archive"

    async def piece(self, segment: AuditSegment, end: str, start: int, size: int) -> bytes | None:
        if end == INDEX:
            return self.index[start : start + size]
        return await self.folder.piece(segment, end, start, size)


async def _fill(drafts: SegmentDrafts, copy: SegmentCopy) -> None:
    _rewind(drafts.records, drafts.index, are_emptied=True)
    await copy.check(drafts)
    _rewind(drafts.records, drafts.index, are_emptied=False)


def _rewind(*drafts: BinaryIO, are_emptied: bool) -> None:
    for draft in drafts:
        draft.seek(0)
        if are_emptied:
            draft.truncate()


class _GzipMemberScanner:
    """Finds the offset at which each member of a gzip file ends."""

    def __init__(self) -> None:
        self.offsets = [0]
        self._at = 0
        self._inflating = zlib.decompressobj(GZIP)

    def feed(self, piece: bytes) -> None:
        self._at += len(piece)
        while piece:
            try:
                self._inflating.decompress(piece, 1 << 24)
            except zlib.error:
                raise SegmentDamaged("its records cannot be decompressed") from None
            piece = self._inflating.unconsumed_tail
            if self._inflating.eof:
                piece = self._inflating.unused_data
                self.offsets.append(self._at - len(piece))
                self._inflating = zlib.decompressobj(GZIP)
            if len(self.offsets) > BLOCKS_MAX + 1:
                raise SegmentDamaged("its records have too many blocks")
