"""Defines valid region names and the label that a step uses to require a region."""

from __future__ import annotations

import re
from typing import Final

regions_max: Final = 7
"""The most regions in a cluster. Each is a column in the `regions` output, and there are at most seven voters."""
region_name_chars_max: Final = 32
REGION: Final = "=region"
"""The label that holds a node's region.

`--labels` cannot set a name that contains `=`, so users remain free to define their own `region` label.
"""

NAME: Final = re.compile(r"[a-z0-9]([a-z0-9-]*[a-z0-9])?")


def checked_region(name: str) -> str:
    """Return `name` if it is a valid region name. Raises `ValueError` otherwise."""
    if len(name) > region_name_chars_max or NAME.fullmatch(name) is None:
        raise ValueError(
            f"{name[:80]!r} is not a valid region name: use 1 to {region_name_chars_max} lowercase letters and "
            "digits, with hyphens between them, such as eu-west"
        )
    return name
