"""The texts in which steps are shown: files of workflows, and recorded definitions that the adapter serves."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Any

import msgspec

from cli.dap.arguments import Wanted
from cli.dap.editor import Editor, Refused
from cli.dap.framing import Message
from cli.dap.lines import StepLines, field_of
from cli.files import read_workflow_file
from workflow.places import Place
from workflow.source import Source, SourceInvalid, read_source

PYTHON_ENDINGS = (".py", ".pyw")


class Document:
    """One text, as it was read."""

    def __init__(self, source: Source, named: Message) -> None:
        self.source = source
        self.named = named
        """As the protocol's `Source`."""
        self.lines = StepLines(source)
        id = field_of(source.value, "workflow_id")
        self.workflow_id = id if isinstance(id, str) else ""

    def where(self, editor: Editor, step: str) -> Message:
        """`source`, `line` and `column` of a step; of no step: the last line. Without a source for one it lacks."""
        place = self.lines.place_of(step) if step else self.lines.end
        return nowhere() if place is None else {"source": self.named, **editor.position(place)}

    def step_of(self, editor: Editor, wanted: Wanted) -> str:
        """That which was clicked. Raises Refused."""
        step = self.lines.step_at(*editor.place(wanted.line, wanted.column))
        if step is None:
            raise Refused("there is no step in this line: click beside one of `nodes`")
        return step

    def position(self, editor: Editor, step: str) -> dict[str, int]:
        """Of a step that it has."""
        return editor.position(self.lines.place_of(step) or Place(1, 1))


def nowhere() -> Message:
    """Of a frame without a source."""
    return {"line": 0, "column": 0}


def of_file(editor: Editor, path: Path) -> Document:
    """Raises Refused, and click.ClickException with the place of what is wrong."""
    must_be_file(path)
    return Document(read_workflow_file(str(path)), editor.source(path))


def must_be_file(path: Path) -> None:
    """A pipe or a device would be read for ever. Raises Refused."""
    if not os.path.isfile(path):
        raise Refused(f"{path}: {'that is no file' if os.path.exists(path) else 'there is no such file'}")


def of_payload(payload: bytes, name: str, reference: int) -> Document | None:
    """A recorded definition, a field a line. None: it is not kept any more."""
    try:
        source = read_source(msgspec.json.format(payload, indent=2).decode() + "\n", "json")
    except (msgspec.DecodeError, UnicodeDecodeError, SourceInvalid):
        return None
    named: dict[str, Any] = {"name": f"{name}.json", "sourceReference": reference, "origin": "as recorded"}
    return Document(source, named)
