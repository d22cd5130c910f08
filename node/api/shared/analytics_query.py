"""The base class and result types for queries on the analytics tables.

The analytics manual lists the columns. Define a query in the `analytics_queries.py` of a feature or of one of its
sub-packages:

    class CountFailed(AnalyticsQuery[int], frozen=True):
        workflow: str

        def answer(self, tables: AnalyticsTables) -> int:
            return tables.rows("SELECT count(*) FROM executions WHERE workflow = ? AND …", self.workflow)[0][0]

Any node can submit it through node/api/shared/analytics.py. It runs on a voter, in a process that sees only the rows
that the caller may read.

Queries and results are sent between nodes of different versions, so never reuse a name, and give new fields defaults.
The node process imports these modules too, so they may import DuckDB only inside `answer`.
"""

from __future__ import annotations

import math
from functools import cache
from typing import Annotated, Any, ClassVar, Final, Protocol, get_args

from msgspec import Struct

from node.schema.json_fields import After, Count, Doc, Internal, OmitIfEmpty, Timestamp, schema_name

query_s_max: Final = 30.0
"""The time after which a query's process is killed."""


class AnalyticsTables(Protocol):
    """The views `executions`, `steps` and `waits`, restricted to the rows that the caller may read."""

    now: float
    """Cluster time."""

    def rows(self, sql: str, *values: Any) -> list[tuple[Any, ...]]:
        """Run a trusted statement and return its rows. Select times with `epoch`, and pass them with
        `to_timestamp`.
        """


class AnalyticsQuery[A](Struct, frozen=True, tag=True, tag_field="inquiry"):
    """A read-only query on the analytics tables, which is safe to retry."""

    s_max: ClassVar[float] = query_s_max
    needs_tables: ClassVar[bool] = True
    """False if the query needs only a DuckDB process and a folder. It then runs on the node that received it."""
    is_cross_region: ClassVar[bool] = False
    """Whether the result has only totals and names, so that it may leave the regions of a partition."""

    def period(self) -> tuple[float, float]:
        """Return the range of execution end times that the query covers.

        Files outside this range are not opened, and gaps outside it are not reported.
        """
        return -math.inf, math.inf

    def answer(self, tables: Any) -> A:
        """Run the query. Errors from `node.errors` are passed on to the caller.

        `tables` is an `AnalyticsTables`. The analytics feature's own queries use additional members of it.
        """
        raise NotImplementedError

    def withheld(self, tables: Any, answer: A) -> tuple[WithheldValue, ...]:
        """Return the values that are withheld from the result's source rows. Most queries read no such values."""
        return ()


@schema_name("AnalyticsWithheld")
class WithheldValue(Struct, frozen=True):
    """A fact, or the input hashes, that some executions of a workflow lack because their data is encrypted."""

    workflow: str
    name: str
    executions: Count

    json_properties = ("text",)

    @property
    def text(self) -> str:
        """The explanation for the user."""
        executions = f"{self.executions:,} execution{'' if self.executions == 1 else 's'}"
        return (
            f"{self.name} is NULL for {executions} of {self.workflow or 'unnamed workflows'}, "
            "because it may reveal encrypted data"
        )


class TenantScope(Struct, frozen=True):
    """Selects the rows of one tenant, or of all if None. Policies further restrict the workflows that a
    caller sees.
    """

    tenant: str | None


@schema_name("AnalyticsGap")
class DataGap(Struct, frozen=True):
    """A period whose finished executions may be missing from the tables. `why` is a key of `GAP_REASONS`."""

    since: Timestamp
    until: Timestamp
    why: str
    partition: Annotated[OmitIfEmpty[str], Doc("The partition that is missing as a whole, if any.")] = ""
    tenant: Internal[str] = ""  # one that lives in `partition`

    json_properties = ("text",)

    @property
    def text(self) -> str:
        """The reason, as a message for the user."""
        text = GAP_REASONS.get(self.why, self.why)
        return text.format(partition=self.partition, tenant=self.tenant) if self.partition else text


BEHIND: Final = "behind"
OTHER_PARTITIONS: Final = "other_partitions"
PARTITION_UNAVAILABLE: Final = "partition_unavailable"
OUTSIDE_REGION: Final = "outside_region"
NOT_SIMULATED: Final = "not_simulated"
CATCHING_UP: Final = frozenset({BEHIND, "taking_over", "copying"})
"""The reasons for gaps that a voter is still filling, and that other voters may not have."""

GAP_REASONS = {
    BEHIND: "the responding node lags behind the cluster or cannot reach the leader; try again in a moment",
    "taking_over": "older executions are still being imported from the history",
    "copying": "this node is still copying the data from another voter",
    "not_taken": "the executions were deleted from the history before they were ingested",
    "damaged": "a file was damaged, and its rows have not been restored yet",
    "unreadable": "a history record could not be converted to rows; see the node's log",
    "disk": "the executions were deleted to stay within analytics_bytes_max",
    OTHER_PARTITIONS: "partition {partition} has its own tables; to query them, repeat the request as its "
    "tenant {tenant} (THAIYYAL_TENANT, or the header X-Thaiyyal-Tenant)",
    PARTITION_UNAVAILABLE: "partition {partition} did not respond; try again, or run `thaiyyal-node doctor`",
    OUTSIDE_REGION: "the details of partition {partition} must stay in its regions; send the request to a node there",
    NOT_SIMULATED: "the load of other partitions on the same nodes is not simulated",
}


class Freshness(Struct, frozen=True):
    """Describes how complete a result from `node` is: it covers everything up to `complete_until`, except `gaps`."""

    node: Annotated[str, After("gaps"), Doc("The voter that ran the query.")]
    complete_until: Annotated[
        Timestamp, Doc("The result includes all executions that ended up to this time, except for `gaps`.")
    ]
    gaps: tuple[DataGap, ...] = ()
    withheld: Internal[tuple[WithheldValue, ...]] = ()


class AnalyticsResult[A](Struct, frozen=True):
    """The result of an analytics query, with its freshness."""

    value: A
    freshness: Freshness


@cache
def result_type_of(kind: type[AnalyticsQuery[Any]]) -> Any:
    """Return the result type that a query class declares."""
    [answer] = get_args(kind.__orig_bases__[0])  # type: ignore[attr-defined]
    return answer
