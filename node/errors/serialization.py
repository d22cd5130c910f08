"""Serializes errors for transfer to another node, or from a helper process to its node."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

from msgspec import Struct

from node import errors
from node.errors import Problem, ThaiyyalError

_MESSAGE_LENGTH_MAX: Final = 64 * 1024
_PROBLEMS_MAX: Final = 1000
_PROBLEMS: Final = "problems"

_DEFAULTS: Final[dict[str, dict[str, Any]]] = {
    errors.RequestInvalid.code: {
        "status": 422,
        "detail_code": errors.RequestInvalid.code,
        _PROBLEMS: (),
    },
    errors.Overloaded.code: {"limit": "", "retry_after_s": 1.0},
    errors.NotLeader.code: {"leader_id": None},
}
"""Default values for error fields that other versions may omit."""


class SerializedError(Struct, frozen=True, array_like=True, tag=3):
    """The error with which a call, or the rest of a stream, failed."""

    id: int
    codes: list[str]
    """The codes of the error's class and its base classes, most specific first."""
    message: str
    fields: dict[str, Any]


def serialize_error(call_id: int, error: ThaiyyalError) -> SerializedError:
    """Serialize the error with those of its fields that are scalars, lists of scalars, or problems."""
    fields: dict[str, Any] = {}
    for name, value in vars(error).items():
        if name == "message" or name.startswith("_"):
            continue
        if name == _PROBLEMS:
            fields[name] = [(each.path, each.message, each.code) for each in value[:_PROBLEMS_MAX]]
        elif _is_serializable(value):
            fields[name] = value
    codes = [base.__dict__["code"] for base in type(error).__mro__ if "code" in base.__dict__]
    if error.code not in codes:  # set on the instance
        codes.insert(0, error.code)
    return SerializedError(call_id, codes, error.message[:_MESSAGE_LENGTH_MAX], fields)


def deserialize_error(failure: SerializedError) -> ThaiyyalError:
    """Rebuild the error. An unknown class is replaced by its nearest known base class, but keeps its code."""
    known = _classes_by_code()
    found = next((known[code] for code in failure.codes if code in known), ThaiyyalError)
    error = found.__new__(found, failure.message)
    ThaiyyalError.__init__(error, failure.message)
    defaults: dict[str, Any] = {}
    for base in reversed(found.__mro__):
        defaults.update(_DEFAULTS.get(base.__dict__.get("code", ""), {}))
    for name, value in {**defaults, **failure.fields}.items():
        if not name.isidentifier() or name.startswith("_") or name in ("args", "message", "definite"):
            continue
        error.__dict__[name] = _problems(value) if name == _PROBLEMS else value
    if failure.codes and found.code != failure.codes[0]:
        error.__dict__["code"] = failure.codes[0]
    return error


def _is_serializable(value: Any) -> bool:
    if value is None or isinstance(value, str | bool | int | float):
        return True
    return isinstance(value, list | tuple) and all(isinstance(each, str | int | float) for each in value)


def _problems(value: Any) -> tuple[Problem, ...]:
    if not isinstance(value, Sequence) or isinstance(value, str | bytes):
        return ()
    return tuple(
        Problem(*each)
        for each in value[:_PROBLEMS_MAX]
        if isinstance(each, Sequence) and len(each) == 3 and all(isinstance(part, str) for part in each)
    )


def _classes_by_code() -> dict[str, type[ThaiyyalError]]:
    classes: dict[str, type[ThaiyyalError]] = {}
    unseen: list[type[ThaiyyalError]] = [ThaiyyalError]
    while unseen:
        each = unseen.pop()
        classes.setdefault(each.code, each)
        unseen.extend(each.__subclasses__())
    return classes
