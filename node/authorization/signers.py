"""Analyzes policies that require a workflow to be signed.

    forbid (principal, action == Action::"workflows:write", resource)
    unless { context.signers.contains("ann") };

`workflows:write` also covers secrets, schedules, drafts and deletions, which cannot be signed. A `forbid` that
signatures would satisfy therefore applies only to calls that include a definition (see `evaluator.py`).
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final

NAMESPACE: Final = "thaiyyal-workflow"
"""The SSH signature namespace. It prevents a signature of a commit or email from counting as one of a workflow."""
HOW_TO_SIGN: Final = (
    f"sign the file with `ssh-keygen -Y sign -n {NAMESPACE} -f KEY FILE`, then "
    "`thaiyyal-node workflows register FILE --signature FILE.sig`"
)
_COMPARISONS: Final = frozenset({"contains", "containsAll", "containsAny", "==", "!="})


def references_signers(part: Any) -> bool:
    """Return whether a policy in JSON form, or a part of one, reads `context.signers`."""
    return any(each.get("attr") == "signers" for each in _objects_in(part))


def named_signers(policy: Any) -> tuple[str, ...]:
    """Return the names that a policy compares `context.signers` with."""
    compared = [
        each
        for each in _objects_in(policy["conditions"])
        if not _COMPARISONS.isdisjoint(each) and references_signers(each)
    ]
    values = (each.get("Value") for each in _objects_in(compared))
    return tuple(sorted({value for value in values if isinstance(value, str)}))


def _objects_in(value: Any) -> Iterator[dict[str, Any]]:
    pending = [value]
    while pending:
        part = pending.pop()
        if isinstance(part, dict):
            yield part
            pending += part.values()
        elif isinstance(part, list):
            pending += part
