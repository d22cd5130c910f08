"""Converts records, plans and moves to and from JSON, based on their field types. Pure.

A struct becomes an object keyed by field name, omitting null and default fields. A member of a union has its type name
under `is`. These names are therefore part of the bundle format, just as field order is part of the disk format. A
`bytes` field holds a user's value, unless it is listed in `_SPECIAL`.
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

from node.coordinator.run.recordings.recorded_events import LookupKind
from node.coordinator.state.cost.usage import encode_usage
from node.coordinator.state.executions.execution import Execution, Stage
from node.coordinator.state.executions.journal import EntryKind
from node.features.debugging.bundles.format import value_json
from node.features.debugging.bundles.format.errors import quoted
from node.language.codec import CodecError
from node.language.messages import ControlPlan, Usage

KIND: Final = "is"
# text after the number is for human readers
_NUMBERED: Final = re.compile(r"(-?[0-9]{1,18})(?: .*)?", re.DOTALL)
_NO_DEFAULT: Final = object()
_TYPE_NAMES: Final = {
    bool: "true or false",
    int: "an integer",
    float: "a number",
    str: "a text",
    list: "a list",
    dict: "an object",
    type(None): "null",
}
_STORED_NAMES: Final = {
    "AttemptWithheld": "Held",
    "BreakerReleased": "Released",
    "BreakpointEnded": "LetGo",
    "CommandApplied": "Commanded",
    "JournaledReports": "AsTold",
    "LimitRejected": "TurnedAway",
    "PlainStart": "Begun",
    "PostApprovalMessage": "Say",
    "PriorRecord": "Before",
    "PurgeDeadLettersCommand": "PurgeLetters",
    "RecordSnapshot": "Image",
    "RedriveDeadLettersCommand": "RedriveLetters",
    "ResolveDeadLetterCommand": "ResolveLetter",
    "SegmentDone": "Done",
    "SlotAcquired": "LetIn",
    "WritesGranted": "Granted",
}
"""The tags of the classes whose name differs from their tag. Tags are part of the bundle format."""

_encode: Final = msgspec.msgpack.Encoder().encode


class JsonMismatch(Exception):
    """Raised when JSON does not match the expected type. `may_be_newer` means a later release may have written it."""

    def __init__(self, problem: str, *, may_be_newer: bool = False) -> None:
        super().__init__(problem)
        self.problem = problem
        self.may_be_newer = may_be_newer
        self.place = ""

    def within(self, place: str | int) -> JsonMismatch:
        """Prepend a field or index to the error's location as the error propagates."""
        self.place = (f"[{place}]" if isinstance(place, int) else f".{place[:40]}") + self.place
        return self


class JsonConverter(NamedTuple):
    """A pair of conversion functions. `write` raises `CodecError`, and `read` raises `JsonMismatch`."""

    write: Callable[[Any], Any]
    read: Callable[[Any], Any]


def stored_name(cls: type) -> str:
    """Return the tag that identifies a member of a union in a bundle."""
    return _STORED_NAMES.get(cls.__name__, cls.__name__)


@cache
def converter_for(kind: Any) -> JsonConverter:
    """Return the converter for a type that msgspec supports."""
    return _converter(types.type_info(kind), "", {})


def _identity(plain: Any) -> Any:
    return plain


def _converter(kind: types.Type, where: str, known: dict[Any, JsonConverter]) -> JsonConverter:
    match kind:
        case types.Metadata():
            return _converter(kind.type, where, known)
        case types.StructType():
            return known.get(kind.cls) or _struct(kind, known)
        case types.UnionType():
            return _union(kind, where, known)
        case types.ListType() | types.VarTupleType():
            return _sequence(_converter(kind.item_type, where, known))
        case types.TupleType():
            return _tuple([_converter(each, where, known) for each in kind.item_types])
        case types.DictType():
            key, value = _converter(kind.key_type, where, known), _converter(kind.value_type, where, known)
            if isinstance(kind.key_type, types.StrType) or where.endswith(".outputs"):
                return _object(value, is_numbered=isinstance(kind.key_type, types.IntType))
            return _pairs(_sequence(_tuple([key, value])))  # order matters, and formatters sort object keys
        case types.BytesType() | types.ByteArrayType() | types.IntType() if where in _SPECIAL:
            return _SPECIAL[where]()
        case types.BytesType():
            return JsonConverter(value_json.encoded_to_json, _as_value(value_json.json_to_encoded))
        case types.AnyType():
            return JsonConverter(value_json.value_to_json, _as_value(value_json.json_to_value))
        case types.FloatType():
            return JsonConverter(_write_float, _read_float)
    return _PLAIN[type(kind)]


def _struct(kind: types.StructType, known: dict[Any, JsonConverter]) -> JsonConverter:
    cls: Any = get_origin(kind.cls) or kind.cls
    writers: list[tuple[str, Any, Callable[[Any], Any]]] = []
    readers: dict[str, tuple[str, Callable[[Any], Any]]] = {}  # by stored name: the attribute and its reader
    nulls: dict[str, None] = {}
    required: list[types.Field] = []

    def write(struct: Any) -> dict[str, Any]:
        return {
            name: value if writer is _identity else writer(value)
            for (name, default, writer), value in zip(writers, astuple(struct), strict=True)
            if value != default
        }

    def read(plain: Any) -> Any:
        if type(plain) is not dict:
            raise _type_mismatch(dict, plain)
        fields: dict[str, Any] = nulls.copy()
        for name, value in plain.items():
            if name not in readers:
                raise JsonMismatch(f"unknown field {quoted(name)}", may_be_newer=True)
            attribute, reader = readers[name]
            try:
                fields[attribute] = reader(value)
            except JsonMismatch as mismatch:
                raise mismatch.within(name) from None
        try:
            return cls(**fields)
        except TypeError:
            missing = next(field for field in required if field.name not in fields)
            raise JsonMismatch(f"{missing.encode_name} is missing") from None

    known[kind.cls] = JsonConverter(write, read)  # registered early, because types can be recursive
    for field in kind.fields:
        of, default = field.type, _default_of(field)
        if isinstance(of, types.UnionType) and of.includes_none and default in (None, _NO_DEFAULT):
            nulls[field.name] = default = None
            of = types.UnionType(tuple(each for each in of.types if not isinstance(each, types.NoneType)))
        if default is _NO_DEFAULT:
            required.append(field)
        converter = _converter(of, f"{cls.__name__}.{field.name}", known)
        writers.append((field.encode_name, default, converter.write))
        readers[field.encode_name] = field.name, converter.read
    return known[kind.cls]


def _default_of(field: types.Field) -> Any:
    if field.required:
        return _NO_DEFAULT
    return field.default_factory() if field.default is msgspec.NODEFAULT else field.default


def _union(kind: types.UnionType, where: str, known: dict[Any, JsonConverter]) -> JsonConverter:
    others = [each for each in kind.types if not isinstance(each, types.NoneType)]
    if len(others) == 1:
        converter = _converter(others[0], where, known)
    else:
        structs = [each for each in others if isinstance(each, types.StructType)]
        assert len(structs) == len(others), f"{where} is a union that a bundle has no form for"
        converter = _one_of(
            {
                stored_name(get_origin(each.cls) or each.cls): _converter(each, where, known)
                for each in structs
            }
        )
    if not kind.includes_none:
        return converter
    assert converter.write is not value_json.encoded_to_json, (
        f"{where}: None could not be told from the value null"
    )
    return JsonConverter(
        lambda value: None if value is None else converter.write(value),
        lambda plain: None if plain is None else converter.read(plain),
    )


def _one_of(converters: dict[str, JsonConverter]) -> JsonConverter:
    def write(struct: Any) -> dict[str, Any]:
        name = stored_name(type(struct))
        return {KIND: name, **converters[name].write(struct)}

    def read(plain: Any) -> Any:
        if type(plain) is not dict:
            raise _type_mismatch(dict, plain)
        name = plain.pop(KIND, None)
        if type(name) is not str:
            raise JsonMismatch(f"`{KIND}` does not specify a known kind")
        if name not in converters:
            raise JsonMismatch(f"{quoted(name)} is unknown", may_be_newer=True)
        return converters[name].read(plain)

    return JsonConverter(write, read)


def _read_each(readers: Iterable[Callable[[Any], Any]], plain: list[Any]) -> tuple[Any, ...]:
    items = []
    try:
        for reader, each in zip(readers, plain, strict=False):
            items.append(reader(each))
    except JsonMismatch as mismatch:
        raise mismatch.within(len(items)) from None
    return tuple(items)


def _sequence(item: JsonConverter) -> JsonConverter:
    """Return a sequence converter. It reads lists as tuples, which is enough because they are only re-encoded."""

    def read(plain: Any) -> tuple[Any, ...]:
        if type(plain) is not list:
            raise _type_mismatch(list, plain)
        return _read_each(repeat(item.read), plain) if plain else ()

    return JsonConverter(
        _identity if item.write is _identity else lambda items: [*map(item.write, items)], read
    )


def _tuple(items: list[JsonConverter]) -> JsonConverter:
    readers = [each.read for each in items]

    def write(values: tuple[Any, ...]) -> list[Any]:
        return [converter.write(value) for converter, value in zip(items, values, strict=True)]

    def read(plain: Any) -> tuple[Any, ...]:
        if type(plain) is not list or len(plain) != len(items):
            raise JsonMismatch(f"expected a list of {len(items)} items")
        return _read_each(readers, plain)

    return JsonConverter(_identity if all(each.write is _identity for each in items) else write, read)


def _object(value: JsonConverter, *, is_numbered: bool) -> JsonConverter:
    def read(plain: Any) -> dict[Any, Any]:
        if type(plain) is not dict:
            raise _type_mismatch(dict, plain)
        entries = {}
        for name, each in plain.items():
            try:
                entries[_number_in(name) if is_numbered else name] = value.read(each)
            except JsonMismatch as mismatch:
                raise mismatch.within(name) from None
        return entries

    return JsonConverter(lambda entries: {str(key): value.write(each) for key, each in entries.items()}, read)


def _number_in(name: str) -> int:
    found = _NUMBERED.fullmatch(name)
    if found is None:
        raise JsonMismatch("this name does not start with a number")
    return int(found[1])


def _pairs(pairs: JsonConverter) -> JsonConverter:
    return JsonConverter(
        lambda entries: pairs.write([*entries.items()]), lambda plain: dict(pairs.read(plain))
    )


def _plain(kind: type) -> JsonConverter:
    def read(plain: Any) -> Any:
        if type(plain) is not kind:
            raise _type_mismatch(kind, plain)
        return plain

    return JsonConverter(_identity, read)


def _type_mismatch(kind: type, plain: Any) -> JsonMismatch:
    return JsonMismatch(f"expected {_TYPE_NAMES[kind]}, got {_TYPE_NAMES[type(plain)]}")


def _write_float(number: float) -> Any:
    return number if math.isfinite(number) else value_json.value_to_json(number)


def _read_float(plain: Any) -> float:
    number = _as_value(value_json.json_to_value)(plain) if type(plain) is dict else plain
    if type(number) is not float and type(number) is not int:
        raise _type_mismatch(float, plain)
    return float(number)


def _as_value(reader: Callable[[Any], Any]) -> Callable[[Any], Any]:
    def read(plain: Any) -> Any:
        try:
            return reader(plain)
        except CodecError as error:
            raise JsonMismatch(str(error)) from None

    return read


def _hex() -> JsonConverter:
    def read(plain: Any) -> bytes:
        try:
            return bytes.fromhex(plain)
        except ValueError, TypeError:
            raise JsonMismatch("expected hexadecimal digits") from None

    return JsonConverter(lambda data: data.hex(), read)


def _encoded(kind: Any, encode: Callable[[Any], bytes] = _encode) -> JsonConverter:
    """Return a converter for bytes that hold an encoded `kind`, or are empty."""
    converter, decode = converter_for(kind), msgspec.msgpack.Decoder(kind).decode
    return JsonConverter(
        lambda data: converter.write(decode(data)) if data else None,
        lambda plain: b"" if plain is None else encode(converter.read(plain)),
    )


def _enum_by_name(kind: type[IntEnum]) -> JsonConverter:
    names = {each.value: each.name.lower() for each in kind}
    numbers = {name: number for number, name in names.items()}

    def read(plain: Any) -> int:
        if type(plain) is not str:
            raise _type_mismatch(str, plain)
        if plain not in numbers:
            raise JsonMismatch(f"{quoted(plain)} is unknown", may_be_newer=True)
        return numbers[plain]

    return JsonConverter(names.__getitem__, read)


_PLAIN: Final[dict[type, JsonConverter]] = {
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
    "SavedLoopProgress.digest",
    "LoopState.digest",
    "ClassifiedDataUse.items",
    "ClassifiedDataUse.seed",
    "NewDataKey.follows",
    "NewDataKey.id",
    "NewDataKey.seed",
    "NewDataKey.subjects",
    "NewDataKey.uploads",
    "Spawn.digest",
)
_SPECIAL: Final[dict[str, Callable[[], JsonConverter]]] = {
    **dict.fromkeys((*HASHES, "LoopBody.phases", "Execution.phases"), _hex),
    "Attempt.stage": lambda: _enum_by_name(Stage),
    "Attempt.used": lambda: _encoded(Usage, encode_usage),
    "PriorRecord.control": lambda: _encoded(ControlPlan),
    "PriorRecord.payload": lambda: JsonConverter(_identity, _identity),  # stored in a separate file
    "PriorRecord.record": lambda: _encoded(Execution),
    "JournalEntry.kind": lambda: _enum_by_name(EntryKind),
    "JournalEntry.timings": lambda: _encoded(dict[int, tuple[int, int]]),
    "JournalEntry.usage": lambda: _encoded(Usage, encode_usage),
    "RecordSnapshot.record": lambda: _encoded(Execution),
    "LookupResult.about": lambda: _enum_by_name(LookupKind),
}
