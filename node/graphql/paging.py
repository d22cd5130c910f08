"""Lists as the connections of Relay, forward only.

A page of the HTTP API may be short or empty and still go on; clients of GraphQL would stop there, so pages are read
until there are `first` items or the time is half over. The cursor of an edge is that of the HTTP API which goes on
behind its item. Where an item does not tell that, it is the cursor of its page and how many of it to pass over.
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

from node.graphql import names
from node.graphql.failures import Failure, Json
from node.graphql.fields import Asking, How, Reading, field_of, one
from node.graphql.operations import Operation
from node.graphql.types import Types

FIRST: Final = 50
PIECE: Final = 50
"""Items of one request: the node writes them within one turn of its loop."""


@dataclass(frozen=True, slots=True)
class Paged:
    """How an operation pages: `items` and `next` are properties of its answer, `after` is a parameter. `behind` gives
    what that is to be behind an item."""

    items: str
    behind: Callable[[Json], Any] = lambda item: None
    next: str = "cursor"
    after: str = "cursor"


def _by(prop: str) -> Callable[[Json], Any]:
    return lambda item: item.get(prop)


PAGED: Final = {
    "listExecutions": Paged("executions", _by("cursor")),
    "getHistory": Paged("events", _by("seq"), next="next_after", after="after"),
    "listDeadLetters": Paged("dead_letters", _by("id")),
    "listWorkflows": Paged("workflows", _by("id")),
    "listWorkflowVersions": Paged("versions", _by("version"), next="next_before", after="before"),
    "listValues": Paged("items", _by("key")),
    "listSchedules": Paged("items", _by("name")),
    "listCalendars": Paged("items", _by("name")),
    "getScheduleLog": Paged("items"),
    "listConnections": Paged("items", lambda item: item["name"] + " "),  # it names the first one to come
    "listPackages": Paged("packages", next="next_cursor"),
    "listAudit": Paged("records", _by("number")),
    "listReview": Paged("entries", _by("id")),
    "listHolds": Paged("items", _by("name")),
    "listErasures": Paged("items", lambda item: item["id"].rpartition("-")[2]),
    "listGoals": Paged("items", lambda item: f"{item['tenant']}/{item['name']}"),
    "listSavedQueries": Paged("items", _by("name")),
    "listDashboards": Paged("items", _by("name")),
    "listDocuments": Paged("items", _by("id")),
    "listBudgets": Paged("items", _by("id")),
    "listTemplates": Paged("templates", next="next_cursor"),
    "listMadeWorkflows": Paged("items", _by("id")),
}


def first(default: int | None, name: str = "first") -> dict[str, GraphQLArgument]:
    """The argument that says how long a list is at most."""
    value = None if default is None else GraphQLDefaultInput(default)
    return {name: GraphQLArgument(GraphQLInt, default=value, description="So many at most.")}


class Connections:
    """Owner of the types of connections: one for each kind of item."""

    def __init__(self, types: Types) -> None:
        self._types = types
        self._made: dict[str, GraphQLObjectType] = {}
        self._page_info = types.object(
            "PageInfo",
            {
                "hasNextPage": field_of(
                    GraphQLNonNull(GraphQLBoolean),
                    How("has_next"),
                    "Go on after `endCursor`, also if this page is short: a search had no more time.",
                ),
                "hasPreviousPage": field_of(
                    GraphQLNonNull(GraphQLBoolean), How(get=lambda *_: False), "False: lists only go forward."
                ),
                "startCursor": field_of(GraphQLString, How("start")),
                "endCursor": field_of(GraphQLString, How("end")),
            },
        )

    def field(
        self,
        operation: Operation,
        *,
        of_parent: Callable[[Json], Json | None] | None = None,
        without: tuple[str, ...] = (),
        item: GraphQLObjectType | None = None,
        about: str = "",
        default: int = FIRST,
    ) -> GraphQLField:
        """`of_parent`: the parameters that the object above gives, which are `without`; None: it has no such items."""
        paged = PAGED[operation.name]
        answer, place = self._types.resolved(operation.schema() or {})
        item = item or self._types.output(answer["properties"][paged.items]["items"], place)
        arguments = operation.arguments((*without, "limit", paged.after)) | first(default)
        arguments["after"] = GraphQLArgument(
            GraphQLString, description="The cursor of an edge, or `endCursor`."
        )

        def read(parent: Any, asking: Asking) -> Reading[Json]:
            given = {} if of_parent is None else of_parent(parent)
            if given is None:
                return _connection({}, [], None)
            return (yield from _pages(operation, given, asking))

        return operation.field_of(self._type(item, answer, place, paged), How(read=read), arguments, about)

    def _type(self, item: Any, answer: Json, place: str, paged: Paged) -> GraphQLObjectType:
        if item.name in self._made:
            return self._made[item.name]
        edge = self._types.object(
            f"{item.name}Edge",
            {
                "cursor": field_of(
                    GraphQLNonNull(GraphQLString), How(get=lambda found, _: _cursor(*found[1:]))
                ),
                "node": field_of(GraphQLNonNull(item), How(get=lambda found, _: found[0])),
            },
        )
        fields = {
            "edges": field_of(
                GraphQLNonNull(GraphQLList(GraphQLNonNull(edge))), How("edges", size=lambda _: 0)
            ),
            "nodes": field_of(
                GraphQLNonNull(GraphQLList(GraphQLNonNull(item))),
                How(get=lambda found, _: [each[0] for each in found["edges"]], size=lambda _: 0),
                "The items alone.",
            ),
            "pageInfo": field_of(GraphQLNonNull(self._page_info), How("page_info")),
        }
        for prop in answer["properties"]:
            if prop not in (paged.items, paged.next):
                fields[names.camel(prop)] = self._types.field(answer, place, prop)
        self._made[item.name] = self._types.object(f"{item.name}Connection", fields)
        return self._made[item.name]


Place = tuple[str, int]
"""A cursor of the HTTP API, "" at the beginning; and how many items behind it are passed over."""
Edge = tuple[Json, str, int]


def _pages(operation: Operation, given: Json, asking: Asking) -> Reading[Json]:
    paged, wanted = PAGED[operation.name], asking.arguments["first"]
    cursor, passed = _place_of(asking.arguments.get("after"))
    given = {**asking.arguments, **given, "cursors": True}
    given.pop("after", None)
    edges: list[Edge] = []
    while True:
        limit = max(min(wanted - len(edges) + passed, PIECE), 1)
        page = yield from one(operation.request({**given, "limit": limit, paged.after: cursor or None}))
        items, goes_on = page[paged.items], page[paged.next]
        if not wanted:
            return _connection(
                page, [], (cursor, passed) if len(items) > passed or goes_on is not None else None
            )
        for number, item in enumerate(items[passed:], start=passed + 1):
            behind = goes_on if number == len(items) and goes_on is not None else paged.behind(item)
            edges.append((item, cursor, number) if behind is None else (item, str(behind), 0))
        if goes_on is None:
            return _connection(page, edges, None)
        cursor, passed = str(goes_on), max(passed - len(items), 0)
        if len(edges) >= wanted or not asking.has_time():
            return _connection(page, edges, (cursor, passed))


def _connection(page: Json, edges: list[Edge], goes_on: Place | None) -> Json:
    end = goes_on or (edges[-1][1:] if edges else None)
    info = {
        "has_next": goes_on is not None,
        "start": _cursor(*edges[0][1:]) if edges else None,
        "end": None if end is None else _cursor(*end),
    }
    return {**page, "edges": edges, "page_info": info}


def _cursor(cursor: str, passed: int) -> str:
    return base64.urlsafe_b64encode(f"{passed}:{cursor}".encode()).decode().rstrip("=")


def _place_of(text: str | None) -> Place:
    """Raises Failure."""
    if not text:
        return "", 0
    try:
        found = re.fullmatch(r"(?s)([0-9]{1,3}):(.*)", base64.urlsafe_b64decode(text + "==").decode())
    except ValueError:
        found = None
    if found is None:
        advice = "Give the `endCursor` of the page before, or the `cursor` of an edge."
        raise Failure("invalid_value", f"after: {text[:100]!r} is no cursor of a list", advice)
    return found[2], int(found[1])
