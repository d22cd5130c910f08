"""Resume paused executions.

A step that its `pause` policy has stopped runs again, as in `executions retry`.

\b
Example:
  thaiyyal-node executions resume ID
"""

from __future__ import annotations

from cli.executions.batch_changes import change_command
from thaiyyal.client import Client

PARENT = "executions"

command = change_command(Client.resume, can_resend=True)
