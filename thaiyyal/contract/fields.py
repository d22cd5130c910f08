"""The `Secret`, `Code` and `Html` field types. At run time and for type checkers, they are `str`."""

from __future__ import annotations

from typing import Annotated, Final, NamedTuple


class Flag(NamedTuple):
    """Sets this key to true in the schema of a field."""

    key: str


Secret = Annotated[str, Flag("x-secret")]
"""A connection field that is stored in the vault, and redacted from results, errors and logs."""

Code = Annotated[str, Flag("x-code")]
"""A field that the external system executes, such as SQL or a shell command. Templates are not allowed."""

Html = Annotated[str, Flag("x-html")]
"""A field that holds HTML or XML. The values of templates in it are escaped."""

MARKUP_FLAGS: Final = ("x-html", "x-block-kit", "x-adaptive-card")
"""The flags of fields that hold markup: HTML, Slack's Block Kit, and Adaptive Cards."""


def raw[T](markup: T) -> T:
    """Declare that a computed argument of `ctx.call` is trusted markup. Escape the values in it yourself."""
    return markup
