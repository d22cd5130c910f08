"""Values as the variables of an editor: unfolded on demand, in pages. Pure.

A reference is the way to a value, not the value: it holds when a change has made all values anew.
"""

from __future__ import annotations

import json
from collections.abc import Hashable, Iterator, Mapping
from itertools import islice
from typing import Any, Final, Generic, NamedTuple, TypeVar

from cli.dap.arguments import Variables
from cli.dap.editor import Refused
from cli.dap.framing import Message
from cli.debug.wording import escaped
from node.api.render import plain
from node.coordinator.replay.changes import field_name
from node.coordinator.replay.sight import SHOWN_PARTS_MAX, is_within
from workflow.values import Bytes, Value, from_json, to_json

K = TypeVar("K", bound=Hashable)

variables_max: Final = 1000
"""In one answer. An editor asks for the others by pages."""
shown_chars_max: Final = 200
"""Of a value in a line. Copied, or asked for in the console, a text is whole."""
references_max: Final = 1_000_000

STEP: Final = "Step"
"""The scope of `input`, `item` and `index`. The others are called what expressions call them."""
RESULT: Final = "="
"""Stands for a scope in the way to the value of an expression, which is the first part then."""

Part = str | int


class Way(NamedTuple):
    """To a value: a frame, one of its scopes, and fields and elements from there."""

    frame: int
    scope: str
    parts: tuple[Part, ...] = ()

    def to(self, part: Part) -> Way:
        """One further."""
        return self._replace(parts=(*self.parts, part))

    @property
    def expression(self) -> str:
        """That which gives the value."""
        text, parts = self.scope, self.parts
        if self.scope in (STEP, RESULT):
            text, parts = str(parts[0]) if self.scope == STEP else f"({parts[0]})", parts[1:]
        for part in parts:
            text = f"{text}[{part}]" if isinstance(part, int) else field_name(text, part)
        return text


class Numbers(Generic[K]):
    """The ids by which an editor names things. None is given twice, so an old one means nothing else."""

    def __init__(self, what: str) -> None:
        self._what = what
        self._last = 0
        self._ids: dict[K, int] = {}
        self._things: dict[int, K] = {}

    def of(self, thing: K) -> int:
        """From 1. Beyond `references_max` the oldest is forgotten."""
        if thing not in self._ids:
            if len(self._ids) >= references_max:
                del self._ids[self._things.pop(next(iter(self._things)))]
            self._last += 1
            self._ids[thing], self._things[self._last] = self._last, thing
        return self._ids[thing]

    def thing(self, id: int) -> K:
        """Raises Refused."""
        if id not in self._things:
            raise Refused(f"there is no {self._what} {id}, or not any more")
        return self._things[id]

    def forget(self) -> None:
        """All."""
        self._ids.clear()
        self._things.clear()


class Shelf:
    """Owns the references of one session."""

    def __init__(self) -> None:
        self.ways = Numbers[Way]("variable")

    def scopes(self, frame: int, scopes: Mapping[str, Mapping[str, Value]]) -> list[Message]:
        """Those that have something."""
        return [
            {"name": name, "variablesReference": self.ways.of(Way(frame, name)), "expensive": False}
            | ({"presentationHint": "locals"} if name == STEP else {})
            for name, values in scopes.items()
            if values or name == STEP
        ]

    def described(self, way: Way, value: Value) -> Message:
        """Without its name."""
        inner = _unfolded(value)
        has_parts = isinstance(inner, Mapping | list) and len(inner) > 0
        found: Message = {
            "value": preview(value),
            "type": _kind(inner),
            "variablesReference": self.ways.of(way) if has_parts else 0,
        }
        return found | ({"indexedVariables": len(inner)} if has_parts and _is_paged(inner) else {})

    def evaluated(self, frame: int, expression: str, value: Value, context: str | None) -> Message:
        """The answer to `evaluate`."""
        found = self.described(Way(frame, RESULT, (expression,)), value)
        shown = found.pop("value")
        if context in ("clipboard", "variables") or (context == "repl" and type(value) is str):
            if not is_within(value, SHOWN_PARTS_MAX):
                raise Refused(f"it has {SHOWN_PARTS_MAX} fields and elements or more; ask for a part of it")
            whole = json.dumps(plain(value), ensure_ascii=False, indent=2)
            shown = "\n".join(map(escaped, whole.split("\n")))
        return found | {"result": shown}

    def page(self, way: Way, value: Value, asked: Variables) -> list[Message]:
        """Of what is in a value."""
        inner = _unfolded(value)
        if not isinstance(inner, Mapping | list):
            return []
        if way.parts and asked.filter == ("named" if _is_paged(inner) else "indexed"):
            return []
        start = min(asked.start, len(inner))
        end = min(start + (asked.count or len(inner)), len(inner))
        parts = islice(_parts(inner), start, min(end, start + variables_max))
        found: list[Message] = [
            {"name": _name(part), "evaluateName": way.to(part).expression}
            | self.described(way.to(part), at(inner, (part,)))
            for part in parts
        ]
        if end > start + variables_max:
            more = f"{end - start - variables_max} more: ask for them by an expression"
            found.append({"name": "…", "value": more, "variablesReference": 0})
        return found


def at(value: Value, parts: tuple[Part, ...]) -> Value:
    """Raises Refused."""
    for part in parts:
        inner = _unfolded(value)
        is_in_list = isinstance(inner, list) and isinstance(part, int) and part < len(inner)
        if not is_in_list and not (isinstance(inner, Mapping) and part in inner):
            raise Refused(f"there is no {_name(part)} any more")
        value = inner[part]
    return value


def part_named(value: Value, name: str) -> Part:
    """That which `page` has given this name. Raises Refused."""
    for part in _parts(_unfolded(value)):
        if _name(part) == name:
            return part
    raise Refused(f"there is no variable {name[:100]!r} here")


def with_part(value: Value, parts: tuple[Part, ...], new: Value) -> Value:
    """A copy that has `new` there."""
    if not parts:
        return new
    inner = _unfolded(value).copy()
    inner[parts[0]] = with_part(inner[parts[0]], parts[1:], new)
    return inner


def literal(text: str) -> tuple[Value] | None:
    """What is JSON; anything else is an expression."""
    try:
        return (from_json(json.loads(text)),)
    except (ValueError, OverflowError, RecursionError):
        return None


def preview(value: Value) -> str:
    """As JSON on one line. No more of it is looked at than is shown."""
    text = ""
    for piece in _pieces(value):
        text += piece
        if len(text) > shown_chars_max:
            return escaped(text[:shown_chars_max]) + "…"
    return escaped(text)


def _pieces(value: Value) -> Iterator[str]:
    value = _unfolded(value)
    if isinstance(value, Mapping):
        yield "{"
        for number, (name, each) in enumerate(value.items()):
            yield f"{', ' if number else ''}{_quoted(name)}: "
            yield from _pieces(each)
        yield "}"
    elif isinstance(value, list):
        yield "["
        for number, each in enumerate(value):
            yield ", " if number else ""
            yield from _pieces(each)
        yield "]"
    elif isinstance(value, Bytes):
        yield f"<{', '.join(filter(None, [value.name, value.type, f'{len(value.data)} bytes']))}>"
    else:
        yield _quoted(value) if isinstance(value, str) else json.dumps(plain(value))


def _quoted(text: str) -> str:
    return json.dumps(text[: shown_chars_max + 1], ensure_ascii=False)


def _unfolded(value: Value) -> Any:
    """What the language keeps in carriers of its own, as JSON has it."""
    if value is None or isinstance(value, Mapping | list | str | float | int | Bytes):
        return value
    return from_json(to_json(value))


def _parts(inner: Any) -> Iterator[Part]:
    return iter(range(len(inner)) if isinstance(inner, list) else inner if isinstance(inner, Mapping) else ())


def _is_paged(inner: Any) -> bool:
    """Editors ask for elements by pages, and for fields all at once."""
    return isinstance(inner, list) or len(inner) > variables_max


def _name(part: Part) -> str:
    if isinstance(part, int):
        return f"[{part}]"
    return part if part.isprintable() and part and part[0] != '"' else json.dumps(part)


def _kind(inner: Any) -> str:
    kinds = (Mapping, "object"), (list, "array"), (str, "string"), (bool, "boolean"), (Bytes, "bytes")
    return (
        "null" if inner is None else next((name for kind, name in kinds if isinstance(inner, kind)), "number")
    )
