"""Messages about policies that the node and the CLI share."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable
from typing import Final

SANDBOX_NOTE: Final = (
    "Python steps run in a sandbox, on the nodes that support one: see `thaiyyal-node cluster members`"
)
_NUMBERED: Final = re.compile(r"rule (\d+(?: \(\d+\))?)")


def format_policy_names(ids: Iterable[str], format_name: Callable[[str], str] = str) -> str:
    """Format policy IDs as `rule bank, 3`, without repeating "rule" for generated IDs such as `rule 3`."""
    return "rule " + ", ".join(
        found[1] if (found := _NUMBERED.fullmatch(id)) else format_name(id) for id in ids
    )
