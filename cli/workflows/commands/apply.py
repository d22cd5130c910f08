"""Register the new and changed workflow files in FOLDER.

All files are validated before the first one is registered.
"""

from __future__ import annotations

from cli.workflows.folder_sync import apply_command

SECTION = "Everyday commands"
ORDER = 70

command = apply_command
