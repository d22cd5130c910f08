"""A node's check of a schema agrees with the converter, for every pair of a type and a value."""

from collections import deque
from dataclasses import dataclass, field
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum, Flag
from pathlib import Path
from typing import Annotated, Any, Literal, NamedTuple, NewType, NotRequired, TypedDict
from uuid import UUID

import msgspec
import pydantic
import pytest

from node.language.declared_types import SEND_A_STRING, DeclaredTypes
from node.language.rounded_numbers import rounded_decimal
from node.language.values import from_json
from node.worker.python_steps.user_steps import to_plain
from thaiyyal.contract.conversion import ConversionError, load
from thaiyyal.contract.conversion.schemas import SchemaWriter
from thaiyyal.contract.conversion.shapes import shape_of
from thaiyyal.contract.rounded_numbers import rounded_numbers

Color = Enum("Color", {"RED": "red", "TWO": 2})
Rights = Flag("Rights", "READ WRITE")


@dataclass
class Line:
    count: int
    note: str = ""


@dataclass
class Tree:
    count: int
    below: list[Tree] = field(default_factory=list)


@dataclass
class Box[T]:
    count: T


@dataclass
class Positive:
    count: int

    def __post_init__(self):
        if self.count <= 0:
            raise ValueError("must be positive")


class Row(TypedDict):
    count: int
    note: NotRequired[str]


class Pair(NamedTuple):
    count: int
    note: str = ""


class Model(pydantic.BaseModel, extra="forbid"):
    count: int
    prices: list[Decimal] | None = pydantic.Field(None, alias="Prices")


DESCRIBED = [
    *(Any, None, bool, int, float, str, bytes, Decimal, UUID, date, datetime, time, timedelta, Path, Color),
    *(
        Literal["red", 3],
        Literal[True],
        NewType("Id", int),
        int | None,
        date | str,
        Line | None,
        Line | list[int],
    ),
    *(
        list,
        list[int],
        set[int],
        frozenset[Color],
        deque[str],
        tuple[int, ...],
        tuple[int, str],
        dict[str, int],
    ),
    *(Line, Tree, Box[int], Box[Decimal], Row, Pair, list[Line], dict[str, Tree]),
]
WITH_CODE = [
    Positive,
    Model,
    Model | None,
    Rights,
    dict[int, int],
    Line | Tree,
    Annotated[int, msgspec.Meta(ge=1)],
]
SCALARS = [
    *(
        None,
        True,
        False,
        0,
        2,
        3,
        2.5,
        2**70,
        1e30,
        "",
        "3",
        "false",
        "red",
        "49.00",
        "NaN",
        "PT90S",
        "09:00:00",
    ),
    *("2027-03-26", "2027-02-30", "2027-03-26T09:00:00+01:00", "2027-03-26T09:00:00+01:00[Europe/Berlin]"),
    *("2027-03-26T09:00:00+01:00[No/Where]", str(UUID(int=7)), {"$bytes": "YQ=="}),
]
VALUES = [
    *SCALARS,
    *([each] for each in SCALARS),
    *({"count": each} for each in SCALARS),
    *(
        [],
        {},
        [3, "a"],
        [3, "a", 1],
        [3, 3],
        {"count": 3, "more": 1},
        {"1": 1},
        [{"count": 3}],
        [{"count": "3"}],
    ),
    *({"count": 1, "below": [{"count": 2, "below": [{"count": each}]}]} for each in (3, "3")),
]


def types_of(hint):
    writer = SchemaWriter()
    schema = writer.schema([shape_of(hint)])
    return msgspec.convert({"signals": {"s": schema}, "$defs": writer.definitions}, DeclaredTypes)


def mismatch(hint, data):
    types = types_of(hint)
    return types.mismatch(types.signals["s"], from_json(data))


def is_loaded(hint, data):
    try:
        load(to_plain(from_json(data)), hint)
    except ConversionError:
        return False
    return True


@pytest.mark.parametrize("hint", DESCRIBED + WITH_CODE, ids=str)
def test_a_schema_refuses_exactly_what_the_converter_refuses_unless_it_needs_the_code(hint):
    types = types_of(hint)
    schema = types.signals["s"]
    assert schema.needs_code == any(hint is each for each in WITH_CODE)
    for data in VALUES:
        found = types.mismatch(schema, from_json(data))
        if found is None:
            assert schema.needs_code or is_loaded(hint, data), data
        else:
            assert SEND_A_STRING in found.text or not is_loaded(hint, data), data


@pytest.mark.parametrize(
    ("hint", "data", "path"),
    [
        (Tree, {"count": 1, "below": [{"count": 2}, {"count": "3"}]}, ".below[1].count"),
        (Line | None, {}, ".count"),
        (dict[str, Line], {"ada@example.com": {"count": None}}, "[...].count"),
        (Model, {"count": "1", "Prices": [1.5, 1.1234567890123457]}, ".Prices[1]"),
    ],
)
def test_a_mismatch_names_the_field_and_no_value(hint, data, path):
    assert mismatch(hint, data).path == path


def test_a_tagged_value_is_left_to_the_function():
    assert mismatch(date | str, {"$python": "date", "value": "2027-03-26"}) is None


def test_a_schema_that_branches_or_loops_forever_ends():
    loop = {"$ref": "#/$defs/0"}
    branches = {str(at): {"anyOf": [{"$ref": f"#/$defs/{at + 1}"}] * 2} for at in range(60)}
    for definitions in ({"0": loop}, branches | {"60": {"type": ["null"]}}):
        types = msgspec.convert({"signals": {"s": loop}, "$defs": definitions}, DeclaredTypes)
        assert types.mismatch(types.signals["s"], "text") is None


@pytest.mark.parametrize(
    ("hint", "number", "is_refused"),
    [
        (Decimal, "1.000000000000000001", True),
        (Decimal, "-1000000000000000001e-18", True),
        (Decimal, "1.500000000000000000", False),
        (float, "0.10000000000000001", False),
    ],
)
def test_a_number_that_is_rounded_to_a_short_float_is_found_in_the_text(hint, number, is_refused):
    text = b'{"count": %b}' % number.encode()
    value = from_json(msgspec.json.decode(text))
    assert bool(rounded_decimal(types_of(Box[hint]), "s", value, rounded_numbers(text))) == is_refused


def test_strings_and_integers_are_not_rounded_numbers():
    assert not rounded_numbers(b'["1.000000000000000001", 100000000000000000001, "1.2.3.4.5.6.7.8.9.0 "]')


class Directory(pydantic.BaseModel, extra="forbid"):
    ages: dict[str, list[pydantic.PositiveInt | None]] = pydantic.Field({}, alias="Ages")
    models: dict[str, Model] = {}


@pytest.mark.parametrize(
    ("data", "path"),
    [
        ({"Ages": {"ann@example.org": [1, -1]}}, "p.Ages[...][1]"),
        ({"models": {"ann@example.org": {}}}, "p.models[...].count"),
        ({"ann@example.org": 1}, "p[...]"),
    ],
)
def test_the_path_of_an_error_in_a_model_has_no_keys(data, path):
    with pytest.raises(ConversionError) as raised:
        load(data, Directory, "p")
    found, _, reason = str(raised.value).partition(": ")
    assert (found, "ann@" in reason) == (path, path == "p[...]")
