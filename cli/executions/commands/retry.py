"""Continue failed executions from their unfinished steps.

A write that has succeeded is not sent again. Loops and child executions continue where they failed.
`thaiyyal-node why ID` lists the writes that a retry would send.

A write that is in doubt keeps its idempotency key. Unless it is repeatable, you must confirm that it is sent again, or
pass --resend-unknown. A write that a fork has already made needs confirmation too, or --yes.

An execution whose writes were compensated cannot be retried. The error gives the command that starts it again.

\b
Example:
  thaiyyal-node executions retry ID
"""

from __future__ import annotations

from cli.executions.batch_changes import change_command
from cli.executions.write_advice import note_failing_again
from thaiyyal.client import Client

PARENT = "executions"

command = change_command(Client.retry, before=note_failing_again, can_resend=True, can_repeat=True)
