"""Create a project with two workflows, a Python step, a schedule and tests.

NAME is the folder to create, or `.` for the current one. Existing files are never overwritten.

--production also writes production.toml, a commented configuration for the nodes of a real cluster. Without NAME, it
writes only that file.

\b
Example:
  thaiyyal-node init shop
  thaiyyal-node init --production
"""

from __future__ import annotations

import os
import re
import secrets
import shlex
from pathlib import Path
from string import Template
from typing import Final

import click

from cli.common import exits
from cli.common.options import json_option
from cli.project.layout import PROJECT_FILE, Project
from cli.project.master_key import create_master_key, create_state_folder, has_node_data
from cli.ui.output import note, print_json

SECTION = "Everyday commands"
ORDER = 10

_TEMPLATE: Final = Path(__file__).parent.with_name("template")
_PRODUCTION_FILE: Final = "production.toml"
_NAME_CHARS_MAX: Final = 40


@click.command()
@click.argument("name", required=False)
@click.option("--production", is_flag=True, help=f"Write {_PRODUCTION_FILE}.")
@json_option
def command(name: str | None, production: bool, as_json: bool) -> None:
    if name == "" or (name is None and not production):
        raise click.UsageError("name the project's folder, such as `shop`, or use `.` for the current folder")
    project = Project(Path(name or "."))
    try:
        is_new = name is not None and not os.path.lexists(project.config)
        if not is_new and not production:
            raise exits.Stop(
                f"{project.config} already exists, so this folder is already a project", exits.USAGE
            )
        files = _project_files(project) if is_new else {}
        if production:
            from cli.server.config_examples import production_example

            files[project.root / _PRODUCTION_FILE] = production_example() + "\n"
        created = [path for path, text in files.items() if _create_file(path, text)]
        if is_new and not has_node_data(project.dev_data):  # `dev` explains it if old data has lost its key.
            create_state_folder(project)
            if create_master_key(project.master_key):
                created.append(project.master_key)
    except OSError as error:
        raise exits.Stop(f"cannot create {error.filename or name}: {error.strerror}", exits.NOT_OK) from None
    skipped = [path for path in files if path not in created]
    if as_json:
        paths = {"created": list(map(str, created)), "skipped": list(map(str, skipped))}
        print_json({"path": os.path.abspath(project.root), **paths})
        return
    for path in created:
        click.echo(f"Created {path}")
    for path in skipped:
        click.echo(f"Skipped {path}, which already exists")
    if is_new:
        enter = "" if project.root == Path() else f"  cd {shlex.quote(str(project.root))}\n"
        note(f"\nNext, start the project:\n{enter}  thaiyyal-node dev")


def _project_files(project: Project) -> dict[Path, str]:
    """Return the text of each file. The project file is last, so that an `init` that failed can be repeated."""
    words = re.findall(r"[a-z0-9]+", os.path.basename(os.path.abspath(project.root)).lower())
    name = "-".join(words).lstrip("0123456789-")[:_NAME_CHARS_MAX].rstrip("-") or "project"
    values = {"name": name, "id": f"{name}-{secrets.token_hex(4)}", "prefix": name.replace("-", "_")}
    files = {}
    for source in sorted(_TEMPLATE.rglob("*.in"), key=lambda each: (each.stem == PROJECT_FILE, each)):
        path = str(source.relative_to(_TEMPLATE).with_suffix("")).replace("gitignore", ".gitignore")
        path = path.replace("schedules/", f"schedules/{name}-")  # Projects can share a cluster.
        files[project.root / path] = Template(source.read_text("utf-8")).substitute(values)
    return files


def _create_file(path: Path, text: str) -> bool:
    """Write a new file, and return False if something already has that name."""
    path.parent.mkdir(parents=True, exist_ok=True)
    try:
        with path.open("x", encoding="utf-8") as file:
            file.write(text)
    except FileExistsError:
        return False
    return True
