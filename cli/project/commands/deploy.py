"""Deploy the workflows in Python files to a cluster.

PATH is a Python file, or a folder of them. Each file is stored with its local modules, data files and dependencies, and
each `@workflow` in it is registered. Running executions finish on the code that they started with. After a Python
upgrade, this command also adds the missing wheels to the stored versions.

Declare dependencies in a `# /// script` block in the file, or in a pyproject.toml or requirements.txt. Your uv
indexes, sources and lock file apply. To deploy a project, use `thaiyyal-node apply`.

\b
Example:
  thaiyyal-node deploy shop.py
  thaiyyal-node deploy flows/ --stage --reason "release 42"
"""

from __future__ import annotations

from pathlib import Path

import click

from cli.common.approval_options import change_request_options
from cli.common.options import json_option, node_option
from cli.workflows.folder_plan import FolderSyncOptions
from cli.workflows.folder_sync import apply_plan, project_planner, reason_option, target_options

SECTION = "Everyday commands"
ORDER = 55


@click.command()
@click.argument(
    "paths", metavar="PATH...", nargs=-1, required=True, type=click.Path(exists=True, path_type=Path)
)
@target_options
@click.option(
    "--prune", is_flag=True, help="Delete unused old versions of the code, except for the 10 newest."
)
@click.option(
    "--force", is_flag=True, help="Deploy even if that overwrites a manual change or breaks a caller."
)
@reason_option
@change_request_options
@node_option
@json_option
def command(
    paths: tuple[Path, ...],
    hold: bool,
    take_ownership: bool,
    on: dict[str, str],
    tenants: tuple[str, ...],
    prune: bool,
    force: bool,
    reason: str,
    addresses: list[str],
    as_json: bool,
) -> None:
    from cli.project.scripts import read_scripts  # This imports much of the node.

    options = FolderSyncOptions(hold, prune, takes_ownership=take_ownership)
    planner = project_planner(read_scripts(paths, on), options)
    apply_plan(
        planner,
        addresses,
        tenants,
        options=options,
        force=force,
        reason=reason,
        as_json=as_json,
        is_project=True,
    )
