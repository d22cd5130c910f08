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

from node.graphql.failures import Failure, Json
from node.graphql.messages import Request

T = TypeVar("T")

Reading = Generator[list[Request], list[Any], T]
"""Says what it wants of the node, and is given for each request its decoded answer, which others may have too and
nobody changes, or a Failure. Raises Failure."""

TYPE: Final = "__typename"
"""In an object that stands where several types may."""


@dataclass(slots=True)
class Asking:
    """One field of one query, as its `How` sees it. `arguments` are by the names of the HTTP API."""

    selected: Selected
    arguments: Json
    has_time: Callable[[], bool]
    """Is there time to read on?"""
    left_out: list[Failure]
    """Why things are missing from a list that stands all the same."""


@dataclass(frozen=True, slots=True)
class How:
    """It is a `prop` of the object; or `get` makes it of that and the arguments; or `read` asks the node."""

    prop: str = ""
    get: Callable[[Any, Json], Any] | None = None
    read: Callable[[Any, Asking], Reading[Any]] | None = None
    size: Callable[[Json], int] | None = None
    """For the cost, where `first` and `last` do not say it: how many objects it gives, beside those counted above."""
    cost: int = 1
    """Of each object that it reads."""
    is_first: bool = False
    """Nothing else is read before it has its value."""


@dataclass(frozen=True, slots=True)
class Whole:
    """Of a type whose objects may come without some of their properties, as lines of a list do."""

    props: frozenset[str]
    """Those that may be missing."""
    lacks: Callable[[Json, Chosen], bool]
    request: Callable[[Json, Chosen], Request]


@dataclass(slots=True)
class Selected:
    """A field in a query, with all that is selected below it, by the type that its value may have."""

    key: str
    name: str
    definition: GraphQLField
    nodes: list[FieldNode]
    how: How
    below: dict[str, Chosen]
    plain: type | None = None
    """A property of this Python type is in the answer as it is."""

    def of(self, name: str) -> Chosen:
        """What is selected of this type; nothing, if its value never is one."""
        return self.below.get(name) or Chosen(None, [])


@dataclass(slots=True)
class Chosen:
    """What is selected of one type at one place. `props`: the properties that this needs."""

    type: GraphQLObjectType | None
    fields: list[Selected]
    whole: Whole | None = None
    props: frozenset[str] = field(init=False)

    def __post_init__(self) -> None:
        self.props = frozenset(each.how.prop for each in self.fields)


def field_of(
    kind: GraphQLOutputType,
    how: How,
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
        extensions={"how": how},
    )


def one(request: Request) -> Reading[Any]:
    """Its answer."""
    [answer] = yield [request]
    if isinstance(answer, Failure):
        raise answer
    return answer


def if_there(request: Request) -> Reading[Any]:
    """Its answer; None for what is not there, or not for the caller."""
    try:
        return (yield from one(request))
    except Failure as failure:
        if failure.code != "not_found":
            raise
    return None
