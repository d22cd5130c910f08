"""Obtains timestamps for segments in order, on the leader. No other work waits for them."""

from __future__ import annotations

from typing import Final

from node.coordinator.coordinator import Coordinator
from node.errors import Unavailable
from node.features.audit.log.archive_format import build_statement
from node.features.audit.log.state import StoreTimestamp
from node.features.audit.log.timestamps.tsa_client import fetch_timestamp
from node.features.audit.storage.reader import AuditLog
from node.features.audit.storage.segments import AuditSegment

_AGE_MS_MAX: Final = 23 * 3_600_000
"""The maximum age at which a segment gets its own timestamp.

Verification would report the timestamp of an older segment as late. The next timestamp covers that segment.
"""
_CLOCK_SKEW_MS_MAX: Final = 240_000
"""The limit on how far the authority's clock may lag. Verification rejects a timestamp that is five minutes early."""


class SegmentTimestamper:
    """A voter's timestamping job, which runs only while it is the leader."""

    def __init__(self, coordinator: Coordinator, url: str) -> None:
        self._coordinator = coordinator
        self._url = url
        self._last_requested = 0  # The newest segment sent to the authority.

    def is_due(self) -> bool:
        """Return whether a segment is waiting for a timestamp."""
        segments = self._coordinator.singleton(AuditLog).segments
        return segments.newest.number > max(segments.stamped.number, self._last_requested)

    async def step(self) -> None:
        """Request timestamps for all waiting segments. Raises `ThaiyyalError`."""
        while self.is_due():
            segment = self._next_segment()
            stamp = await fetch_timestamp(self._url, build_statement(segment).digest())
            if stamp.at_ms < segment.until - _CLOCK_SKEW_MS_MAX:
                skew_s = (segment.until - stamp.at_ms) // 1000
                raise Unavailable(f"its clock is {skew_s} s behind the cluster's; one of the clocks is wrong")
            if stamp.at_ms <= segment.until + _AGE_MS_MAX:
                command = StoreTimestamp(segment.number, stamp.at_ms, stamp.answer)
                await self._coordinator.commands.propose(command, size=len(stamp.answer))
            self._last_requested = segment.number

    def _next_segment(self) -> AuditSegment:
        """Return the next segment to timestamp. If all are too old, use the newest to check that the authority
        responds.
        """
        segments = self._coordinator.singleton(AuditLog).segments
        young = (
            segments.find_by_time(self._coordinator.cluster_clock.now() * 1000 - _AGE_MS_MAX)
            or segments.newest
        )
        return segments[max(young.number, segments.stamped.number + 1, self._last_requested + 1)]
