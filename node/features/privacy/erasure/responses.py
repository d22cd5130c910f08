"""The response types of the routes in `api.py`.

The leader renders them, and other nodes pass the resulting dicts on unchanged.
"""

from __future__ import annotations

from typing import Annotated, Any, Final, Literal, TypedDict

from msgspec import UNSET, Struct, UnsetType

from node.api.openapi.schema import Json
from node.api.responses.json_types import render
from node.schema.json_fields import Count, Doc, Envelope, NullIfEmpty, Ref, Schema, Timestamp, schema_name
from node.schema.pages import Page

ViewObject = dict[str, Any]
WaitKind = Literal["holds", "executions", "shared", "scrub", "voters", "disk", "away"]
STATUSES: Final = ("erasing", "waiting", "held", "scrubbing", "done", "withdrawn")


def view_object(view: Struct) -> ViewObject:
    """Render a response as the dict that the leader sends."""
    rendered: ViewObject = render(view)
    return rendered


@schema_name("DataClass")
class DataClassView(Struct, frozen=True, kw_only=True):
    """A data class and its retention period."""

    name: str
    about: str
    keep_s: Annotated[
        float | None,
        Doc("The retention period. Null means that the data is retained as long as the execution history."),
    ]
    needs_reason: bool
    built_in: bool
    may_read: Annotated[bool, Doc("Whether the caller may read values of this class.")]


class DataClasses(Struct, frozen=True, kw_only=True):
    """The data classes of a tenant."""

    items: list[DataClassView]
    history_keep_s: float | None


class ExpiringTotals(Struct, frozen=True, kw_only=True):
    """The numbers of executions and key-value entries that would lose a data class."""

    executions: Count
    values: Count


class RetentionPreview(Struct, frozen=True, kw_only=True):
    """The result of a dry run that changes a retention period."""

    goes: ExpiringTotals


@schema_name("Hold")
class HoldView(Struct, frozen=True, kw_only=True):
    """A legal hold, without its data subject."""

    name: str
    kind: Literal["subject", "workflow", "execution"]
    workflow: NullIfEmpty[str]
    execution: NullIfEmpty[str]
    why: str
    by: str
    at: Timestamp


@schema_name("ErasureCounts")
class CountsView(TypedDict):
    """The amount of erased data, as receipts and the API show it."""

    executions: Count
    items: Annotated[
        Count,
        Doc("The number of loop items. Items of one execution that are about the same people count as one."),
    ]
    values: Annotated[Count, Doc("The number of key-value entries.")]
    shared: Annotated[
        Count, Doc("How many of these executions, items and entries are also about other people.")
    ]
    classes: list[str]
    hosts: Annotated[list[str], Doc("The hosts that classified data was sent to.")]
    more_hosts: bool


class SharedData(Struct, frozen=True):
    """An execution or key-value entry that is about other people too."""

    execution: NullIfEmpty[str]
    workflow_id: NullIfEmpty[str]
    key: NullIfEmpty[str]


class SurveyView(Struct, frozen=True, kw_only=True):
    """The data that an erasure would erase or wait for."""

    found: CountsView
    live: Annotated[Count, Doc("The number of running executions that the erasure would wait for.")]
    held: Annotated[
        Count, Doc("The number of executions and key-value entries that legal holds would retain.")
    ]
    holds: list[str]
    shared: Annotated[list[SharedData], Doc("The first 100 entries that are also about other people.")]


class ErasurePreview(SurveyView, frozen=True, kw_only=True):
    """The result of a dry run. The node that received the request adds the fingerprint."""

    fingerprint: Annotated[str, Doc("A pseudonym that replaces the data subject in a change request.")]


class ErasureWait(Struct, frozen=True, kw_only=True):
    """One reason why an erasure or a scrub has not ended."""

    kind: WaitKind
    text: Annotated[str, Doc("A human-readable description that completes the phrase `waits for`.")]
    names: Annotated[
        list[str], Doc("The legal holds, nodes or partitions, or the IDs of up to 10 executions.")
    ]
    until: Timestamp | None


@schema_name("Erasure")
class ErasureView(Struct, frozen=True, kw_only=True):
    """An erasure and its progress."""

    id: str
    status: Annotated[str, Schema(enum=list(STATUSES))]
    why: str
    by: str
    now: bool
    shared: bool
    asked_at: Timestamp
    erased_at: Annotated[
        NullIfEmpty[Timestamp], Doc("The time from which the data can no longer be decrypted.")
    ]
    ended_at: NullIfEmpty[Timestamp]
    erased: CountsView
    terminated: Count
    waits_for: list[ErasureWait]
    overdue: bool
    may_withdraw: bool
    receipt: Annotated[
        Annotated[Json, Ref("ErasureReceipt")] | UnsetType | None,
        Doc("The signed receipt. Lists omit this field."),
    ] = UNSET


@schema_name("Scrub")
class ScrubView(Struct, frozen=True, kw_only=True):
    """The latest scrub of the disks."""

    number: Count
    begun_at: NullIfEmpty[Timestamp]
    next_at: NullIfEmpty[Timestamp]
    waits_for: list[ErasureWait]


HoldPage = Annotated[Page[HoldView], Envelope("HoldPage", "items")]
ErasurePage = Annotated[Page[ErasureView], Envelope("ErasurePage", "items")]
