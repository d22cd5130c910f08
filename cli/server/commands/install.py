"""Install or update the single-file executable in a folder.

Use this for a service or a container image. FOLDER/bin gets `thaiyyal-node`, `python` and `pip`, which need no cache
and which every user can run. Packages that pip installed there are preserved. A running node keeps its version until it
is restarted.

\b
Example:
  thaiyyal-node self install /opt/thaiyyal
"""

from __future__ import annotations

import shlex
import shutil
from pathlib import Path

import click

from cli.common import exits
from cli.common.options import json_option
from cli.single_file import owners, packages, versions
from cli.ui.output import print_json
from node.system.interpreter import single_file

PARENT = "self"


@click.command()
@click.argument("folder", type=click.Path(file_okay=False, resolve_path=True, path_type=Path))
@json_option
def command(folder: Path, as_json: bool) -> None:
    tree = single_file()
    if tree is None:
        raise exits.Stop(
            "this command works only with the single-file executable; see docs/get-started/install.md",
            exits.USAGE,
        )
    if ":" in str(folder):
        raise exits.Stop(f"Python cannot run from {folder}: the path contains a colon", exits.USAGE)
    try:
        if packages.is_foreign(folder):
            raise exits.Stop(
                f"{folder} contains a different Python. Choose another folder, or stop the node, list your packages "
                f"({shlex.quote(str(folder))}/bin/python -m pip freeze), move the folder away, and install again",
                exits.USAGE,
            )
        if versions.has_unrelated_files(folder):
            raise exits.Stop(
                f"{folder} is not empty, and the installation also adds `python` and `pip`. Choose a dedicated "
                "folder, such as /opt/thaiyyal. If you need only the command, copy this file instead",
                exits.USAGE,
            )
        if others := owners.ownership_problem(folder):
            raise exits.Stop(
                f"refusing to install into {folder}: {others}. Choose another folder", exits.USAGE
            )
        installed = versions.install(tree, folder)
    except OSError as error:
        why = error.args[0][0][2] if isinstance(error, shutil.Error) else error.strerror
        raise exits.Stop(f"cannot install into {folder}: {why}", exits.NOT_OK) from None
    if as_json:
        print_json({"installed": str(installed)})
    else:
        click.echo(f"installed: {installed}")
    if warning := packages.stale_packages_warning(folder, shlex.quote(str(installed))):
        click.echo(f"Warning: {warning}", err=True)
