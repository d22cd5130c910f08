"""Selects the executions for an insight, and defines the SQL fragments that all insights share.

Statements are built only from constants and numbers. The workflow name is always passed as the parameter `$1`.
"""

from __future__ import annotations

import math
from typing import Annotated, Final, NamedTuple

from msgspec import Struct

from node.features.analytics.schema import EXECUTIONS, LOG_PREFIX, TEST_RUN, TableSchema
from node.schema.json_fields import After, Convert, Count, Seconds, Timestamp


class TimeCategories(NamedTuple):
    """The seconds that were spent in each time category."""

    queued_s: Seconds
    limited_s: Seconds
    waited_s: Seconds
    ran_s: Seconds
    retried_s: Seconds


TIME_COLUMNS: Final = TimeCategories._fields
"""The column names of the five time categories."""
ATTEMPT_DURATION: Final = "(queued_s + limited_s + waited_s + ran_s)"
"""The SQL for the time from when an attempt became ready until it ended."""
HAS_FAILED: Final = "status IN ('retried', 'failed', 'dead_letter')"
"""The SQL condition for a failed attempt."""

steps_max: Final = 10_000
"""The most steps in a response, which is also the most in a workflow. Larger logs keep their most
significant steps.
"""


def _finite(at: float) -> Timestamp | None:
    return at if math.isfinite(at) else None


PeriodBound = Annotated[float, Convert(_finite)]
"""The start or end of a period. An open end is infinite, and is null in the API."""


class InsightScope(Struct, frozen=True):
    """Selects a workflow's executions, or a log's cases, that ended in [since, until). Test runs are excluded."""

    workflow: str
    since: PeriodBound = -math.inf
    until: PeriodBound = math.inf
    version: Annotated[Count | None, After("workflow")] = None

    @property
    def is_log(self) -> bool:
        """Whether the scope refers to an imported log."""
        return self.workflow.startswith(LOG_PREFIX)

    def from_clause(self, table: TableSchema) -> str:
        """Return the SQL that follows FROM, including WHERE. More conditions can be appended with AND."""
        period = period_condition(table.ended, self.since, self.until)
        return f"{table.name} WHERE workflow = $1 AND kind <> '{TEST_RUN}' AND {period}{self._version_condition(table)}"

    def _version_condition(self, table: TableSchema) -> str:
        """Return the condition for the version. It leaves out migrated executions, which ran on several versions."""
        if self.version is None:
            return ""
        if table is EXECUTIONS:
            return f" AND version = {self.version:d} AND migrated_from IS NULL"
        return (
            f" AND version = {self.version:d} AND execution_id NOT IN (SELECT id FROM executions WHERE workflow = $1 "  # noqa: S608
            f"AND migrated_from IS NOT NULL AND {period_condition(EXECUTIONS.ended, self.since, self.until)})"
        )


def period_condition(column: str, since: float, until: float) -> str:
    """Return a time range condition that lets DuckDB skip files. Either end may be infinite."""
    ends = ((">=", since), ("<", until))
    conditions = [
        f"{column} {sign} make_timestamptz({round(at * 1e6)})" for sign, at in ends if math.isfinite(at)
    ]
    return f"({' AND '.join(conditions) or 'true'})"


def ratio(part: float, whole: float) -> float:
    """Return `part / whole`, or 0 if `whole` is 0."""
    return part / whole if whole else 0.0
