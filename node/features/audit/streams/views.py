"""The status of a stream, as the leader reports it."""

from __future__ import annotations

from typing import Literal

from msgspec import Struct

from node.features.audit.streams.progress import RecordRange, RejectedRecords
from node.features.audit.streams.state import AuditStreamSpec

StreamState = Literal["starting", "up", "retrying", "down", "paused"]


class StreamView(Struct, frozen=True, kw_only=True):
    """A stream's configuration, health and progress.

    `behind` counts the unprocessed records, and `behind_s` is the age of the oldest. `since` is when the stream started
    failing, or 0. The fields after these come from `StreamProgress`.
    """

    owner: str
    name: str
    spec: AuditStreamSpec
    changed_at: float
    state: StreamState
    problem: str
    since: float
    behind: int
    behind_s: float
    first: int
    up_to: int
    confirmed_up_to: int
    sent: int
    owed: tuple[RecordRange, ...]
    refused: tuple[RejectedRecords, ...]
    refused_total: int
    gone: tuple[RecordRange, ...]
    gone_total: int
