"""What anybody may ask of the tables in their own words, and all kinds of inquiry that this version knows."""

from __future__ import annotations

from functools import cache, reduce
from importlib import import_module
from operator import or_
from pathlib import Path
from typing import TYPE_CHECKING, Any

import msgspec
from msgspec import Struct

from node import features
from node.analytics_query import AnalyticsQuery, WithheldValue
from node.errors import Unavailable
from node.features.analytics import limits
from node.features.analytics.withheld import withheld_from_query

if TYPE_CHECKING:
    from node.features.analytics.process.tables import AnalyticsViews

Param = str | bool | int | float | None
Params = dict[str, Param | list[Param]]


class SqlResult(Struct, frozen=True):
    """`columns`: (name, type). `rows`: JSON, an array of arrays. Times are texts, as in the API; intervals seconds."""

    columns: list[tuple[str, str]]
    rows: bytes
    count: int


class Select(AnalyticsQuery[SqlResult], frozen=True):
    """Raises RequestInvalid, and TooLarge above `rows_max`. `params`: what `$name` stands for; others do no harm."""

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
    """What the tables have of one workflow: `since` and `until` are the first and the last end."""

    tenant: str
    workflow: str
    executions: int
    since: float
    until: float


class ListAnalyticsWorkflows(AnalyticsQuery[list[WorkflowExtent]], frozen=True, tag="ListWorkflows"):
    """Those with the most executions, without trials."""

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
    """Raises Unavailable for one of a later version."""
    try:
        query: AnalyticsQuery[Any] = _decoder().decode(encoded)
    except msgspec.MsgspecError as error:
        raise Unavailable(f"this node does not know what it is asked ({error}); upgrade it") from error
    return query
