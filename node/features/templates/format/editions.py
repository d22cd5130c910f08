"""The rule for which edition of a catalogue may replace the current one.

Every replica applies this rule, so this module imports no other template code.
"""

from __future__ import annotations

from typing import Final

from msgspec import Struct

REBUILD_INDEX_HINT: Final = "whoever keeps it runs `thaiyyal-node templates catalogues index` again"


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
