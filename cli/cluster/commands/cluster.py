"""Manage nodes, join tokens, queues, regions, partitions, settings and backups."""

from __future__ import annotations

from cli.command_registry import CommandGroup

SECTION = "Administer"
ORDER = 10

command = CommandGroup()
