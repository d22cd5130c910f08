"""What a region may be called, and the label by which a step asks for one."""

from __future__ import annotations

import re
from typing import Final

regions_max: Final = 7
"""Of one cluster: each is a column of `regions`, and seven voters are the most."""
region_name_chars_max: Final = 32
REGION: Final = "=region"
"""The label that has a node's region. `--labels` cannot give a name with `=`: a label `region` stays the user's own."""

NAME: Final = re.compile(r"[a-z0-9]([a-z0-9-]*[a-z0-9])?")


def checked_region(name: str) -> str:
    """`name`, if a region may be called so. Raises ValueError."""
    if len(name) > region_name_chars_max or NAME.fullmatch(name) is None:
        raise ValueError(
            f"{name[:80]!r} is no name of a region: 1 to {region_name_chars_max} small letters and digits, "
            "with hyphens between them, such as eu-west"
        )
    return name
