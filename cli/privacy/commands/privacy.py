"""Find, export, erase, retain and classify personal data."""

from __future__ import annotations

from cli.command_registry import CommandGroup
from cli.privacy import erasure, subject_requests
from cli.privacy.classification import mark_command, reseal_command

SECTION = "Administer"
ORDER = 40

command = CommandGroup(commands=[*subject_requests.COMMANDS, *erasure.COMMANDS])
command.add_command(mark_command)
command.add_command(reseal_command)
