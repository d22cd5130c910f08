"""List, test, use, update and publish workflow templates."""

from __future__ import annotations

from cli.command_registry import CommandGroup
from cli.templates.browse import search_command, show_command
from cli.templates.check_command import check_command
from cli.templates.packages import add_packages_command
from cli.templates.publish_command import publish_command
from cli.templates.try_command import try_command
from cli.templates.update_command import update_command
from cli.templates.use_command import use_command

SECTION = "Build"
ORDER = 60

command = CommandGroup()
for each in (
    search_command,
    show_command,
    try_command,
    use_command,
    update_command,
    add_packages_command,
    publish_command,
    check_command,
):
    command.add_command(each)
