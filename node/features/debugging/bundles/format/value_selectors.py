"""Parses the names that select a bundle's real values: `node.order.total`, `inputs.rows[2]`, `*`. Pure."""

from __future__ import annotations

import json
import re
from collections.abc import Iterable
from typing import Final

from node.errors import RequestInvalid

names_max: Final = 50
"""The most selectors for one bundle."""
name_chars_max: Final = 180
"""The length limit of a selector, chosen so that it fits into an audit log record."""

ALL: Final = "*"
Path = tuple[str | int, ...]
"""A parsed selector: `node` or `inputs`, followed by fields and indexes."""

_QUOTED: Final = r"""(?:"(?:[^"\\]|\\.)*"|'[^']*')"""
_ONE: Final = re.compile(rf"(?:\[{_QUOTED}\]|[^,])+")
_ROOT: Final = re.compile(r"node|inputs")
_PART: Final = re.compile(rf"""\.([^.\[\]\s*"']+)|\[([0-9]{{1,9}})\]|\[({_QUOTED})\]""")
_PLAIN: Final = re.compile(r"[\w-]+")


def parse_selectors(text: str) -> tuple[str, ...]:
    """Split and validate a comma-separated list, dropping duplicates. `*` replaces all others. Raises
    `RequestInvalid`.
    """
    if len(text) > names_max * name_chars_max:
        raise _invalid(f"can have at most {names_max} names of {name_chars_max} characters each (names_max)")
    names = tuple(dict.fromkeys(filter(None, map(str.strip, _ONE.findall(text)))))
    if len(names) > names_max:
        raise _invalid(f"has {len(names)} names, but the maximum is {names_max} (names_max)")
    for name in names:
        if name != ALL:
            parse_selector(name)
    return (ALL,) if ALL in names else names


def parse_selector(name: str) -> Path:
    """Parse one selector into a path. Raises `RequestInvalid`."""
    if len(name) > name_chars_max:
        raise _invalid(f"has a name longer than {name_chars_max} characters (name_chars_max)")
    found = _ROOT.match(name)
    path: list[str | int] = [found[0]] if found else []
    while found is not None and found.end() < len(name):
        if found := _PART.match(name, found.end()):
            try:
                path.append(found[1] or (int(found[2]) if found[2] else _unquoted(found[3])))
            except ValueError:
                found = None
    if found is None:
        raise _invalid(
            f"contains the invalid name {name!r}; use names like node.price, node.rows[2], inputs.total, or *"
        )
    return tuple(path)


def format_selector(path: Iterable[str | int]) -> str:
    """Format a path as a selector."""
    parts = [
        f".{each}" if isinstance(each, str) and _PLAIN.fullmatch(each) else f"[{json.dumps(each)}]"
        for each in path
    ]
    return "".join(parts)[1:]


def _unquoted(text: str) -> str:
    return text[1:-1] if text[0] == "'" else str(json.loads(text))


def _invalid(text: str) -> RequestInvalid:
    return RequestInvalid(text, status=400)
