"""How a field gets its value. Each field of the schema has one `How`; `execution.py` carries it out."""

from __future__ import annotations

from collections.abc import Callable, Generator, Mapping
from dataclasses import dataclass, field
from typing import Any, Final, TypeVar

from graphql import (
    FieldNode,
    GraphQLArgument,
    GraphQLField,
    GraphQLObjectType,
    GraphQLOutputType,
)

from node.features.graphql.resolver.failures import GraphqlFailure, Json
from node.features.graphql.resolver.messages import OperationRequest

T = TypeVar("T")

ResolverGenerator = Generator[list[OperationRequest], list[Any], T]
"""Says what it wants of the node, and is given for each request its decoded answer, which others may have too and
nobody changes, or a Failure. Raises Failure."""

TYPE: Final = "__typename"
"""In an object that stands where several types may."""


@dataclass(slots=True)
class ResolverContext:
    """One field of one query, as its `How` sees it. `arguments` are by the names of the HTTP API."""

    selected: SelectedField
    arguments: Json
    has_time: Callable[[], bool]
    """Is there time to read on?"""
    omitted: list[GraphqlFailure]
    """Why things are missing from a list that stands all the same."""


@dataclass(frozen=True, slots=True)
class FieldResolver:
    """It is a `prop` of the object; or `get` makes it of that and the arguments; or `read` asks the node."""

    prop: str = ""
    get: Callable[[Any, Json], Any] | None = None
    read: Callable[[Any, ResolverContext], ResolverGenerator[Any]] | None = None
    size: Callable[[Json], int] | None = None
    """For the cost, where `first` and `last` do not say it: how many objects it gives, beside those counted above."""
    cost: int = 1
    """Of each object that it reads."""
    is_first: bool = False
    """Nothing else is read before it has its value."""


@dataclass(frozen=True, slots=True)
class DetailLoader:
    """Of a type whose objects may come without some of their properties, as lines of a list do."""

    props: frozenset[str]
    """Those that may be missing."""
    lacks: Callable[[Json, TypeSelection], bool]
    request: Callable[[Json, TypeSelection], OperationRequest]


@dataclass(slots=True)
class SelectedField:
    """A field in a query, with all that is selected below it, by the type that its value may have."""

    key: str
    name: str
    definition: GraphQLField
    nodes: list[FieldNode]
    resolver: FieldResolver
    selections: dict[str, TypeSelection]
    plain: type | None = None
    """A property of this Python type is in the answer as it is."""

    def selection_for(self, name: str) -> TypeSelection:
        """What is selected of this type; nothing, if its value never is one."""
        return self.selections.get(name) or TypeSelection(None, [])


@dataclass(slots=True)
class TypeSelection:
    """What is selected of one type at one place. `props`: the properties that this needs."""

    type: GraphQLObjectType | None
    fields: list[SelectedField]
    detail_loader: DetailLoader | None = None
    props: frozenset[str] = field(init=False)

    def __post_init__(self) -> None:
        self.props = frozenset(each.resolver.prop for each in self.fields)


def field_of(
    kind: GraphQLOutputType,
    resolver: FieldResolver,
    description: str | None = None,
    arguments: Mapping[str, GraphQLArgument] | None = None,
    deprecation: str | None = None,
) -> GraphQLField:
    """With its `How`."""
    return GraphQLField(
        kind,
        dict(arguments or {}),
        description=description,
        deprecation_reason=deprecation,
        extensions={"how": resolver},
    )


def fetch_one(request: OperationRequest) -> ResolverGenerator[Any]:
    """Its answer."""
    [response] = yield [request]
    if isinstance(response, GraphqlFailure):
        raise response
    return response


def fetch_optional(request: OperationRequest) -> ResolverGenerator[Any]:
    """Its answer; None for what is not there, or not for the caller."""
    try:
        return (yield from fetch_one(request))
    except GraphqlFailure as failure:
        if failure.code != "not_found":
            raise
    return None
