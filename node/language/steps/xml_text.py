"""Extracts the name and direct text of an XML root element, which is all that the original engine reads.

The prolog (declaration, comments, DOCTYPE) is skipped and never reaches the parser, so no entity is ever declared,
expanded or fetched. Expat reads only the root element, and is stopped at its end tag.
"""

from __future__ import annotations

import re
from xml.parsers import expat

_UNKNOWN_TYPE_MESSAGE = (
    "unknown type map[string]interface {}"  # the original engine's error for any malformed element
)
_BEFORE_ROOT = re.compile(r"<\?(?P<pi>.*?)\?>|<!--(?P<comment>.*?)-->|<!(?P<directive>)|<", re.DOTALL)
_DIRECTIVE_PART = re.compile(r"""<!--.*?-->|"[^"]*"|'[^']*'|[<>]""", re.DOTALL)
# These are negated classes, because one that lists all non-ASCII characters takes 7 ms to compile at startup.
_NAME_START_CHAR = r"[^\x00-9;-@\[-^`{-\x7f]"  # A-Z a-z _ : and everything beyond ASCII
_NAME_CHAR = r"[^\x00-,/;-@\[-^`{-\x7f]"  # also 0-9 . -
_NAME = re.compile(rf"{_NAME_CHAR}*")
_VALID_NAME = re.compile(rf"{_NAME_START_CHAR}{_NAME_CHAR}*")
_BLANK = re.compile(r"[ \r\n\t]*")
_ENTITY = re.compile(rf"&(?:#[0-9]*|#x[0-9A-Fa-f]*|{_NAME_CHAR}*);?")
_KNOWN_ENTITY = re.compile(r"&(?:#[0-9]+|#x[0-9A-Fa-f]+|lt|gt|amp|apos|quot);")
_ILLEGAL_CHARACTER = re.compile("[\x00-\x08\x0b\x0c\x0e-\x1f\ufffe\uffff]")
_ENCODING = re.compile(r"""\bencoding\s*=\s*["']([^"']*)["']""")
_VERSION = re.compile(r"""\bversion\s*=\s*["']([^"']*)["']""")


class XmlError(ValueError):
    """The text has no valid root element. The message matches the original engine's where possible."""


class _RootEnded(Exception):
    pass


def root_element(text: str) -> tuple[str, str]:
    """Return the root element's local name and direct character data. Anything after it is ignored."""
    start = _root_start(text)
    fault = _start_tag_fault(text, start + 1)
    if fault is not None:
        raise XmlError(f"XML syntax error on line {text.count(chr(10), 0, fault[0]) + 1}: {fault[1]}")
    names: list[str] = []
    own_text: list[str] = []
    depth = 0

    def on_start(name: str, attributes: dict[str, str]) -> None:
        nonlocal depth
        depth += 1
        if depth == 1:
            names.append(name)

    def on_end(name: str) -> None:
        nonlocal depth
        depth -= 1
        if depth == 0:
            raise _RootEnded

    def on_text(data: str) -> None:
        if depth == 1:
            own_text.append(data)

    parser = expat.ParserCreate("utf-8")
    parser.StartElementHandler = on_start
    parser.EndElementHandler = on_end
    parser.CharacterDataHandler = on_text
    try:
        parser.Parse(text[start:].encode("utf-8", "replace"), True)
    except _RootEnded:
        return _local_name(names[0]), "".join(own_text)
    except expat.ExpatError as error:
        if names:
            raise XmlError(_UNKNOWN_TYPE_MESSAGE) from None
        line = text.count("\n", 0, start) + error.lineno
        raise XmlError(f"XML syntax error on line {line}: {expat.ErrorString(error.code)}") from None
    raise XmlError(_UNKNOWN_TYPE_MESSAGE)


def _start_tag_fault(text: str, position: int) -> tuple[int, str] | None:
    """Return the original engine's (position, error) for the start tag after `<`, or None if it is valid."""

    def name(missing: str) -> tuple[int, str] | None:
        nonlocal position
        found = _NAME.match(text, position)
        assert found is not None
        position = found.end()
        if position == len(text):
            return position, "unexpected EOF"
        if found[0] and not _VALID_NAME.fullmatch(found[0]):
            return position, f"invalid XML name: {found[0]}"
        return None if found[0] and found[0].count(":") < 2 else (position, missing)

    def skip_blank() -> str:
        nonlocal position
        found = _BLANK.match(text, position)
        assert found is not None
        position = found.end()
        return text[position : position + 1]

    if text.startswith("/", position):
        position += 1
        closed = position
        fault = name("expected element name after </")
        return fault or (position, f"unexpected end element </{_local_name(text[closed:position])}>")
    fault = name("expected element name after <")
    while fault is None:
        char = skip_blank()
        if char == ">":
            return None
        if char == "/":
            after = text[position + 1 : position + 2]
            return {">": None, "": (position, "unexpected EOF")}.get(
                after, (position, "expected /> in element")
            )
        fault = name("expected attribute name in element")
        if fault is None and skip_blank() != "=":
            at_end = position == len(text)
            return position, "unexpected EOF" if at_end else "attribute name without = in element"
        if fault is None:
            position += 1
            quote = skip_blank()
            if quote not in ("'", '"'):
                return position, "unquoted or missing attribute value in element"
            if not quote:
                return position, "unexpected EOF"
            end = text.find(quote, position + 1)
            fault = _value_fault(text, position + 1, len(text) if end < 0 else end)
            position = end + 1
    return fault


def _value_fault(text: str, start: int, end: int) -> tuple[int, str] | None:
    """Return the original engine's (position, error) for an attribute value, or None if it is valid."""
    for found in re.finditer("[<&]", text[start:end]):
        at = start + found.start()
        if found[0] == "<":
            return at, "unescaped < inside quoted string"
        entity = _ENTITY.match(text, at)
        assert entity is not None
        if entity.end() == len(text) and not entity[0].endswith(";"):
            return len(text), "unexpected EOF"
        if not _KNOWN_ENTITY.fullmatch(entity[0]):
            unended = "" if entity[0].endswith(";") else " (no semicolon)"
            return entity.end(), f"invalid character entity {entity[0]}{unended}"
    wrong = _ILLEGAL_CHARACTER.search(text, start, end)
    if wrong is not None:
        return end, f"illegal character code U+{ord(wrong[0]):04X}"
    return (end, "unexpected EOF") if end == len(text) else None


def _root_start(text: str) -> int:
    position = 0
    while True:
        match = _BEFORE_ROOT.search(text, position)
        if match is None:
            raise XmlError("EOF")
        if match["directive"] is not None:
            position = _directive_end(text, match.end())
        elif match["pi"] is not None:
            _check_declaration(match["pi"])
            position = match.end()
        elif match["comment"] is not None:
            position = match.end()
        elif text.startswith(("<?", "<!"), match.start()):
            raise XmlError(f"XML syntax error on line {text.count(chr(10)) + 1}: unexpected EOF")
        else:
            return match.start()


def _directive_end(text: str, position: int) -> int:
    """Return the position after a `<!DOCTYPE …>` directive, including its nested markup."""
    depth = 1
    while depth:
        match = _DIRECTIVE_PART.search(text, position)
        if match is None:
            raise XmlError(f"XML syntax error on line {text.count(chr(10)) + 1}: unexpected EOF")
        position = match.end()
        depth += {"<": 1, ">": -1}.get(match[0], 0)
    return position


def _check_declaration(instruction: str) -> None:
    if instruction.split(None, 1)[:1] != ["xml"]:
        return
    version = _VERSION.search(instruction)
    if version is not None and version[1] not in ("", "1.0"):
        raise XmlError(f'xml: unsupported version "{version[1]}"; only version 1.0 is supported')
    encoding = _ENCODING.search(instruction)
    if encoding is not None and encoding[1].lower() not in ("", "utf-8"):
        raise XmlError(f'xml: encoding "{encoding[1]}" declared but Decoder.CharsetReader is nil')


def _local_name(name: str) -> str:
    space, colon, local = name.partition(":")
    return local if colon and space and local else name
