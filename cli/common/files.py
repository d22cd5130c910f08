"""Reads user-supplied workflows, inputs and values, in JSON or YAML."""

from __future__ import annotations

import json
import math
import sys
from pathlib import Path
from typing import Any, Final, NamedTuple, NoReturn
lazy import mimetypes

import click

from cli.common import exits
from cli.ui.wait_notices import waiting_for
from node.language.loading.json_positions import TextPosition
from node.language.loading.source import (
    SourceFormat,
    SourceInvalid,
    WorkflowSource,
    check_yaml_workflow,
    decode_text,
    read_source,
)
from thaiyyal.files import File

# A node accepts at most 10 MiB. Checking here lets the error name the file.
file_bytes_max: Final = 10 * 1024 * 1024
# The limit for a file that is sent as a value.
value_bytes_max: Final = 64 * 1024 * 1024

_STDIN_TAKEN_KEY: Final = "cli.common.files.standard_input_taken"
GENERIC_NAME: Final = "workflow"
"""The file name, without its extension, that many folders have. It does not identify a workflow."""
_FORMS: Final[dict[str, SourceFormat]] = {".json": "json", ".yaml": "yaml", ".yml": "yaml"}


class ParsedArgument(NamedTuple):
    """A value from the command line or a file, in parsed form and as its original text."""

    value: Any
    text: str


class InvalidDocumentFile(exits.Stop):
    """A file is not valid JSON or YAML, or does not contain an object.

    `place` is None if the problem concerns the whole file.
    """

    def __init__(self, path: str, reason: str, place: TextPosition | None) -> None:
        at = "" if place is None else f":{place.line}:{place.column}"
        super().__init__(f"{path}{at}: {reason}", exits.NOT_OK)
        self.reason = reason
        self.place = place


def read_workflow_file(path: str) -> WorkflowSource:
    """Read a workflow from a file, or from standard input for `-`. Anything but an object ends the command."""
    if path.endswith(".py"):
        raise exits.Stop(
            f"{path} is a Python file, but this needs JSON or YAML. Register its workflows with `thaiyyal-node deploy "
            f"{path}` (in a project, `apply` or `dev`), and then use their IDs, as in `thaiyyal-node run --id ID`",
            exits.USAGE,
        )
    return checked_source(path, read_object(path, "a workflow is a JSON object"))


def checked_source(path: str, source: WorkflowSource) -> WorkflowSource:
    """Return a workflow's source. Raises `InvalidDocumentFile` for a mistake that only its YAML shows."""
    try:
        return check_yaml_workflow(source)
    except SourceInvalid as error:
        raise InvalidDocumentFile(path, error.message, error.position) from None


def json_named_after_file(path: str, source: WorkflowSource) -> str:
    """Return the workflow's JSON. If it has no `workflow_id`, add the file's name, under which it is then listed."""
    has_id = any(key.lower() == "workflow_id" for key in source.value)
    if has_id or not source.value or Path(path).suffix.lower() not in _FORMS:
        return source.json
    file = Path(path).absolute()
    name = (file.stem == GENERIC_NAME and file.parent.name) or file.stem
    name = name.encode(errors="replace").decode()
    return f'{source.json.rstrip().removesuffix("}")},"workflow_id":{json.dumps(name)}}}'


def read_object(path: str, expected: str) -> WorkflowSource:
    """Read a JSON or YAML object. Anything else ends the command with the location of the problem."""
    source = _read(path, read_text(path), _FORMS.get(Path(path).suffix.lower()))
    if not isinstance(source.value, dict):
        kind = {list: "an array", type(None): "nothing"}.get(type(source.value), "a single value")
        raise InvalidDocumentFile(path, f"{expected}, but this is {kind}", TextPosition(1, 1))
    return source


def parse_argument(text: str) -> ParsedArgument:
    """Parse an argument as JSON, or keep it as text if it is not JSON.

    `@FILE` reads a file, `@-` reads standard input, and a leading `@@` is a literal at-sign.
    """
    if text.startswith("@@"):
        return ParsedArgument(text[1:], text[1:])
    if text.startswith("@"):
        return _value_in(text[1:])
    return ParsedArgument(json_or_text(text), text)


def json_or_text(text: str) -> Any:
    """Parse the text as JSON, or return it unchanged if it is not JSON."""
    try:
        return _json(text)
    except ValueError, RecursionError:
        return text


def json_value(text: str, option: str) -> Any:
    """Parse an option that takes JSON, `@FILE`, or `-` for standard input. Invalid inline JSON ends the command."""
    return json_argument(text, option).value


def json_argument(text: str, option: str) -> ParsedArgument:
    """Do `json_value`, and also return the text that was parsed."""
    if text == "-":
        text = "@-"
    if text.startswith("@"):
        given = _value_in(text[1:])
        if given.value is given.text:
            click.echo(f"{text[1:]} is not valid JSON, so it is sent as text", err=True)
        return given
    try:
        return ParsedArgument(_json(text), text)
    except (ValueError, RecursionError) as error:
        raise click.BadParameter(f"is not JSON: {error}", param_hint=option) from None


def file_value(path: str) -> File:
    """Read a file as a `File` value, with a media type guessed from its extension. `-` is standard input."""
    content = read_bytes(path, value_bytes_max)
    return File(content) if path == "-" else File(content, mimetypes.guess_type(path)[0], Path(path).name)


def _value_in(path: str) -> ParsedArgument:
    """Read a value from a file. A JSON or YAML file must parse; any other file is tried as JSON, then as text."""
    text = read_text(path)
    form = _FORMS.get(Path(path).suffix.lower())
    if form == "yaml" and not text.strip():  # YAML would read the result of a failed export as null.
        raise InvalidDocumentFile(path, "it is empty; for no value, write null in it", None)
    if form is not None:
        return ParsedArgument(_read(path, text, form).value, text)
    return ParsedArgument(json_or_text(text), text)


def _read(path: str, text: str, form: SourceFormat | None) -> WorkflowSource:
    try:
        return read_source(text, form)
    except SourceInvalid as error:
        raise InvalidDocumentFile(path, error.message, error.position) from None


def read_bytes(path: str, most: int) -> bytes:
    """Read a file, or standard input for `-`. End the command if it is unreadable or exceeds `most` bytes."""
    if not path:
        raise exits.Stop("@ must be followed by a file name; for a literal @, write @@", exits.USAGE)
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
    """Read and decode a text file, or standard input for `-`. End the command if it is not text."""
    return text_of(path, read_bytes(path, file_bytes_max))


def text_of(path: str, content: bytes) -> str:
    """Decode content that was read from `path`. End the command if it is not UTF-8 text."""
    try:
        return decode_text(content)
    except SourceInvalid as error:
        raise InvalidDocumentFile(path, error.message, None) from None


def take_standard_input() -> None:
    """Claim standard input, and end the command if it is already claimed. A second reader would get no data."""
    meta = click.get_current_context().meta
    if _STDIN_TAKEN_KEY in meta:
        raise exits.Stop(
            "only one argument can be read from standard input; give the others as files", exits.USAGE
        )
    meta[_STDIN_TAKEN_KEY] = True


def _json(text: str) -> Any:
    """Parse JSON as a node does, rejecting NaN and infinite numbers."""
    return json.loads(text, parse_constant=_reject_number, parse_float=_finite)


def _finite(digits: str) -> float:
    number = float(digits)
    return number if math.isfinite(number) else _reject_number(digits)


def _reject_number(text: str) -> NoReturn:
    raise ValueError(f"{text[:40]} is not a valid JSON number, or is out of range")
