"""Which state of a catalogue may follow which. Every replica decides by it, so it imports nothing of templates."""

from __future__ import annotations

from typing import Final

from msgspec import Struct

SEAL_AGAIN: Final = "whoever keeps it runs `thaiyyal-node catalogues seal` again"


class Edition(Struct, frozen=True, array_like=True):
    """Which state of a catalogue this is. `number` and `expires_at` 0: it is a folder without an index. `digest`: of
    what the index says, however that is laid out."""

    name: str
    number: int
    expires_at: float
    digest: str


def why_not_after(new: Edition, known: Edition) -> str:
    """Why it may not take the place of the one in use; "": it may."""
    if not (new.number and known.number):
        return ""
    if new.name != known.name:
        return (
            f"this is the catalogue {new.name!r}, and the one in use is {known.name!r}; if that is meant, remove the "
            "catalogue and add it again"
        )
    if new.number < known.number:
        return f"its number is {new.number}, and {known.number} is in use: an old state is not taken again"
    if new.number == known.number and new.digest != known.digest:
        return (
            f"number {new.number} is in use with other content; every change needs a higher one: {SEAL_AGAIN}"
        )
    return ""
