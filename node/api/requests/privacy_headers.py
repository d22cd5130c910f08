"""The headers with which a request gives a reason for reading classified data, or asks for masks."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final
from urllib.parse import unquote

from msgspec.structs import replace

from node.api.openapi.schema import Json
from node.authorization.caller import Caller
from node.coordinator.state.audit.audit_records import TEXT_CHARS_MAX, clean

REASON_HEADER: Final = "X-Thaiyyal-Reason"
MASKS_HEADER: Final = "X-Thaiyyal-Masks"
PRIVACY_HEADERS: Final[tuple[Json, ...]] = (
    {
        "name": REASON_HEADER,
        "in": "header",
        "required": False,
        "schema": {"type": "string", "pattern": "^[ -~]*$"},
        "description": f"Why personal data is read: up to {TEXT_CHARS_MAX} characters of percent-encoded UTF-8.",
    },
    {
        "name": MASKS_HEADER,
        "in": "header",
        "required": False,
        "schema": {"enum": ["all"]},
        "description": "Mask all personal data in the response. The read is then not recorded.",
    },
)
"""The OpenAPI descriptions of both headers."""


def apply_privacy_headers(caller: Caller, headers: Mapping[str, str]) -> Caller:
    """Return the caller with the reason and the masking preference of a request.

    This never fails. A long reason is truncated, and any value of the masks header turns masking on, which is the safe
    choice.
    """
    reason = clean(" ".join(unquote(headers.get(REASON_HEADER, "")).split()))
    return replace(caller, reason=reason, wants_masks=MASKS_HEADER in headers)
