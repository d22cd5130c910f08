"""What passes between a node and its processes of analytics: one job, and then its ending."""

from __future__ import annotations

import msgspec
from msgspec import Raw, Struct

from node.analytics_query import DataGap, WithheldValue
from node.failure import SerializedError
from node.features.analytics.store.jobs import AnyIngesterJob, IngesterContext

INGESTER = "keeper"
READER = "reader"


class ReaderRequest(Struct, frozen=True):
    """For a reader. `work`: an empty folder. `workflows`: (tenant, id) of those that the caller may read; None: all."""

    query: Raw = msgspec.field(name="inquiry")
    work: str
    tenant: str | None
    workflows: list[tuple[str, str]] | None
    now: float


class ReaderResult(Struct, frozen=True):
    """What an inquiry has given, and the gaps that the catalog had at that moment."""

    value: Raw
    gaps: list[DataGap]
    withheld: tuple[WithheldValue, ...] = ()


class IngesterRequest(Struct, frozen=True):
    """For the keeper."""

    job: AnyIngesterJob = msgspec.field(name="chore")
    bounds: IngesterContext
    work: str


class JobResponse(Struct, frozen=True):
    """`value`, or else `failure`. `damaged`: parts that could not be read. `fault`: where a bug of ours was."""

    value: Raw = Raw(b"\xc0")
    failure: SerializedError | None = None
    damaged: tuple[str, ...] = ()
    is_catalog_damaged: bool = False
    fault: str = ""
