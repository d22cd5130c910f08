"""Names of registered workflows: `order` is `order@live`, `order@8` a version, `order@staging` a label."""

from __future__ import annotations

import re
from typing import Final

Pin = int | str | None
"""What stands behind the `@`: a version, a label, or None for `live`."""

LIVE: Final = "live"
LABEL_PATTERN: Final = "[a-z][a-z0-9._-]{0,39}"
LABEL_RULE: Final = "a label is a small letter and up to 39 more of a-z 0-9 . _ -"
_LABEL: Final = re.compile(LABEL_PATTERN)
_NUMBER: Final = re.compile("0{0,15}[1-9][0-9]{0,15}")


def split_name(name: str, version: Pin = None) -> tuple[str, Pin]:
    """(id, pin) of a name, and of a version that is given beside it. Raises ValueError."""
    id, at, behind = name.partition("@")
    beside = pin_of(version) if isinstance(version, str) else version
    if not at:
        return id, beside
    if not id:
        raise ValueError(f"{name[:100]!r} names no workflow: write ID@VERSION or ID@LABEL")
    pin = pin_of(behind)
    if version is not None and beside != pin:
        raise ValueError(f"{name[:250]!r} and version {version} are both given: leave one out")
    return id, pin


def pin_of(text: str) -> Pin:
    """Of `8` or `staging`. Raises ValueError."""
    if _NUMBER.fullmatch(text):
        return int(text)
    if not _LABEL.fullmatch(text):
        raise ValueError(
            f"{text[:100]!r} is no version and no label: versions count from 1, and {LABEL_RULE}"
        )
    return None if text == LIVE else text


def name_with(id: str, pin: Pin) -> str:
    """As people write it."""
    return id if pin is None else f"{id}@{pin}"
