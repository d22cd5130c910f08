"""Which state of a catalogue may follow which. Every replica decides by it, so it imports nothing of templates."""

from __future__ import annotations

from typing import Final

from msgspec import Struct

REBUILD_INDEX_HINT: Final = "whoever keeps it runs `thaiyyal-node catalogues seal` again"


class CatalogueEdition(Struct, frozen=True, array_like=True):
    """Which state of a catalogue this is. `number` and `expires_at` 0: it is a folder without an index. `digest`: of
    what the index says, however that is laid out."""

    name: str
    number: int
    expires_at: float
    digest: str


def replacement_problem(new: CatalogueEdition, current: CatalogueEdition) -> str:
    """Why it may not take the place of the one in use; "": it may."""
    if not (new.number and current.number):
        return ""
    if new.name != current.name:
        return (
            f"this is the catalogue {new.name!r}, and the one in use is {current.name!r}; if that is meant, remove the "
            "catalogue and add it again"
        )
    if new.number < current.number:
        return f"its number is {new.number}, and {current.number} is in use: an old state is not taken again"
    if new.number == current.number and new.digest != current.digest:
        return (
            f"number {new.number} is in use with other content; "
            f"every change needs a higher one: {REBUILD_INDEX_HINT}"
        )
    return ""
