"""Ready workflows: `search` for one, `try` it on its samples, `use` it, `update` what is made from it."""

from __future__ import annotations

from cli.options import Group
from cli.templates.packages import add_packages_command
from cli.templates.showing import search_command, show_command
from cli.templates.trying import try_command
from cli.templates.updating import update_command
from cli.templates.using import use_command

SECTION = "Run workflows"
ORDER = 22

command = Group()
for each in (search_command, show_command, try_command, use_command, update_command, add_packages_command):
    command.add_command(each)
