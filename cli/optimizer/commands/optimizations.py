"""Show how a workflow could run faster, safer or cheaper, and try it.

\b
Examples:
  thaiyyal-node workflows optimizations list order
  thaiyyal-node workflows optimizations show order 3
  thaiyyal-node workflows optimizations try order 1 2
"""

from __future__ import annotations

from cli.command_registry import CommandGroup
from cli.optimizer import experiments, suggestions, what_if

PARENT = "workflows"

command = CommandGroup(commands=[*suggestions.COMMANDS, *experiments.COMMANDS, *what_if.COMMANDS])
