"""Show how a workflow could run faster, safer or cheaper, and try it.

\b
Examples:
  thaiyyal-node workflows optimizations list order
  thaiyyal-node workflows optimizations show order 3
  thaiyyal-node workflows optimizations try order 1 2

Without a verb, the command runs `list`.
"""

from __future__ import annotations

from cli.optimizer import experiments, suggestions, what_if
from cli.optimizer.common import group

PARENT = "workflows"

command = group
for _each in (*suggestions.COMMANDS, *experiments.COMMANDS, *what_if.COMMANDS):
    command.add_command(_each)
