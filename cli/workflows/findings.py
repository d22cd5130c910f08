"""Formats the problems and warnings of a workflow with its file and line, for every command that submits one."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

from cli.common import exits
from node.language.loading.source import WorkflowSource
lazy from cli.ui.output import note
lazy from cli.ui.text import one_line
lazy from thaiyyal.errors import ApiError

_DEFINITION_PATH: Final = re.compile(r"(?:nodes|edges|policy)\b")
_PATH_OF_WARNING: Final = re.compile(r"(\w+(?:[.\[][^:]*)?): (.*)", re.DOTALL)


@dataclass(frozen=True, slots=True)
class SourceFile:
    """A parsed file. For a workflow function, `places` has the file and line of each step."""

    path: Path
    source: WorkflowSource
    places: tuple[tuple[Path, int], ...] = field(default=(), kw_only=True)
    _printed: set[str] = field(default_factory=set, kw_only=True, compare=False)

    def locate(self, field_path: str) -> dict[str, Any]:
        """Return the `line` and `column` of a field. A field of a workflow function has the `file` of its call."""
        if self.places:
            step = re.match(r"nodes\[(\d+)\]", field_path)
            path, number = self.places[int(step[1]) if step else 0]
            return {"file": str(path), "line": number, "column": None}
        line, column = self.source.position_of(field_path) or ((1, 1) if field_path else (None, None))
        return {"line": line, "column": column}

    def describe(self, field_path: str, message: str, *, is_warning: bool = False) -> str:
        """Format a finding as `FILE:LINE:COLUMN: FIELD: message`."""
        place = self.locate(field_path)
        if self.places:
            argument = re.match(r"nodes\[\d+\]\.data\.(.+)", field_path)
            # An argument that the function computes is a template in the definition.
            advice = "must be a literal or a module-level constant, without a template"
            field_path, message = (
                (argument[1], message.replace("cannot be a template", advice)) if argument else ("", message)
            )
        elif not is_warning:
            field_path = field_path or "workflow"
        finding = {"file": self.path, **place, "path": field_path, "message": message}
        return format_finding(finding, is_warning=is_warning)

    def print_warnings(self, texts: Iterable[str]) -> None:
        """Print warnings of the form `PATH: message` on standard error, except those that were already printed."""
        for text in texts:
            found = _PATH_OF_WARNING.fullmatch(text)
            field_path, message = found.groups() if found else ("", text.removeprefix(": "))
            line = self.describe(field_path, message, is_warning=True)
            if line not in self._printed:
                self._printed.add(line)
                note(line)

    def error(self, problems: Iterable[tuple[str, str]], hint: str = "") -> exits.Stop:
        """Return the error that ends a command because of these problems, each a path and a message."""
        lines = "\n  ".join(self.describe(*each) for each in problems)
        return exits.Stop(f"{lines}\n{hint}".rstrip(), exits.NOT_OK)

    def locate_refusal(self, refusal: ApiError) -> bool:
        """Add the file and lines to a node's error. Return False if the error is not about the definition."""
        is_about_definition = refusal.code == "workflow_invalid" or (
            refusal.code != "inputs_invalid"
            and all(_DEFINITION_PATH.match(each["path"]) for each in refusal.problems)
        )
        if not refusal.problems or not is_about_definition:
            return False
        refusal.detail = "\n  ".join(
            self.describe(each["path"], each["message"]) for each in refusal.problems
        )
        refusal.problems = []
        return True


@contextmanager
def located_refusals(file: SourceFile | None) -> Iterator[None]:
    """Add the file and lines to the error with which a node refuses a definition."""
    try:
        yield
    except ApiError as refusal:
        if file is not None:
            file.locate_refusal(refusal)
        raise


def format_finding(finding: Mapping[str, Any], *, is_warning: bool) -> str:
    """Format a finding that has a `file`, `line`, `column`, `path` and `message`, and optionally `advice`."""
    place = ":".join(str(finding[key]) for key in ("file", "line", "column") if finding[key] is not None)
    parts = (place, "warning" if is_warning else "", finding["path"], finding["message"])
    advice = f". {finding['advice']}" if "advice" in finding else ""
    return one_line(": ".join(filter(None, parts)) + advice)


def describe_problem(path: Path, source: WorkflowSource, field_path: str, message: str) -> str:
    """Format a problem in a file as `FILE:LINE:COLUMN: FIELD: message`."""
    return SourceFile(path, source).describe(field_path, message)
