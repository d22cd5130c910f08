"""Which executions are meant, and the pieces of SQL that all insights share.

Statements are put together of constants and numbers; the workflow's name is always the parameter `$1`.
"""

from __future__ import annotations

import math
from typing import Final

from msgspec import Struct

from node.features.analytics.schema import EXECUTIONS, LOG_PREFIX, TEST_RUN, TableSchema

TIME_COLUMNS: Final = ("queued_s", "limited_s", "waited_s", "ran_s", "retried_s")
"""Of time, as the columns are named."""
ATTEMPT_DURATION: Final = "(queued_s + limited_s + waited_s + ran_s)"
"""Of an attempt: from its turn to its end."""
HAS_FAILED: Final = "status IN ('retried', 'failed', 'dead_letter')"
"""Of an attempt."""

steps_max: Final = 10_000
"""In an answer: as many as a workflow can have. Of a log with more, those that matter most."""


class InsightScope(Struct, frozen=True):
    """The executions of a workflow, or the cases of a log, that ended from `since` on and before `until`; no trials."""

    workflow: str
    since: float = -math.inf
    until: float = math.inf
    version: int | None = None

    @property
    def is_log(self) -> bool:
        """It was imported."""
        return self.workflow.startswith(LOG_PREFIX)

    def from_clause(self, table: TableSchema) -> str:
        """What stands behind FROM; more conditions may follow, with AND."""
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
    """A condition by which files are passed over. Either end may be infinite."""
    ends = ((">=", since), ("<", until))
    conditions = [
        f"{column} {sign} make_timestamptz({round(at * 1e6)})" for sign, at in ends if math.isfinite(at)
    ]
    return f"({' AND '.join(conditions) or 'true'})"


def ratio(part: float, whole: float) -> float:
    """0 of nothing."""
    return part / whole if whole else 0.0
