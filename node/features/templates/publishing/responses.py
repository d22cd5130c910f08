"""The response types of the secret search, which the routes import without loading the search itself."""

from __future__ import annotations

from typing import Annotated, Literal

from msgspec import Struct

from node.json_fields import Count, Doc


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
