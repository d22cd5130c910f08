"""Pause executions, so that no new steps start.

Running steps finish, timers still fire, and signals are still accepted. The steps that follow wait for `resume`.
"""

from __future__ import annotations

from cli.executions.batch_changes import change_command
from thaiyyal.client import Client

PARENT = "executions"

command = change_command(Client.pause)
