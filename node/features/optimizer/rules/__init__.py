"""A rule is a file of this folder, whose name is its kind: see rule.py."""

from __future__ import annotations

import pkgutil
from typing import Final

KINDS: Final = tuple(
    sorted(
        each.name for each in pkgutil.iter_modules(__path__) if each.name != "rule" and each.name[0] != "_"
    )
)
