"""Reads workflow files, in JSON or YAML, and converts them to JSON.

`decode_text` decodes the bytes of any user-supplied file. `read_source` parses the text of a workflow or an inputs
object.
"""

from __future__ import annotations

import json
import re
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final, Literal

from node.language.loading.json_positions import (
    TextPosition,
    parse_path,
    position_at_offset,
    position_of_path,
)

if TYPE_CHECKING:
    from node.language.loading.yaml_parser import PositionTree

SourceFormat = Literal["json", "yaml"]

SAVE_AS_UTF8: Final = "save the file as UTF-8, not as UTF-16 or Windows-1252"
HAS_ZERO_BYTES: Final = "it has zero bytes, so it is UTF-16 or binary data: save the file as UTF-8"
_NUL_CHECK_CHARS: Final = 1024


class SourceInvalid(ValueError):
    """The text cannot be parsed. `position` is None if the error concerns the whole text."""

    def __init__(self, message: str, place: TextPosition | None = None) -> None:
        super().__init__(message if place is None else f"line {place.line}, column {place.column}: {message}")
        self.message = message
        self.position = place


@dataclass(frozen=True, slots=True)
class WorkflowSource:
    """A parsed source file. `json` is the text to send to a node, and `value` is its parsed form."""

    text: str
    json: str
    value: Any
    positions: PositionTree | None = None  # Set only for YAML.

    def position_of(self, path: str) -> TextPosition | None:
        """Return the position of a path such as `nodes[3].data.op`, or of its deepest existing ancestor."""
        if self.positions is None:
            return position_of_path(self.text, path)
        tree, found = self.positions, None
        for part in parse_path(path):
            if part not in tree.children:
                break
            tree = tree.children[part]
            found = tree.position
        return found


def decode_text(content: bytes) -> str:
    """Decode UTF-8 text, and normalize its line endings to LF. Raises `SourceInvalid`."""
    try:
        text = content.decode("utf-8-sig")
    except UnicodeDecodeError as error:
        line = error.object.count(b"\n", 0, error.start) + 1
        raise SourceInvalid(
            f"line {line} is not UTF-8 text (byte 0x{error.object[error.start]:02x}): {SAVE_AS_UTF8}"
        ) from None
    if "\0" in text[:_NUL_CHECK_CHARS]:  # ASCII text in UTF-16 without a byte-order mark is valid UTF-8.
        raise SourceInvalid(HAS_ZERO_BYTES)
    return text.replace("\r\n", "\n").replace("\r", "\n")


def read_source(text: str, form: SourceFormat | None = None) -> WorkflowSource:
    """Parse JSON or YAML text. Raises `SourceInvalid`.

    Without `form`, text that starts with `{` or `[` is read as JSON. YAML input may also be JSON, as the YAML
    specification allows.
    """
    begins_as_json = text.lstrip()[:1] in ("{", "[")
    if form == "json" or begins_as_json:
        try:
            return WorkflowSource(text, text, json.loads(text, parse_constant=_no_constant))
        except json.JSONDecodeError as error:
            if form != "yaml":
                reason = explain_json_error(error, text) if text.strip() else "it is empty"
                raise SourceInvalid(f"not JSON: {reason}", position_at_offset(text, error.pos)) from None
        except _NonFiniteNumber as error:
            start = next(match.start() for match in _CONSTANT.finditer(text) if match[1])
            raise SourceInvalid(
                f"not JSON: {error} is not a valid JSON number", position_at_offset(text, start)
            ) from None
        except ValueError:
            raise SourceInvalid("a number has too many digits") from None
        except RecursionError:
            raise SourceInvalid("nested too deeply to be read") from None
    # Lazy, because this import costs a tenth of a short command's run time.
    from node.language.loading.yaml_parser import YamlInvalid, read_yaml

    try:
        found = read_yaml(text)
    except YamlInvalid as error:
        raise SourceInvalid(error.message, error.position) from None
    return WorkflowSource(text, found.json, json.loads(found.json), found.positions)


def check_yaml_workflow(source: WorkflowSource) -> WorkflowSource:
    """Return a workflow that is being submitted. Raises `SourceInvalid` for a mistake that only its YAML shows.

    It must have `language`: the original engine never read YAML, so the default of version 1 is almost certainly not
    what the author means. A null in a step's data must be written out, because a blank is usually wrong indentation.
    """
    value = source.value
    is_workflow = isinstance(value, dict) and any(key.lower() == "nodes" for key in value)
    if source.positions is None or not is_workflow:
        return source
    if value.get("language") is None:
        raise SourceInvalid(
            "a YAML workflow must state its language version: add the line `language: 2`, "
            "or `language: 1` if it was written for the original engine",
            source.position_of("language") or TextPosition(1, 1),
        )
    steps = source.positions.children.get("nodes")
    for step in steps.children.values() if steps is not None else ():
        data = step.children.get("data")
        for name, tree in data.children.items() if data is not None else ():
            if name != "label" and not str(name).startswith("_"):
                _reject_blanks(name, tree)
    return source


def _reject_blanks(name: str | int, tree: PositionTree) -> None:
    if tree.is_blank:
        what = repr(name[:100]) if isinstance(name, str) else "this list item"
        raise SourceInvalid(
            f"{what} has no value: write one, indent the lines that belong to it, or write null if you mean null. "
            "A value that starts with # needs quotes",
            tree.position,
        )
    for key, child in tree.children.items():
        _reject_blanks(key, child)


def explain_json_error(error: json.JSONDecodeError, text: str) -> str:
    """Return a friendly message for a common JSON mistake, or else the parser's own message."""
    if text.startswith("```", error.pos):
        return "remove the code fence (```) around it"
    if text.startswith(("//", "/*", "#"), error.pos):
        return "JSON does not allow comments"
    if _TRAILING_COMMA.match(text, error.pos) and text[: error.pos + 1].rstrip(" \t\r\n]}").endswith(","):
        return "JSON does not allow a trailing comma"
    if text.startswith(("“", "”", "„", "‘", "’", "'"), error.pos):
        return 'JSON strings must be in straight double quotes (")'
    return error.msg


_TRAILING_COMMA: Final = re.compile(r",?\s*[\]}]")
"""Matches a trailing comma error, which Python versions report either at the comma or at the bracket."""


class _NonFiniteNumber(ValueError):
    """The text contains NaN or Infinity, which Python's parser accepts but JSON does not allow."""


_CONSTANT: Final = re.compile(r'"(?:[^"\\]|\\.)*"|(-?Infinity|NaN)', re.DOTALL)


def _no_constant(name: str) -> Any:
    raise _NonFiniteNumber(name)
