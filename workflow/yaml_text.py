"""YAML into JSON, by the rules of YAML 1.2's core schema: what a plain word means, it means in JSON.

`no`, `on`, `12:30:00`, `2026-01-01` and `1_000` are texts, `010` is ten, `1e3` a number. Beside the core schema there
is the one thing that people use everywhere: `<<: *defaults` takes over the entries of other mappings. What JSON cannot
say, or what two readers understand in two ways, is refused with its place: a key that is given twice, `.nan`, tags of
one's own, several documents.

Built from the parser's events, without recursion. Aliases share what they stand for, and what they would add to the
JSON is counted before: a few lines cannot become gigabytes.
"""

from __future__ import annotations

import io
import itertools
import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any, Final

import yaml
from msgspec import Raw
from msgspec import json as msgspec_json

from workflow.places import Place

yaml_chars_max: Final = 2 * 1024 * 1024  # seconds of work; more than that is for JSON
json_bytes_max: Final = 10 * 1024 * 1024  # of what it becomes, aliases written out; a node takes no more
depth_max: Final = 100
digits_max: Final = 3000  # Python writes no number that is much longer
warnings_max: Final = 20

# libyaml is 20 times as fast; a build of PyYAML may lack it.
_PARSER: Final = getattr(yaml, "CSafeLoader", yaml.SafeLoader)

_BOOLEANS: Final = {
    "true": True, "True": True, "TRUE": True, "false": False, "False": False, "FALSE": False,
}  # fmt: skip
_NULLS: Final = frozenset(("", "~", "null", "Null", "NULL"))
_NUMBER: Final = re.compile(r"([-+]?)([0-9]*)(?:\.([0-9]*))?(?:[eE]([-+]?[0-9]+))?", re.ASCII)
_BASED: Final = re.compile(r"0o[0-7]+|0x[0-9a-fA-F]+", re.ASCII)
_NOT_FINITE: Final = re.compile(r"[-+]?\.(inf|Inf|INF)|\.(nan|NaN|NAN)", re.ASCII)
_NO_CHARACTER: Final = re.compile("[\x00-\x08\x0b\x0c\x0e-\x1f\x7f-\x84\x86-\x9f\ud800-\udfff\ufffe\uffff]")
_SURROGATE: Final = re.compile("[\ud800-\udfff]")
_TEXT_TAG: Final = "tag:yaml.org,2002:str"
_MERGE: Final = "<<"
_QUOTES: Final = "put it in quotes if it is a text"


class YamlInvalid(ValueError):
    """The text is no YAML, or says what JSON cannot say."""

    def __init__(self, message: str, place: Place) -> None:
        super().__init__(message)
        self.message = message
        self.place = place


@dataclass(slots=True)
class Spot:
    """Where a value stands, and the values in it."""

    place: Place
    inside: dict[str | int, Spot] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class YamlWarning:
    """What may mean something else to the one who wrote it."""

    path: str
    message: str
    place: Place


@dataclass(frozen=True, slots=True)
class YamlText:
    """What a text says."""

    json: str
    spot: Spot
    warnings: tuple[YamlWarning, ...]


def read_yaml(text: str) -> YamlText:
    """The JSON that one document of YAML means. Raises YamlInvalid for the first thing that is wrong."""
    odd = _NO_CHARACTER.search(text)
    if odd is not None:
        line_start = text.rfind("\n", 0, odd.start()) + 1
        place = Place(text.count("\n", 0, odd.start()) + 1, odd.start() - line_start + 1)
        raise YamlInvalid(f"YAML has no character U+{ord(odd[0]):04X}", place)
    if len(text) > yaml_chars_max:
        raise YamlInvalid(
            f"more than {yaml_chars_max} characters of YAML; write so much as JSON", Place(1, 1)
        )
    reader = _Reader(text)
    for event in _events(text):
        reader.take(event)
    root = reader.root or _Node(None, Spot(Place(1, 1)), 0, 0)
    return YamlText(msgspec_json.encode(root.value).decode(), root.spot, tuple(reader.warnings))


def _events(text: str) -> Iterator[yaml.Event]:
    try:
        yield from yaml.parse(text, Loader=_PARSER)
    except yaml.MarkedYAMLError as error:
        mark = error.problem_mark or error.context_mark
        place = Place(1, 1) if mark is None else Place(mark.line + 1, mark.column + 1)
        raise YamlInvalid(_explained(error, text, place), place) from None


@dataclass(frozen=True, slots=True)
class _Node:
    """A value that is complete."""

    value: Any
    spot: Spot
    size: int  # of its JSON, about
    depth: int


@dataclass(slots=True)
class _Open:
    """A mapping or a sequence whose end has not come."""

    value: dict[str, Any] | list[Any]
    spot: Spot
    anchor: str | None
    size_before: int
    depth: int = 0
    key: str | None = None  # whose value comes next
    is_merge: bool = False
    key_lines: dict[str, int] = field(default_factory=dict)
    merged: list[_Node] = field(default_factory=list)


class _Reader:
    """Owner of everything that is open while the events of one document come in."""

    def __init__(self, text: str) -> None:
        self.root: _Node | None = None
        self.warnings: list[YamlWarning] = []
        self._text = text
        self._open: list[_Open] = []
        self._anchors: dict[str, _Node | None] = {}  # None: its end has not come
        self._size = 0

    def take(self, event: yaml.Event) -> None:
        """The next event."""
        mark = event.start_mark
        assert mark is not None
        place = Place(mark.line + 1, mark.column + 1)
        match event:
            case yaml.ScalarEvent():
                self._scalar(event, place)
            case yaml.CollectionStartEvent():
                self._begin(event, place, mark.index)
            case yaml.CollectionEndEvent():
                self._end()
            case yaml.AliasEvent():
                self._alias(event.anchor or "", place)
            case yaml.DocumentStartEvent() if self.root is not None:
                raise YamlInvalid("a second document begins here, and a file has one", place)

    # --- single values --------------------------------------------------------------------------------------

    def _scalar(self, event: yaml.ScalarEvent, place: Place) -> None:
        text: str = event.value
        is_plain = not event.style and event.tag is None
        if _SURROGATE.search(text):
            raise YamlInvalid("half of a surrogate pair is no character", place)
        self._grow(len(text) + 4, place)
        if self._wants_key():
            self._key(text, place, is_plain=is_plain)
            return
        if event.tag not in (None, "!", _TEXT_TAG):
            raise YamlInvalid(f"{_shown(event.tag)} is a tag, and only !!str is read: {_QUOTES}", place)
        value = self._resolved(text, place) if is_plain else text
        node = _Node(value, Spot(place), len(text) + 4, 0)
        if event.anchor is not None:
            self._anchors[event.anchor] = node
        self._add(node, place)

    def _resolved(self, text: str, place: Place) -> Any:
        """A plain word by the core schema; a number as its JSON text."""
        if text in _NULLS:
            return None
        if text in _BOOLEANS:
            return _BOOLEANS[text]
        if text[0] not in "0123456789+-.":
            return text
        if _NOT_FINITE.fullmatch(text):
            raise YamlInvalid(f"JSON has no number {text}: {_QUOTES}", place)
        is_based = _BASED.fullmatch(text) is not None
        found = _NUMBER.fullmatch(text)
        if not is_based and (found is None or not (found[2] or found[3])):
            return text
        if len(text) > digits_max:
            raise YamlInvalid(f"a number has {digits_max} digits at most: {_QUOTES}", place)
        if found is None:
            return Raw(str(int(text, 0)).encode())
        sign, whole, fraction, exponent = found.groups()
        number = whole.lstrip("0") or "0"
        if number != whole and whole and fraction is None and exponent is None:
            self._warn(f"{text} is read as the number {number}; to keep its zeros, {_QUOTES}", place)
        number = f"-{number}" if sign == "-" else number
        number += f".{fraction}" if fraction else ""
        return Raw((number if exponent is None else f"{number}e{exponent}").encode())

    # --- mappings and sequences -----------------------------------------------------------------------------

    def _begin(self, event: yaml.CollectionStartEvent, place: Place, index: int) -> None:
        is_mapping = isinstance(event, yaml.MappingStartEvent)
        if self._wants_key():
            is_template = is_mapping and self._text[index - 1 : index + 1] == "{{"
            raise YamlInvalid(_TEMPLATE if is_template else "a key must be a text", place)
        if event.tag not in (None, "!"):
            raise YamlInvalid(f"{_shown(event.tag)} is a tag, and only !!str is read", place)
        if event.anchor is not None:
            self._anchors[event.anchor] = None
        self._open.append(_Open({} if is_mapping else [], Spot(place), event.anchor, self._size))
        self._check_depth(len(self._open), place)
        self._grow(2, place)

    def _end(self) -> None:
        ended = self._open.pop()
        if isinstance(ended.value, dict):
            for source in ended.merged:
                for key, value in source.value.items():
                    if key not in ended.value:
                        ended.value[key] = value
                        ended.spot.inside[key] = source.spot.inside[key]
        node = _Node(ended.value, ended.spot, self._size - ended.size_before, ended.depth + 1)
        if ended.anchor is not None:
            self._anchors[ended.anchor] = node
        self._add(node, ended.spot.place)

    def _alias(self, name: str, place: Place) -> None:
        if self._wants_key():
            raise YamlInvalid("a key must be a text, and no alias", place)
        if name not in self._anchors:
            raise YamlInvalid(f"*{name} stands for what &{name} names, and nothing does: {_QUOTES}", place)
        node = self._anchors[name]
        if node is None:
            raise YamlInvalid(f"*{name} stands inside of what &{name} names: it would have no end", place)
        self._grow(node.size, place)
        self._check_depth(len(self._open) + node.depth, place)
        self._add(node, place)

    def _wants_key(self) -> bool:
        return bool(self._open) and isinstance(self._open[-1].value, dict) and self._open[-1].key is None

    def _key(self, text: str, place: Place, *, is_plain: bool) -> None:
        mapping = self._open[-1]
        if is_plain and not text:
            raise YamlInvalid("a key is missing before the colon", place)
        if text in mapping.key_lines:
            lines = f"in lines {mapping.key_lines[text]} and {place.line}"
            raise YamlInvalid(f"{text[:100]!r} is given twice in one mapping, {lines}", place)
        mapping.key_lines[text] = place.line
        mapping.key = text
        mapping.is_merge = is_plain and text == _MERGE

    def _add(self, node: _Node, place: Place) -> None:
        """Where it belongs: a complete value ends an entry or an item."""
        if not self._open:
            self.root = node
            return
        parent = self._open[-1]
        parent.depth = max(parent.depth, node.depth)
        if isinstance(parent.value, list):
            parent.spot.inside[len(parent.value)] = node.spot
            parent.value.append(node.value)
            return
        key, parent.key = parent.key or "", None
        if parent.is_merge:
            parent.merged = _mappings_in(node, place)
            return
        parent.value[key] = node.value
        parent.spot.inside[key] = node.spot

    # --- limits, and what is told ---------------------------------------------------------------------------

    def _grow(self, size: int, place: Place) -> None:
        self._size += size
        if self._size > json_bytes_max:
            raise YamlInvalid(f"more than {json_bytes_max} bytes of JSON, aliases written out", place)

    @staticmethod
    def _check_depth(depth: int, place: Place) -> None:
        if depth > depth_max:
            raise YamlInvalid(f"nested more than {depth_max} levels deep", place)

    def _warn(self, message: str, place: Place) -> None:
        if len(self.warnings) < warnings_max:
            self.warnings.append(YamlWarning(self._path(), message, place))

    def _path(self) -> str:
        """Of the value that comes next: `nodes[3].data.op`."""
        parts = [
            f"[{len(level.value)}]" if isinstance(level.value, list) else f".{level.key}"
            for level in self._open
        ]
        return "".join(parts).removeprefix(".")


def _shown(tag: str | None) -> str:
    return (tag or "").replace("tag:yaml.org,2002:", "!!")


def _mappings_in(node: _Node, place: Place) -> list[_Node]:
    """What `<<` takes over: a mapping, or several in the order of their weight."""
    if isinstance(node.value, dict):
        return [node]
    items = node.value if isinstance(node.value, list) else [None]
    if not all(isinstance(item, dict) for item in items):
        raise YamlInvalid(f"{_MERGE} takes over the entries of a mapping, and this is none", place)
    return [_Node(item, node.spot.inside[index], 0, 0) for index, item in enumerate(items)]


_TEMPLATE: Final = 'a text that begins with {{ looks like a mapping: put it in quotes, "{{ … }}"'
_BEGINS_WITH_TEMPLATE: Final = re.compile(r"\s*(?:- +)*(?:[^\s:]+: +)?\{\{")


def _explained(error: yaml.MarkedYAMLError, text: str, place: Place) -> str:
    """What is wrong, for people who do not know the parser's words."""
    before, line = ["", *itertools.islice(io.StringIO(text), max(0, place.line - 2), place.line)][-2:]
    character = line[place.column - 1 : place.column]
    problem, context = str(error.problem or ""), str(error.context or "")
    if character == "\t" or "tab character" in problem:
        return "a tab: lines are indented by spaces in YAML"
    if "\xa0" in before + line:
        return "a no-break space (U+00A0) stands here or in the line above where a space should"
    if _BEGINS_WITH_TEMPLATE.match(line):
        return _TEMPLATE
    if "block scalar" in context:
        return f"> and | begin a text that stands in the lines below: {_QUOTES}"
    if "quoted scalar" in context and "end of stream" in problem and error.context_mark is not None:
        return f"the quote that opens in line {error.context_mark.line + 1} is not closed"
    if "cannot start any token" in problem:
        return f"a text cannot begin with {character}: put it in quotes"
    if problem.startswith("mapping values are not allowed"):
        return (
            "a colon that is no part of a mapping: is the line indented as its neighbours, with a space after each "
            "colon? A text with a colon and a space in it needs quotes"
        )
    found = f"{context}, {problem}" if context else problem
    return f"{found}: is the line indented as its neighbours? A text with special characters needs quotes"
