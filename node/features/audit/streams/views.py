"""The status of a stream, as the leader reports it."""

from __future__ import annotations

from typing import Annotated, Literal

from msgspec import Struct

from node.features.audit.streams.progress import RejectedRecords
from node.features.audit.streams.state import AuditStreamSpec
from node.json_fields import (
    After,
    Count,
    Doc,
    Flattened,
    JsonName,
    NullIfEmpty,
    Rounded,
    Schema,
    Seconds,
    Timestamp,
    schema_name,
)

StreamState = Literal["starting", "up", "retrying", "down", "paused"]


_Ranges = tuple[Annotated[tuple[Count, Count], Schema(minItems=2, maxItems=2)], ...]


@schema_name("AuditStream")
class StreamView(Struct, frozen=True, kw_only=True):
    """A stream's configuration, health and progress.

    `behind` counts the unprocessed records, and `behind_s` is the age of the oldest. `since` is when the stream started
    failing, or 0. The fields after these come from `StreamProgress`.
    """

    owner: Annotated[
        NullIfEmpty[str],
        JsonName("of"),
        After("name"),
        Doc("The tenant whose stream it is; null: the cluster's."),
    ]
    name: str
    spec: Flattened[AuditStreamSpec]
    changed_at: Timestamp
    state: Annotated[StreamState, Doc("`down` after 30 s of `retrying`.")]
    problem: NullIfEmpty[str]
    since: Annotated[NullIfEmpty[Timestamp], JsonName("failing_since")]
    behind: Annotated[Count, JsonName("behind_records"), Doc("Records that it has not looked at yet.")]
    behind_s: Annotated[Seconds, Rounded(3), Doc("The age of the oldest of them.")]
    first: Annotated[Count, Doc("The number of the record with which it began.")]
    up_to: Annotated[Count, Doc("It has come to this record, but for what is `owed`.")]
    confirmed_up_to: Annotated[Count, Doc("No record up to this one is sent again.")]
    sent: Annotated[Count, Doc("Different records that the receiver has got.")]
    owed: Annotated[_Ranges, Doc("Its backlog: pairs of first and last number.")]
    refused: Annotated[
        tuple[RejectedRecords, ...],
        Doc("The latest refusals of the receiver: `count` of the records `first` to `last`."),
    ]
    refused_total: Count
    gone: Annotated[
        _Ranges, Doc("The latest records that nobody had any more: pairs of first and last number.")
    ]
    gone_total: Count
