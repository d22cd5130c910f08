"""Validates approval decisions, and reads the signal names and approver rules that are known before a wait.

The functions are pure. Both runners and coordinators use them.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from node.language.messages import ApproverRequirements
from node.language.v2.expressions.operators import kind_name
from node.language.values import Value

DECISION_FORMAT_HINT: Final = '{"approved": true} or {"approved": false}, with an optional "comment"'
CLAIMED_BY: Final = "claimed_by"
"""The field for the identity that an approver claimed. `by` holds the login. The sender can set neither."""
signal_chars_max: Final = 200
"""The maximum length of a signal name."""
approvers_max: Final = 100
approver_chars_max: Final = 300
"""Computed approvers are limited in number and length, because they are stored while the step waits."""
needed_max: Final = 20
"""The maximum number of required approvers. Their decisions are stored while the step waits."""

FIELDS: Final = frozenset({"approved", "comment", "by"})
DECISIONS: Final = "decisions"
"""The field that lists all decisions if there are several approvers. The sender cannot set it."""


def decision_problem(payload: Value, *, is_checked: bool = False) -> str | None:
    """Return why a signal payload is not a valid decision, or None if it is.

    `is_checked` means that a coordinator has already checked it and added the sender.
    """
    if type(payload) is not dict:
        return f"it is {_with_article(kind_name(payload))}, not an object"
    if "approved" not in payload:
        return "it has no `approved` field"
    if type(payload["approved"]) is not bool:
        return f"`approved` is {_with_article(kind_name(payload['approved']))}, not true or false"
    unknown = sorted(payload.keys() - FIELDS - ({CLAIMED_BY, DECISIONS} if is_checked else set()))
    if unknown:
        return f"it has the unknown field {unknown[0][:100]!r}"
    return None


def approver_requirements_of(data: Mapping[str, Any]) -> ApproverRequirements:
    """Read `needed` and `not_starter` from the source data of an approval step."""
    return ApproverRequirements(int(data.get("needed") or 1), data.get("not_starter") is True)


def has_too_few_approvers(approvers: Any, needed: int) -> bool:
    """Return whether fewer than `needed` people can approve. A group or an empty list may mean any number."""
    named = approvers if isinstance(approvers, list) else []
    return 0 < len(named) < needed and not any(str(name).startswith("group:") for name in named)


def _with_article(kind: str) -> str:
    return kind if kind == "null" else f"an {kind}" if kind[0] in "aeiou" else f"a {kind}"


def signal_name(step_id: str, step_type: str, data: Mapping[str, Any]) -> Any:
    """Return the name of the signal that a step waits for. An approval defaults to `approval:<step id>`."""
    name = data.get("name")
    return f"approval:{step_id}" if step_type == "approval" and not name else name
