"""Ready workflows: `search` for one, `try` it, `use` it, `update` what is made from it; `publish` your own."""

from __future__ import annotations

from cli.options import Group
from cli.templates.checking import check_command
from cli.templates.packages import add_packages_command
from cli.templates.publishing import publish_command
from cli.templates.showing import search_command, show_command
from cli.templates.trying import try_command
from cli.templates.updating import update_command
from cli.templates.using import use_command

SECTION = "Run workflows"
ORDER = 22

command = Group()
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
