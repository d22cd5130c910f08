"""Install or update the single-file executable in a folder.

Use this for a service or a container image. FOLDER/bin gets `thaiyyal-node`, `python` and `pip`, which need no cache
and which every user can run. Packages that pip installed there are preserved. A running node keeps its version until it
is restarted.
"""

from __future__ import annotations

import shlex
import shutil
from pathlib import Path

import click

from cli.common import exits
from cli.single_file import owners, packages, versions
from node.interpreter import single_file

PARENT = "self"


@click.command()
@click.argument("folder", type=click.Path(file_okay=False, resolve_path=True, path_type=Path))
def command(folder: Path) -> None:
    tree = single_file()
    if tree is None:
        raise exits.Stop(
            "only the single file installs itself, and this is not it: docs/get-started/install.md",
            exits.USAGE,
        )
    if ":" in str(folder):
        raise exits.Stop(f"Python cannot run from {folder}: the path has a colon", exits.USAGE)
    try:
        if packages.is_foreign(folder):
            raise exits.Stop(
                f"{folder} has another Python. Name another folder; or stop the node, note your packages "
                f"({shlex.quote(str(folder))}/bin/python -m pip freeze), move the folder away, and install again",
                exits.USAGE,
            )
        if versions.has_unrelated_files(folder):
            raise exits.Stop(
                f"{folder} is not empty, and would get a `python` and a `pip` too. Name a folder for the node alone, "
                "such as /opt/thaiyyal; for the command alone, copy this file",
                exits.USAGE,
            )
        if others := owners.ownership_problem(folder):
            raise exits.Stop(f"will not install into {folder}: {others}. Name another folder", exits.USAGE)
        installed = versions.install(tree, folder)
    except OSError as error:
        why = error.args[0][0][2] if isinstance(error, shutil.Error) else error.strerror
        raise exits.Stop(f"cannot install into {folder}: {why}", exits.NOT_OK) from None
    click.echo(f"installed: {installed}")
    if warning := packages.stale_packages_warning(folder, shlex.quote(str(installed))):
        click.echo(f"Warning: {warning}", err=True)
