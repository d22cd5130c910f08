"""Verifies an archive as specified in `../enclosed/FORMAT.md`.

A seal states where its segment's chain starts, so segments can be verified independently, in any process. Their
continuity is then checked in order, so the reported problem is always the first one. Memory use grows with the number
of files, not of records.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import AbstractContextManager, closing, suppress
from dataclasses import dataclass, field
from functools import cached_property
from typing import IO, Final, NamedTuple, Protocol

from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding
from msgspec import Struct

from node.features.audit.log import archive_format
from node.features.audit.log.archive_format import SegmentStatement, SignedSegment
from node.features.audit.log.verification import common_checks as common
from node.features.audit.log.verification.common_checks import DOCUMENT_BYTES_MAX, AuditVerificationError
from node.features.audit.log.verification.process_pool import parallel_map
from node.features.audit.log.verification.record_verifier import SegmentStubs, check_records
from node.identity.chain_signatures import SignedHead

_RECORDS: Final = ".jsonl.gz"
_STAMP: Final = ".tsr"
_SEGMENT_FILE: Final = re.compile(
    r"([0-9a-f]{32})/segments/((?!0{10})[0-9]{10}-[0-9a-f]{16})(\.jsonl\.gz|\.seal\.json|\.tsr)"
)
_AUTHORITY_FILE: Final = re.compile(r"([0-9a-f]{32})/authorities/([0-9a-f]{64})\.json")
_NO_HASH: Final = "0" * 64
# Within both limits, one process finishes before additional processes would have started.
_SINGLE_PROCESS_SEGMENTS_MAX: Final = 200
_SINGLE_PROCESS_RECORDS_MAX: Final = 200_000
_RANGES_SHOWN_MAX: Final = 10


class ArchiveReader(Protocol):
    """Read access to an archive. It must be picklable for child processes. Both methods can raise `OSError`."""

    def names(self) -> Iterable[str]:
        """Return the `/`-separated file paths relative to the archive's root. Unrelated files may be omitted."""

    def open(self, name: str) -> AbstractContextManager[IO[bytes]]:
        """Open a file for reading."""


class VerifiedClusterFolder(Struct, frozen=True):
    """The verified content of one cluster's folder. Each pair is an inclusive range."""

    cluster: str
    segments: tuple[int, int]
    records: tuple[int, int]
    missing: list[tuple[int, int]]
    elsewhere: list[tuple[int, int]]
    outside_time: int | None


class VerifiedArchive(Struct, frozen=True):
    """The summary of a valid archive, including what could not be verified."""

    clusters: list[VerifiedClusterFolder]
    unchecked: list[str]


class _SegmentFiles(NamedTuple):
    """The stems and suffixes of the file names that have one segment number."""

    number: int
    stems: set[str]
    suffixes: set[str]


class _SegmentResult(NamedTuple):
    """The result for a segment with a valid seal.

    `fault` is an error in its records or timestamp. It is deferred because a chain error takes precedence.
    """

    segment: SegmentStatement
    chain: str
    stamped_at: int | None
    fault: AuditVerificationError | None
    stubs: SegmentStubs


def verify_archive(
    files: ArchiveReader,
    *,
    authorities: Sequence[x509.Certificate] = (),
    time_authorities: Sequence[x509.Certificate] = (),
    start: int = 1,
    late_hours: float = common.LATE_HOURS,
    processes: int = 1,
    progress: Callable[[int, int], None] = lambda done, total: None,
) -> VerifiedArchive:
    """Verify each cluster's folder from segment `start` on.

    `progress` receives segment counts. Raises `AuditVerificationError` or `OSError`.
    """
    folders, authority_files = _list_files(files)
    if not folders:
        raise AuditVerificationError(
            "missing",
            "found no files under CLUSTER/segments/: check that this is the root of an archive",
            None,
            1,
        )
    selected = {cluster: _segments_from(start, segments) for cluster, segments in sorted(folders.items())}
    done, total = 0, sum(map(len, selected.values()))
    verified = VerifiedArchive([], [])
    for cluster, segments in selected.items():
        found = list(_authorities(files, authority_files[cluster]))
        trusted = common.resolve_trusted_authorities(cluster, authorities, found)
        check = _SegmentCheck(files, cluster, _encoded(trusted), _encoded(time_authorities))
        chain = _Chain(cluster, start)
        results = parallel_map(
            check, segments, processes if processes > 1 and check.is_worth_parallelizing(segments) else 1
        )
        with closing(results):
            for each in segments:
                progress(done, total)
                chain.add_next(each.number, results)
                done += 1
        verified.clusters.append(chain.finish(late_hours))
        if not authorities:
            verified.unchecked.append(common.describe_assumed_trust(cluster, found))
        verified.unchecked.extend(
            f"cluster {cluster}: {each}" if len(selected) > 1 else each for each in chain.unchecked()
        )
    if not time_authorities and any(each.outside_time is not None for each in verified.clusters):
        verified.unchecked.append(common.NO_TSA_CA)
    return verified


def _list_files(files: ArchiveReader) -> tuple[dict[str, dict[int, _SegmentFiles]], dict[str, list[str]]]:
    folders: dict[str, dict[int, _SegmentFiles]] = defaultdict(dict)
    authority_files = defaultdict(list)
    for name in files.names():
        if found := _SEGMENT_FILE.fullmatch(name):
            cluster, stem, suffix = found.groups()
            number = int(stem[:10])
            segment = folders[cluster].setdefault(number, _SegmentFiles(number, set(), set()))
            segment.stems.add(stem)
            segment.suffixes.add(suffix)
        elif found := _AUTHORITY_FILE.fullmatch(name):
            authority_files[found[1]].append(name)
    return folders, authority_files


def _segments_from(start: int, segments: dict[int, _SegmentFiles]) -> list[_SegmentFiles]:
    """Return the segments to verify, up to and including the first one without a seal."""
    selected = []
    highest = max(segments)
    for number in range(start, max(start, highest) + 1):
        segment = segments.get(number) or _SegmentFiles(number, set(), set())
        if number == highest and number > start and segment.suffixes == {_RECORDS}:
            break  # The segment is still being written.
        selected.append(segment)
        if archive_format.SEAL_SUFFIX not in segment.suffixes:
            break
    return selected


def _authorities(
    files: ArchiveReader, names: Sequence[str]
) -> Iterator[tuple[x509.Certificate, SignedHead | None]]:
    for name in sorted(names):
        content = _read_bounded(files, name)
        with suppress(ValueError):
            found = common.parse_authority(common.parse_document(content))
            if found is not None and name.endswith(f"/{common.fingerprint_of(found[0])}.json"):
                yield found


def _read_bounded(files: ArchiveReader, name: str) -> bytes:
    """Read a metadata file, stopping one byte past the size limit."""
    with files.open(name) as file:
        return file.read(DOCUMENT_BYTES_MAX + 1)


def _encoded(certificates: Sequence[x509.Certificate]) -> list[bytes]:
    return [each.public_bytes(Encoding.DER) for each in certificates]


@dataclass
class _SegmentCheck:
    """Runs the checks that need only one segment. Certificates are stored as DER so that they can be pickled."""

    files: ArchiveReader
    cluster: str
    trusted: list[bytes]
    time_authorities: list[bytes]

    def __call__(self, files: _SegmentFiles) -> _SegmentResult:
        """Verify a segment. Raises `OSError`, or `AuditVerificationError` for errors that rank before chain errors."""
        signed = self._read_signed_segment(files)
        segment, head = signed.segment, signed.seal.head
        stem = f"{segment.number:010}-{segment.hash[:16]}"
        if files.stems != {stem}:
            raise AuditVerificationError("moved", f"its file contains the seal of {stem}")
        if head.cluster != self.cluster:
            raise AuditVerificationError("moved", f"its seal belongs to cluster {head.cluster[:40]!r}")
        common.check_signed(signed.seal, self._trusted)
        at, stubs = None, SegmentStubs()
        try:
            if head.chain == archive_format.CHAIN_COMPLETE and segment.first <= segment.last:
                if _RECORDS not in files.suffixes:
                    raise AuditVerificationError("records", f"its records file, {stem}{_RECORDS}, is missing")
                with self.files.open(self._name(files, _RECORDS)) as file:
                    stubs = check_records(file, segment)
            if _STAMP in files.suffixes:
                stamp = _read_bounded(self.files, self._name(files, _STAMP))
                at = common.verify_segment_timestamp(stamp, segment, self._time_authorities)
        except AuditVerificationError as fault:
            return _SegmentResult(segment, head.chain, None, fault, stubs)
        return _SegmentResult(segment, head.chain, at, None, stubs)

    def is_worth_parallelizing(self, segments: Sequence[_SegmentFiles]) -> bool:
        """Estimate from the unverified seals whether additional processes would help."""
        if len(segments) == 1 or len(segments) > _SINGLE_PROCESS_SEGMENTS_MAX:
            return len(segments) > 1
        try:
            first, last = (
                self._read_signed_segment(segments[0]).segment.first,
                self._read_signed_segment(segments[-1]).segment.last,
            )
        except AuditVerificationError, OSError:  # Reported when that segment is verified.
            return False
        return last - first > _SINGLE_PROCESS_RECORDS_MAX

    def _read_signed_segment(self, files: _SegmentFiles) -> SignedSegment:
        if archive_format.SEAL_SUFFIX not in files.suffixes:
            if files.suffixes:
                raise AuditVerificationError("missing", "its seal is missing")
            raise AuditVerificationError(
                "missing", "it is missing (if old segments were deleted on purpose, use --from NUMBER)"
            )
        if len(files.stems) > 1:
            raise AuditVerificationError(
                "doubled", f"it exists under several names: {', '.join(sorted(files.stems)[:3])}"
            )
        content = _read_bounded(self.files, self._name(files, archive_format.SEAL_SUFFIX))
        try:
            return common.parse_signed_segment(common.parse_document(content))
        except ValueError as error:
            raise AuditVerificationError("seal", f"its seal cannot be used: {error}") from None

    def _name(self, files: _SegmentFiles, suffix: str) -> str:
        return f"{self.cluster}/segments/{min(files.stems)}{suffix}"

    @cached_property
    def _trusted(self) -> list[x509.Certificate]:
        return [x509.load_der_x509_certificate(each) for each in self.trusted]

    @cached_property
    def _time_authorities(self) -> list[x509.Certificate]:
        return [x509.load_der_x509_certificate(each) for each in self.time_authorities]


@dataclass
class _Chain:
    """Tracks the segments of one folder that are verified so far, and checks their continuity."""

    cluster: str
    start: int
    checked: list[_SegmentResult] = field(default_factory=list)

    def add_next(self, number: int, results: Iterator[_SegmentResult]) -> None:
        """Consume the next result, which belongs to segment `number`. Raises `AuditVerificationError`."""
        try:
            checked = next(results)
            self._check_follows(checked.segment)
            if checked.fault is not None:
                raise checked.fault
        except AuditVerificationError as fault:
            fault.cluster, fault.segment = self.cluster, number
            raise
        self.checked.append(checked)

    def _check_follows(self, segment: SegmentStatement) -> None:
        if segment.last < segment.first:
            raise AuditVerificationError(
                "chain", f"its last record, {segment.last}, comes before its first, {segment.first}"
            )
        if self.checked:
            first, previous = self.checked[-1].segment.last + 1, self.checked[-1].segment.hash
        elif self.start == 1:
            first, previous = 1, _NO_HASH
        else:
            return
        if segment.first != first:
            raise AuditVerificationError(
                "chain", f"it starts with record {segment.first} instead of record {first}"
            )
        if segment.previous != previous:
            raise AuditVerificationError(
                "chain",
                "it does not continue the hash chain of the preceding records: either it or they were rewritten",
            )

    def _check_stubs(self) -> None:
        justified_in = {
            digest: each.segment.number for each in self.checked for digest in each.stubs.justifies
        }
        for each in self.checked:
            if each.stubs.total and justified_in.get(each.stubs.digest, 0) <= each.segment.number:
                problem = (
                    f"stubs replace {each.stubs.total} of its records, and no later record justifies that"
                )
                raise AuditVerificationError("records", problem, self.cluster, each.segment.number)

    def finish(self, late_hours: float) -> VerifiedClusterFolder:
        """Check for stubs and late timestamps, and return the summary. Raises `AuditVerificationError`."""
        self._check_stubs()
        stamped = [(each, each.stamped_at) for each in self.checked if each.stamped_at is not None]
        outside_time, first_late = common.NUMBER_MAX, None
        for each, at in reversed(stamped):
            outside_time = min(outside_time, at)
            late = common.late_timestamp_error(each.segment.until, outside_time, late_hours)
            if late is not None and each.chain == archive_format.CHAIN_COMPLETE:
                first_late = AuditVerificationError(
                    late.kind, late.problem, self.cluster, each.segment.number
                )
        if first_late is not None:
            raise first_late
        first, last = self.checked[0].segment, self.checked[-1].segment
        return VerifiedClusterFolder(
            self.cluster,
            (first.number, last.number),
            (first.first, last.last),
            self._records(archive_format.CHAIN_MISSING),
            self._records(archive_format.CHAIN_ELSEWHERE),
            stamped[-1][1] if stamped else None,
        )

    def unchecked(self) -> Iterator[str]:
        """Yield a description of each thing that the files cannot prove."""
        if self.start > 1:
            yield f"the segments before {self.start}, and whether this one follows them"
        if missing := self._records(archive_format.CHAIN_MISSING):
            yield f"{_format_ranges('record', missing)}: deleted by the cluster before archiving"
        if elsewhere := self._records(archive_format.CHAIN_ELSEWHERE):
            yield f"{_format_ranges('record', elsewhere)}: written to another archive or folder"
        if stubbed := _merge_ranges((each.segment.number,) * 2 for each in self.checked if each.stubs.total):
            total = sum(each.stubs.total for each in self.checked)
            yield f"{total} of the records in {_format_ranges('segment', stubbed)}: moved to another partition"
        covered = max(
            (each.segment.number for each in self.checked if each.stamped_at is not None), default=0
        )
        unstamped = [each.segment.number for each in self.checked if each.stamped_at is None]
        if early := _merge_ranges((number, number) for number in unstamped if number < covered):
            yield f"the time of {_format_ranges('segment', early)}: covered only by the timestamp of a later segment"
        if uncovered := _merge_ranges((number, number) for number in unstamped if number > covered):
            yield (
                f"the time of {_format_ranges('segment', uncovered)}: no timestamp confirms the time that "
                "the cluster recorded"
            )
        last = self.checked[-1].segment
        yield (
            f"whether segments after {last.number} were removed: compare record {last.last}, dated "
            f"{common.format_time(last.until)}, with the last record in the cluster or in an audit stream"
        )

    def _records(self, chain: str) -> list[tuple[int, int]]:
        return _merge_ranges(
            (each.segment.first, each.segment.last) for each in self.checked if each.chain == chain
        )


def _merge_ranges(ranges: Iterable[tuple[int, int]]) -> list[tuple[int, int]]:
    joined: list[tuple[int, int]] = []
    for first, last in ranges:
        joined.append((joined.pop()[0] if joined and joined[-1][1] + 1 == first else first, last))
    return joined


def _format_ranges(noun: str, ranges: Sequence[tuple[int, int]]) -> str:
    """Format ranges as `record 7` or `records 1 to 3, 7`."""
    texts = [
        f"{first} to {last}" if first < last else str(first) for first, last in ranges[:_RANGES_SHOWN_MAX]
    ]
    more = f" and {len(ranges) - len(texts)} more ranges" if len(ranges) > len(texts) else ""
    return f"{noun}{'' if ranges[0][0] == ranges[-1][1] else 's'} {', '.join(texts)}{more}"
