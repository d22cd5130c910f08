"""Builds the SPIFFE ID of a step: `spiffe://DOMAIN/TENANT/WORKFLOW/STEP`. This module is pure."""

from __future__ import annotations

import hashlib
import re
from typing import Final

from node.authorization.evaluator import INLINE_WORKFLOW
from node.authorization.step_evaluator import StepPrincipal
from node.errors import RequestInvalid

id_bytes_max: Final = 2048
"""The length limit in the SPIFFE specification."""
_COMMON_NAME_CHARS_MAX: Final = 64  # The X.509 limit.
_UNSAFE_BYTE: Final = re.compile(rb"[^A-Za-z0-9_-]")


def spiffe_id(domain: str, who: StepPrincipal) -> str:
    """Return the step's unique SPIFFE ID. Raises `RequestInvalid` if it is too long."""
    found = f"spiffe://{domain}/{_path(who)}"
    if len(found) > id_bytes_max:
        raise RequestInvalid(
            f"the workload identity of step {str(who)[:100]} would have {len(found)} characters (limit: "
            f"id_bytes_max={id_bytes_max}); use a shorter step ID"
        )
    return found


def common_name(who: StepPrincipal) -> str:
    """Return the common name, for servers such as PostgreSQL that authenticate by certificate subject.

    It is the path of the SPIFFE ID. A long path is truncated and ends with its hash.
    """
    path = _path(who)
    if len(path) <= _COMMON_NAME_CHARS_MAX:
        return path
    digest = hashlib.sha256(path.encode()).hexdigest()[:32]
    return f"{path[: _COMMON_NAME_CHARS_MAX - len(digest) - 1]}~{digest}"


def _path(who: StepPrincipal) -> str:
    return "/".join(map(_escape_segment, (who.tenant, who.workflow or INLINE_WORKFLOW.name, who.step)))


def _escape_segment(text: str) -> str:
    """Escape each byte except letters, digits, `_` and `-` as a dot and two hex digits. SPIFFE does not allow `%`."""
    data = text.encode("utf-8", "surrogatepass")
    return _UNSAFE_BYTE.sub(lambda found: b".%02X" % found[0][0], data).decode() or ".-"
