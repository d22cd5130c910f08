"""The status of a stream, as the leader reports it."""

from __future__ import annotations

from typing import Annotated, Literal

from msgspec import Struct

from node.features.audit.streams.progress import RejectedRecords
from node.features.audit.streams.state import AuditStreamSpec
from node.schema.json_fields import (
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
        Doc("The tenant that owns the stream. Null for a stream of the cluster."),
    ]
    name: str
    spec: Flattened[AuditStreamSpec]
    changed_at: Timestamp
    state: Annotated[StreamState, Doc("The state of the stream. `retrying` becomes `down` after 30 seconds.")]
    problem: NullIfEmpty[str]
    since: Annotated[NullIfEmpty[Timestamp], JsonName("failing_since")]
    behind: Annotated[
        Count, JsonName("behind_records"), Doc("The number of records that the stream has not processed yet.")
    ]
    behind_s: Annotated[Seconds, Rounded(3), Doc("The age of the oldest unprocessed record.")]
    first: Annotated[Count, Doc("The number of the record at which the stream started.")]
    up_to: Annotated[
        Count, Doc("The last record that the stream has processed, except for the backlog in `owed`.")
    ]
    confirmed_up_to: Annotated[
        Count, Doc("The last confirmed record. Records up to this one are never sent again.")
    ]
    sent: Annotated[Count, Doc("The number of distinct records that the receiver has received.")]
    owed: Annotated[_Ranges, Doc("The stream's backlog, as pairs of first and last record number.")]
    refused: Annotated[
        tuple[RejectedRecords, ...],
        Doc(
            "The latest rejections. In each, the receiver rejected `count` of the records from `first` to `last`."
        ),
    ]
    refused_total: Count
    gone: Annotated[
        _Ranges,
        Doc(
            "The latest records that were deleted before the stream read them, as pairs of first and last "
            "record number."
        ),
    ]
    gone_total: Count
