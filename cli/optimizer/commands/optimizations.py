"""Show how a workflow could run faster, safer or cheaper, and try it.

\b
  thaiyyal-node workflows optimizations list order          # suggestions from its history
  thaiyyal-node workflows optimizations show order 3   # the diff and the evidence
  thaiyyal-node workflows optimizations what-if order --workers 6 --rate x2
  thaiyyal-node workflows optimizations try order 1 2  # a canary with automatic rollback
  thaiyyal-node workflows optimizations auto order on

`workflows optimizations list WORKFLOW` is short for `workflows optimizations list WORKFLOW`. Use the long form if the workflow has the name of a
subcommand.
"""

from __future__ import annotations

from cli.optimizer import experiments, suggestions, what_if
from cli.optimizer.common import group

PARENT = "workflows"

command = group
for _each in (*suggestions.COMMANDS, *experiments.COMMANDS, *what_if.COMMANDS):
    command.add_command(_each)
