"""Converts the caller's values, such as dataclasses and decimals, to JSON data and files."""

from __future__ import annotations

import math
from typing import Any

from thaiyyal.files import to_json


def as_data(value: Any, name: str = "") -> Any:
    """Return a value as JSON data and files, or raise a `ValueError` that names the field."""
    # The converter imports msgspec, which plain data does not need.
    from thaiyyal.contract.conversion import ConversionError, to_data

    pending = [(name, data := to_data(value, name))]
    for path, part in pending:
        if type(part) is float and not math.isfinite(part):
            raise ConversionError(path, "NaN and infinity cannot be sent, because JSON does not have them")
        if type(part) is dict:
            pending += [(f"{path}.{key}", each) for key, each in part.items()]
        elif type(part) is list:
            pending += [(f"{path}[{at}]", each) for at, each in enumerate(part)]
    return data


def as_json(value: Any, *, ascii_only: bool = False) -> str:
    """Encode a value of any type that a workflow accepts."""
    try:
        return to_json(value, ascii_only=ascii_only)
    except (TypeError, ValueError):
        pass
    return to_json(as_data(value), ascii_only=ascii_only)
