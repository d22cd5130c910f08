"""The `integrations create` command, which generates a starter package from the files in package_template/."""

from __future__ import annotations

import re
from pathlib import Path
from string import Template
from typing import Final

import click

from cli.common import exits
from cli.common.options import json_option
from cli.ui.output import note, print_json

_TEMPLATE: Final = Path(__file__).with_name("package_template")
_NAME: Final = re.compile(r"[a-z][a-z0-9]*(?:[-_][a-z0-9]+)*")
_NAME_CHARS_MAX: Final = 60


@click.command("create")
@click.argument("name")
@json_option
def new_command(name: str, as_json: bool) -> None:
    """Create a starter package for your own integration in ./NAME.

    It contains steps, a connection and a trigger, with tests that run without a node.

    \b
    Example:
      thaiyyal-node integrations create acme
    """
    if len(name) > _NAME_CHARS_MAX or not _NAME.fullmatch(name):
        raise click.UsageError(
            f"{name[:80]!r} is not a valid name: use up to {_NAME_CHARS_MAX} lowercase letters, digits and `-`, "
            "starting with a letter, such as acme"
        )
    folder, word = Path(name), name.replace("-", "_")
    words = {
        "name": word,
        "Name": word.title().replace("_", ""),
        "package": f"{word}_steps".replace("_", "-"),
    }
    written = []
    try:
        if folder.exists() and (not folder.is_dir() or any(folder.iterdir())):
            raise exits.Stop(f"{folder} already exists; choose another name or directory", exits.USAGE)
        folder.mkdir(exist_ok=True)
        for source in sorted(_TEMPLATE.glob("*.in")):
            path = folder / source.stem.replace("NAME", word)
            path.write_text(Template(source.read_text()).substitute(words))
            written.append(str(path))
    except OSError as error:
        raise exits.Stop(f"{error.filename}: {error.strerror}", exits.NOT_OK) from None
    if as_json:
        print_json({"package": words["package"], "files": written})
        return
    click.echo("\n".join(written))
    note(f"\nTry it:\n  cd {folder}\n  thaiyyal-node self python -m unittest")
    note("  thaiyyal-node integrations add .\n  thaiyyal-node run workflow.json")
