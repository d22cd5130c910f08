"""Show what steps cost, and set prices and budgets.

\b
Examples:
  thaiyyal-node cost prices set prices.toml
  thaiyyal-node cost report --by workflow --last 30d
  thaiyyal-node cost report --by tag:team --month 2026-12

If your role covers all tenants, the report includes all of them and the cost of idle nodes.
"""

from __future__ import annotations

from cli.cost import budgets, export, prices, report, sizes

SECTION = "Operate"
ORDER = 60

command = report.group
for _each in (*prices.COMMANDS, *budgets.COMMANDS, *sizes.COMMANDS, *export.COMMANDS):
    command.add_command(_each)
