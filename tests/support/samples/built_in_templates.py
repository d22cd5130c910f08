"""The templates of the built-in catalogue, read from the checkout."""

from __future__ import annotations

from functools import cache
from pathlib import Path

from node.features.templates.format.template import Template, read_template

FOLDER = Path(__file__).parents[3] / "templates"
NAMES = sorted(path.parent.name for path in FOLDER.glob("*/workflow.json"))


@cache
def built_in(name: str) -> Template:
    folder = FOLDER / name
    files = [path for path in folder.rglob("*") if path.is_file() and "__pycache__" not in path.parts]
    return read_template(name, {path.relative_to(folder).as_posix(): path.read_bytes() for path in files})
