"""Converts the caller's values, such as dataclasses and decimals, to JSON data and files."""

from __future__ import annotations

import math
from collections.abc import Mapping
from datetime import datetime
from typing import Any

from thaiyyal.files import to_json


def as_data(value: Any, name: str = "") -> Any:
    """Return a value as JSON data and files, or raise a `ValueError` that names the field."""
    # The converter imports msgspec, which plain data does not need.
    from thaiyyal.contract.conversion import to_data

    return _for_json(to_data(value, name), name, has_tags=False)


def is_json(value: Any, depth: int = 200) -> bool:
    """Return whether a value has only JSON data and files, which every receiver gets unchanged."""
    kind = type(value)
    if kind is dict:
        return (
            depth > 0
            and "$python" not in value
            and all(type(key) is str and is_json(each, depth - 1) for key, each in value.items())
        )
    if kind is list:
        return depth > 0 and all(type(each) in (str, int) or is_json(each, depth - 1) for each in value)
    if kind is float:  # The engine does not tell 2.0 from 2.
        return bool(value % 1 > 0)
    return kind in (str, int, bool) or value is None or isinstance(value, bytes)


def for_receiver(annotations: Mapping[str, Any], value: Any, name: str, signal: str | None) -> Any:
    """Return the data for the input `name`, or for the payload of `signal`. Raises a `ValueError` that names the field.

    `annotations` is `types.python` of the receiver's definition. A graph has none, and gets plain data as from a step.
    """
    if is_json(value):
        return value
    from thaiyyal.contract.conversion import ConversionError, dump
    from thaiyyal.contract.conversion.remote_hints import hint_for
    from thaiyyal.contract.serialization import NotPlain, pack, unpack

    known = annotations.get("inputs" if signal is None else "signals", {})
    is_approval = (signal or "").startswith("approval:")
    if positions := known.get(signal or name, None if is_approval else known.get("")):
        # The node checks plain data against the annotation, and a record without one arrives as a dict.
        data = dump(value, hint_for(value, annotations["table"], positions), name, is_result=True)
        return _for_json(data, name, has_tags=True)
    as_data(value, name)  # It refuses secrets, and its errors name the field.
    try:
        return _for_json(unpack(pack(value)), name, has_tags=False)
    except NotPlain as error:
        raise ConversionError(name, f"it cannot be sent as plain data: {error}") from None


def _for_json(data: Any, path: str, *, has_tags: bool) -> Any:
    """Replace the datetimes of the data, and refuse its NaN and infinity. JSON has none of them."""
    if type(data) is dict:
        return {key: _for_json(each, f"{path}.{key}", has_tags=has_tags) for key, each in data.items()}
    if type(data) is list:
        return [_for_json(each, f"{path}[{at}]", has_tags=has_tags) for at, each in enumerate(data)]
    if isinstance(data, datetime):
        return {"$python": "datetime", "value": data.isoformat()} if has_tags else data.isoformat()
    if type(data) is float and not math.isfinite(data):
        from thaiyyal.contract.conversion import ConversionError

        raise ConversionError(path, "NaN and infinity cannot be sent, because JSON does not have them")
    return data


def as_json(value: Any, *, ascii_only: bool = False) -> str:
    """Encode a value of any type that a workflow accepts."""
    try:
        return to_json(value, ascii_only=ascii_only)
    except TypeError, ValueError:
        pass
    return to_json(as_data(value), ascii_only=ascii_only)
