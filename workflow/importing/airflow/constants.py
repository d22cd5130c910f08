"""Reckoning with constants: operators, and a few functions and methods. Each result is small, or is refused."""

from __future__ import annotations

import ast
import operator
import re
import textwrap
from collections.abc import Callable, Mapping
from datetime import datetime, timedelta
from pathlib import PurePosixPath
from typing import Any, Final, NamedTuple

from workflow.importing.airflow.model import Unknown

LENGTH_MAX: Final = 10_000
"""Of a list, a dictionary or a text that is computed."""
_NUMBER_MAX: Final = 10**18
_SCALARS: Final = (str, int, float, bool, type(None), timedelta, PurePosixPath)
_WIDE: Final = re.compile(r"[0-9]{3}|\*")


class NotKnown(Exception):
    """It cannot be told without running the file."""


class Moment(NamedTuple):
    local: datetime
    zone: str


_OPERATORS: Final[Mapping[type, Callable[..., Any]]] = {
    ast.Add: operator.add, ast.Sub: operator.sub, ast.Mult: operator.mul, ast.Div: operator.truediv,
    ast.FloorDiv: operator.floordiv, ast.Mod: operator.mod, ast.USub: operator.neg, ast.Eq: operator.eq,
    ast.NotEq: operator.ne, ast.Lt: operator.lt, ast.LtE: operator.le, ast.Gt: operator.gt, ast.GtE: operator.ge,
    ast.Is: operator.is_, ast.IsNot: operator.is_not,
}  # fmt: skip
_OF_SCALARS: Final[Mapping[str, Callable[..., Any]]] = {
    "str": str, "int": int, "float": float, "range": range, "min": min, "max": max, "textwrap.dedent": textwrap.dedent,
    "datetime.timedelta": timedelta, "pendulum.duration": timedelta, "pathlib.Path": PurePosixPath,
    "os.path.basename": lambda path: PurePosixPath(path).name,
}  # fmt: skip
_OF_SEVERAL: Final[Mapping[str, Callable[..., Any]]] = {
    "list": list, "tuple": tuple, "enumerate": enumerate, "zip": zip, "reversed": reversed, "len": len,
}  # fmt: skip
_OF_TEXTS: Final = frozenset(
    {"lower", "upper", "title", "capitalize", "strip", "lstrip", "rstrip", "split", "startswith", "endswith"}
    | {"removeprefix", "removesuffix", "partition", "replace", "format"}
)


def is_true(value: Any) -> bool:
    """Raises NotKnown, as all here do."""
    if isinstance(value, Unknown):
        raise NotKnown
    return bool(value)


def written(value: Any) -> Any:
    if not isinstance(value, _SCALARS) or (isinstance(value, (int, float)) and not value < _NUMBER_MAX):
        raise NotKnown
    return value


def elements(value: Any) -> list[Any]:
    if not isinstance(value, (list, tuple, dict, str)):
        raise NotKnown
    return list(value)


def operated(sign: ast.AST, *values: Any) -> Any:
    match sign, values:
        case ast.Not(), [value]:
            return not is_true(value)
        case ast.Add(), [list(), list()] | [tuple(), tuple()]:
            return _tried(operator.add, *values)
        case ast.BitOr(), [dict(), dict()]:
            return _tried(operator.or_, *values)
        case ast.In() | ast.NotIn(), [part, whole]:
            _scalars(part, *elements(whole))
            return _tried(operator.contains, whole, part) == isinstance(sign, ast.In)
        case ast.Is() | ast.IsNot(), [value, None] if not isinstance(value, Unknown):
            return (value is None) == isinstance(sign, ast.Is)
        case ast.Mod(), [str(text), other]:
            _scalars(*(other if isinstance(other, tuple) else [other]))
            return _tried(operator.mod, _narrow(text, "%"), other)
        case ast.Mult(), [str(), _] | [_, str()]:
            raise NotKnown
    _scalars(*values)
    if type(sign) not in _OPERATORS:
        raise NotKnown
    return _tried(_OPERATORS[type(sign)], *values)


def formatted(value: Any, form: str) -> str:
    _scalars(value)
    return str(_tried(format, value, _narrow(form, "")))


def element(whole: Any, key: Any) -> Any:
    if not isinstance(whole, (list, tuple, dict, str)):
        raise NotKnown
    _scalars(*((key.start, key.stop, key.step) if isinstance(key, slice) else [key]))
    return _tried(operator.getitem, whole, key)


def called(name: str, arguments: list[Any], options: dict[str, Any]) -> Any:
    if name in ("datetime.datetime", "pendulum.datetime"):
        zone = options.get("tz", options.get("tzinfo", "UTC"))
        if isinstance(zone, Unknown):
            zone = "UTC" if zone.last.upper() == "UTC" else (zone.arguments or [None])[0]
        parts = {key: value for key, value in options.items() if key not in ("tz", "tzinfo")}
        if not isinstance(zone, str):
            raise NotKnown
        return Moment(_tried(datetime, *arguments, **parts), zone)
    if name == "dict" and all(isinstance(each, dict) for each in arguments):
        return _tried(dict, *arguments, **options)
    if name == "sorted" and len(arguments) == 1:
        _scalars(*elements(arguments[0]), *options.values())
        return _tried(sorted, *arguments, **options)
    if name in _OF_SEVERAL and not any(isinstance(each, Unknown) for each in arguments):
        return _tried(_OF_SEVERAL[name], *arguments, **options)
    if name not in _OF_SCALARS:
        raise NotKnown
    _scalars(*arguments, *options.values())
    return _tried(_OF_SCALARS[name], *arguments, **options)


def method(owner: Any, name: str, arguments: list[Any], options: dict[str, Any]) -> Any:
    match owner, name, arguments:
        case dict(), "items" | "keys" | "values", []:
            return list(getattr(owner, name)())
        case dict(), "get", [key, *_]:
            _scalars(key)
            return _tried(owner.get, *arguments)
        case dict() | list(), "copy", []:
            return owner.copy()
        case (
            (list(), "append", [_])
            | (list(), "extend", [list() | tuple()])
            | (dict(), "update", [dict()] | [])
        ):
            _tried(getattr(owner, name), *arguments, **options)
            if len(owner) > LENGTH_MAX:
                owner.clear()
                raise NotKnown
            return None
        case str(), "join", [list() | tuple() as parts]:
            _scalars(*parts)
            if (
                len(parts) * (len(owner) + max((len(str(each)) for each in parts), default=0))
                <= 100 * LENGTH_MAX
            ):
                return _tried(owner.join, parts)
        case str(), _, _ if name in _OF_TEXTS and len(owner) <= 1000:
            _scalars(*arguments, *options.values())
            if (
                len(owner) * max((len(str(each)) for each in (*arguments, *options.values())), default=0)
                > 10 * LENGTH_MAX
            ):
                raise NotKnown
            if name != "format" or not re.search(r"\{[^{}]*[.\[{]|:[^{}]*[0-9]{3}", owner):
                return _tried(getattr(owner, name), *arguments, **options)
    raise NotKnown


def _scalars(*values: Any) -> None:
    if not all(
        isinstance(each, _SCALARS) and not (isinstance(each, str) and len(each) > LENGTH_MAX)
        for each in values
    ):
        raise NotKnown


def _narrow(form: str, begin: str) -> str:
    """A format that pads to no great width."""
    if len(form) > 1000 or any(_WIDE.search(each) for each in re.findall(rf"{begin}[^A-Za-z]*", form)):
        raise NotKnown
    return form


def _tried(function: Callable[..., Any], /, *arguments: Any, **options: Any) -> Any:
    try:
        result = function(*arguments, **options)
        if isinstance(result, (enumerate, zip, reversed)) or type(result).__name__.endswith("iterator"):
            result = list(result)
        if isinstance(result, (str, list, tuple, dict, range)) and len(result) > LENGTH_MAX:
            raise NotKnown
    except (ArithmeticError, LookupError, TypeError, ValueError):
        raise NotKnown from None
    if isinstance(result, (int, float)) and not abs(result) < _NUMBER_MAX:
        raise NotKnown
    return list(result) if isinstance(result, range) else result
