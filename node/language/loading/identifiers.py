"""Recognizes identifiers that look like numbers, and would change if they were read as numbers."""

from __future__ import annotations

import re
from typing import Final

_IDENTIFIER: Final = re.compile(
    r"""[-+]?0[0-9].*                             # a postal code: 01067
      | \+[0-9]+                                  # a phone number: +4930123456
      | 0x.{9,}                                   # an address or a hash
      | [0-9]{2,}[eE][0-9]+ | [0-9][eE][0-9]{3,}  # a part number or a commit: 12E3, 5e31234""",
    re.VERBOSE,
)
_PADDED_FRACTION: Final = re.compile(r"[0-9]+\.[0-9]+0")
_VERSION_NAME: Final = re.compile(r"(?:(?<![A-Za-z])(?i:versions?)|Versions?)\Z")


def is_identifier(name: str, number: str) -> bool:
    """Return whether the spelling of a number matters. `name` is its key, which tells a version 1.10 from a price."""
    return _IDENTIFIER.fullmatch(number) is not None or (
        _PADDED_FRACTION.fullmatch(number) is not None and is_version_name(name)
    )


def is_version_name(name: str) -> bool:
    """Return whether the last word of a name is `version`, as in `api_version` and `apiVersion`."""
    return _VERSION_NAME.search(name) is not None
