"""What a step is called outside: `spiffe://DOMAIN/TENANT/WORKFLOW/STEP`. Pure."""

from __future__ import annotations

import hashlib
import re
from typing import Final

from node.authorization.evaluator import INLINE_WORKFLOW
from node.authorization.step_evaluator import StepPrincipal
from node.errors import RequestInvalid

id_bytes_max: Final = 2048
"""SPIFFE's own limit."""
_COMMON_NAME_CHARS_MAX: Final = 64  # X.509's
_UNSAFE_BYTE: Final = re.compile(rb"[^A-Za-z0-9_-]")


def spiffe_id(domain: str, who: StepPrincipal) -> str:
    """No other step has the same. Raises RequestInvalid for one that is too long."""
    found = f"spiffe://{domain}/{_path(who)}"
    if len(found) > id_bytes_max:
        raise RequestInvalid(
            f"the name of step {str(who)[:100]} would have {len(found)} characters (limit: id_bytes_max="
            f"{id_bytes_max}); give the step a shorter id"
        )
    return found


def common_name(who: StepPrincipal) -> str:
    """For servers that go by a certificate's subject, as PostgreSQL does: the path, a long one ending in its hash."""
    path = _path(who)
    if len(path) <= _COMMON_NAME_CHARS_MAX:
        return path
    digest = hashlib.sha256(path.encode()).hexdigest()[:32]
    return f"{path[: _COMMON_NAME_CHARS_MAX - len(digest) - 1]}~{digest}"


def _path(who: StepPrincipal) -> str:
    return "/".join(map(_escape_segment, (who.tenant, who.workflow or INLINE_WORKFLOW.name, who.step)))


def _escape_segment(text: str) -> str:
    """SPIFFE has no `%`: every other byte than a letter, a digit, `_` and `-` is a dot and two hexadecimal digits."""
    data = text.encode("utf-8", "surrogatepass")
    return _UNSAFE_BYTE.sub(lambda found: b".%02X" % found[0][0], data).decode() or ".-"
