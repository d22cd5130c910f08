"""Steps that use an execution's shared state: variables, accumulator, counter, cache and context values."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from datetime import datetime, timedelta, tzinfo
from typing import Any

from node.language.durations import DurationInvalid, parse_duration
from node.language.steps.arithmetic import FLOATS, Arithmetic
from node.language.steps.base import Field, RunState, Services, Settings, Step, StepFailed, StepType
from node.language.steps.golang import go_int, go_quote, go_time_quote
from node.language.values import StringPtr, Value, byte_len, parse_float, text_form, type_name

# --- variable ---------------------------------------------------------------------------------------------


def run_variable(step: Step, inputs: Sequence[Value], state: RunState, services: Services) -> Value:
    """Set a workflow variable to the first input, or read one."""
    assert step.data is not None
    name, op = step.data["var_name"], step.data["var_op"]
    if op == "set":
        if not inputs:
            raise StepFailed("variable set operation requires input value")
        _set_variable(state, services.settings, name, inputs[0])
        return {"var_name": name, "operation": "set", "value": inputs[0]}
    if op == "get":
        if name not in state.variables:
            raise StepFailed(f"variable '{name}' not found")
        return {"var_name": name, "operation": "get", "value": state.variables[name]}
    raise StepFailed(f"unsupported variable operation: {op} (use 'get' or 'set')")


def _set_variable(state: RunState, settings: Settings, name: str, value: Value) -> None:
    problem = _size_problem(value, settings) or _depth_problem(value, settings)
    if problem:
        raise StepFailed(f"variable validation failed: {problem}")
    limit = settings.max_variables
    if name not in state.variables and 0 < limit <= len(state.variables):
        raise StepFailed(f"maximum variables exceeded: {len(state.variables)} (limit: {limit})")
    # copy, because a result or `value` may reference the old dict
    state.variables = {**state.variables, name: value}


def _size_problem(value: Value, settings: Settings) -> str | None:
    """Return an error message if the value is too large, or None. Recurses into arrays, but not objects."""
    if type(value) is str:
        size = byte_len(value)
        if 0 < settings.max_string_length < size:
            return f"string too long: {size} bytes (limit: {settings.max_string_length})"
    elif isinstance(value, list):
        if 0 < settings.max_array_length < len(value):
            return f"array too large: {len(value)} elements (limit: {settings.max_array_length})"
        for position, item in enumerate(value):
            problem = _size_problem(item, settings)
            if problem:
                return f"array element {position}: {problem}"
    return None


def _depth_problem(value: Value, settings: Settings) -> str | None:
    if settings.max_context_depth <= 0:
        return None
    depth = _depth(value)
    if depth <= settings.max_context_depth:
        return None
    return f"value too deeply nested: {depth} levels (limit: {settings.max_context_depth})"


def _depth(value: Value) -> int:
    """Return the nesting depth of a value. A scalar has depth 1, and null has depth 0."""
    if value is None:
        return 0
    items: Sequence[Value] = ()
    if type(value) is dict:
        items = list(value.values())
    elif isinstance(value, list):
        items = value
    return 1 + max(map(_depth, items), default=0)


# --- accumulator and counter ------------------------------------------------------------------------------

_ACCUMULATOR_START: Mapping[str, Value] = {"sum": 0.0, "product": 1.0, "concat": "", "count": 0.0}


def run_accumulator(
    step: Step,
    inputs: Sequence[Value],
    state: RunState,
    services: Services,
    arithmetic: Arithmetic = FLOATS,
) -> Value:
    """Add the first input, if any, to the execution's single accumulator, and return its value."""
    assert step.data is not None
    op = step.data["accum_op"]
    if state.accumulator is None:
        start = step.data["initial_value"]
        if start is None:
            start = [] if op == "array" else _ACCUMULATOR_START.get(op)
        state.accumulator = start
    if inputs:
        state.accumulator = _accumulate(op, state.accumulator, inputs[0], arithmetic)
    return {"operation": op, "value": state.accumulator}


def _accumulate(op: str, current: Value, value: Value, arithmetic: Arithmetic) -> Value:
    match op:
        case "sum" | "product":
            if type(current) not in arithmetic.kinds:
                raise StepFailed("accumulator value is not a number")
            if type(value) not in arithmetic.kinds:
                raise StepFailed(f"{op} accumulator requires numeric input, got {type_name(value)}")
            return (arithmetic.add if op == "sum" else arithmetic.multiply)(current, value)
        case "concat":
            if type(current) is not str:
                raise StepFailed("accumulator value is not a string")
            if type(value) is not str:
                raise StepFailed(f"concat accumulator requires string input, got {type_name(value)}")
            return current + value
        case "array":
            if not isinstance(current, list):
                raise StepFailed("accumulator value is not an array")
            return [*current, value]
        case "count":
            if type(current) is not float:
                raise StepFailed("accumulator value is not a number")
            return current + 1.0
    raise StepFailed(f"unsupported accumulator operation: {op}")


def run_counter(
    step: Step,
    inputs: Sequence[Value],
    state: RunState,
    services: Services,
    arithmetic: Arithmetic = FLOATS,
) -> Value:
    """Update or read the execution's single counter. A numeric `initial_value` resets it first on every run."""
    assert step.data is not None
    start, delta = step.data["initial_value"], step.data["delta"]
    if start is not None:
        state.counter = start
    step_size = 1.0 if delta is None else delta
    op = step.data["counter_op"]
    match op:
        case "increment":
            state.counter = arithmetic.add(state.counter, step_size)
        case "decrement":
            state.counter = arithmetic.subtract(state.counter, step_size)
        case "reset":
            state.counter = 0.0 if start is None else start
        case "get":
            pass
        case _:
            raise StepFailed(f"unsupported counter operation: {op} (use increment, decrement, reset, or get)")
    return {"operation": op, "value": state.counter}


# --- cache ------------------------------------------------------------------------------------------------

_TTL_DEFAULT_NS = 300_000_000_000


def run_cache(step: Step, inputs: Sequence[Value], state: RunState, services: Services) -> Value:
    """Store or look up a value in the execution's cache.

    As in the original engine, `delete` reports success but does not remove the value.
    """
    assert step.data is not None
    op, key = step.data["cache_op"], step.data["cache_key"]
    match op:
        case "set":
            if not inputs:
                raise StepFailed("cache set operation requires an input value")
            ttl = step.data["ttl"]
            try:
                nanoseconds = _TTL_DEFAULT_NS if ttl is None else parse_duration(ttl)
            except DurationInvalid as error:
                raise StepFailed(f"invalid TTL format: {error}") from None
            state.cache[key] = (inputs[0], services.now().timestamp() + nanoseconds / 1e9)
            return {"operation": "set", "key": key, "value": inputs[0], "ttl": StringPtr(ttl)}
        case "get":
            value, expiry = state.cache.get(key, (None, 0.0))
            found = key in state.cache and services.now().timestamp() <= expiry
            return {"operation": "get", "key": key, "found": found, "value": value if found else None}
        case "delete":
            return {"operation": "delete", "key": key, "deleted": True}
    raise StepFailed(f"unsupported cache operation: {op} (use get, set, or delete)")


# --- context values ---------------------------------------------------------------------------------------


def run_context_variable(step: Step, inputs: Sequence[Value], state: RunState, services: Services) -> Value:
    """Define `context.<name>` as a variable."""
    return _define_context(step, state, services, constant=False)


def run_context_constant(step: Step, inputs: Sequence[Value], state: RunState, services: Services) -> Value:
    """Define `context.<name>` as a constant. It can be redefined, and a variable of that name shadows it."""
    return _define_context(step, state, services, constant=True)


def _define_context(step: Step, state: RunState, services: Services, *, constant: bool) -> Value:
    assert step.data is not None
    short, plural = ("const", "constants") if constant else ("variable", "variables")
    state.context = dict(state.context)  # copy, because a result or a new value may reference the old dict
    if step.data["context_values"]:
        defined: dict[str, Value] = {}
        for entry in step.data["context_values"]:
            name, kind, value = entry["name"], entry.get("type"), entry.get("value")
            if kind is not None:  # the type is optional in language version 2
                try:
                    value = _convert(value, kind, services.timezone)
                except ValueError as error:
                    raise StepFailed(f"{step.type} node: error converting {name} ({kind}): {error}") from None
            state.set_context(name, value, constant=constant)
            defined[name] = value
        return {"type": short, plural: defined}
    name, value = step.data["context_name"], step.data["context_value"]
    if value is None:
        raise StepFailed(f"{step.type} node missing context_value")
    state.set_context(name, value, constant=constant)
    return {"type": short, "name": name, "value": value}


def _check_context(data: Mapping[str, Any]) -> None:
    if not data["context_values"] and data["context_name"] is None:
        raise ValueError("missing required field: context_values or context_name")


def _convert(value: Value, kind: str, zone: tzinfo) -> Value:
    match kind:
        case "string":
            return text_form(value)
        case "number":
            return _to_number(value)
        case "boolean":
            return _to_boolean(value)
        case "time_string":
            text = text_form(value)
            _check_rfc3339(text)
            return text
        case "epoch_second":
            return _from_epoch(_to_integer(value, "epoch seconds"), 0, zone)
        case "epoch_ms":
            milliseconds = _to_integer(value, "epoch milliseconds")
            return _from_epoch(milliseconds // 1000, milliseconds % 1000, zone)
        case "null":
            return None
    raise ValueError(f"unsupported type {go_quote(kind)}")


def _to_number(value: Value) -> float:
    if type(value) is float:
        return value
    if type(value) is not str:
        raise ValueError(f"cannot convert type {type_name(value)} to number")
    number = parse_float(value)
    if number is None:
        raise ValueError(_parse_problem(value, "number", "ParseFloat", _FLOAT_SHAPE))
    return number


_TRUE = frozenset(("1", "t", "T", "TRUE", "true", "True"))
_FALSE = frozenset(("0", "f", "F", "FALSE", "false", "False"))


def _to_boolean(value: Value) -> bool:
    if type(value) is bool:
        return value
    if type(value) is float:
        return value != 0.0
    if type(value) is not str:
        raise ValueError(f"cannot convert type {type_name(value)} to boolean")
    if value in _TRUE or value in _FALSE:
        return value in _TRUE
    raise ValueError(_parse_problem(value, "boolean", "ParseBool", None))


_INTEGER = re.compile(r"[+-]?[0-9]+")
_FLOAT_SHAPE = re.compile(
    r"[+-]?(?:[0-9_]+\.?[0-9_]*|\.[0-9_]+)(?:[eE][+-]?[0-9_]+)?|[+-]?0[xX][0-9a-fA-F_.]+[pP][+-]?[0-9]+"
)


def _to_integer(value: Value, what: str) -> int:
    if type(value) is float:
        return go_int(value)
    if type(value) is not str:
        raise ValueError(f"cannot convert type {type_name(value)} to {what}")
    if _INTEGER.fullmatch(value) and len(value) <= 20 and -(2**63) <= int(value) < 2**63:
        return int(value)
    raise ValueError(_parse_problem(value, what, "ParseInt", _INTEGER))


def _parse_problem(text: str, what: str, function: str, shape: re.Pattern[str] | None) -> str:
    reason = "value out of range" if shape is not None and shape.fullmatch(text) else "invalid syntax"
    shown = go_quote(text)
    return f"cannot convert {shown} to {what}: strconv.{function}: parsing {shown}: {reason}"


_EPOCH = datetime.fromisoformat("1970-01-01T00:00:00+00:00")


def _from_epoch(seconds: int, milliseconds: int, zone: tzinfo) -> datetime:
    try:
        return (_EPOCH + timedelta(seconds=seconds, milliseconds=milliseconds)).astimezone(zone)
    except OverflowError, ValueError:
        raise ValueError("time is outside the years 1 to 9999") from None


_TIME_LAYOUT = "2006-01-02T15:04:05Z07:00"
_TIME_PARTS = (
    ("2006", re.compile(r"[0-9]{4}")),
    ("-", re.compile("-")),
    ("01", re.compile(r"[0-9]{2}")),
    ("-", re.compile("-")),
    ("02", re.compile(r"[0-9]{2}")),
    ("T", re.compile("T")),
    ("15", re.compile(r"[0-9]{1,2}")),
    (":", re.compile(":")),
    ("04", re.compile(r"[0-9]{2}")),
    (":", re.compile(":")),
    ("05", re.compile(r"[0-9]{2}(?:[.,][0-9]+)?")),
    ("Z07:00", re.compile(r"Z|[+-][0-9]{2}:[0-9]{2}")),
)
_TIME_RANGES = {
    "01": (1, 12, "month"),
    "15": (0, 23, "hour"),
    "04": (0, 59, "minute"),
    "05": (0, 59, "second"),
}
_MONTH_DAYS = (31, 28, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31)


def _check_rfc3339(text: str) -> None:
    """Raise `ValueError` with Go's message unless `text` is an RFC 3339 time with a zone."""
    position = 0
    parts: dict[str, int] = {}
    for name, pattern in _TIME_PARTS:
        match = pattern.match(text, position)
        if match is None:
            rest = go_time_quote(text[position:])
            raise ValueError(_time_problem(text, f"cannot parse {rest} as {go_time_quote(name)}"))
        position = match.end()
        if name[0].isdigit():
            parts[name] = int(re.split("[.,]", match[0])[0])
            low, high, what = _TIME_RANGES.get(name, (0, 9999, ""))
            if not low <= parts[name] <= high:
                raise ValueError(_time_problem(text, f"{what} out of range", separator=""))
        elif len(match[0]) == 6:
            hours, minutes = map(int, match[0][1:].split(":"))
            if hours > 24 or minutes > 60:
                what = "hour" if hours > 24 else "minute"
                raise ValueError(_time_problem(text, f"time zone offset {what} out of range", separator=""))
    if position < len(text):
        raise ValueError(_time_problem(text, "extra text: " + go_time_quote(text[position:]), separator=""))
    year, month, day = parts["2006"], parts["01"], parts["02"]
    leap = month == 2 and (year % 4 == 0 and (year % 100 != 0 or year % 400 == 0))
    if not 1 <= day <= _MONTH_DAYS[month - 1] + leap:
        raise ValueError(_time_problem(text, "day out of range", separator=""))


def _time_problem(text: str, problem: str, separator: str = f' as "{_TIME_LAYOUT}"') -> str:
    return f"invalid time string {go_quote(text)}: parsing time {go_time_quote(text)}{separator}: {problem}"


_CONTEXT_FIELDS = (
    Field("context_values", "context_values"),
    Field("context_name", "string"),
    Field("context_value", "any"),
)

STEP_TYPES = (
    StepType(
        "variable",
        (
            Field("var_name", "string", required=True),
            Field("var_op", "string", required=True),
            Field("scope", "string"),
        ),
        "pure",
        run_variable,
        "VariableData",
    ),
    StepType(
        "accumulator",
        (Field("accum_op", "string", required=True), Field("initial_value", "any")),
        "pure",
        run_accumulator,
        "AccumulatorData",
    ),
    StepType(
        "counter",
        (
            Field("counter_op", "string", required=True),
            Field("delta", "number"),
            Field("initial_value", "any_number"),
        ),
        "pure",
        run_counter,
        "CounterData",
    ),
    StepType(
        "cache",
        (
            Field("cache_op", "string", required=True),
            Field("cache_key", "string", required=True),
            Field("ttl", "duration"),
            Field("max_size", "integer"),
            Field("eviction", "string"),
            Field("storage", "string"),
        ),
        "pure",
        run_cache,
        "CacheData",
    ),
    StepType(
        "context_variable",
        _CONTEXT_FIELDS,
        "pure",
        run_context_variable,
        "ContextVariableData",
        _check_context,
    ),
    StepType(
        "context_constant",
        _CONTEXT_FIELDS,
        "pure",
        run_context_constant,
        "ContextConstantData",
        _check_context,
    ),
)
