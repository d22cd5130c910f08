"""How the code of a package is called, in a host and in its tests alike.

A parameter gets what its annotation says: an enum, a dataclass, a date and the like are made of the plain value.
"""

from __future__ import annotations

import dataclasses
import inspect
import types
import typing
from collections.abc import AsyncGenerator, Callable, Mapping, Sequence
from datetime import date, datetime
from decimal import Decimal
from enum import Enum
from functools import cache
from pathlib import PurePath
from typing import Any, Final
from uuid import UUID

from thaiyyal.contract.connections import Connection
from thaiyyal.contract.describing import members_of, names_of
from thaiyyal.contract.hints import Reader, depth_max
from thaiyyal.contract.triggers import Event, Progress, Trigger, position_bytes_max
from thaiyyal.step_types import StepContext, StepFailed, UserStepType

Make = Callable[[Any], Any]

partitions_max: Final = 1024
"""Of one trigger."""
partition_chars_max: Final = 256


def call_step(
    declared: UserStepType,
    inputs: list[Any],
    data: dict[str, Any],
    connection: Connection | None,
    ctx: StepContext | None,
) -> Any:
    """See `UserStepType.call`."""
    if makers := _makers_of(declared.function):
        data = _made(makers, data)
        first = declared.input_field
        if inputs and first in makers:
            given = _made(makers, {first: inputs if declared.takes_input == "all" else inputs[0]})[first]
            inputs = given if declared.takes_input == "all" else [given, *inputs[1:]]
    if connection is not None or "connection" in data:
        data = {**data, "connection": connection}
    return declared.call(inputs, data, ctx)


def call_trigger(
    function: Callable[..., Any], fields: Mapping[str, Any], **given: Any
) -> AsyncGenerator[Any, None]:
    """`given`: `connection`, and the parameters that are no fields; it gets those that it names."""
    taken = inspect.signature(function).parameters
    named = _made(_makers_of(function), fields) | {
        name: each for name, each in given.items() if name in taken
    }
    return function(**named)  # type: ignore[no-any-return]


async def partitions_of(
    declared: Trigger, fields: Mapping[str, Any], connection: Connection | None
) -> list[str]:
    """`[""]` of a trigger that has none."""
    if declared.partitions is None:
        return [""]
    parameters = inspect.signature(declared.function).parameters
    named = {name: each.default for name, each in parameters.items() if each.default is not each.empty}
    named |= _made(_makers_of(declared.function), fields) | {"connection": connection}
    taken = inspect.signature(declared.partitions).parameters
    found = await declared.partitions(**{name: each for name, each in named.items() if name in taken})
    names = list(dict.fromkeys(map(str, found)))
    if len(names) > partitions_max or any(len(name) > partition_chars_max for name in names):
        raise _wrong(
            f"a trigger has up to {partitions_max} partitions, with names of {partition_chars_max} characters"
        )
    return names


def checked(yielded: object, *, has_positions: bool) -> Event | Progress:
    """Raises StepFailed for what a trigger must not yield."""
    if not isinstance(yielded, Event | Progress):
        raise _wrong(f"the trigger has yielded a {type(yielded).__name__}: yield Event(…)")
    if yielded.position is None and has_positions and isinstance(yielded, Event):
        raise _wrong("the trigger takes a position, so each of its events needs one")
    if yielded.position is not None and not has_positions:
        raise _wrong("the trigger yields a position, so it needs the parameter `position`")
    for name, text in (("position", yielded.position), ("id", getattr(yielded, "id", None))):
        if text is not None and (not isinstance(text, str) or len(text.encode()) > position_bytes_max):
            raise _wrong(f"the {name} of an event is a text of {position_bytes_max} bytes at most")
    return yielded


def make_connection(kind: type[Connection], fields: Mapping[str, Any]) -> Connection:
    """Raises StepFailed."""
    makers = {name: make for name, hint, owner in members_of(kind) if (make := _maker(hint, owner, 0))}
    return kind(**_made(makers, fields))


def _wrong(text: str) -> StepFailed:
    return StepFailed(text, code="trigger_invalid", retryable=False)


def _made(makers: Mapping[str, Make], fields: Mapping[str, Any]) -> dict[str, Any]:
    made = dict(fields)
    for name, make in makers.items():
        try:
            if made.get(name) is not None:
                made[name] = make(made[name])
        except (TypeError, ValueError, ArithmeticError, AttributeError, StepFailed) as error:
            raise StepFailed(f"{name}: {error}", code="invalid_data", retryable=False) from None
    return made


@cache
def _makers_of(function: Callable[..., Any]) -> dict[str, Make]:
    parameters = inspect.signature(function).parameters.items()
    return {name: make for name, each in parameters if (make := _maker(each.annotation, function, 0))}


def _maker(hint: Any, owner: Any, depth: int) -> Make | None:
    """None: the plain value is right, or nothing says what else is."""
    try:
        hint = Reader(names_of(owner)).evaluated(hint)
    except Exception:
        return None
    kind, arguments = typing.get_origin(hint) or hint, typing.get_args(hint)
    if kind in (typing.Annotated, typing.Required, typing.NotRequired):
        return _maker(arguments[0], owner, depth)
    if kind in (typing.Union, types.UnionType):
        others = [each for each in arguments if each is not type(None)]
        make = _maker(others[0], owner, depth) if len(others) == 1 else None
        return None if make is None else lambda value: None if value is None else make(value)
    if not isinstance(kind, type) or depth > depth_max:
        return None
    if dataclasses.is_dataclass(kind) or typing.is_typeddict(kind):
        return _record(kind, depth)
    if kind in (list, Sequence, set, frozenset, tuple, dict, Mapping):
        return _collection(kind, arguments, owner, depth)
    if kind in (datetime, date):
        return _moment if kind is datetime else _day
    if kind is Decimal:
        return lambda value: Decimal(str(value))
    return kind if issubclass(kind, Enum | UUID | PurePath) else None


def _record(kind: type, depth: int) -> Make | None:
    is_class = dataclasses.is_dataclass(kind)
    hints = {each.name: each.type for each in dataclasses.fields(kind)} if is_class else kind.__annotations__
    makers = {name: make for name, hint in hints.items() if (make := _maker(hint, kind, depth + 1))}
    return (lambda value: kind(**_made(makers, value))) if makers or is_class else None


def _collection(kind: type, arguments: tuple[Any, ...], owner: Any, depth: int) -> Make | None:
    if kind in (dict, Mapping):
        make = _maker(arguments[-1], owner, depth + 1) if arguments else None
        return None if make is None else lambda value: {key: make(each) for key, each in value.items()}
    is_uniform = len(arguments) == 1 or arguments[1:] == (...,)
    item = _maker(arguments[0], owner, depth + 1) if is_uniform else None
    whole = kind if kind in (set, frozenset, tuple) else None
    return whole if item is None else lambda value: (whole or list)(map(item, value))


def _moment(value: Any) -> datetime:
    return value if isinstance(value, datetime) else datetime.fromisoformat(value)


def _day(value: Any) -> date:
    return value.date() if isinstance(value, datetime) else date.fromisoformat(value)
