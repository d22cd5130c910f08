"""Show what `apply` would change on the cluster.

FOLDER is a project, or a plain folder of workflow files. It defaults to the current project.

\b
Example:
  thaiyyal-node plan --node prod.example.com:7410
  thaiyyal-node plan ./shop --check
"""

from __future__ import annotations

from cli.workflows.folder_sync import plan_command

SECTION = "Everyday commands"
ORDER = 60

command = plan_command
