"""The messages between a node and its analytics processes. Each request gets one response."""

from __future__ import annotations

import msgspec
from msgspec import Raw, Struct

from node.api.shared.analytics_query import DataGap, WithheldValue
from node.errors.serialization import SerializedError
from node.features.analytics.store.jobs import AnyIngesterJob, IngesterContext

INGESTER = "keeper"
READER = "reader"


class ReaderRequest(Struct, frozen=True):
    """A query for a reader. `work` is an empty working folder.

    `workflows` has the (tenant, ID) pairs that the caller may read, or is None for all.
    """

    query: Raw = msgspec.field(name="inquiry")
    work: str
    tenant: str | None
    workflows: list[tuple[str, str]] | None
    now: float


class ReaderResult(Struct, frozen=True):
    """A query's result, and the gaps that the catalog listed when it ran."""

    value: Raw
    gaps: list[DataGap]
    withheld: tuple[WithheldValue, ...] = ()


class IngesterRequest(Struct, frozen=True):
    """A job for the ingester. It runs at a low CPU priority unless it `is_urgent`."""

    job: AnyIngesterJob = msgspec.field(name="chore")
    bounds: IngesterContext
    work: str
    is_urgent: bool = False


class JobResponse(Struct, frozen=True):
    """The outcome of a job: either a `value` or a `failure`.

    `damaged` names the parts that could not be read. `fault` is the traceback of an internal error.
    """

    value: Raw = Raw(b"\xc0")
    failure: SerializedError | None = None
    damaged: tuple[str, ...] = ()
    is_catalog_damaged: bool = False
    fault: str = ""
