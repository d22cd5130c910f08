"""The response types of samples and the secret search, which the routes import without loading either."""

from __future__ import annotations

from typing import Annotated, Any, Literal, TypedDict

from msgspec import Struct

from node.schema.json_fields import Count, Doc, schema_name


class SecretMatch(Struct, frozen=True):
    """The position of a vault value in one of the texts."""

    text: Annotated[Count, Doc("The index of the text that contains the match.")]
    start: Count
    end: Count
    kind: Literal["secret", "connection"]
    name: str


class FoundSecrets(Struct, frozen=True):
    """The result of a search for secrets."""

    found: list[SecretMatch]
    more: Annotated[bool, Doc("Whether there are more matches than are listed.")]
    passed_over: Annotated[
        Count,
        Doc(
            "Number of secrets not searched for: linked secrets, short ones, and those that the caller may "
            "not set."
        ),
    ]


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
    sample: Annotated[
        dict[str, Any], Doc("The sample's `now`, `inputs` and `results`. It has no expectations yet.")
    ]
    withheld: Annotated[
        list[WithheldValue],
        Doc("Locations where the sample has null because the value is classified or no longer available."),
    ]
    steps: Annotated[list[str], Doc("The steps that ran.")]
