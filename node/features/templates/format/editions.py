"""The rule for which edition of a catalogue may replace the current one.

Every replica applies this rule, so this module imports no other template code.
"""

from __future__ import annotations

from typing import Final

from msgspec import Struct

REBUILD_INDEX_HINT: Final = "its maintainer must run `thaiyyal-node templates catalogues index` again"


class CatalogueEdition(Struct, frozen=True, array_like=True):
    """Identifies one revision of a catalogue.

    `number` and `expires_at` are 0 for a folder without an index. `digest` covers the content of the index and does not
    depend on its formatting.
    """

    name: str
    number: int
    expires_at: float
    digest: str


def replacement_problem(new: CatalogueEdition, current: CatalogueEdition) -> str:
    """Return the reason why `new` may not replace the current edition, or "" if it may."""
    if not (new.number and current.number):
        return ""
    if new.name != current.name:
        return (
            f"this is the catalogue {new.name!r}, but the one in use is {current.name!r}; if this is "
            "intended, remove the catalogue and add it again"
        )
    if new.number < current.number:
        return (
            f"its edition number is {new.number}, but {current.number} is already in use: older editions "
            "are not accepted"
        )
    if new.number == current.number and new.digest != current.digest:
        return (
            f"edition number {new.number} is already in use with different content, and every change needs "
            f"a higher number: {REBUILD_INDEX_HINT}"
        )
    return ""
