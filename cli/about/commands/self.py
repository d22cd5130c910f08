"""Show this program's version, install it, or run its Python."""

from __future__ import annotations

from cli.command_registry import CommandGroup

SECTION = "Administer"
ORDER = 50

command = CommandGroup()
