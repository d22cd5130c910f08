"""The response types of samples and the secret search, which the routes import without loading either."""

from __future__ import annotations

from typing import Annotated, Any, Literal, TypedDict

from msgspec import Struct

from node.json_fields import Count, Doc, schema_name


class SecretMatch(Struct, frozen=True):
    """The position of a vault value in one of the texts."""

    text: Annotated[Count, Doc("Its place among the texts.")]
    start: Count
    end: Count
    kind: Literal["secret", "connection"]
    name: str


class FoundSecrets(Struct, frozen=True):
    """The result of a search for secrets."""

    found: list[SecretMatch]
    more: Annotated[bool, Doc("There are more than are listed.")]
    passed_over: Annotated[Count, Doc("Linked or short ones, and what the caller may not set.")]


class WithheldValue(TypedDict):
    """The place and the mask of a value that a sample omits."""

    place: str
    mask: str


@schema_name("DrawnSample")
class ExecutionSampleView(TypedDict):
    """A sample that was built from an execution."""

    id: str
    workflow_id: str
    status: str
    sample: Annotated[dict[str, Any], Doc("`now`, `inputs` and `results`; it expects nothing yet.")]
    withheld: Annotated[
        list[WithheldValue], Doc("Where the sample has null for a value that is marked, or gone.")
    ]
    steps: Annotated[list[str], Doc("Those that ran.")]
