"""Checks and normalizes workflow files for comparison, and rewrites them with their original line endings."""

from __future__ import annotations

import codecs
import os
import shutil
from contextlib import suppress
from functools import lru_cache
from pathlib import Path
from typing import Any, Final

from cli.common import exits
from cli.common.files import InvalidDocumentFile
from node.language.loading.source import SourceFormat, WorkflowSource
from node.language.packages.pins import custom_step_types_in
from node.language.v2.steps.code import FUNCTION_PREFIX
from node.language.versions.difference import Tree
from node.language.versions.layout import parse_tree
from thaiyyal.files import from_json, to_json

FORMS: Final[dict[str, SourceFormat]] = {".json": "json", ".yaml": "yaml", ".yml": "yaml"}
_depth_max: Final = 100
"""The nesting limit, which matches the node's. Trees are walked recursively."""


@lru_cache(maxsize=4096)  # `dev` and the pytest fixture ask about every file of a project repeatedly.
def form_of(path: str | Path) -> SourceFormat | None:
    """Return the format that a file's extension indicates, if any."""
    return FORMS.get(Path(path).suffix.lower())


def check_workflow(path: str, source: WorkflowSource) -> None:
    """Raise `InvalidDocumentFile` if the document is not a workflow or is nested too deeply."""
    if not is_workflow(source.value):
        raise InvalidDocumentFile(path, "this is not a workflow, because it has no `nodes`", None)
    level = [source.value]
    for _ in range(_depth_max):
        inner = (item for each in level for item in (each.values() if type(each) is dict else each))
        level = [item for item in inner if isinstance(item, dict | list)]
    if level:
        raise InvalidDocumentFile(path, f"nested more than {_depth_max} levels deep", None)


def is_workflow(value: Any) -> bool:
    """Return whether the value has a `nodes` key. Case is ignored, as it is in language version 1."""
    return isinstance(value, dict) and any(name.lower() == "nodes" for name in value)


def code_of(tree: Any) -> dict[str, str]:
    """Return the source files of a code workflow by name, or nothing for any other workflow."""
    source = tree.get("source") if isinstance(tree, dict) else None
    if not isinstance(source, dict) or not all(isinstance(each, str) for each in source.values()):
        return {}
    return source if any(name.startswith(FUNCTION_PREFIX) for name in custom_step_types_in(tree)) else {}


def normalized_tree(path: str, json_text: str) -> Tree:
    """Return the definition as it would be after a round trip through the client, where `1.50` becomes `1.5`.

    Raises `InvalidDocumentFile` if a number is out of range.
    """
    try:
        return payload_tree(from_json(json_text))
    except ValueError:
        raise InvalidDocumentFile(
            path, "a number is larger than 1.8e308; write it as a string", None
        ) from None


def payload_tree(payload: Any) -> Tree:
    """Convert the payload of a registered workflow to a tree."""
    return dict(parse_tree(to_json(payload)) or {})


def write_preserving_line_endings(path: Path, text: str, model: bytes) -> None:
    """Write a UTF-8 file atomically, with the line endings and any byte-order mark of `model`."""
    mark = codecs.BOM_UTF8 if model.startswith(codecs.BOM_UTF8) else b""
    end = "\r\n" if 2 * model.count(b"\r\n") > model.count(b"\n") else "\n"
    target = path.resolve()
    temporary = target.with_name(f".thaiyyal-{os.getpid()}.tmp")
    try:
        temporary.write_bytes(mark + text.replace("\n", end).encode())
        if target.exists():
            shutil.copymode(target, temporary)
        temporary.replace(target)
    except OSError as error:
        with suppress(OSError):
            temporary.unlink()
        raise exits.Stop(f"cannot write {path}: {error.strerror or error}", exits.NOT_OK) from None
