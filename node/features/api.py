"""The API of one node: what all features answer, and the document that says so."""

from __future__ import annotations

import re
from functools import cache, partial

from msgspec import json as msgspec_json

from node.api.openapi.document import document
from node.api.openapi.schema import Json
from node.api.parts import ApiParts
from node.api.router import Route
from node.api.server import ApiServer
from node.features import Feature, features, united
from node.rights.permissions import Permission


class Api(ApiServer):
    """Must be made inside a running loop. Raises ValueError where two features do not go together."""

    def __init__(self, node: ApiParts) -> None:
        table = routes()
        describe = partial(document, table, schemas(), tags(), version=str(node.facts()["version"]))
        super().__init__(node, table, cache(lambda: msgspec_json.encode(describe()) + b"\n"))


def routes_of(feature: Feature) -> list[Route]:
    """In the order in which they stand there. Raises ValueError for one that anybody might call."""
    found: list[Route] = feature.made("api", Route)
    for route in found:
        if not isinstance(route.permission, Permission):
            raise ValueError(f"{feature.name} has a route without a permission: {route.request}")
        route.tag = route.tag or feature.module("api")["TAG"]
    return found


def routes() -> list[Route]:
    """Of all features. Raises ValueError where two have the same one."""
    given = [(feature, route) for feature in features() for route in routes_of(feature)]
    united("route", [(feature, re.sub(r"\w+}", "…}", route.request), route) for feature, route in given])
    united("operation", [(feature, route.name, route) for feature, route in given])
    united("body", [(feature, route.body.__name__, route.body) for feature, route in given if route.body])
    return [route for _, route in given]


def schemas() -> dict[str, Json]:
    """What the document calls by a name. Raises ValueError where one name has two meanings."""
    given = [(feature, feature.module("api").get("SCHEMAS", {})) for feature in features()]
    return united("schema", [(feature, name, found[name]) for feature, found in given for name in found])


def tags() -> dict[str, str]:
    """The document's headings, and what is said of them."""
    given = [(feature, feature.module("api")) for feature in features()]
    found = [(feature, api["TAG"], api["TAG_ABOUT"]) for feature, api in given if "TAG_ABOUT" in api]
    return united("tag", found)
