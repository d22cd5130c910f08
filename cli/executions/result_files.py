"""Saves the files in an execution's result, for `executions show --output`."""

from __future__ import annotations

import mimetypes
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from cli.common import exits
from cli.ui.output import note, printable_json
from cli.ui.text import size_text
from thaiyyal.files import File
lazy from thaiyyal.client import Execution


def save_files(result: Any, target: str, *, is_large: bool = False) -> None:
    """Save the result's files in the directory `target`, or its only file as `target`.

    A result without files is saved as JSON if it is too large to show (`is_large`).
    File names are untrusted, so an existing file is overwritten only if `target` names it. A failure ends the command.
    """
    files = list(_files_in(result, ""))
    path = Path(target)
    if not files and is_large:
        files = [("", File(printable_json(result).encode(), "application/json", "result.json"))]
    if not files:
        raise exits.Stop("the result has no files; omit --output to show it", exits.NOT_OK)
    if not path.is_dir() and not target.endswith("/"):
        if len(files) > 1:
            raise exits.Stop(
                f"the result has {len(files)} files: give a directory, or {target}/", exits.USAGE
            )
        _write(path, files[0][1], "wb")
        return
    try:
        path.mkdir(parents=True, exist_ok=True)
    except OSError as error:
        raise exits.Stop(f"{path} cannot be used as a directory: {error.strerror}", exits.NOT_OK) from None
    taken: set[str] = set()
    for location, file in files:
        name = _name_of(location, file)
        if name in taken:  # Prefix a duplicate with its location in the result.
            name = f"{_as_name(location)}-{name}"
        taken.add(name)
        _write(path / name, file, "xb")


def print_save_hint(execution: Execution) -> None:
    """Print how to save the parts of the result that are not shown: large values and the content of files."""
    command = f"thaiyyal-node executions show {execution.id} --output DIR"
    if has_references(execution.final_output):
        note(f"the result is too large to show; to save it: {command}")
    elif next(_files_in(execution.final_output, ""), None) is not None:
        note(f"to save its files: {command}")


def has_references(value: Any) -> bool:
    """Return whether a value has a `$payload` reference in place of a part that did not fit in the response."""
    if isinstance(value, dict):
        return value.keys() == {"$payload", "bytes"} or any(map(has_references, value.values()))
    return isinstance(value, list) and any(map(has_references, value))


def _files_in(value: Any, location: str) -> Iterator[tuple[str, File]]:
    if isinstance(value, File):
        yield location, value
    elif isinstance(value, dict):
        for key, item in value.items():
            yield from _files_in(item, f"{location}-{key}")
    elif isinstance(value, list):
        for index, item in enumerate(value):
            yield from _files_in(item, f"{location}-{index}")


def _name_of(location: str, file: File) -> str:
    """Return the file's base name, or else a name derived from its location in the result."""
    name = re.split(r"[/\\]", file.name or "")[-1].strip()
    if name.strip(".") and name.isprintable():
        return name
    extension = mimetypes.guess_extension((file.type or "").partition(";")[0].strip()) or ".bin"
    return _as_name(location) + extension


def _as_name(location: str) -> str:
    return re.sub(r"[^\w.-]+", "_", location).strip("-.") or "result"


def _write(path: Path, file: File, mode: str) -> None:
    try:
        with path.open(mode) as target:
            target.write(file)
    except FileExistsError:
        raise exits.Stop(f"{path} already exists; move it, or give another directory", exits.NOT_OK) from None
    except OSError as error:
        raise exits.Stop(f"{path}: {error.strerror or error}", exits.NOT_OK) from None
    note(f"{path}  {size_text(len(file))}")
