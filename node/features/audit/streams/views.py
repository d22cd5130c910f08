"""What the leader says of a stream."""

from __future__ import annotations

from typing import Literal

from msgspec import Struct

from node.features.audit.streams.progress import RecordRange, RejectedRecords
from node.features.audit.streams.state import AuditStreamSpec

StreamState = Literal["starting", "up", "retrying", "down", "paused"]


class StreamView(Struct, frozen=True, kw_only=True):
    """`behind`: records that it has not looked at; `behind_s`: the age of the oldest. `since`: it has been failing;
    else 0. The other fields are those of `Progress`."""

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
