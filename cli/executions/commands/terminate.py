"""End executions immediately, including the child executions that they wait for.

Running steps are stopped and their results are discarded. Each interrupted write is recorded as in doubt, because it
may have taken effect. Use `executions cancel` to wait for running writes instead.

No compensation or `finally` step runs. The command lists those that it skipped.

\b
Example:
  thaiyyal-node executions terminate ID --reason "runaway loop"
"""

from __future__ import annotations

from cli.executions.batch_changes import change_command
from cli.executions.write_advice import note_in_doubt
from thaiyyal.client import Client

PARENT = "executions"

command = change_command(Client.terminate, after=note_in_doubt)
