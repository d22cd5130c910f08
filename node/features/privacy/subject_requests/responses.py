"""The response types of the routes in `api.py`. An export contains the locations and totals too."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Annotated

from msgspec import Struct

from node.features.privacy.subject_requests.execution_values import PLACES
from node.features.privacy.subject_requests.locations import LocationKind, Presence
from node.json_fields import (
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

    executions: Annotated[Count, Doc("Those in backups too.")] = 0
    kept_values: Annotated[Count, Doc("Of /v1/kv.")] = 0
    calls: Annotated[Count, Doc("That wait for an agreement.")] = 0
    dead_letters: Annotated[Count, Doc("Of these executions.")] = 0
    running: Annotated[Count, Doc("Executions that have not ended.")] = 0
    shared: Annotated[Count, Doc("Also about other people.")] = 0
    barred: Annotated[Count, Doc("Would be erased but for a hold.")] = 0
    in_backups: Annotated[Count, Doc("Gone from the cluster; their keys are not, so backups open.")] = 0
    hidden: Annotated[Count, Doc("Rules hide them from the caller: they are in no other count.")] = 0
    since: NullIfEmpty[Timestamp]
    workflows: list[WorkflowTotal]
    classes: list[str]
    hosts: Annotated[list[str], Doc("That marked values were sent to.")]


class LocationIdentity(Struct, frozen=True):
    """The fields that identify a location."""

    kind: LocationKind
    id: Annotated[str, Doc("Of the execution or the call, or the key.")]
    workflow_id: str


@schema_name("PersonItem")
class PersonItem(Struct, frozen=True, kw_only=True):
    """An execution, key-value entry or change request with data about the person."""

    identity: Flattened[LocationIdentity]
    presence: Presence
    since: Annotated[NullIfEmpty[Timestamp], Doc("Its start; of what is in backups only, its end.")]
    classes: list[str]
    kept_until: Annotated[dict[str, Timestamp], Doc("By class, where its time runs.")]
    erased: Annotated[dict[str, Timestamp], Doc("By class.")]
    hosts: Sequence[str]
    dead_letters: Count
    shared: Annotated[bool, Doc("Also about other people.")]
    barred: Annotated[bool, Doc("Would be erased but for a hold.")]


class PersonFound(Struct, frozen=True, kw_only=True):
    """One page of locations. Only the first has the totals and the fingerprint."""

    totals: OmitIfNone[PersonTotals] = None
    fingerprint: Annotated[
        OmitIfNone[str], Doc("What those who agree to an export or erasure see in place of the name.")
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
    hidden: Annotated[Count, Doc("Executions that rules hide from the caller.")]
    cut: Annotated[Count, Doc("Executions with more reads than are told; the audit log has all.")]
    cursor: str | None


class PlaceMatches(Struct, frozen=True, kw_only=True):
    """A place where unclassified values match."""

    workflow_id: str
    place: Annotated[str, Schema(enum=list(PLACES))]
    name: Annotated[str, Doc("Of the input, step, signal, tag or key.")]
    text: Annotated[str, Doc("The place, for people.")]
    count: Annotated[Count, Doc("Executions, or kept values.")]
    examples: Annotated[list[str], Doc("Ids or keys of some.")]


class PiiFinding(Struct, frozen=True):
    """A place whose values look like personal data, and how to classify them."""

    matches: Flattened[PlaceMatches]
    kind: str
    data_class: Annotated[str, JsonName("class")]
    what_to_do: str


class ScanCounts(Struct, frozen=True, kw_only=True):
    """The amount of data that a scan has covered."""

    executions: Annotated[Count, Doc("That were looked at.")]
    kept_values: Count
    hidden: Annotated[Count, Doc("Executions that rules hide from the caller.")]


class PersonSearched(Struct, frozen=True, kw_only=True):
    """One page of a search for a person."""

    places: list[PlaceMatches]
    counts: Flattened[ScanCounts]
    cursor: str | None


class DataChecked(Struct, frozen=True, kw_only=True):
    """The result of a check for unclassified personal data."""

    places: list[PiiFinding]
    counts: Flattened[ScanCounts]
    complete: Annotated[bool, Doc("False: it met its bounds before the end of the sample.")]
