"""Files that users give: workflows, inputs and single values, in JSON or YAML, in whatever encoding they were saved."""

from __future__ import annotations

import json
import math
import mimetypes
import sys
from pathlib import Path
from typing import Any, Final, NamedTuple, NoReturn

import click

from cli.common import exits
from cli.ui.wait_notices import waiting_for
from node.language.loading.json_positions import TextPosition
from node.language.loading.source import SourceFormat, SourceInvalid, WorkflowSource, decode_text, read_source
from thaiyyal.files import File

# The node takes 10 MiB; a bigger file is refused here already, with its name.
file_bytes_max: Final = 10 * 1024 * 1024
# Of a file that is a value.
value_bytes_max: Final = 64 * 1024 * 1024

_STDIN_TAKEN_KEY: Final = "cli.common.files.standard_input_taken"
_FORMS: Final[dict[str, SourceFormat]] = {".json": "json", ".yaml": "yaml", ".yml": "yaml"}


class ParsedArgument(NamedTuple):
    """A value that was typed, or stands in a file: as it is read, and its text."""

    value: Any
    text: str


class InvalidDocumentFile(exits.Stop):
    """A file is there, and holds no JSON or YAML, or no object. `place` is None where it is about all of it."""

    def __init__(self, path: str, reason: str, place: TextPosition | None) -> None:
        at = "" if place is None else f":{place.line}:{place.column}"
        super().__init__(f"{path}{at}: {reason}", exits.NOT_OK)
        self.reason = reason
        self.place = place


def read_workflow_file(path: str) -> WorkflowSource:
    """A workflow, `-` for standard input. Ends the command for what is no object."""
    return read_object(path, "a workflow is a JSON object")


def read_object(path: str, expected: str) -> WorkflowSource:
    """A JSON or YAML object. Ends the command for all else, with its place; what may be a misunderstanding is told."""
    source = _read(path, read_text(path), _FORMS.get(Path(path).suffix.lower()))
    if not isinstance(source.value, dict):
        kind = {list: "an array", type(None): "nothing"}.get(type(source.value), "a single value")
        raise InvalidDocumentFile(path, f"{expected}, this is {kind}", TextPosition(1, 1))
    return source


def print_source_warnings(path: str, source: WorkflowSource) -> None:
    """What was read as something else than its writer may have meant, on standard error."""
    for warning in source.warnings:
        click.echo(
            f"{path}:{warning.position.line}:{warning.position.column}: warning: {warning.message}", err=True
        )


def parse_argument(text: str) -> ParsedArgument:
    """JSON where it is JSON, else the text. `@FILE`: what the file has; `@-`: standard input; `@@`: an at-sign."""
    if text.startswith("@@"):
        return ParsedArgument(text[1:], text[1:])
    if text.startswith("@"):
        return _value_in(text[1:])
    return ParsedArgument(json_or_text(text), text)


def json_or_text(text: str) -> Any:
    """JSON where it is JSON, else the text itself."""
    try:
        return _json(text)
    except (ValueError, RecursionError):
        return text


def json_value(text: str, option: str) -> Any:
    """JSON and nothing else, `@FILE`, or `-` for standard input. Ends the command for what is none."""
    if text == "-":
        text = "@-"
    if text.startswith("@"):
        given = _value_in(text[1:])
        if given.value is given.text:
            click.echo(f"{text[1:]} is no JSON: its text is sent", err=True)
        return given.value
    try:
        return _json(text)
    except (ValueError, RecursionError) as error:
        raise click.BadParameter(f"is not JSON: {error}", param_hint=option) from None


def file_value(path: str) -> File:
    """A file as it is, with its name, and the type that its ending tells; `-` for standard input."""
    content = read_bytes(path, value_bytes_max)
    return File(content) if path == "-" else File(content, mimetypes.guess_type(path)[0], Path(path).name)


def _value_in(path: str) -> ParsedArgument:
    """A file whose name says JSON or YAML must be that; any other is JSON where it is JSON, else a text."""
    text = read_text(path)
    form = _FORMS.get(Path(path).suffix.lower())
    if form is not None:
        source = _read(path, text, form)
        print_source_warnings(path, source)
        return ParsedArgument(source.value, text)
    return ParsedArgument(json_or_text(text), text)


def _read(path: str, text: str, form: SourceFormat | None) -> WorkflowSource:
    try:
        return read_source(text, form)
    except SourceInvalid as error:
        raise InvalidDocumentFile(path, error.message, error.position) from None


def read_bytes(path: str, most: int) -> bytes:
    """A file as it is; `-`: standard input. Ends the command for one that is not there, or has more."""
    if not path:
        raise exits.Stop("@ names no file; a text that begins with an at-sign has two of them", exits.USAGE)
    try:
        if path == "-":
            take_standard_input()
            with waiting_for("the end of standard input"):
                content = sys.stdin.buffer.read(most + 1)
        else:
            with Path(path).open("rb") as file:
                content = file.read(most + 1)
    except OSError as error:
        raise exits.Stop(f"{path}: {error.strerror or error}", exits.USAGE) from None
    if len(content) > most:
        raise exits.Stop(f"{path}: larger than {most} bytes", exits.USAGE)
    return content


def read_text(path: str) -> str:
    """A text in whatever encoding it was saved; `-`: standard input. Ends the command for what is none."""
    return text_of(path, read_bytes(path, file_bytes_max))


def text_of(path: str, content: bytes) -> str:
    """As `read_text`, of what was read from there."""
    try:
        return decode_text(content)
    except SourceInvalid as error:
        text = _decode_cp1252(content)
        if text is None:
            raise InvalidDocumentFile(path, error.message, None) from None
    click.echo(
        f"{path}: warning: it is not UTF-8, so it was read as Windows-1252: have a look at its accents",
        err=True,
    )
    return text


def take_standard_input() -> None:
    """It can be read to its end once: whoever comes later would take nothing for what was given."""
    meta = click.get_current_context().meta
    if _STDIN_TAKEN_KEY in meta:
        raise exits.Stop("standard input can be one thing only: give the others as files", exits.USAGE)
    meta[_STDIN_TAKEN_KEY] = True


def _decode_cp1252(content: bytes) -> str | None:
    """As spreadsheets in the west save what they call text. None for what is no text at all."""
    if b"\0" in content:
        return None
    try:
        return content.decode("cp1252").replace("\r\n", "\n").replace("\r", "\n")
    except UnicodeDecodeError:
        return None


def _json(text: str) -> Any:
    """As a node reads it: without NaN, and without numbers that are none there."""
    return json.loads(text, parse_constant=_reject_number, parse_float=_finite)


def _finite(digits: str) -> float:
    number = float(digits)
    return number if math.isfinite(number) else _reject_number(digits)


def _reject_number(text: str) -> NoReturn:
    raise ValueError(f"{text[:40]} is no number that JSON can have here")
