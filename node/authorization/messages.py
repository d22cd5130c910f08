"""Words about rules that nodes and commands share."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable
from typing import Final

SANDBOX_NOTE: Final = (
    "Python steps run behind walls, on nodes that have some: `thaiyyal-node members` tells which"
)
_NUMBERED: Final = re.compile(r"rule (\d+(?: \(\d+\))?)")


def format_policy_names(ids: Iterable[str], format_name: Callable[[str], str] = str) -> str:
    """`rule bank, 3`. One without an @id has the id `rule 3`, and is not called a rule twice."""
    return "rule " + ", ".join(
        found[1] if (found := _NUMBERED.fullmatch(id)) else format_name(id) for id in ids
    )
