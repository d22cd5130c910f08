"""Show how a workflow could run faster, safer or cheaper, and try it.

\b
  thaiyyal-node optimize order          # suggestions from its history
  thaiyyal-node optimize show order 3   # the diff and the evidence
  thaiyyal-node optimize what-if order --workers 6 --rate x2
  thaiyyal-node optimize try order 1 2  # a canary with automatic rollback
  thaiyyal-node optimize auto order on

`optimize WORKFLOW` is short for `optimize list WORKFLOW`. Use the long form if the workflow has the name of a
subcommand.
"""

from __future__ import annotations

from cli.optimizer import experiments, suggestions, what_if
from cli.optimizer.common import group

SECTION = "Look at executions"
ORDER = 156

command = group
for _each in (*suggestions.COMMANDS, *experiments.COMMANDS, *what_if.COMMANDS):
    command.add_command(_each)
