"""Words an error of Pydantic as msgspec would, with a location that has no data in it."""

from __future__ import annotations

from collections.abc import Mapping
from functools import cache
from typing import Any, Final

from thaiyyal.contract.conversion.shapes import Shape

_SHAPES_MAX: Final = 2000


def describe_model_error(error: Mapping[str, Any], shape: Shape, data: Any) -> str:
    """Return the message and the location of one of the `errors()` that validating `data` has raised.

    Keys and the names of extra fields are data. An extra field is therefore named in the message, which a node
    withholds if the data is encrypted.
    """
    location, names = "", _field_names(shape)
    for part in error["loc"]:
        if type(part) is int and isinstance(data, list | tuple):
            location, data = f"{location}[{part}]", data[part] if part < len(data) else None
        elif isinstance(data, dict) and part in data:
            location, data = location + (f".{part}" if part in names else "[...]"), data[part]
        elif part in names:  # The other parts are labels, such as the member of a union.
            location += f".{part}"
    extra = f" ({str(error['loc'][-1])[:100]!r})" if error.get("type") == "extra_forbidden" else ""
    return f"{error['msg']}{extra} - at `${location}`"


@cache
def _field_names(root: Shape) -> frozenset[str]:
    """Return the names and aliases of the fields of all records in a shape."""
    pending, seen, names = [root], set[Shape](), set[str]()
    for shape in pending:
        if shape not in seen and len(seen) < _SHAPES_MAX:
            seen.add(shape)
            pending += [*shape.parts, *shape.fields.values()]
            names.update(shape.fields)
            for field in shape.kind.model_fields.values() if shape.is_model else ():
                for alias in getattr(field.validation_alias, "choices", [field.validation_alias]):
                    names.update(each for each in getattr(alias, "path", [alias]) if type(each) is str)
    return frozenset(names)
