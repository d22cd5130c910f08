"""Field resolvers and selections. Each schema field has one `FieldResolver`, which `execution.py` runs."""

from __future__ import annotations

from collections.abc import Callable, Generator, Mapping
from dataclasses import dataclass, field
from typing import Any, Final

from graphql import (
    FieldNode,
    GraphQLArgument,
    GraphQLField,
    GraphQLObjectType,
    GraphQLOutputType,
)

from node.features.graphql.resolver.failures import GraphqlFailure, Json
from node.features.graphql.resolver.messages import OperationRequest

type ResolverGenerator[T] = Generator[list[OperationRequest], list[Any], T]
"""A generator that yields requests, and receives a decoded response or a `GraphqlFailure` for each.

Responses may be shared between resolvers, and must not be modified. The generator may raise `GraphqlFailure`.
"""

TYPE: Final = "__typename"
"""The key that names the concrete type of a union or interface value."""


@dataclass(slots=True)
class ResolverContext:
    """The input of a resolver, for one field of one query. `arguments` uses the HTTP API's names."""

    selected: SelectedField
    arguments: Json
    has_time: Callable[[], bool]
    """Returns whether there is time for further reads."""
    omitted: list[GraphqlFailure]
    """Collects the failures of items that were omitted from a list that is still returned."""
    truncated: set[str]
    """Collects the keys of fields whose list was cut off, and that have no `pageInfo` to say so."""


@dataclass(frozen=True, slots=True)
class FieldResolver:
    """Specifies how a field gets its value.

    The value is the parent's property `prop`, or `get` computes it from the parent and the arguments, or `read`
    requests it from the node.
    """

    prop: str = ""
    get: Callable[[Any, Json], Any] | None = None
    read: Callable[[Any, ResolverContext], ResolverGenerator[Any]] | None = None
    size: Callable[[Json], int] | None = None
    """Returns the number of objects to charge for, if `first` and `last` do not give it.

    Objects that a parent field has already counted are excluded.
    """
    cost: int = 1
    """The cost of each object that the field reads."""
    is_first: bool = False
    """Whether the field must be resolved before anything else is read."""


@dataclass(frozen=True, slots=True)
class DetailLoader:
    """Loads the missing properties of partial objects, such as the summaries in a list."""

    props: frozenset[str]
    """The properties that may be missing."""
    lacks: Callable[[Json, TypeSelection], bool]
    request: Callable[[Json, TypeSelection], OperationRequest]


@dataclass(slots=True)
class SelectedField:
    """A field in a query, with its sub-selection for each type that its value can have."""

    key: str
    name: str
    definition: GraphQLField
    nodes: list[FieldNode]
    resolver: FieldResolver
    selections: dict[str, TypeSelection]
    plain: type | None = None
    """The Python type whose values are copied to the response without coercion."""

    def selection_for(self, name: str) -> TypeSelection:
        """Return the sub-selection for a type. It is empty if the field can never have that type."""
        return self.selections.get(name) or TypeSelection(None, [])


@dataclass(slots=True)
class TypeSelection:
    """The fields selected on one type at one position in a query. `props` holds the properties that they need."""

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
    """Return a GraphQL field with `resolver` attached."""
    return GraphQLField(
        kind,
        dict(arguments or {}),
        description=description,
        deprecation_reason=deprecation,
        extensions={"how": resolver},
    )


def fetch_one(request: OperationRequest) -> ResolverGenerator[Any]:
    """Send one request and return its response, or raise its failure."""
    [response] = yield [request]
    if isinstance(response, GraphqlFailure):
        raise response
    return response


def fetch_optional(request: OperationRequest) -> ResolverGenerator[Any]:
    """Send one request and return its response, or None if the resource is missing or hidden from the caller."""
    try:
        return (yield from fetch_one(request))
    except GraphqlFailure as failure:
        if failure.code != "not_found":
            raise
    return None
