"""The `Secret` and `Code` field types. At run time and for type checkers, both are `str`."""

from __future__ import annotations

from typing import Annotated, NamedTuple


class Flag(NamedTuple):
    """Sets this key to true in the schema of a field."""

    key: str


Secret = Annotated[str, Flag("x-secret")]
"""A connection field that is stored in the vault, and redacted from results, errors and logs."""

Code = Annotated[str, Flag("x-code")]
"""A field that the external system executes, such as SQL or a shell command. Templates are not allowed."""
