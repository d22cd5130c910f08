"""The documents in which steps are shown: workflow files, and recorded definitions that the adapter serves."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Any

import msgspec

from cli.common.files import read_workflow_file
from cli.debugging.dap.arguments import SourceBreakpoint
from cli.debugging.dap.editor import DapRequestError, EditorConnection
from cli.debugging.dap.framing import Message
from cli.debugging.dap.lines import StepLines, field_of
from node.language.loading.json_positions import TextPosition
from node.language.loading.source import SourceInvalid, WorkflowSource, read_source

PYTHON_SUFFIXES = (".py", ".pyw")


class WorkflowDocument:
    """The text of one workflow at the time it was read."""

    def __init__(self, source: WorkflowSource, dap_source: Message) -> None:
        self.source = source
        self.dap_source = dap_source
        """The document as a DAP source object."""
        self.lines = StepLines(source)
        id = field_of(source.value, "workflow_id")
        self.workflow_id = id if isinstance(id, str) else ""

    def location(self, editor: EditorConnection, step: str) -> Message:
        """Return a step's `source`, `line` and `column`. "" means the last line. An unknown step has no source."""
        place = self.lines.place_of(step) if step else self.lines.end
        return no_location() if place is None else {"source": self.dap_source, **editor.position(place)}

    def step_of(self, editor: EditorConnection, requested: SourceBreakpoint) -> str:
        """Return the step at a breakpoint's position. Raises `DapRequestError`."""
        step = self.lines.step_at(*editor.to_one_based(requested.line, requested.column))
        if step is None:
            raise DapRequestError("this line has no step: set the breakpoint on an entry of `nodes`")
        return step

    def position(self, editor: EditorConnection, step: str) -> dict[str, int]:
        """Return the editor position of a step in this document."""
        return editor.position(self.lines.place_of(step) or TextPosition(1, 1))


def no_location() -> Message:
    """Return the location of a frame that has no source."""
    return {"line": 0, "column": 0}


def from_file(editor: EditorConnection, path: Path) -> WorkflowDocument:
    """Read a workflow file. Raises `DapRequestError`, or `click.ClickException` with the position of an error."""
    require_regular_file(path)
    return WorkflowDocument(read_workflow_file(str(path)), editor.source(path))


def require_regular_file(path: Path) -> None:
    """Raise `DapRequestError` unless the path is a regular file. Reading a pipe or device might never end."""
    if not os.path.isfile(path):
        raise DapRequestError(f"{path}: {'not a file' if os.path.exists(path) else 'there is no such file'}")


def from_payload(payload: bytes, name: str, reference: int) -> WorkflowDocument | None:
    """Format a recorded definition with one field per line. Return None if it is no longer stored."""
    try:
        source = read_source(msgspec.json.format(payload, indent=2).decode() + "\n", "json")
    except msgspec.DecodeError, UnicodeDecodeError, SourceInvalid:
        return None
    dap_source: dict[str, Any] = {
        "name": f"{name}.json",
        "sourceReference": reference,
        "origin": "as recorded",
    }
    return WorkflowDocument(source, dap_source)
