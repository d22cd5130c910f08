"""Parses the summary and the parameters of Google, NumPy and Sphinx docstrings."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import Final

docstring_chars_max: Final = 50_000  # the rest is not read
text_chars_max: Final = 400  # for a summary or a parameter description

_PARAMETERS: Final = frozenset(
    {"args", "arguments", "parameters", "params", "keyword args", "keyword arguments", "other parameters"}
    | {"attributes", "fields"}
)
_RETURNS: Final = frozenset({"returns", "return"})
_HEADINGS: Final = _PARAMETERS | _RETURNS | {"raises", "yields", "example", "examples", "note", "notes"}

_SPHINX: Final = re.compile(r":(\w+)(?: +([^:]*))?:(?!`|\w+:`)(.*)")
_GOOGLE: Final = re.compile(r"(?:[-*] +)?[`*\\]*(\w+)[`*]* *(?:\((.*?)\))? *(?::| --? )(.*)")
_NUMPY: Final = re.compile(r"([\w*\\, ]+)(?::(.*))?$")
_ROLE: Final = re.compile(r":(?:\w{1,20}:){1,2}`[~.!]?([^`<]{1,200})(?:<[^`]{0,200})?`")


@dataclass
class Docstring:
    """A parsed docstring. `texts` and `types` map parameter names to descriptions and unparsed types."""

    summary: str = ""
    returns: str = ""
    texts: dict[str, str] = field(default_factory=dict)
    types: dict[str, str] = field(default_factory=dict)


def read_docstring(text: str) -> Docstring:
    """Parse a docstring as `inspect.getdoc` returns it. Text in an unknown style is ignored."""
    lines = text[:docstring_chars_max].expandtabs().splitlines()
    found = Docstring(summary=_summary(lines))
    for head, rest in _blocks(lines):
        _read_sphinx(found, head, rest)
    for at in range(len(lines)):
        heading, is_numpy = _heading(lines, at)
        if heading not in _PARAMETERS | _RETURNS:
            continue
        body = _section(lines, at, is_numpy=is_numpy)
        if heading in _RETURNS:
            described = [line for _, rest in _blocks(body) for line in rest] if is_numpy else []
            found.returns = shortened(" ".join(described or body))
            continue
        for head, rest in _blocks(body):
            (_read_numpy if is_numpy else _read_google)(found, head, rest)
    return found


def shortened(text: str) -> str:
    """Return the text as one line without reStructuredText markup. Long text is cut after a sentence."""
    text = " ".join(text[: 10 * text_chars_max].split()).encode("utf-8", "replace").decode()
    text = _ROLE.sub(lambda role: f"`{role[1].strip()}`", text).replace("``", "`")
    if len(text) <= text_chars_max:
        return text
    end = text.rfind(". ", 0, text_chars_max)
    return text[: end + 1] if end > 0 else text[: text_chars_max - 1] + "…"


def _summary(lines: Sequence[str]) -> str:
    taken = []
    for at, line in enumerate(lines):
        if not line.strip() or _heading(lines, at)[0] or _SPHINX.match(line.strip()):
            break
        taken.append(line)
    return shortened(" ".join(taken))


def _heading(lines: Sequence[str], at: int) -> tuple[str, bool]:
    """Return the lowercase heading on this line, or an empty string, and whether it is underlined."""
    line = lines[at].strip().lower()
    below = lines[at + 1].strip() if at + 1 < len(lines) else ""
    if line and len(below) >= 3 and not below.strip("-="):
        return line.removesuffix(":"), True
    return (line[:-1] if line.endswith(":") and line[:-1] in _HEADINGS else ""), False


def _section(lines: Sequence[str], heading: int, *, is_numpy: bool) -> list[str]:
    body: list[str] = []
    for at in range(heading + 1 + is_numpy, len(lines)):
        if not lines[at].strip():
            continue
        is_outside = not is_numpy and body and _indent(lines[at]) < _indent(body[0])
        if is_outside or (_heading(lines, at)[0] and _indent(lines[at]) <= _indent(lines[heading])):
            break
        body.append(lines[at])
    return body


def _indent(line: str) -> int:
    return len(line) - len(line.lstrip())


def _blocks(lines: Sequence[str]) -> Iterator[tuple[str, list[str]]]:
    """Yield each line with the more deeply indented lines below it. A Sphinx field always starts a block."""
    head: str | None = None
    rest: list[str] = []
    for line in filter(str.strip, lines):
        if head is not None and _indent(line) > _indent(head) and not _SPHINX.match(line.strip()):
            rest.append(line.strip())
            continue
        if head is not None:
            yield head.strip(), rest
        head, rest = line, []
    if head is not None:
        yield head.strip(), rest


def _read_sphinx(found: Docstring, head: str, rest: Sequence[str]) -> None:
    match = _SPHINX.match(head)
    if match is None:
        return
    kind, _, name = (match[2] or "").strip().rpartition(" ")
    text = shortened(" ".join([match[3], *rest]))
    if match[1] in _RETURNS:
        found.returns = text
    elif match[1] == "type":
        found.types[name] = text
    elif match[1] in ("param", "parameter", "arg", "argument", "key", "keyword", "ivar", "var"):
        found.texts[name] = text
        if kind:
            found.types[name] = kind


def _read_google(found: Docstring, head: str, rest: Sequence[str]) -> None:
    match = _GOOGLE.match(head)
    if match is not None:
        found.texts.setdefault(match[1], shortened(" ".join([match[3], *rest])))
        if match[2]:
            found.types.setdefault(match[1], match[2])


def _read_numpy(found: Docstring, head: str, rest: Sequence[str]) -> None:
    match = _NUMPY.match(head)
    if match is None:
        return
    for name in re.findall(r"\w+", match[1]):
        found.texts.setdefault(name, shortened(" ".join(rest)))
        if match[2]:
            found.types.setdefault(name, match[2].strip())
