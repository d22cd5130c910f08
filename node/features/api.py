"""Assembles a node's API server and OpenAPI document from the routes of all features."""

from __future__ import annotations

import re
from functools import cache, partial

from msgspec import json as msgspec_json

from node.api.dependencies import ApiDependencies
from node.api.openapi.document import build_openapi_document
from node.api.openapi.schema import Json
from node.api.openapi.type_schemas import response_schema_name
from node.api.router import Route
from node.api.server import ApiServer, ChangeRequestHandler
from node.authorization.permissions import Permission
from node.features import Feature, features, merge_unique


class Api(ApiServer):
    """The API server with the routes of all features.

    It must be created inside a running event loop. Raises `ValueError` if two features conflict.
    """

    def __init__(self, node: ApiDependencies, change_requests: ChangeRequestHandler | None = None) -> None:
        table = routes()
        describe = partial(
            build_openapi_document, table, schemas(), tags(), version=str(node.facts()["version"])
        )
        super().__init__(node, table, cache(lambda: msgspec_json.encode(describe()) + b"\n"), change_requests)


def routes_of(feature: Feature) -> list[Route]:
    """Return a feature's routes in definition order. Raises `ValueError` if a route declares no permission."""
    found: list[Route] = feature.find_definitions("api", Route)
    for route in found:
        if not isinstance(route.permission, Permission):
            raise ValueError(f"{feature.name} has a route without a permission: {route.request}")
        route.tag = route.tag or feature.module("api")["TAG"]
    return found


def routes() -> list[Route]:
    """Return the routes of all features. Raises `ValueError` for a duplicate route, operation ID or type name."""
    given = [(feature, route) for feature in features() for route in routes_of(feature)]
    merge_unique(
        "route", [(feature, re.sub(r"\w+}", "…}", route.request), route) for feature, route in given]
    )
    merge_unique("operation", [(feature, route.name, route) for feature, route in given])
    merge_unique(
        "body", [(feature, route.body.__name__, route.body) for feature, route in given if route.body]
    )
    responses = [(feature, kind) for feature, route in given for kind in route.responses.values()]
    merge_unique(
        "schema",
        [(feature, name, kind) for feature, kind in responses if (name := response_schema_name(kind))],
    )
    return [route for _, route in given]


def schemas() -> dict[str, Json]:
    """Return the hand-written schemas by name. Raises `ValueError` if different schemas have the same name."""
    given = [(feature, feature.module("api").get("SCHEMAS", {})) for feature in features()]
    return merge_unique(
        "schema", [(feature, name, found[name]) for feature, found in given for name in found]
    )


def tags() -> dict[str, str]:
    """Return the OpenAPI tags with their descriptions."""
    given = [(feature, feature.module("api")) for feature in features()]
    found = [(feature, api["TAG"], api["TAG_ABOUT"]) for feature, api in given if "TAG_ABOUT" in api]
    return merge_unique("tag", found)
