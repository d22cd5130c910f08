"""Find, export, erase, retain and classify personal data."""

from __future__ import annotations

from cli.common.options import CommandGroup
from cli.privacy import erasure, subject_requests
from cli.privacy.classification import mark_command, reseal_command

SECTION = "Look after security"
ORDER = 90

command = CommandGroup(commands=[*subject_requests.COMMANDS, *erasure.COMMANDS])
command.add_command(mark_command)
command.add_command(reseal_command)
