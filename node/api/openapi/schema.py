"""Shorthands for the JSON Schemas, parameters and error statuses in route declarations."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final

Json = dict[str, Any]

ANY: Final[Json] = {}
TEXT: Final[Json] = {"type": "string"}
TEXT_OR_NULL: Final[Json] = {"type": ["string", "null"]}
TIME: Final[Json] = {"type": "string", "format": "date-time"}
TIME_OR_NULL: Final[Json] = {"type": ["string", "null"], "format": "date-time"}
SECONDS: Final[Json] = {"type": "number", "minimum": 0}
COUNT: Final[Json] = {"type": "integer", "minimum": 0}
TAGS: Final[Json] = {"type": "object", "additionalProperties": TEXT}


def ref(name: str) -> Json:
    """Return a reference to a named schema of the document."""
    return {"$ref": f"#/components/schemas/{name}"}


def object_of(properties: Mapping[str, Json], *, optional: Sequence[str] = ()) -> Json:
    """Return an object schema that requires all properties except the `optional` ones."""
    required = [name for name in properties if name not in optional]
    return {"type": "object", "properties": dict(properties), "required": required}


def query(name: str, schema: Json, description: str) -> Json:
    """Describe an optional query parameter."""
    return {"name": name, "in": "query", "required": False, "schema": schema, "description": description}


CREATE_PROBLEMS: Final = (400, 408, 409, 413, 415, 422, 429, 503, 507)
"""The error statuses of a route that creates a resource."""
UPDATE_PROBLEMS: Final = (400, 404, 408, 409, 413, 415, 429, 503, 507)
"""The error statuses of a route that changes an existing resource."""
VALIDATED_UPDATE_PROBLEMS: Final = (400, 404, 408, 409, 413, 415, 422, 429, 503, 507)
"""The error statuses of an update whose content can also fail validation (422)."""
