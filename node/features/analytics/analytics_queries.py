"""The analytics queries for user SQL and the workflow list, and the decoder for all analytics query types."""

from __future__ import annotations

from functools import cache, reduce
from importlib import import_module
from operator import or_
from pathlib import Path
from typing import TYPE_CHECKING, Any

import msgspec
from msgspec import Struct

from node import features
from node.api.shared.analytics_query import AnalyticsQuery, WithheldValue
from node.errors import Unavailable
from node.features.analytics import limits
from node.features.analytics.withheld import withheld_from_query
from node.schema.json_fields import Count, Internal, Timestamp

if TYPE_CHECKING:
    from node.features.analytics.process.tables import AnalyticsViews

Param = str | bool | int | float | None
Params = dict[str, Param | list[Param]]


class SqlResult(Struct, frozen=True):
    """The result of a SELECT statement.

    `columns` has (name, type) pairs, and `rows` is a JSON array of arrays. Times are strings, as in the API, and
    intervals are seconds.
    """

    columns: list[tuple[str, str]]
    rows: bytes
    count: int


class Select(AnalyticsQuery[SqlResult], frozen=True):
    """Runs a user's SELECT statement.

    `params` has the values of the `$name` parameters, and unused ones are ignored. Raises RequestInvalid, or TooLarge
    for more than `rows_max` rows.
    """

    sql: str
    rows_max: int = limits.answer_rows_max
    params: Params = msgspec.field(default_factory=dict)

    def answer(self, tables: AnalyticsViews) -> SqlResult:
        from node.features.analytics.process.sql_execution import run_select

        return SqlResult(
            *run_select(tables, self.sql, min(self.rows_max, limits.answer_rows_max), self.params)
        )

    def withheld(self, tables: AnalyticsViews, answer: SqlResult) -> tuple[WithheldValue, ...]:
        return withheld_from_query(tables, self.sql, answer.columns)


class WorkflowExtent(Struct, frozen=True):
    """The number of a workflow's executions in the tables, with their first and last end time."""

    tenant: Internal[str]
    workflow: str
    executions: Count
    since: Timestamp
    until: Timestamp


class ListAnalyticsWorkflows(AnalyticsQuery[list[WorkflowExtent]], frozen=True, tag="ListWorkflows"):
    """Lists the workflows with the most executions, excluding test runs."""

    limit: int = 1000

    def answer(self, tables: AnalyticsViews) -> list[WorkflowExtent]:
        found = tables.rows(
            "SELECT tenant, workflow, count(*), epoch(min(ended_at)), epoch(max(ended_at)) FROM executions "
            "WHERE kind <> 'trial' GROUP BY ALL ORDER BY 3 DESC, 1, 2 LIMIT ?",
            self.limit,
        )
        return [WorkflowExtent(*row) for row in found]


@cache
def _decoder() -> msgspec.msgpack.Decoder[Any]:
    folder = Path(features.__file__).parent
    for path in sorted([*folder.glob("*/analytics_queries.py"), *folder.glob("*/*/analytics_queries.py")]):
        import_module(".".join([features.__name__, *path.relative_to(folder).with_suffix("").parts]))
    kinds, stack = [], AnalyticsQuery.__subclasses__()
    while stack:
        kinds.append(stack.pop())
        stack += kinds[-1].__subclasses__()
    return msgspec.msgpack.Decoder(reduce(or_, kinds))


def decode_analytics_query(encoded: bytes | msgspec.Raw) -> AnalyticsQuery[Any]:
    """Decode an analytics query. Raises Unavailable if its type comes from a newer version."""
    try:
        query: AnalyticsQuery[Any] = _decoder().decode(encoded)
    except msgspec.MsgspecError as error:
        raise Unavailable(f"this node does not support the query ({error}); upgrade it") from error
    return query
