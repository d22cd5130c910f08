"""Analyze ended executions: SQL queries, timing, paths and SLOs.

\b
Examples:
  thaiyyal-node analytics compare order  # slower than last week? where?
  thaiyyal-node analytics time order --last 7d
  thaiyyal-node analytics sql 'select count(*) from executions'

Results go to standard output. Notes about stale or missing data go to standard error.
"""

from __future__ import annotations

from cli.analytics import comparison, exchange, insights, saved_queries, slos, sql, status
from cli.command_registry import CommandGroup

SECTION = "Operate"
ORDER = 50

command = CommandGroup(
    commands=[
        *sql.COMMANDS,
        *insights.COMMANDS,
        *comparison.COMMANDS,
        *slos.COMMANDS,
        *saved_queries.COMMANDS,
        *status.COMMANDS,
        *exchange.COMMANDS,
    ]
)
