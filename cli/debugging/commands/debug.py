"""Step through executions, replay them, and set breakpoints.

Without a verb, the command runs `inspect`.
"""

from __future__ import annotations

from cli.command_registry import CommandGroup
from cli.debugging.inspect_command import inspect_command

SECTION = "Operate"
ORDER = 40

command = CommandGroup(commands=[inspect_command], default_verb="inspect")
