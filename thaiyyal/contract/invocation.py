"""Calls the functions of a step package. Package hosts and the test helpers share this code.

Plain values are converted to the annotated type of each parameter, such as an enum, a dataclass or a date.
"""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import AsyncGenerator, Callable, Mapping
from functools import cache
from typing import Any, Final, cast, get_args

from thaiyyal.contract.compensations import CALL, compensation_arguments, with_defaults
from thaiyyal.contract.connections import Connection
from thaiyyal.contract.conversion import ConversionError, dump, hints_of, load, needs_conversion
from thaiyyal.contract.conversion.shapes import resolved
from thaiyyal.contract.defaults import with_fresh_defaults
from thaiyyal.contract.existing_connections import ConnectionCaller, ExistingConnection
from thaiyyal.contract.introspection import connection_fields
from thaiyyal.contract.lazy_names import signature_of
from thaiyyal.contract.triggers import Event, Progress, Trigger, position_bytes_max
from thaiyyal.contract.unfinished_calls import UnfinishedCalls
from thaiyyal.step_types import StepContext, StepFailed, UserStepType

partitions_max: Final = 1024
"""The most partitions that one trigger may have."""
partition_chars_max: Final = 256


def call_step(
    declared: UserStepType,
    inputs: list[Any],
    data: dict[str, Any],
    connection: Connection | None,
    ctx: StepContext | None,
    *,
    exact: bool = False,
) -> Any:
    """Convert a step's arguments to their annotated types, and call it through `UserStepType.call`.

    `exact` means that the caller is a workflow function, which has dumped the arguments for these annotations.
    """
    function, name = declared.function, data.get("connection")
    given_connection: object = connection
    if connection is None and name is not None and (kind := existing_connection_of(function)):
        given_connection = kind(name, cast(ConnectionCaller, ctx), may_write=declared.effect == "write")
    if exact and CALL in data:
        data = compensation_arguments(declared, data)
    elif exact:
        data = {
            name: _load(each, hint_of(function, name), name) for name, each in with_defaults(data).items()
        }
    elif hints := _converted_parameters(function):
        data, first = _load_fields(hints, data), declared.input_field
        if inputs and first in hints:
            given = _load_fields(hints, {first: inputs if declared.takes_input == "all" else inputs[0]})[
                first
            ]
            inputs = given if declared.takes_input == "all" else [given, *inputs[1:]]
    if given_connection is not None or "connection" in data:
        data = {**data, "connection": given_connection}
    data = with_fresh_defaults(function, data)
    if not isinstance(given_connection, ExistingConnection):
        return declared.call(inputs, data, ctx)
    calls = UnfinishedCalls(given_connection, may_write=declared.effect == "write")
    result = declared.call(inputs, data, ctx)
    return calls.awaited(result) if inspect.isawaitable(result) else calls.checked(result)


async def run_step_function(
    declared: UserStepType,
    inputs: list[Any],
    data: dict[str, Any],
    connection: Connection | None,
    ctx: StepContext,
) -> Any:
    """Run `call_step` to its end. A synchronous function runs in a thread."""
    if declared.is_async:
        return await call_step(declared, inputs, data, connection, ctx)
    return await asyncio.to_thread(call_step, declared, inputs, data, connection, ctx)


@cache
def existing_connection_of(function: Callable[..., Any]) -> type[ExistingConnection] | None:
    """Return the class of a function's `connection` parameter, if it is an `ExistingConnection`."""
    hint = hints_of(function).get("connection")
    classes = (each for each in (hint, *get_args(hint)) if isinstance(each, type))
    return next((each for each in classes if issubclass(each, ExistingConnection)), None)


def step_result(declared: UserStepType, value: Any, *, exact: bool) -> Any:
    """Return a step's result for its caller. A graph gets the plain data that `pack` makes of it."""
    try:
        return (
            dump(value, hints_of(declared.function)["return"], "result", is_result=True) if exact else value
        )
    except ConversionError as error:
        text = f"the value cannot be passed on: {error}"
        raise StepFailed(text, code="result_not_encodable", retryable=False) from None


def call_trigger(
    function: Callable[..., Any], fields: Mapping[str, Any], **given: Any
) -> AsyncGenerator[Any]:
    """Call a trigger with its fields, and with those values in `given` that it has parameters for.

    `given` holds `connection` and the other parameters that are not fields.
    """
    accepted = signature_of(function).parameters
    named = _load_fields(_converted_parameters(function), fields) | {
        name: each for name, each in given.items() if name in accepted
    }
    return function(**named)  # type: ignore[no-any-return]


async def list_partitions(
    declared: Trigger, fields: Mapping[str, Any], connection: Connection | None
) -> list[str]:
    """Return the partition names of a trigger, or `[""]` if it is not partitioned."""
    if declared.partitions is None:
        return [""]
    parameters = signature_of(declared.function).parameters
    named = {name: each.default for name, each in parameters.items() if each.default is not each.empty}
    named |= _load_fields(_converted_parameters(declared.function), fields) | {"connection": connection}
    accepted = signature_of(declared.partitions).parameters
    found = await declared.partitions(**{name: each for name, each in named.items() if name in accepted})
    names = list(dict.fromkeys(map(str, found)))
    if len(names) > partitions_max or any(len(name) > partition_chars_max for name in names):
        raise _trigger_error(
            f"a trigger can have at most {partitions_max} partitions, "
            f"with names of at most {partition_chars_max} characters"
        )
    return names


def validate_yielded(yielded: object, *, has_positions: bool) -> Event | Progress:
    """Return the item that a trigger yielded, or raise `StepFailed` if it is invalid."""
    if not isinstance(yielded, Event | Progress):
        raise _trigger_error(f"the trigger yielded a {type(yielded).__name__}; it must yield Event(…)")
    if yielded.position is None and has_positions and isinstance(yielded, Event):
        raise _trigger_error("the trigger takes a position, so each of its events needs one")
    if yielded.position is not None and not has_positions:
        raise _trigger_error("the trigger yields a position, so it needs the parameter `position`")
    for name, text in (("position", yielded.position), ("id", getattr(yielded, "id", None))):
        if text is not None and (not isinstance(text, str) or len(text.encode()) > position_bytes_max):
            raise _trigger_error(
                f"the {name} of an event must be a string of at most {position_bytes_max} bytes"
            )
    return yielded


def make_connection(kind: type[Connection], fields: Mapping[str, Any]) -> Connection:
    """Create a connection from its field values, or raise `StepFailed`."""
    hints = {name: resolved(hint, owner) for name, hint, owner in connection_fields(kind)}
    return kind(**_load_fields(hints, fields))


def _trigger_error(text: str) -> StepFailed:
    return StepFailed(text, code="trigger_invalid", retryable=False)


@cache
def _converted_parameters(function: Callable[..., Any]) -> dict[str, Any]:
    """Return the annotations of the parameters that a graph's data cannot fill as it is."""
    hints = hints_of(function)
    return {name: hints[name] for name in hints.keys() - {"return"} if needs_conversion(hints[name])}


def _load_fields(hints: Mapping[str, Any], fields: Mapping[str, Any]) -> dict[str, Any]:
    """Convert the fields that a graph or a form supplies. Their JSON Schema has already been checked."""
    return {
        name: _load(each, hints[name], name, strict=False) if name in hints and each is not None else each
        for name, each in fields.items()
    }


def _load(data: Any, hint: Any, name: str, *, strict: bool = True) -> Any:
    try:
        return load(data, hint, name, strict=strict)
    except ConversionError as error:
        raise StepFailed(str(error), code="invalid_data", retryable=False, no_effect=True) from None


@cache
def _others_hint(function: Callable[..., Any]) -> Any:
    parameters = signature_of(function).parameters.values()
    return next((hints_of(function)[each.name] for each in parameters if each.kind is each.VAR_KEYWORD), Any)


def hint_of(function: Callable[..., Any], name: str) -> Any:
    """Return the annotation of the parameter that receives an argument, which may be the `**` parameter."""
    hints = hints_of(function)
    return hints[name] if name in hints and name != "return" else _others_hint(function)
