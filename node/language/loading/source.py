"""A workflow as people save it, JSON or YAML in any encoding, and the JSON that it means.

`decode_text` takes the bytes of any file that a person gives; `read_source` what a workflow, or an object of inputs, is
written in.
"""

from __future__ import annotations

import codecs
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
    from node.language.loading.yaml_parser import PositionTree, YamlWarning

SourceFormat = Literal["json", "yaml"]

# The longer ones first: the mark of UTF-32 begins with that of UTF-16.
_BYTE_ORDER_MARKS: Final = (
    (codecs.BOM_UTF8, "utf-8"),
    (codecs.BOM_UTF32_LE, "utf-32-le"),
    (codecs.BOM_UTF32_BE, "utf-32-be"),
    (codecs.BOM_UTF16_LE, "utf-16-le"),
    (codecs.BOM_UTF16_BE, "utf-16-be"),
)


class SourceInvalid(ValueError):
    """The text cannot be read. `place` is None where it is about all of it."""

    def __init__(self, message: str, place: TextPosition | None = None) -> None:
        super().__init__(message if place is None else f"line {place.line}, column {place.column}: {message}")
        self.message = message
        self.position = place


@dataclass(frozen=True, slots=True)
class WorkflowSource:
    """What was read. `json` is the workflow as a node takes it, `value` the same parsed."""

    text: str
    json: str
    value: Any
    warnings: tuple[YamlWarning, ...] = ()
    positions: PositionTree | None = None  # of YAML

    def position_of(self, path: str) -> TextPosition | None:
        """Where the value stands to which a path such as `nodes[3].data.op` leads, or the deepest one on the way."""
        if self.positions is None:
            return position_of_path(self.text, path)
        tree, found = self.positions, None
        for part in parse_path(path):
            if part not in tree.children:
                break
            tree = tree.children[part]
            found = tree.position
        return found


def encoding_of(content: bytes) -> tuple[str, int]:
    """The Unicode encoding that the beginning of a text tells, and the length of its byte-order mark."""
    for mark, name in _BYTE_ORDER_MARKS:
        if content.startswith(mark):
            return name, len(mark)
    # What people write begins with a character of ASCII: in UTF-16 one of its two bytes is 0.
    return "utf-16-be" if content[:1] == b"\0" else "utf-16-le" if content[1:2] == b"\0" else "utf-8", 0


def decode_text(content: bytes) -> str:
    """Text as programs of every system save it: UTF-8, UTF-16 or UTF-32, with a byte-order mark or without; lines end
    with \\n. Raises SourceInvalid."""
    encoding, mark_length = encoding_of(content)
    content = content[mark_length:]
    try:
        text = content.decode(encoding)
    except UnicodeDecodeError as error:
        line = content.count(b"\n", 0, error.start) + 1
        raise SourceInvalid(
            f"line {line} is not {encoding.upper()} text (byte 0x{content[error.start]:02x}): save the file as UTF-8"
        ) from None
    return text.replace("\r\n", "\n").replace("\r", "\n")


def read_source(text: str, form: SourceFormat | None = None) -> WorkflowSource:
    """The value of a text. Without a `form`, what begins as JSON does is JSON. Raises SourceInvalid.

    YAML may be JSON as well, as its specification says.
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
                f"not JSON: there is no number {error}", position_at_offset(text, start)
            ) from None
        except ValueError:
            raise SourceInvalid("a number of so many digits cannot be read") from None
        except RecursionError:
            raise SourceInvalid("nested too deeply to be read") from None
    from node.language.loading.yaml_parser import (  # a tenth of the time that a short command takes
        YamlInvalid,
        read_yaml,
    )

    try:
        found = read_yaml(text)
    except YamlInvalid as error:
        raise SourceInvalid(error.message, error.position) from None
    return WorkflowSource(text, found.json, json.loads(found.json), found.warnings, found.positions)


def explain_json_error(error: json.JSONDecodeError, text: str) -> str:
    """Why a text is no JSON, in the words of its parser unless the cause is a usual one."""
    if text.startswith("```", error.pos):
        return "a code fence (```) stands around it"
    if text.startswith(("//", "/*", "#"), error.pos):
        return "JSON has no comments"
    if _TRAILING_COMMA.match(text, error.pos) and text[: error.pos + 1].rstrip(" \t\r\n]}").endswith(","):
        return "nothing follows the comma"
    if text.startswith(("“", "”", "„", "‘", "’", "'"), error.pos):
        return 'JSON has texts in straight double quotes (")'
    return error.msg


_TRAILING_COMMA: Final = re.compile(r",?\s*[\]}]")
"""Where parsers of different versions see a comma that nothing follows: at it, or at the bracket."""


class _NonFiniteNumber(ValueError):
    """NaN, Infinity: Python's parser reads them, and JSON does not have them."""


_CONSTANT: Final = re.compile(r'"(?:[^"\\]|\\.)*"|(-?Infinity|NaN)', re.DOTALL)


def _no_constant(name: str) -> Any:
    raise _NonFiniteNumber(name)
