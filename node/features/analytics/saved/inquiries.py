"""SQL is checked before it is kept."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from node.errors import RequestInvalid
from node.inquiry import Inquiry

if TYPE_CHECKING:
    from node.features.analytics.process.tables import Tables

_TOLD_CHARS_MAX: Final = 2000


class CheckQueries(Inquiry[list[str]], frozen=True):
    """What is wrong with each; "": nothing. They are bound to tables without rows, and not run."""

    needs_tables = False
    s_max = 10.0
    queries: list[str]

    def answer(self, tables: Tables) -> list[str]:
        return [_fault(tables, sql) for sql in self.queries]


def _fault(tables: Tables, sql: str) -> str:
    import duckdb

    from node.features.analytics.process.statement import checked

    try:
        statement = checked(tables.connection, sql)
        names = tables.connection.extract_statements(statement)[0].named_parameters
        if any(name.isdigit() for name in names):
            return "a parameter has a name: write $name"
        tables.connection.sql(statement, params=dict.fromkeys(names) or None).columns  # noqa: B018 - it binds
    except RequestInvalid as error:
        return error.message
    except (duckdb.OutOfMemoryException, duckdb.FatalException):
        raise
    except duckdb.Error as error:
        return str(error).strip()[:_TOLD_CHARS_MAX]
    return ""
