"""Generates annotations and values of those types as Python source, from a seed."""

from __future__ import annotations

import dataclasses
import random
from collections.abc import Callable, Mapping
from datetime import datetime
from typing import NamedTuple

IMPORTS = """\
import dataclasses, enum, pydantic, typing_extensions
from collections import Counter, OrderedDict, deque
from collections.abc import Mapping, Sequence
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from pathlib import Path
from typing import Annotated, Any, Generic, Literal, NamedTuple, NewType, TypeVar, Union
from uuid import UUID
from zoneinfo import ZoneInfo
T = TypeVar("T")
class Colour(enum.Enum):
    RED, GREEN = "red", "1"
class Size(enum.IntEnum):
    S, M = 1, 2
"""

SCALARS = {
    "int": ["0", "1", "-7", "2**53 + 1", "10**30"],
    "float": ["2.0", "0.1", "-1e300", "1e16", "5e-324"],
    "str": ['""', '"1"', '"true"', '"red"', '"2027-03-26"', '"10.50"', '"é😀"', '"{{ 1 }}"', '"$python"'],
    "bool": ["True", "False"],
    "None": ["None"],
    "bytes": ['b""', 'b"\\xff\\x00"'],
    "Decimal": [
        'Decimal("10.50")',
        'Decimal("1")',
        "Decimal(100) / 3",
        'Decimal("1E+3")',
        'Decimal("-0.000")',
    ],
    "UUID": ["UUID(int=7)"],
    "date": ["date(2027, 3, 26)", "date.min"],
    "time": ["time(9)", "time(23, 59, 59, 1, UTC)"],
    "timedelta": ["timedelta(0)", "timedelta(-1, 5, 7)", "timedelta(days=99_999, microseconds=1)"],
    "datetime": [
        'datetime(2027, 3, 26, 9, tzinfo=ZoneInfo("Europe/Berlin"))',
        'datetime(2027, 10, 31, 2, 30, fold=1, tzinfo=ZoneInfo("Europe/Berlin"))',
        'datetime(2027, 3, 28, 2, 30, tzinfo=ZoneInfo("Europe/Berlin"))',
        "datetime(2027, 1, 1, 0, 0, 0, 1, UTC)",
        "datetime(2027, 1, 1, tzinfo=timezone(timedelta(hours=5, minutes=45)))",
    ],
    "Path": ['Path("a/b")'],
    "Colour": ["Colour.RED", "Colour.GREEN"],
    "Size": ["Size.S"],
    'Literal["a", 1]': ['"a"', "1"],
}
_KINDS = """
    list deque sequence tuple pair set dict ordered union union any dataclass twins generic
    named typed_dict new_type alias annotated model model tree
"""
_UNANNOTATED = [name for name in SCALARS if name not in ("Colour", "Size")]
_KEYS = ["str", "int", "bool", "Decimal", "date", "UUID", "Colour", "Size", "datetime"]


class Typed(NamedTuple):
    hint: str
    value: Callable[[], str]


class Generator:
    """`classes` collects the definitions that the generated hints need."""

    def __init__(self, seed):
        self.random, self.classes = random.Random(seed), []

    def scalar(self, names=tuple(SCALARS)):
        name = self.random.choice(names)
        return Typed(name, lambda: self.random.choice(SCALARS[name]))

    def several(self, value):
        return "[" + ", ".join(value() for _ in range(self.random.randrange(3))) + "]"

    def untyped(self, depth):
        if depth <= 0 or self.random.random() < 0.5:
            return self.scalar(_UNANNOTATED).value()
        items = self.several(lambda: self.untyped(depth - 1))
        key = self.scalar(["str", "int", "date"]).value()
        return self.random.choice([items, f"tuple({items})", f"{{{key}: {items}}}", f"{{{key}}}"])

    def define(self, source):
        name = f"C{len(self.classes)}"
        self.classes.append(source.replace("NAME", name))
        return name

    def typed(self, depth=3):
        if depth <= 0 or self.random.random() < 0.15:
            return self.scalar()
        a, b, key = self.typed(depth - 1), self.typed(depth - 2), self.scalar(_KEYS)
        pairs = lambda: self.several(lambda: f"({key.value()}, {a.value()})")  # noqa: E731
        fields = f"    a: {a.hint}\n    b: {b.hint}\n"
        kind = self.random.choice(_KINDS.split())
        match kind:
            case "list" | "deque" | "sequence":
                hint, make = ("Sequence", "list") if kind == "sequence" else (kind, kind)
                return Typed(f"{hint}[{a.hint}]", lambda: f"{make}({self.several(a.value)})")
            case "tuple":
                return Typed(f"tuple[{a.hint}, ...]", lambda: f"tuple({self.several(a.value)})")
            case "pair":
                return Typed(f"tuple[{a.hint}, {b.hint}]", lambda: f"({a.value()}, {b.value()})")
            case "set":
                name = self.random.choice(["set", "frozenset"])
                return Typed(f"{name}[{key.hint}]", lambda: f"{name}({self.several(key.value)})")
            case "dict" | "ordered":
                name = "dict" if kind == "dict" else "OrderedDict"
                return Typed(f"{name}[{key.hint}, {a.hint}]", lambda: f"{name}({pairs()})")
            case "union":
                return Typed(f"Union[{a.hint}, {b.hint}]", lambda: self.random.choice([a, b]).value())
            case "any":
                return Typed("Any", lambda: self.untyped(depth))
            case "new_type":
                return Typed(self.define(f'NAME = NewType("NAME", {key.hint})\n'), key.value)
            case "alias":
                return Typed(
                    self.define(f'NAME = typing_extensions.TypeAliasType("NAME", {a.hint})\n'), a.value
                )
            case "annotated":
                return Typed(f'Annotated[{a.hint}, "a description"]', a.value)
            case "twins":
                names = [self.define(f"@dataclasses.dataclass\nclass NAME:\n{fields}") for _ in "12"]
                return Typed(
                    " | ".join(names), lambda: f"{self.random.choice(names)}({a.value()}, {b.value()})"
                )
            case "generic":
                name = self.define("@dataclasses.dataclass\nclass NAME(Generic[T]):\n    items: list[T]\n")
                return Typed(f"{name}[{a.hint}]", lambda: f"{name}({self.several(a.value)})")
            case "tree":
                name = self.define(
                    f'@dataclasses.dataclass\nclass NAME:\n    b: {b.hint}\n    more: list["NAME"]\n'
                )
                return Typed(name, lambda: f"{name}({b.value()}, [{name}({b.value()}, [])])")
            case "model":
                option = self.random.choice(["", "exclude=True", 'serialization_alias="B"', 'alias="B"'])
                name = self.define(
                    "class NAME(pydantic.BaseModel):\n"
                    f"    a: {a.hint}\n    b: {b.hint} = pydantic.Field({option})\n    unset: int = 5\n"
                    "    made: list[int] = pydantic.Field(default_factory=list)\n"
                )
                given = "B" if option.startswith("alias") else "b"
                return Typed(name, lambda: f"{name}(a={a.value()}, {given}={b.value()})")
        head = {
            "dataclass": "@dataclasses.dataclass(frozen=True, slots=True)\nclass NAME:",
            "named": "class NAME(NamedTuple):",
            "typed_dict": "class NAME(typing_extensions.TypedDict):",
        }[kind]
        name = self.define(f"{head}\n{fields}")
        return Typed(name, lambda: f"{name}(a={a.value()}, b={b.value()})")


def source_of(seed):
    """Return a module that defines the annotation `Hint`, and the function `value`."""
    generator = Generator(seed)
    typed = generator.typed()
    return f"{IMPORTS}{''.join(generator.classes)}Hint = {typed.hint}\ndef value(): return {typed.value()}\n"


def fingerprint(value):
    """Describe the types and contents of a value, without the product's own comparison."""
    name = "bytes" if isinstance(value, bytes) else type(value).__name__
    if hasattr(value, "model_fields_set"):
        return name, fingerprint(dict(value)), sorted(value.model_fields_set)
    if dataclasses.is_dataclass(value):
        return name, [fingerprint(getattr(value, each.name)) for each in dataclasses.fields(value)]
    if isinstance(value, Mapping | set | frozenset):
        parts = [repr(fingerprint(each)) for each in (value.items() if isinstance(value, Mapping) else value)]
        return name, parts if name == "OrderedDict" else sorted(parts)
    if isinstance(value, list | tuple) or name == "deque":
        return name, [fingerprint(each) for each in value]
    if name in ("datetime", "time"):
        return name, value.isoformat(), isinstance(value, datetime) and getattr(value.tzinfo, "key", None)
    return name, repr(bytes(value) if name == "bytes" else value)
