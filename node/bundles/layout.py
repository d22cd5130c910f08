"""Records, plans and moves as JSON, by the types of their fields. Pure.

A struct is an object with the names of its fields, without those that are null or have their default; one of several
kinds says which under `is`. So these names are the format of bundles, as the order of the fields is that on disk.
`bytes` are a value of a user, unless `_SPECIAL` says otherwise.
"""

from __future__ import annotations

import math
import re
from collections.abc import Callable, Iterable
from enum import IntEnum
from functools import cache
from itertools import repeat
from typing import Any, Final, NamedTuple, get_origin

import msgspec
from msgspec import inspect as types
from msgspec.structs import astuple

from node.bundles import notation
from node.bundles.invalid import quoted
from node.coordinator.run.moves import About
from node.coordinator.state.journal import Kind
from node.coordinator.state.state import Execution, Stage
from node.coordinator.state.usage import encode_usage
from workflow.codec import CodecError
from workflow.messages import ControlPlan, Usage

KIND: Final = "is"
_NUMBERED: Final = re.compile(r"(-?[0-9]{1,18})(?: .*)?", re.DOTALL)  # what follows the number is for people
_NO_DEFAULT: Final = object()
_WORDS: Final = {
    bool: "true or false",
    int: "a whole number",
    float: "a number",
    str: "a text",
    list: "a list",
    dict: "an object",
    type(None): "null",
}

_encode: Final = msgspec.msgpack.Encoder().encode


class Misfit(Exception):
    """Something is not what its place takes. `may_be_newer`: a later release may have written it so."""

    def __init__(self, problem: str, *, may_be_newer: bool = False) -> None:
        super().__init__(problem)
        self.problem = problem
        self.may_be_newer = may_be_newer
        self.place = ""

    def within(self, place: str | int) -> Misfit:
        """On its way out."""
        self.place = (f"[{place}]" if isinstance(place, int) else f".{place[:40]}") + self.place
        return self


class Form(NamedTuple):
    """There and back. `write` raises CodecError, `read` Misfit."""

    write: Callable[[Any], Any]
    read: Callable[[Any], Any]


@cache
def form_of(kind: Any) -> Form:
    """Of a type that msgspec knows."""
    return _form(types.type_info(kind), "", {})


def _same(plain: Any) -> Any:
    return plain


def _form(kind: types.Type, where: str, known: dict[Any, Form]) -> Form:
    match kind:
        case types.Metadata():
            return _form(kind.type, where, known)
        case types.StructType():
            return known.get(kind.cls) or _struct(kind, known)
        case types.UnionType():
            return _union(kind, where, known)
        case types.ListType() | types.VarTupleType():
            return _sequence(_form(kind.item_type, where, known))
        case types.TupleType():
            return _tuple([_form(each, where, known) for each in kind.item_types])
        case types.DictType():
            key, value = _form(kind.key_type, where, known), _form(kind.value_type, where, known)
            if isinstance(kind.key_type, types.StrType) or where.endswith(".outputs"):
                return _object(value, is_numbered=isinstance(kind.key_type, types.IntType))
            return _pairs(_sequence(_tuple([key, value])))  # their order counts, and formatters sort names
        case types.BytesType() | types.ByteArrayType() | types.IntType() if where in _SPECIAL:
            return _SPECIAL[where]()
        case types.BytesType():
            return Form(notation.written, _as_value(notation.read))
        case types.AnyType():
            return Form(notation.written_value, _as_value(notation.read_value))
        case types.FloatType():
            return Form(_written_float, _read_float)
    return _PLAIN[type(kind)]


def _struct(kind: types.StructType, known: dict[Any, Form]) -> Form:
    cls: Any = get_origin(kind.cls) or kind.cls
    writers: list[tuple[str, Any, Callable[[Any], Any]]] = []
    readers: dict[str, Callable[[Any], Any]] = {}
    nulls: dict[str, None] = {}
    required: list[str] = []

    def write(struct: Any) -> dict[str, Any]:
        return {
            name: value if writer is _same else writer(value)
            for (name, default, writer), value in zip(writers, astuple(struct), strict=True)
            if value != default
        }

    def read(plain: Any) -> Any:
        if type(plain) is not dict:
            raise _misfit(dict, plain)
        fields: dict[str, Any] = nulls.copy()
        for name, value in plain.items():
            if name not in readers:
                raise Misfit(f"a field {quoted(name)} is not known", may_be_newer=True)
            try:
                fields[name] = readers[name](value)
            except Misfit as misfit:
                raise misfit.within(name) from None
        try:
            return cls(**fields)
        except TypeError:
            raise Misfit(f"{next(name for name in required if name not in fields)} is missing") from None

    known[kind.cls] = Form(write, read)  # a body has what its loops have kept, which has bodies
    for field in kind.fields:
        of, default = field.type, _default_of(field)
        if isinstance(of, types.UnionType) and of.includes_none and default in (None, _NO_DEFAULT):
            nulls[field.name] = default = None
            of = types.UnionType(tuple(each for each in of.types if not isinstance(each, types.NoneType)))
        if default is _NO_DEFAULT:
            required.append(field.name)
        form = _form(of, f"{cls.__name__}.{field.name}", known)
        writers.append((field.name, default, form.write))
        readers[field.name] = form.read
    return known[kind.cls]


def _default_of(field: types.Field) -> Any:
    if field.required:
        return _NO_DEFAULT
    return field.default_factory() if field.default is msgspec.NODEFAULT else field.default


def _union(kind: types.UnionType, where: str, known: dict[Any, Form]) -> Form:
    others = [each for each in kind.types if not isinstance(each, types.NoneType)]
    if len(others) == 1:
        form = _form(others[0], where, known)
    else:
        structs = [each for each in others if isinstance(each, types.StructType)]
        assert len(structs) == len(others), f"{where} is a union that a bundle has no form for"
        form = _one_of(
            {(get_origin(each.cls) or each.cls).__name__: _form(each, where, known) for each in structs}
        )
    if not kind.includes_none:
        return form
    assert form.write is not notation.written, f"{where}: None could not be told from the value null"
    return Form(
        lambda value: None if value is None else form.write(value),
        lambda plain: None if plain is None else form.read(plain),
    )


def _one_of(forms: dict[str, Form]) -> Form:
    def write(struct: Any) -> dict[str, Any]:
        name = type(struct).__name__
        return {KIND: name, **forms[name].write(struct)}

    def read(plain: Any) -> Any:
        if type(plain) is not dict:
            raise _misfit(dict, plain)
        name = plain.pop(KIND, None)
        if type(name) is not str:
            raise Misfit(f"`{KIND}` does not say what it is")
        if name not in forms:
            raise Misfit(f"{quoted(name)} is not known", may_be_newer=True)
        return forms[name].read(plain)

    return Form(write, read)


def _read_each(readers: Iterable[Callable[[Any], Any]], plain: list[Any]) -> tuple[Any, ...]:
    items = []
    try:
        for reader, each in zip(readers, plain, strict=False):
            items.append(reader(each))
    except Misfit as misfit:
        raise misfit.within(len(items)) from None
    return tuple(items)


def _sequence(item: Form) -> Form:
    """What is read is only encoded, so a tuple does for a list."""

    def read(plain: Any) -> tuple[Any, ...]:
        if type(plain) is not list:
            raise _misfit(list, plain)
        return _read_each(repeat(item.read), plain) if plain else ()

    return Form(_same if item.write is _same else lambda items: [*map(item.write, items)], read)


def _tuple(items: list[Form]) -> Form:
    readers = [each.read for each in items]

    def write(values: tuple[Any, ...]) -> list[Any]:
        return [form.write(value) for form, value in zip(items, values, strict=True)]

    def read(plain: Any) -> tuple[Any, ...]:
        if type(plain) is not list or len(plain) != len(items):
            raise Misfit(f"a list of {len(items)} is expected")
        return _read_each(readers, plain)

    return Form(_same if all(each.write is _same for each in items) else write, read)


def _object(value: Form, *, is_numbered: bool) -> Form:
    def read(plain: Any) -> dict[Any, Any]:
        if type(plain) is not dict:
            raise _misfit(dict, plain)
        entries = {}
        for name, each in plain.items():
            try:
                entries[_number_in(name) if is_numbered else name] = value.read(each)
            except Misfit as misfit:
                raise misfit.within(name) from None
        return entries

    return Form(lambda entries: {str(key): value.write(each) for key, each in entries.items()}, read)


def _number_in(name: str) -> int:
    found = _NUMBERED.fullmatch(name)
    if found is None:
        raise Misfit("this name does not begin with a number")
    return int(found[1])


def _pairs(pairs: Form) -> Form:
    return Form(lambda entries: pairs.write([*entries.items()]), lambda plain: dict(pairs.read(plain)))


def _plain(kind: type) -> Form:
    def read(plain: Any) -> Any:
        if type(plain) is not kind:
            raise _misfit(kind, plain)
        return plain

    return Form(_same, read)


def _misfit(kind: type, plain: Any) -> Misfit:
    return Misfit(f"{_WORDS[kind]} is expected, and this is {_WORDS[type(plain)]}")


def _written_float(number: float) -> Any:
    return number if math.isfinite(number) else notation.written_value(number)


def _read_float(plain: Any) -> float:
    number = _as_value(notation.read_value)(plain) if type(plain) is dict else plain
    if type(number) is not float and type(number) is not int:
        raise _misfit(float, plain)
    return float(number)


def _as_value(reader: Callable[[Any], Any]) -> Callable[[Any], Any]:
    def read(plain: Any) -> Any:
        try:
            return reader(plain)
        except CodecError as error:
            raise Misfit(str(error)) from None

    return read


def _hex() -> Form:
    def read(plain: Any) -> bytes:
        try:
            return bytes.fromhex(plain)
        except (ValueError, TypeError):
            raise Misfit("hexadecimal digits are expected") from None

    return Form(lambda data: data.hex(), read)


def _encoded(kind: Any, encode: Callable[[Any], bytes] = _encode) -> Form:
    """Bytes that are such a thing, or none."""
    form, decode = form_of(kind), msgspec.msgpack.Decoder(kind).decode
    return Form(
        lambda data: form.write(decode(data)) if data else None,
        lambda plain: b"" if plain is None else encode(form.read(plain)),
    )


def _named(kind: type[IntEnum]) -> Form:
    names = {each.value: each.name.lower() for each in kind}
    numbers = {name: number for number, name in names.items()}

    def read(plain: Any) -> int:
        if type(plain) is not str:
            raise _misfit(str, plain)
        if plain not in numbers:
            raise Misfit(f"{quoted(plain)} is not known", may_be_newer=True)
        return numbers[plain]

    return Form(names.__getitem__, read)


_PLAIN: Final[dict[type, Form]] = {
    types.BoolType: _plain(bool),
    types.IntType: _plain(int),
    types.StrType: _plain(str),
    types.NoneType: _plain(type(None)),
}
HASHES: Final = (
    "Attempt.digest",
    "ControlPlan.hash",
    "Execution.key_rows",
    "Execution.payloads",
    "Execution.plan",
    "Kept.digest",
    "Loop.digest",
    "Marked.items",
    "Marked.seed",
    "NewKey.follows",
    "NewKey.id",
    "NewKey.seed",
    "NewKey.subjects",
    "NewKey.uploads",
    "Spawn.digest",
)
_SPECIAL: Final[dict[str, Callable[[], Form]]] = {
    **dict.fromkeys((*HASHES, "Body.phases", "Execution.phases"), _hex),
    "Attempt.stage": lambda: _named(Stage),
    "Attempt.used": lambda: _encoded(Usage, encode_usage),
    "Before.control": lambda: _encoded(ControlPlan),
    "Before.payload": lambda: Form(_same, _same),  # a file of its own
    "Before.record": lambda: _encoded(Execution),
    "Entry.kind": lambda: _named(Kind),
    "Entry.timings": lambda: _encoded(dict[int, tuple[int, int]]),
    "Entry.usage": lambda: _encoded(Usage, encode_usage),
    "Image.record": lambda: _encoded(Execution),
    "Taken.about": lambda: _named(About),
}
