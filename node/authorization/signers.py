"""Rules that ask who has signed a workflow.

    forbid (principal, action == Action::"workflows:write", resource) unless { context.signers.contains("ann") };

`workflows:write` is also the permission for secrets, schedules and drafts, and for deleting. Nothing of that can be
signed, so a `forbid` that signatures would satisfy holds only for calls that bring a definition (judge.py).
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final

LEVEL: Final = 7
"""The feature level below which rules know no signers."""
NAMESPACE: Final = "thaiyyal-workflow"
"""What a signature says that it is for: one of a commit or a mail, by the same key, is none of a workflow."""
HOW_TO_SIGN: Final = (
    f"sign the file with `ssh-keygen -Y sign -n {NAMESPACE} -f KEY FILE`, then "
    "`thaiyyal-node workflows register FILE --signature FILE.sig`"
)
_COMPARISONS: Final = frozenset({"contains", "containsAll", "containsAny", "==", "!="})


def references_signers(part: Any) -> bool:
    """Does a rule, or a part of one, read `context.signers`? As JSON has it."""
    return any(each.get("attr") == "signers" for each in _objects_in(part))


def named_signers(policy: Any) -> tuple[str, ...]:
    """The names with which a rule compares them."""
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
