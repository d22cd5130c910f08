"""Builds the GraphQL schema from the current code.

`python -m tools.graphql_schema` writes it to node/features/graphql/resolver/schema.graphql.
"""

from __future__ import annotations

import json
from functools import cache
from pathlib import Path
from typing import Any

from graphql import GraphQLSchema

from node.api.openapi.document import build_openapi_document
from node.features.api import routes, schemas, tags
from node.features.graphql.resolver.federation import print_sdl
from node.features.graphql.resolver.schema import schema_of

ROOT = Path(__file__).resolve().parents[1]
PATH = ROOT / "node/features/graphql/resolver/schema.graphql"


@cache
def openapi() -> dict[str, Any]:
    """Return the OpenAPI document as the GraphQL process receives it."""
    return json.loads(json.dumps(build_openapi_document(routes(), schemas(), tags(), version="")))


@cache
def schema() -> GraphQLSchema:
    """Return the cached schema. Callers must not modify it."""
    return schema_of(openapi())


if __name__ == "__main__":
    PATH.write_text(print_sdl(schema()))
