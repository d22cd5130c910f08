"""Step through executions, replay them, and set breakpoints."""

from __future__ import annotations

from cli.command_registry import CommandGroup
from cli.debugging.inspect_command import inspect_command

SECTION = "Operate"
ORDER = 40

command = CommandGroup(commands=[inspect_command])
