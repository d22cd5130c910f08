"""Deploy a project, or a folder of workflows, to a cluster.

FOLDER defaults to the current project. Its integrations, Python steps, connections, calendars, workflows,
schedules, access rules and budgets are sent in that order. If any file is invalid, nothing is changed.

\b
Example:
  thaiyyal-node apply --node prod.example.com:7410
  thaiyyal-node apply ./shop --prune --reason "release 42"
  thaiyyal-node apply --tenant shop-eu --tenant shop-us
"""

from __future__ import annotations

from cli.workflows.folder_sync import apply_command

SECTION = "Everyday commands"
ORDER = 70

command = apply_command
