"""Parses workflow references: `order@8` is a version, `order@staging` a label, and `order` is `order@live`."""

from __future__ import annotations

import re
from typing import Final

VersionPin = int | str | None
"""The part after the `@`: a version number, a label, or None for `live`."""

LIVE: Final = "live"
LABEL_PATTERN: Final = "[a-z][a-z0-9._-]{0,39}"
LABEL_RULE: Final = "a label starts with a lowercase letter and has up to 40 characters from a-z 0-9 . _ -"
_LABEL: Final = re.compile(LABEL_PATTERN)
_NUMBER: Final = re.compile("0{0,15}[1-9][0-9]{0,15}")


def split_name(name: str, version: VersionPin = None) -> tuple[str, VersionPin]:
    """Split a workflow reference into its id and pin.

    `version` is another way to give the pin. Raises `ValueError` if the reference is invalid or the two conflict.
    """
    id, at, suffix = name.partition("@")
    explicit_pin = parse_pin(version) if isinstance(version, str) else version
    if not at:
        return id, explicit_pin
    if not id:
        raise ValueError(f"{name[:100]!r} has no workflow ID; use ID@VERSION or ID@LABEL")
    pin = parse_pin(suffix)
    if version is not None and explicit_pin != pin:
        raise ValueError(
            f"{name[:250]!r} already selects a version, and version {version} was also given; omit one"
        )
    return id, pin


def parse_pin(text: str) -> VersionPin:
    """Parse a version (`8`) or label (`staging`), or raise `ValueError`."""
    if _NUMBER.fullmatch(text):
        return int(text)
    if not _LABEL.fullmatch(text):
        raise ValueError(f"{text[:100]!r} is not a version or a label: versions start at 1, and {LABEL_RULE}")
    return None if text == LIVE else text


def format_pinned_name(id: str, pin: VersionPin) -> str:
    """Format a workflow reference as `id` or `id@pin`."""
    return id if pin is None else f"{id}@{pin}"
