"""List, show, cancel, retry and signal executions."""

from __future__ import annotations

from cli.command_registry import CommandGroup

SECTION = "Operate"
ORDER = 10

command = CommandGroup()
