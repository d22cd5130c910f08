"""The response types of the routes in `api.py`. An export contains the locations and totals too."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Annotated

from msgspec import Struct

from node.features.privacy.subject_requests.execution_values import PLACES
from node.features.privacy.subject_requests.locations import LocationKind, Presence
from node.schema.json_fields import (
    Count,
    Doc,
    Flattened,
    JsonName,
    NullIfEmpty,
    OmitIfNone,
    Schema,
    Timestamp,
    schema_name,
)


class WorkflowTotal(Struct, frozen=True, kw_only=True):
    """The number of executions of one workflow that have data about the person."""

    workflow_id: str
    executions: Count


@schema_name("PersonTotals")
class PersonTotals(Struct, frozen=True, kw_only=True):
    """The totals of all locations of a person's data."""

    executions: Annotated[
        Count, Doc("The number of executions, including those that exist only in backups.")
    ] = 0
    kept_values: Annotated[Count, Doc("The number of entries in the key-value store (/v1/kv).")] = 0
    calls: Annotated[Count, Doc("The number of pending change requests.")] = 0
    dead_letters: Annotated[Count, Doc("The number of dead letters of these executions.")] = 0
    running: Annotated[Count, Doc("The number of running executions.")] = 0
    shared: Annotated[Count, Doc("The number of entries that are also about other people.")] = 0
    barred: Annotated[Count, Doc("The number of entries that are retained only because of a legal hold.")] = 0
    in_backups: Annotated[
        Count,
        Doc(
            "The number of executions that were deleted from the cluster. Their keys still exist, so their "
            "data in backups can be decrypted."
        ),
    ] = 0
    hidden: Annotated[
        Count,
        Doc("The number of executions that access rules hide from the caller. No other count includes them."),
    ] = 0
    since: NullIfEmpty[Timestamp]
    workflows: list[WorkflowTotal]
    classes: list[str]
    hosts: Annotated[list[str], Doc("The hosts that classified data was sent to.")]


class LocationIdentity(Struct, frozen=True):
    """The fields that identify a location."""

    kind: LocationKind
    id: Annotated[str, Doc("The execution ID, the change request ID, or the key of a key-value entry.")]
    workflow_id: str


@schema_name("PersonItem")
class PersonItem(Struct, frozen=True, kw_only=True):
    """An execution, key-value entry or change request with data about the person."""

    identity: Flattened[LocationIdentity]
    presence: Presence
    since: Annotated[
        NullIfEmpty[Timestamp], Doc("The start time. For data that exists only in backups, the end time.")
    ]
    classes: list[str]
    kept_until: Annotated[
        dict[str, Timestamp],
        Doc("The end of the retention period for each data class whose period has started."),
    ]
    erased: Annotated[dict[str, Timestamp], Doc("The time of erasure for each erased data class.")]
    hosts: Sequence[str]
    dead_letters: Count
    shared: Annotated[bool, Doc("Whether the data is also about other people.")]
    barred: Annotated[bool, Doc("Whether the data is retained only because of a legal hold.")]


class PersonFound(Struct, frozen=True, kw_only=True):
    """One page of locations. Only the first has the totals and the fingerprint."""

    totals: OmitIfNone[PersonTotals] = None
    fingerprint: Annotated[
        OmitIfNone[str],
        Doc("The pseudonym that approvers of an export or erasure see instead of the data subject."),
    ] = None
    items: list[PersonItem]
    cursor: str | None


class PersonRead(Struct, frozen=True, kw_only=True):
    """One read of a person's data."""

    at: Timestamp
    who: str
    location: Flattened[LocationIdentity]
    classes: Sequence[str]
    why: str
    request: str


class PersonReads(Struct, frozen=True, kw_only=True):
    """One page of the reads of a person's data."""

    reads: list[PersonRead]
    hidden: Annotated[Count, Doc("The number of executions that access rules hide from the caller.")]
    cut: Annotated[
        Count, Doc("The number of executions with more reads than are listed. The audit log has all reads.")
    ]
    cursor: str | None


class PlaceMatches(Struct, frozen=True, kw_only=True):
    """A place where unclassified values match."""

    workflow_id: str
    place: Annotated[str, Schema(enum=list(PLACES))]
    name: Annotated[str, Doc("The name of the input, step, signal, tag or key.")]
    text: Annotated[str, Doc("A human-readable description of the location.")]
    count: Annotated[Count, Doc("The number of executions or key-value entries.")]
    examples: Annotated[list[str], Doc("Sample execution IDs or keys.")]


class PiiFinding(Struct, frozen=True):
    """A place whose values look like personal data, and how to classify them."""

    matches: Flattened[PlaceMatches]
    kind: str
    data_class: Annotated[str, JsonName("class")]
    what_to_do: str


class ScanCounts(Struct, frozen=True, kw_only=True):
    """The amount of data that a scan has covered."""

    executions: Annotated[Count, Doc("The number of executions that were scanned.")]
    kept_values: Count
    hidden: Annotated[Count, Doc("The number of executions that access rules hide from the caller.")]


class PersonSearched(Struct, frozen=True, kw_only=True):
    """One page of a search for a person."""

    places: list[PlaceMatches]
    counts: Flattened[ScanCounts]
    cursor: str | None


class DataChecked(Struct, frozen=True, kw_only=True):
    """The result of a check for unclassified personal data."""

    places: list[PiiFinding]
    counts: Flattened[ScanCounts]
    complete: Annotated[bool, Doc("False if the scan reached a limit before the end of the sample.")]
