"""Routes."""

from node.api.openapi.schema import Json

SCHEMAS: dict[str, Json] = {}
