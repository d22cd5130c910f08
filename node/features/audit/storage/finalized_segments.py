"""Reads finalized audit segments from this node's disk, falling back to other voters and then to an archive."""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable, Sequence
from typing import Final

from cachetools import FIFOCache

from node.errors import ThaiyyalError, Unavailable
from node.features.audit.storage.files import SegmentFiles
from node.features.audit.storage.index import SegmentDamaged
from node.features.audit.storage.segment_copy import SegmentCopy, SegmentSource
from node.features.audit.storage.segments import AuditSegment

log = logging.getLogger(__name__)


_OPEN_MAX: Final = 32  # Cached indexes, of about 100 kB each.


class SegmentUnreadable(Unavailable):
    """No copy of a segment could be read."""


class SegmentLost(SegmentUnreadable):
    """Every possible source has responded, and none has an intact copy of the segment."""


class FinalizedSegments:
    """Finds a readable copy of a segment, and caches the recently used ones."""

    def __init__(self, files: SegmentFiles) -> None:
        self.files = files
        self.other_sources: Callable[[AuditSegment], Sequence[SegmentSource]] = lambda segment: ()
        """Returns the other sources that may have a segment, nearest first."""
        self._open: FIFOCache[str, SegmentCopy] = FIFOCache(_OPEN_MAX)
        self._logged_errors: dict[str, str] = {}

    async def use[T](
        self, segment: AuditSegment, work: Callable[[SegmentCopy], Awaitable[T]], *, here: bool = True
    ) -> T:
        """Run `work` on the first readable copy, skipping the local one unless `here`. Raises `SegmentUnreadable`."""
        while True:
            stored = self.files.stored_version(segment)
            try:
                return await self._use(segment, work, here=here)
            except SegmentUnreadable:
                if stored is None or self.files.stored_version(segment) in (None, stored):
                    raise  # Otherwise a new version has replaced the files while they were being read.

    async def _use[T](
        self, segment: AuditSegment, work: Callable[[SegmentCopy], Awaitable[T]], *, here: bool
    ) -> T:
        known, versions = self._open.pop(segment.name, None), self.files.versions_of(segment)
        if known is not None and known.versions[-1].digest != versions[-1].digest:
            known = None
        if here and known is not None and (known.source is self.files or not self.files.has(segment)):
            try:
                return await self._run_and_cache(known, work)
            except SegmentDamaged, ThaiyyalError, OSError:
                pass  # It is reopened below, which reports the error.
        troubles: list[str] = []
        is_known = True
        for source in [*([self.files] if here else []), *self.other_sources(segment)]:
            try:
                if (copy := await SegmentCopy.at(source, versions)) is not None:
                    return await self._run_and_cache(copy, work)
            except SegmentDamaged as error:
                troubles.append(f"{source.where}: {error}")
                self._report_damage(source, segment, str(error))
            except (ThaiyyalError, OSError) as error:
                troubles.append(f"{source.where} is unavailable")  # Tenants must not see the cause.
                self._log_error(source, str(error))
                is_known = False
        what = f"records {segment.first} to {segment.last} of the audit log (segment {segment.number})"
        why = "; ".join(troubles) or (
            "it is missing from its archive, or the archive is not mounted"
            if segment.archive
            else "no voter has it"
        )
        raise (SegmentLost if is_known else SegmentUnreadable)(f"{what} cannot be read: {why}")

    async def _run_and_cache[T](self, copy: SegmentCopy, work: Callable[[SegmentCopy], Awaitable[T]]) -> T:
        result = await work(copy)
        self._open[copy.segment.name] = copy
        return result

    def _log_error(self, source: SegmentSource, error: str) -> None:
        if self._logged_errors.get(source.where) != error:
            self._logged_errors[source.where] = error
            log.warning(
                "cannot read an audit log segment from one of its locations",
                extra={"event": "audit.unread", "where": source.where, "error": error},
            )

    def _report_damage(self, source: SegmentSource, segment: AuditSegment, what: str) -> None:
        if source is self.files:
            self.files.damaged.add(segment.name)
        log.error(
            "a copy of a segment of the audit log was changed or damaged",
            extra={
                "event": "audit.changed_on_disk",
                "segment": segment.number,
                "what": f"{source.where}: {what}",
            },
        )
