"""A person's data: find it, hand it out, erase it, hold it; its classes and marks."""

from __future__ import annotations

from cli import data_erasure, data_people
from cli.data_marks import mark_command, reseal_command
from cli.options import Group

SECTION = "Look after security"
ORDER = 90

command = Group(commands=[*data_people.COMMANDS, *data_erasure.COMMANDS])
command.add_command(mark_command)
command.add_command(reseal_command)
