"""Exposes paginated lists as forward-only Relay connections.

A page of the HTTP API may be short or empty although more items follow. GraphQL clients would stop there, so pages are
read until there are `first` items or half of the time limit has passed.

An edge's cursor wraps the HTTP API cursor that continues after its item. If that cannot be derived from the item, it
holds the page's cursor and the number of items to skip.
"""

from __future__ import annotations

import base64
import re
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Final

from graphql import (
    GraphQLArgument,
    GraphQLBoolean,
    GraphQLDefaultInput,
    GraphQLField,
    GraphQLInt,
    GraphQLList,
    GraphQLNonNull,
    GraphQLObjectType,
    GraphQLString,
)

from node.features.graphql.resolver import names
from node.features.graphql.resolver.failures import GraphqlFailure, Json
from node.features.graphql.resolver.fields import (
    FieldResolver,
    ResolverContext,
    ResolverGenerator,
    fetch_one,
    field_of,
)
from node.features.graphql.resolver.operations import ApiOperation
from node.features.graphql.resolver.types import GraphqlTypeRegistry

DEFAULT_FIRST: Final = 50
REQUEST_PAGE_SIZE: Final = 50
"""The number of items per request, which the node serializes in one turn of its event loop."""


@dataclass(frozen=True, slots=True)
class PaginationSpec:
    """Describes how an operation paginates.

    `items` and `next` name response properties, and `after` names a parameter. `cursor_after` returns the value of that
    parameter that continues after an item.
    """

    items: str
    cursor_after: Callable[[Json], Any] = lambda item: None
    next: str = "cursor"
    after: str = "cursor"


def _by(prop: str) -> Callable[[Json], Any]:
    return lambda item: item.get(prop)


PAGED: Final = {
    "listExecutions": PaginationSpec("executions", _by("cursor")),
    "getHistory": PaginationSpec("events", _by("seq"), next="next_after", after="after"),
    "listCalls": PaginationSpec("calls", _by("number"), next="next_after", after="after"),
    "listDeadLetters": PaginationSpec("dead_letters", _by("id")),
    "listProjectResources": PaginationSpec("items", lambda item: f"{item.get('kind')} {item.get('name')}"),
    "listPendingPeriods": PaginationSpec("items"),
    "listPendingWrites": PaginationSpec("items"),
    "listTenants": PaginationSpec("tenants", _by("tenant")),
    "listWorkflows": PaginationSpec("workflows", _by("id")),
    "listWorkflowVersions": PaginationSpec("versions", _by("version"), next="next_before", after="before"),
    "listValues": PaginationSpec("items", _by("key")),
    "listSchedules": PaginationSpec("items", _by("name")),
    "listWebhooks": PaginationSpec("items", _by("name")),
    "listCalendars": PaginationSpec("items", _by("name")),
    "getScheduleLog": PaginationSpec("items"),
    "listConnections": PaginationSpec("items", lambda item: item["name"] + " "),  # this cursor is inclusive
    "listPackages": PaginationSpec("packages", next="next_cursor"),
    "listApprovals": PaginationSpec("approvals"),
    "listAudit": PaginationSpec("records", _by("number")),
    "listReview": PaginationSpec("entries", _by("id")),
    "listHolds": PaginationSpec("items", _by("name")),
    "listErasures": PaginationSpec("items", lambda item: item["id"].rpartition("-")[2]),
    "listGoals": PaginationSpec("items", lambda item: f"{item['tenant']}/{item['name']}"),
    "listSavedQueries": PaginationSpec("items", _by("name")),
    "listDashboards": PaginationSpec("items", _by("name")),
    "listDocuments": PaginationSpec("items", _by("id")),
    "listBudgets": PaginationSpec("items", _by("id")),
    "listTemplates": PaginationSpec("templates", next="next_cursor"),
    "listMadeWorkflows": PaginationSpec("items", _by("id")),
}


def size_argument(default: int | None, name: str = "first") -> dict[str, GraphQLArgument]:
    """Return the argument that limits the length of a list."""
    value = None if default is None else GraphQLDefaultInput(default)
    return {
        name: GraphQLArgument(GraphQLInt, default=value, description="Maximum number of items to return.")
    }


class RelayConnections:
    """Creates connection fields, with one connection type for each item type."""

    def __init__(self, types: GraphqlTypeRegistry) -> None:
        self._types = types
        self._connection_types: dict[str, GraphQLObjectType] = {}
        self._page_info = types.object(
            "PageInfo",
            {
                "hasNextPage": field_of(
                    GraphQLNonNull(GraphQLBoolean),
                    FieldResolver("has_next"),
                    "Whether to continue after `endCursor`. Can be true for a short page, if a search ran "
                    "out of time.",
                ),
                "hasPreviousPage": field_of(
                    GraphQLNonNull(GraphQLBoolean),
                    FieldResolver(get=lambda *_: False),
                    "Always false: lists can only be paged forward.",
                ),
                "startCursor": field_of(GraphQLString, FieldResolver("start")),
                "endCursor": field_of(GraphQLString, FieldResolver("end")),
            },
        )

    def field(
        self,
        operation: ApiOperation,
        *,
        of_parent: Callable[[Json], Json | None] | None = None,
        without: tuple[str, ...] = (),
        item: GraphQLObjectType | None = None,
        about: str = "",
        default: int = DEFAULT_FIRST,
    ) -> GraphQLField:
        """Return the connection field for a paginated operation.

        `of_parent` derives parameters from the parent object, or returns None if the parent has no such items. List
        those parameters in `without`.
        """
        paged = PAGED[operation.name]
        response_schema, schema_name = self._types.resolved(operation.schema() or {})
        item = item or self._types.output(response_schema["properties"][paged.items]["items"], schema_name)
        arguments = operation.arguments((*without, "limit", paged.after)) | size_argument(default)
        arguments["after"] = GraphQLArgument(
            GraphQLString, description="The cursor of an edge, or `endCursor`."
        )

        def read(parent: Any, context: ResolverContext) -> ResolverGenerator[Json]:
            given = {} if of_parent is None else of_parent(parent)
            if given is None:
                return _connection({}, [], None)
            return (yield from _read_pages(operation, given, context))

        return operation.field_of(
            self._type(item, response_schema, schema_name, paged), FieldResolver(read=read), arguments, about
        )

    def _type(
        self, item: Any, response_schema: Json, schema_name: str, paged: PaginationSpec
    ) -> GraphQLObjectType:
        if item.name in self._connection_types:
            return self._connection_types[item.name]
        edge = self._types.object(
            f"{item.name}Edge",
            {
                "cursor": field_of(
                    GraphQLNonNull(GraphQLString),
                    FieldResolver(get=lambda found, _: _encode_cursor(*found[1:])),
                ),
                "node": field_of(GraphQLNonNull(item), FieldResolver(get=lambda found, _: found[0])),
            },
        )
        fields = {
            "edges": field_of(
                GraphQLNonNull(GraphQLList(GraphQLNonNull(edge))), FieldResolver("edges", size=lambda _: 0)
            ),
            "nodes": field_of(
                GraphQLNonNull(GraphQLList(GraphQLNonNull(item))),
                FieldResolver(get=lambda found, _: [each[0] for each in found["edges"]], size=lambda _: 0),
                "The items, without their edges.",
            ),
            "pageInfo": field_of(GraphQLNonNull(self._page_info), FieldResolver("page_info")),
        }
        for prop in response_schema["properties"]:
            if prop not in (paged.items, paged.next):
                fields[names.camel(prop)] = self._types.field(response_schema, schema_name, prop)
        self._connection_types[item.name] = self._types.object(f"{item.name}Connection", fields)
        return self._connection_types[item.name]


PagePosition = tuple[str, int]
"""An HTTP API cursor ("" for the start), and the number of items to skip after it."""
Edge = tuple[Json, str, int]


def _read_pages(operation: ApiOperation, given: Json, context: ResolverContext) -> ResolverGenerator[Json]:
    paged, count = PAGED[operation.name], context.arguments["first"]
    cursor, skip = _decode_cursor(context.arguments.get("after"))
    given = {**context.arguments, **given, "cursors": True}
    given.pop("after", None)
    edges: list[Edge] = []
    while True:
        limit = max(min(count - len(edges) + skip, REQUEST_PAGE_SIZE), 1)
        page = yield from fetch_one(operation.request({**given, "limit": limit, paged.after: cursor or None}))
        items, continuation = page[paged.items], page[paged.next]
        if not count:
            return _connection(
                page, [], (cursor, skip) if len(items) > skip or continuation is not None else None
            )
        for number, item in enumerate(items[skip:], start=skip + 1):
            item_cursor = (
                continuation
                if number == len(items) and continuation is not None
                else paged.cursor_after(item)
            )
            edges.append((item, cursor, number) if item_cursor is None else (item, str(item_cursor), 0))
        if continuation is None:
            return _connection(page, edges, None)
        cursor, skip = str(continuation), max(skip - len(items), 0)
        if len(edges) >= count or not context.has_time():
            return _connection(page, edges, (cursor, skip))


def _connection(page: Json, edges: list[Edge], continuation: PagePosition | None) -> Json:
    end = continuation or (edges[-1][1:] if edges else None)
    info = {
        "has_next": continuation is not None,
        "start": _encode_cursor(*edges[0][1:]) if edges else None,
        "end": None if end is None else _encode_cursor(*end),
    }
    return {**page, "edges": edges, "page_info": info}


def _encode_cursor(cursor: str, skip: int) -> str:
    return base64.urlsafe_b64encode(f"{skip}:{cursor}".encode()).decode().rstrip("=")


def _decode_cursor(text: str | None) -> PagePosition:
    """Decode a connection cursor. Raises `GraphqlFailure` if it is invalid."""
    if not text:
        return "", 0
    try:
        decoded = base64.b64decode(text, b"-_", padded=False, ignorechars=b"").decode()
        found = re.fullmatch(r"(?s)([0-9]{1,3}):(.*)", decoded)
    except ValueError:
        found = None
    if found is None:
        advice = "Pass the `endCursor` of the previous page, or the `cursor` of an edge."
        raise GraphqlFailure("invalid_value", f"after: {text[:100]!r} is not a valid list cursor", advice)
    return found[2], int(found[1])
