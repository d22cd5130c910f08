"""Rewords the errors of steps that both language versions share, because version 1 uses the names of Go types."""

from __future__ import annotations

import re
from typing import Final

_KINDS: Final = {
    "float64": "number",
    "int": "number",
    "string": "text",
    "bool": "boolean",
    "<nil>": "null",
    "[]interface {}": "array",
    "map[string]interface {}": "object",
    "time.Time": "date",
    "[]uint8": "bytes",
}
_GO_TYPE: Final = re.compile(
    rf"(input, got |cannot convert type )({'|'.join(map(re.escape, _KINDS))})(?=$| to [a-z ]+$)"
)
_GO_PARSER: Final = re.compile(r': strconv\.\w+: parsing ".*"(?=: [a-z ]+$)')


def without_go_names(message: str) -> str:
    """Return the message with the type names of language version 2, and without the names of Go functions."""
    return _GO_PARSER.sub("", _GO_TYPE.sub(lambda found: found[1] + _KINDS[found[2]], message))
