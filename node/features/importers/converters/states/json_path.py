"""Converts JSONPath to native expressions and jq.

Names, indexes and slices become native expressions. Wildcards, index lists and filters become a jq program, and filters
compare as in RFC 9535. Recursive descent, scripts, functions and regular expressions are not supported, because
JSONPath implementations disagree on them.
"""

from __future__ import annotations

import json
import re
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from node.features.importers.converters.states.chain import (
    ForeignCode,
    StepChain,
    TemplatedExpression,
    as_array,
    literal,
    member,
)
from node.features.importers.converters.states.fields import UnsupportedStatesSyntaxError

PATH_CHARS_MAX: Final = 2000
PARTS_MAX: Final = 24

_TEXT: Final = r"""'(?:[^'\\]|\\['\\])*'|"(?:[^"\\]|\\["\\])*\""""
_INDEX: Final = r"-?[0-9]{1,9}"
_ROOT: Final = re.compile(r"\$(\$|[^\W\d]\w*)?")
_PART: Final = re.compile(
    rf"""\.(?P<name>(?:[^.\[\]()*\\?@,:'"]|\\.)+)
    | \.?\[\s*(?: (?P<text>{_TEXT}) | (?P<place>{_INDEX}) | (?P<slice>(?:{_INDEX})?\s*:\s*(?:{_INDEX})?)
        | (?P<places>{_INDEX}(?:\s*,\s*{_INDEX})+) | \* | \?\((?P<filter>(?:{_TEXT}|[^'"\]])*)\) )\s*\]
    | \.\*""",
    re.VERBOSE,
)
_TEST: Final = re.compile(
    rf"""\s*@(?P<names>(?:\.[\w-]+)*)\s*
    (?: (?P<sign>==|!=|<=|>=|<|>)\s*
        (?: (?P<text>{_TEXT}) | (?P<json>-?(?:0|[1-9][0-9]{{0,14}})(?:\.[0-9]{{1,15}})?|true|false|null)\b
          | (?P<word>[^\W\d]\w*) ) )?
    \s*(?P<joint>&&|\|\||$)""",
    re.VERBOSE,
)


@dataclass(frozen=True, slots=True)
class MultiSelector:
    """A path segment that selects any number of values.

    `program` is its jq equivalent. For a slice, `bounds` holds the arguments of the native `slice` function.
    """

    program: str
    bounds: str = ""


JsonPathSegment = str | int | MultiSelector


@dataclass(frozen=True, slots=True)
class JsonPath:
    """A parsed path. `root` is "" for the data, "$" for the context object, or the name of a variable."""

    root: str
    parts: tuple[JsonPathSegment, ...]

    @property
    def is_reference(self) -> bool:
        """Whether the path selects a single value."""
        return not any(isinstance(part, MultiSelector) for part in self.parts)


def parse(text: str) -> JsonPath:
    """Parse a path. Raises `UnsupportedStatesSyntaxError`."""
    unknown = UnsupportedStatesSyntaxError(
        f"The path {text[:80]!r} uses a form that has no exact equivalent."
    )
    root = _ROOT.match(text)
    if root is None or len(text) > PATH_CHARS_MAX:
        raise unknown
    parts: list[JsonPathSegment] = []
    at = root.end()
    while at < len(text):
        found = _PART.match(text, at)
        part = _part(found) if found else None
        if found is None or part is None or len(parts) >= PARTS_MAX:
            raise unknown
        parts.append(part)
        at = found.end()
    return JsonPath(root[1] or "", tuple(parts))


def select_expression(chain: StepChain, base: str, parts: Sequence[JsonPathSegment]) -> str:
    """Return the expression that selects `parts`. It fails if one before the first `MultiSelector` is missing."""
    for at, part in enumerate(parts):
        if isinstance(part, str):
            base = member(base, part)
        elif isinstance(part, int):
            base = f"{as_array(base)}[{part}]"
        elif part.bounds and at == len(parts) - 1:
            return f"slice({as_array(base)}, {part.bounds})"
        else:
            program = "[" + " | ".join(map(_to_jq, parts[at:])) + "]"
            data = {"program": ForeignCode(program), "input": TemplatedExpression(base)}
            return "node." + chain.add("path", "jq.run", data)
    return base


def is_present(chain: StepChain, base: str, parts: Sequence[JsonPathSegment]) -> str:
    """Return a condition that tests whether a reference path exists. The condition never fails."""
    tests = []
    for part in parts:
        if isinstance(part, int):
            tests.append(f'type({base}) == "array" and length({base}) >= {part + 1 if part >= 0 else -part}')
        else:
            tests.append(f'type({base}) == "object" and {literal(part)} in {base}')
        base = select_expression(chain, base, [part])
    return "(" + " and ".join(tests) + ")" if tests else "true"


def insert_expression(chain: StepChain, base: str, parts: Sequence[JsonPathSegment], value: str) -> str:
    """Return an expression for `base` with `value` at a reference path. Like ResultPath, it creates missing
    objects.
    """
    for at in reversed(range(len(parts))):
        part, parent = parts[at], select_expression(chain, base, parts[:at])
        if isinstance(part, int):
            if part < 0:
                raise UnsupportedStatesSyntaxError("A ResultPath that counts from the end is not supported.")
            there = f"[{select_expression(chain, parent, [part])}, {value}][1]"
            value = f"(slice({parent}, 0, {part}) + [{there}] + slice({parent}, {part + 1}))"
        else:
            parent = f"{is_present(chain, base, parts[:at])} ? {parent} : {{}}" if at else parent
            value = f"merge({parent}, {{{literal(part)}: {value}}})"
    return value


def _part(found: re.Match[str]) -> JsonPathSegment | None:
    if found["name"]:
        return _unescaped(found["name"])
    if found["text"]:
        return _unescaped(found["text"][1:-1])
    if found["place"]:
        return int(found["place"])
    if found["slice"]:
        begin, end = (str(int(each)) if each.strip() else "" for each in found["slice"].split(":"))
        return MultiSelector(
            f"arrays | .[{begin or 0}:{end}][]", ", ".join(filter(None, (begin or "0", end)))
        )
    if found["places"]:
        return MultiSelector(
            "(" + ", ".join(f"({_to_jq(int(each))})" for each in found["places"].split(",")) + ")"
        )
    if found["filter"] is not None:
        condition = _condition(found["filter"])
        return None if condition is None else MultiSelector(f"arrays | .[] | select({condition})")
    return MultiSelector(".[]?")


def _to_jq(part: JsonPathSegment) -> str:
    if isinstance(part, MultiSelector):
        return part.program
    if isinstance(part, int):
        return f"arrays | select(length >= {part + 1 if part >= 0 else -part}) | .[{part}]"
    name = json.dumps(part).replace("{{", "{\\u007b")
    return f"objects | select(has({name})) | .[{name}]"


def _condition(text: str) -> str | None:
    """Convert a filter to jq, or return None. It must compare fields with constants, joined by `&&` and `||`."""
    program, at = "", 0
    while found := _TEST.match(text, at):
        values = "[" + " | ".join([".", *map(_to_jq, found["names"].split(".")[1:])]) + "]"
        other = found["json"] or json.dumps(found["word"] or _unescaped((found["text"] or "''")[1:-1]))
        other = other.replace("{{", "{\\u007b")
        if found["sign"] is None:
            program += f"({values} != [])"
        elif found["sign"] in ("==", "!="):
            program += f"({values} {found['sign']} [{other}])"
        elif other in ("true", "false", "null"):
            return None
        else:
            program += f"({values} | any(type == ({other} | type) and . {found['sign']} {other}))"
        if not found["joint"]:
            return program
        program += " and " if found["joint"] == "&&" else " or "
        at = found.end()
    return None


def _unescaped(text: str) -> str:
    return re.sub(r"\\(.)", r"\1", text)
