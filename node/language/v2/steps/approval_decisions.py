"""Signals and what decides an approval, and which data of it are known before it waits. Pure; runners and coordinators
share it."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from node.language.messages import ApproverRequirements
from node.language.v2.expressions.operators import kind_name
from node.language.values import Value

DECISION_FORMAT_HINT: Final = '{"approved": true} or {"approved": false}, with a "comment" if you like'
CLAIMED_BY: Final = "claimed_by"
"""Beside `by`, the login of who has decided: who else they said to be. Neither can be sent."""
signal_chars_max: Final = 200
"""Of the name of a signal."""
approvers_max: Final = 100
approver_chars_max: Final = 300
"""Of those that are computed: they are kept while the step waits."""
needed_max: Final = 20
"""People who have to agree: what they have said is kept while the step waits."""

FIELDS: Final = frozenset({"approved", "comment", "by"})
DECISIONS: Final = "decisions"
"""Beside the last decision, all of them, where several people decide. It cannot be sent."""


def decision_problem(payload: Value, *, is_checked: bool = False) -> str | None:
    """Why a signal decides nothing; None: it is a decision. `is_checked`: by a coordinator, which has added who sent
    it."""
    if type(payload) is not dict:
        return f"it is {_with_article(kind_name(payload))}, not an object"
    if "approved" not in payload:
        return "it does not say whether that is `approved`"
    if type(payload["approved"]) is not bool:
        return f"`approved` is {_with_article(kind_name(payload['approved']))}, not true or false"
    unknown = sorted(payload.keys() - FIELDS - ({CLAIMED_BY, DECISIONS} if is_checked else set()))
    if unknown:
        return f"it has a field {unknown[0][:100]!r}, which decisions do not have"
    return None


def approver_requirements_of(data: Mapping[str, Any]) -> ApproverRequirements:
    """What the data of an approval, as they stand in the workflow, say of how many decide."""
    return ApproverRequirements(int(data.get("needed") or 1), data.get("not_starter") is True)


def has_too_few_approvers(approvers: Any, needed: int) -> bool:
    """Will so many never agree? A group may be many, and nobody named is everybody."""
    named = approvers if isinstance(approvers, list) else []
    return 0 < len(named) < needed and not any(str(name).startswith("group:") for name in named)


def _with_article(kind: str) -> str:
    return kind if kind == "null" else f"an {kind}" if kind[0] in "aeiou" else f"a {kind}"


def signal_name(step_id: str, step_type: str, data: Mapping[str, Any]) -> Any:
    """The signal that a step waits for, by its data: of an approval `approval:<step id>` unless it has a name."""
    name = data.get("name")
    return f"approval:{step_id}" if step_type == "approval" and not name else name
