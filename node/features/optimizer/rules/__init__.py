"""The optimizer's rules.

Read `rule.py` first.

Every other module is a rule, unless its name starts with an underscore. The module name is the suggestion kind.
"""

from __future__ import annotations

import pkgutil
from typing import Final

KINDS: Final = tuple(
    sorted(
        each.name for each in pkgutil.iter_modules(__path__) if each.name != "rule" and each.name[0] != "_"
    )
)
