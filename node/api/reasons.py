"""What a request says about marked values: why it wants to see them, or that masks will do."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final
from urllib.parse import unquote

from msgspec.structs import replace

from node.api.openapi.schema import Json
from node.caller import Caller
from node.coordinator.state.audit_records import TEXT_CHARS_MAX, clean

REASON: Final = "X-Thaiyyal-Reason"
MASKS: Final = "X-Thaiyyal-Masks"
HEADERS: Final[tuple[Json, ...]] = (
    {
        "name": REASON,
        "in": "header",
        "required": False,
        "schema": {"type": "string", "pattern": "^[ -~]*$"},
        "description": f"Why marked values are looked at: up to {TEXT_CHARS_MAX} characters, as percent-encoded UTF-8.",
    },
    {
        "name": MASKS,
        "in": "header",
        "required": False,
        "schema": {"enum": ["all"]},
        "description": "Masks in the place of all marked values; nothing is recorded.",
    },
)
"""For the OpenAPI document."""


def with_reason(caller: Caller, headers: Mapping[str, str]) -> Caller:
    """Nothing is refused: a long reason is cut, and masks are the safe answer to any value."""
    reason = clean(" ".join(unquote(headers.get(REASON, "")).split()))
    return replace(caller, reason=reason, wants_masks=MASKS in headers)
