"""Pause executions, so that no new steps start.

Running steps finish, timers still fire, and signals are still accepted. Later steps wait for
`executions resume`.

\b
Example:
  thaiyyal-node executions pause ID --reason "checking the address"
"""

from __future__ import annotations

from cli.executions.batch_changes import change_command
from thaiyyal.client import Client

PARENT = "executions"

command = change_command(Client.pause)
