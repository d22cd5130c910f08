"""Converts between XML and values.

An element becomes its text, or an object. The object has attributes as `@name`, children by name (an array if they
repeat), and any text as `#text`. Namespaces are dropped. All values at the same path get the same type, like a table
column (`columns.py`). A document that declares entities is rejected, so none is ever expanded or fetched.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import Any, Final
from xml.parsers import expat
lazy from xml.sax.saxutils import escape, quoteattr

from node.language import codec
from node.language.v2.expressions.operators import json_text, kind_name, scalar_text
from node.language.v2.formats.cells import InvalidCell, ResultTooLarge
from node.language.v2.formats.columns import InferredColumn
from node.language.v2.formats.typed_columns import OTHER_COLUMNS, convert_column
from node.language.values import Value

depth_max: Final = 100
ARRAY: Final = "array"
"""An extra value for `types` that makes an element an array even if it occurs only once."""

_TEXT: Final = "#text"
_NAME: Final = re.compile(r"[^\W\d][\w.\-]*")
_INVALID_CHARACTER: Final = re.compile("[\x00-\x08\x0b\x0c\x0e-\x1f\ud800-\udfff\ufffe\uffff]")

_Fields = dict[str, list[Any]]
"""The content of an element during parsing. Each name maps to a list of strings or nested dicts."""


class InvalidXml(ValueError):
    """The text is not valid XML, or the value cannot be written as XML."""


# --- reading --------------------------------------------------------------------------------------------------


def read_xml(text: str, types: Mapping[str, str]) -> dict[str, Value]:
    """Parse XML into an object whose only key is the root element. Raises `InvalidXml` with the line."""
    root: _Fields = {}
    levels: list[tuple[str, _Fields, list[str]]] = [("", root, [])]
    attribute_chars = 0

    def on_start(name: str, attributes: dict[str, str]) -> None:
        nonlocal attribute_chars
        if len(levels) > depth_max:
            raise InvalidXml(f"nested more than {depth_max} levels deep")
        fields: _Fields = {}
        for key, value in attributes.items():
            if key != "xmlns" and not key.startswith("xmlns:"):
                fields[f"@{_local(key)}"] = [value]
                attribute_chars += len(value)
        if attribute_chars > codec.size_max:  # A DTD can give every element a long default attribute.
            raise ResultTooLarge
        levels.append((_local(name), fields, []))

    def on_end(_name: str) -> None:
        name, fields, texts = levels.pop()
        content = "".join(texts).strip()
        if fields and content:
            fields[_TEXT] = [content]
        levels[-1][1].setdefault(name, []).append(fields or content)

    def on_entity(*_declared: object) -> None:
        raise InvalidXml("it declares entities, which are not read")

    parser = expat.ParserCreate("utf-8")
    parser.StartElementHandler, parser.EndElementHandler = on_start, on_end
    parser.CharacterDataHandler = lambda data: levels[-1][2].append(data)
    parser.EntityDeclHandler = on_entity
    try:
        parser.Parse(text.strip().encode("utf-8", "replace"), True)
    except expat.ExpatError as error:
        line = error.lineno + text.count("\n", 0, len(text) - len(text.lstrip()))
        reason = expat.ErrorString(error.code)
        raise InvalidXml(f"line {line}, column {error.offset + 1}: {reason}") from None
    return _ValueBuilder(types).build(root)


def _local(name: str) -> str:
    return name.rpartition(":")[2]


class _ValueBuilder:
    """Converts parsed elements to values, and gives all texts at the same path one type."""

    def __init__(self, types: Mapping[str, str]) -> None:
        self._types = types
        self._leaves: dict[tuple[str, ...], list[tuple[Any, Any]]] = {}

    def build(self, root: _Fields) -> dict[str, Value]:
        values = self._object(root, ())
        for path, places in self._leaves.items():
            texts = [container[key] for container, key in places]
            for (container, key), value in zip(places, self._typed(path[-1], texts), strict=True):
                container[key] = value
        return values

    def _type_of(self, name: str) -> str | None:
        return self._types.get(name) or self._types.get(OTHER_COLUMNS)

    def _typed(self, name: str, texts: list[str]) -> Iterator[Value]:
        kind = self._type_of(name)
        if kind is None or kind == ARRAY:
            column = InferredColumn()
            return iter(column.finish(name, list(column.values(texts))))
        try:
            return iter(convert_column(kind, texts))
        except InvalidCell as wrong:
            raise InvalidXml(f"{name}: {wrong.cell[:60]!r} {wrong.reason}") from None

    def _object(self, fields: _Fields, path: tuple[str, ...]) -> dict[str, Value]:
        made: dict[str, Value] = {}
        for name, items in fields.items():
            inner = (*path, name)
            values = [self._object(item, inner) if type(item) is dict else item for item in items]
            is_array = len(values) > 1 or self._type_of(name) == ARRAY
            container: Any = values if is_array else made
            made[name] = values if is_array else values[0]
            for index, value in enumerate(values):
                if type(value) is str:
                    self._leaves.setdefault(inner, []).append((container, index if is_array else name))
        return made


# --- writing --------------------------------------------------------------------------------------------------


def write_xml(value: Value) -> str:
    """Write an object with one key, the root element, as an XML document. Raises `InvalidXml`."""
    if type(value) is not dict or len(value) != 1 or isinstance(next(iter(value.values())), list):
        many = f"an object with {len(value)} keys" if type(value) is dict else kind_name(value)
        wanted = 'an object with one key whose value is not an array, as in {"orders": …}'
        raise InvalidXml(f"XML has one root element: give {wanted}; got {many}")
    ((name, content),) = value.items()
    return '<?xml version="1.0" encoding="UTF-8"?>\n' + "".join(_element(name, content, "\n")) + "\n"


def _element(name: str, value: Value, line: str) -> Iterator[str]:
    if len(line) > 2 * depth_max:
        raise InvalidXml(f"nested more than {depth_max} levels deep")
    if not _NAME.fullmatch(name):
        raise InvalidXml(
            f"{name[:60]!r} is not a valid element name: use a letter followed by letters, digits, . - or _"
        )
    if type(value) is not dict:
        yield f"<{name}>{escape(_text(value))}</{name}>"
        return
    attributes, inner = "", line + "  "
    for key, item in value.items():
        if key.startswith("@"):
            if not _NAME.fullmatch(key[1:]):
                raise InvalidXml(f"{key[:60]!r} is not a valid attribute name")
            attributes += f" {key[1:]}={quoteattr(_text(item))}"
    yield f"<{name}{attributes}>"
    own_text = value.get(_TEXT)
    yield escape(_text(own_text)) if own_text is not None else ""
    children = [(key, item) for key, item in value.items() if not key.startswith("@") and key != _TEXT]
    for key, item in children:
        for one in item if isinstance(item, list) else (item,):
            yield inner if own_text is None else ""
            yield from _element(key, one, inner)
    yield f"{line if children and own_text is None else ''}</{name}>"


def _text(value: Value) -> str:
    text = "" if value is None else scalar_text(value)
    text = json_text(value) if text is None else text
    if (invalid := _INVALID_CHARACTER.search(text)) is not None:
        raise InvalidXml(f"XML does not allow the character U+{ord(invalid[0]):04X}")
    return text
