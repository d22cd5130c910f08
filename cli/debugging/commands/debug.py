"""Step through executions, replay them, and set breakpoints."""

from __future__ import annotations

import os

from cli.command_registry import CommandGroup
from cli.debugging.inspect_command import inspect_command

SECTION = "Operate"
ORDER = 40


class _DebugGroup(CommandGroup):
    """The `debug` group, whose default verb also takes the name of a debug bundle."""

    def is_argument(self, name: str) -> bool:
        """Return whether a verb's name is a file to inspect. Only `dap` is a complete command on its own."""
        return name != "dap" and os.path.isfile(name)


command = _DebugGroup(commands=[inspect_command])
