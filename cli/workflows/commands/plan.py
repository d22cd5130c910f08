"""Show what `apply` would do with the files in FOLDER."""

from __future__ import annotations

from cli.workflows.folder_sync import plan_command

SECTION = "Everyday commands"
ORDER = 60

command = plan_command
