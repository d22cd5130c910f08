"""Pause executions: nothing more of them is handed out.

What runs goes on to its end; timers fire and signals are taken, and what follows waits for `resume`.
"""

from __future__ import annotations

from cli.executions.batch_changes import change_command
from thaiyyal.client import Client

SECTION = "Look at executions"
ORDER = 100

command = change_command(Client.pause)
