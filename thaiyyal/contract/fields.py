"""Texts that are treated with care. To a function and to a type checker both are a `str`."""

from __future__ import annotations

from typing import Annotated, NamedTuple


class Flag(NamedTuple):
    """Sets this key to true in the schema of a field."""

    key: str


Secret = Annotated[str, Flag("x-secret")]
"""A field of a connection that lies in the vault, and is taken out of results, errors and logs."""

Code = Annotated[str, Flag("x-code")]
"""A field that the other side runs, such as SQL or a shell command. It takes no templates."""
