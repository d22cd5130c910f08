"""The response of `POST /v1/analytics/sql`, which the SQL step also receives."""

from __future__ import annotations

from typing import Annotated

from msgspec import Raw, Struct

from node.api.shared.analytics_query import AnalyticsResult, Freshness, WithheldValue
from node.features.analytics.analytics_queries import SqlResult
from node.schema.json_fields import Doc, Flattened, Schema, schema_name


class SqlColumn(Struct, frozen=True):
    """The name and SQL type of a result column."""

    name: str
    type: str


@schema_name("SqlAnswer")
class SqlResponse(Struct, frozen=True):
    """The result of a SELECT statement."""

    columns: list[SqlColumn]
    rows: Annotated[Raw, Schema(type="array", items={"type": "array", "items": {}})]
    freshness: Flattened[Freshness]
    withheld: Annotated[
        tuple[WithheldValue, ...],
        Doc(
            "The facts and input hashes that the query may read, and that are NULL in some rows because of "
            "encrypted data. The counts ignore the query's conditions."
        ),
    ]

    @classmethod
    def of(cls, found: AnalyticsResult[SqlResult]) -> SqlResponse:
        """Convert a query's result, without decoding its rows."""
        columns = [SqlColumn(*each) for each in found.value.columns]
        return cls(columns, Raw(found.value.rows), found.freshness, found.freshness.withheld)
