"""The analytics query that validates SQL before it is saved."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from node.api.shared.analytics_query import AnalyticsQuery
from node.errors import RequestInvalid

if TYPE_CHECKING:
    from node.features.analytics.process.tables import AnalyticsViews

_ERROR_CHARS_MAX: Final = 2000


class CheckQueries(AnalyticsQuery[list[str]], frozen=True):
    """Returns the error of each statement, or "" if it is valid. Statements are bound to empty tables, not run."""

    needs_tables = False
    s_max = 10.0
    queries: list[str]

    def answer(self, tables: AnalyticsViews) -> list[str]:
        return [_validation_error(tables, sql) for sql in self.queries]


def _validation_error(tables: AnalyticsViews, sql: str) -> str:
    import duckdb

    from node.features.analytics.process.sql_validation import validate_select

    try:
        statement = validate_select(tables.connection, sql)
        names = tables.connection.extract_statements(statement)[0].named_parameters
        if any(name.isdigit() for name in names):
            return "parameters must be named: write $name"
        tables.connection.sql(statement, params=dict.fromkeys(names) or None).columns  # noqa: B018 - it binds
    except RequestInvalid as error:
        return error.message
    except duckdb.OutOfMemoryException, duckdb.FatalException:
        raise
    except duckdb.Error as error:
        return str(error).strip()[:_ERROR_CHARS_MAX]
    return ""
