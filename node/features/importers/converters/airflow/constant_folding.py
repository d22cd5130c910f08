"""Evaluates operators and a few functions and methods on constants.

Every function raises `NotConstantError` if its result is unknown or too large.
"""

from __future__ import annotations

import ast
import operator
import re
import textwrap
from collections.abc import Callable, Mapping
from datetime import datetime, timedelta
from pathlib import PurePosixPath
from typing import Any, Final, NamedTuple

from node.features.importers.converters.airflow.model import UnresolvedValue

LENGTH_MAX: Final = 10_000
"""The maximum length of a computed list, dictionary or string."""
_NUMBER_MAX: Final = 10**18
_SCALARS: Final = (str, int, float, bool, type(None), timedelta, PurePosixPath)
_WIDE: Final = re.compile(r"[0-9]{3}|\*")


class NotConstantError(Exception):
    """The value cannot be determined without running the file."""


class ZonedDateTime(NamedTuple):
    local: datetime
    zone: str


_OPERATORS: Final[Mapping[type, Callable[..., Any]]] = {
    ast.Add: operator.add, ast.Sub: operator.sub, ast.Mult: operator.mul, ast.Div: operator.truediv,
    ast.FloorDiv: operator.floordiv, ast.Mod: operator.mod, ast.USub: operator.neg, ast.Eq: operator.eq,
    ast.NotEq: operator.ne, ast.Lt: operator.lt, ast.LtE: operator.le, ast.Gt: operator.gt, ast.GtE: operator.ge,
    ast.Is: operator.is_, ast.IsNot: operator.is_not,
}  # fmt: skip
_SCALAR_FUNCTIONS: Final[Mapping[str, Callable[..., Any]]] = {
    "str": str, "int": int, "float": float, "range": range, "min": min, "max": max, "textwrap.dedent": textwrap.dedent,
    "datetime.timedelta": timedelta, "pendulum.duration": timedelta, "pathlib.Path": PurePosixPath,
    "os.path.basename": lambda path: PurePosixPath(path).name,
}  # fmt: skip
_SEQUENCE_FUNCTIONS: Final[Mapping[str, Callable[..., Any]]] = {
    "list": list, "tuple": tuple, "enumerate": enumerate, "zip": zip, "reversed": reversed, "len": len,
}  # fmt: skip
_STRING_METHODS: Final = frozenset(
    {"lower", "upper", "title", "capitalize", "strip", "lstrip", "rstrip", "split", "startswith", "endswith"}
    | {"removeprefix", "removesuffix", "partition", "replace", "format"}
)


def is_true(value: Any) -> bool:
    if isinstance(value, UnresolvedValue):
        raise NotConstantError
    return bool(value)


def check_literal(value: Any) -> Any:
    if not isinstance(value, _SCALARS) or (isinstance(value, (int, float)) and not value < _NUMBER_MAX):
        raise NotConstantError
    return value


def elements(value: Any) -> list[Any]:
    if not isinstance(value, (list, tuple, dict, str)):
        raise NotConstantError
    return list(value)


def apply_operator(sign: ast.AST, *values: Any) -> Any:
    match sign, values:
        case ast.Not(), [value]:
            return not is_true(value)
        case ast.Add(), [list(), list()] | [tuple(), tuple()]:
            return _call_bounded(operator.add, *values)
        case ast.BitOr(), [dict(), dict()]:
            return _call_bounded(operator.or_, *values)
        case ast.In() | ast.NotIn(), [part, container]:
            _require_scalars(part, *elements(container))
            return _call_bounded(operator.contains, container, part) == isinstance(sign, ast.In)
        case ast.Is() | ast.IsNot(), [value, None] if not isinstance(value, UnresolvedValue):
            return (value is None) == isinstance(sign, ast.Is)
        case ast.Mod(), [str(text), other]:
            _require_scalars(*(other if isinstance(other, tuple) else [other]))
            return _call_bounded(operator.mod, _check_format_width(text, "%"), other)
        case ast.Mult(), [str(), _] | [_, str()]:
            raise NotConstantError
    _require_scalars(*values)
    if type(sign) not in _OPERATORS:
        raise NotConstantError
    return _call_bounded(_OPERATORS[type(sign)], *values)


def format_value(value: Any, form: str) -> str:
    _require_scalars(value)
    return str(_call_bounded(format, value, _check_format_width(form, "")))


def get_item(container: Any, key: Any) -> Any:
    if not isinstance(container, (list, tuple, dict, str)):
        raise NotConstantError
    _require_scalars(*((key.start, key.stop, key.step) if isinstance(key, slice) else [key]))
    return _call_bounded(operator.getitem, container, key)


def call_function(name: str, arguments: list[Any], options: dict[str, Any]) -> Any:
    if name in ("datetime.datetime", "pendulum.datetime"):
        zone = options.get("tz", options.get("tzinfo", "UTC"))
        if isinstance(zone, UnresolvedValue):
            zone = "UTC" if zone.last.upper() == "UTC" else (zone.arguments or [None])[0]
        parts = {key: value for key, value in options.items() if key not in ("tz", "tzinfo")}
        if not isinstance(zone, str):
            raise NotConstantError
        return ZonedDateTime(_call_bounded(datetime, *arguments, **parts), zone)
    if name == "dict" and all(isinstance(each, dict) for each in arguments):
        return _call_bounded(dict, *arguments, **options)
    if name == "sorted" and len(arguments) == 1:
        _require_scalars(*elements(arguments[0]), *options.values())
        return _call_bounded(sorted, *arguments, **options)
    if name in _SEQUENCE_FUNCTIONS and not any(isinstance(each, UnresolvedValue) for each in arguments):
        return _call_bounded(_SEQUENCE_FUNCTIONS[name], *arguments, **options)
    if name not in _SCALAR_FUNCTIONS:
        raise NotConstantError
    _require_scalars(*arguments, *options.values())
    return _call_bounded(_SCALAR_FUNCTIONS[name], *arguments, **options)


def call_method(owner: Any, name: str, arguments: list[Any], options: dict[str, Any]) -> Any:
    match owner, name, arguments:
        case dict(), "items" | "keys" | "values", []:
            return list(getattr(owner, name)())
        case dict(), "get", [key, *_]:
            _require_scalars(key)
            return _call_bounded(owner.get, *arguments)
        case dict() | list(), "copy", []:
            return owner.copy()
        case (
            (list(), "append", [_])
            | (list(), "extend", [list() | tuple()])
            | (dict(), "update", [dict()] | [])
        ):
            _call_bounded(getattr(owner, name), *arguments, **options)
            if len(owner) > LENGTH_MAX:
                owner.clear()
                raise NotConstantError
            return None
        case str(), "join", [list() | tuple() as parts]:
            _require_scalars(*parts)
            if (
                len(parts) * (len(owner) + max((len(str(each)) for each in parts), default=0))
                <= 100 * LENGTH_MAX
            ):
                return _call_bounded(owner.join, parts)
        case str(), _, _ if name in _STRING_METHODS and len(owner) <= 1000:
            _require_scalars(*arguments, *options.values())
            if (
                len(owner) * max((len(str(each)) for each in (*arguments, *options.values())), default=0)
                > 10 * LENGTH_MAX
            ):
                raise NotConstantError
            if name != "format" or not re.search(r"\{[^{}]*[.\[{]|:[^{}]*[0-9]{3}", owner):
                return _call_bounded(getattr(owner, name), *arguments, **options)
    raise NotConstantError


def _require_scalars(*values: Any) -> None:
    if not all(
        isinstance(each, _SCALARS) and not (isinstance(each, str) and len(each) > LENGTH_MAX)
        for each in values
    ):
        raise NotConstantError


def _check_format_width(form: str, begin: str) -> str:
    """Return the format string, or raise `NotConstantError` if it could pad to a large width."""
    if len(form) > 1000 or any(_WIDE.search(each) for each in re.findall(rf"{begin}[^A-Za-z]*", form)):
        raise NotConstantError
    return form


def _call_bounded(function: Callable[..., Any], /, *arguments: Any, **options: Any) -> Any:
    try:
        result = function(*arguments, **options)
        if isinstance(result, (enumerate, zip, reversed)) or type(result).__name__.endswith("iterator"):
            result = list(result)
        if isinstance(result, (str, list, tuple, dict, range)) and len(result) > LENGTH_MAX:
            raise NotConstantError
    except ArithmeticError, LookupError, TypeError, ValueError:
        raise NotConstantError from None
    if isinstance(result, (int, float)) and not abs(result) < _NUMBER_MAX:
        raise NotConstantError
    return list(result) if isinstance(result, range) else result
