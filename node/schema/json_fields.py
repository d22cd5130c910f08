"""Type annotations that declare how a value appears in the HTTP API.

The API derives both the JSON and the OpenAPI schema of a response from its type (node/api/responses/json_types.py).
msgspec ignores these annotations, so they do not change the bytes of a struct that nodes send or store:

    @schema_name("Note")
    class NoteView(Struct, frozen=True, array_like=True):
        text: Value
        changed_at: Timestamp
        author: Annotated[NullIfEmpty[str], JsonName("by"), Doc("Null if it is anonymous.")]
        number: Internal[int]

To show properties as well as fields, name them in the class attribute `json_properties`.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from enum import Enum, auto
from typing import Annotated, Any, Final, TypeVar

from msgspec import Struct

T = TypeVar("T")


class Schema:
    """Adds keywords to the JSON Schema. Unlike the constraints of `msgspec.Meta`, they are not enforced."""

    def __init__(self, **keywords: Any) -> None:
        self.keywords = keywords


class Doc(Schema):
    """Describes a field or query parameter in the OpenAPI document and the GraphQL schema."""

    def __init__(self, description: str) -> None:
        super().__init__(description=description)


@dataclass(frozen=True)
class Ref:
    """Names the schema of a value that is already JSON: `Annotated[Json, Ref("Problem")]`."""

    name: str


@dataclass(frozen=True)
class JsonName:
    """Renames a field or query parameter in the API only."""

    name: str


@dataclass(frozen=True)
class After:
    """Lists a field after the one with this JSON name, because the fields of a message cannot be reordered."""

    name: str


@dataclass(frozen=True)
class Rounded:
    """Rounds a number to this many decimal places."""

    digits: int


@dataclass(frozen=True)
class Convert:
    """Renders the result of a function instead of the value. The function's return annotation gives the schema."""

    function: Callable[[Any], Any]


@dataclass(frozen=True)
class Envelope:
    """Wraps a value in an object with one key, whose schema is called `name`. A `Page` also gets its cursor."""

    name: str
    key: str
    cursor_key: str = "cursor"


class Rule(Enum):
    """The markers inside the type aliases below."""

    TIMESTAMP = auto()
    NULL_IF_EMPTY = auto()
    OMIT_IF_EMPTY = auto()
    OMIT_IF_NONE = auto()
    FLATTENED = auto()
    INTERNAL = auto()
    UNDOCUMENTED = auto()


Timestamp = Annotated[float, Rule.TIMESTAMP]
"""Unix seconds, which are rendered as RFC 3339."""
TimeText = Annotated[str, Schema(format="date-time")]
"""A time that is already formatted as RFC 3339."""
Count = Annotated[int, Schema(minimum=0)]
Seconds = Annotated[float, Schema(minimum=0)]
ClaimedName = Annotated[str, Doc("The name that the caller claimed. It is not verified.")]

NullIfEmpty = Annotated[T, Rule.NULL_IF_EMPTY]
"""A value that is rendered as null if it is empty, zero or false."""
OmitIfEmpty = Annotated[T, Rule.OMIT_IF_EMPTY]
"""A field that is omitted if it is None, empty, zero or false."""
OmitIfNone = Annotated[T | None, Rule.OMIT_IF_NONE]
"""A field that may be None, and is then omitted. For a field that may be null or absent, use `msgspec.UNSET`."""
Flattened = Annotated[T, Rule.FLATTENED]
"""A struct whose fields are rendered into the enclosing object. If it may be None, they are all optional."""
Internal = Annotated[T, Rule.INTERNAL]
"""A field that the API never shows."""
Undocumented = Annotated[T, Rule.UNDOCUMENTED]
"""A field that is in the JSON, but not in the OpenAPI document or the GraphQL schema."""

SCHEMA_NAMES: Final[dict[Any, tuple[str, dict[str, Any]]]] = {}
"""The name and the additional schema keywords of each class that `schema_name` decorates."""


def schema_name[T](name: str, **keywords: Any) -> Callable[[type[T]], type[T]]:
    """Name a class's schema in the OpenAPI document. Without a name, a nested class is described in place."""

    def register(kind: type[T]) -> type[T]:
        SCHEMA_NAMES[kind] = (name, keywords)
        return kind

    return register


def from_fields[S: Struct](kind: type[S], /, *sources: object, **given: Any) -> S:
    """Build a struct. A field that is not given is copied from the first source with an attribute of that name."""
    for source in sources:
        for name in kind.__struct_fields__:
            if name not in given and hasattr(source, name):
                given[name] = getattr(source, name)
    return kind(**given)
