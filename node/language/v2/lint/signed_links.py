"""Finds signed links that a workflow would send, but that could never work."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from difflib import get_close_matches

from node.language.definition import ValidationIssue
from node.language.messages import ApproverRequirements
from node.language.plan import Plan, StepPlan
from node.language.v2.expressions.scope import ExpressionError
from node.language.v2.link_targets import WAITING_TYPES, LinkedApprovals, has_link, signal_of
from node.language.v2.steps.approval_decisions import approver_requirements_of
from node.language.v2.steps.approval_forms import approval_spec_of


def check_signed_links(plan: Plan) -> Iterable[ValidationIssue]:
    """Report signed links to signals that no step waits for, or to approvals that they cannot decide."""
    steps_with_links = [step for step in plan.steps if getattr(step.step.data, "has_links", False)]
    if not steps_with_links:
        return
    waiting = [step for step in plan.steps if step.type in WAITING_TYPES]
    approvals = LinkedApprovals(plan)
    for step in sorted(steps_with_links, key=lambda step: step.step.index):
        calls = {call for each in getattr(step.step.data, "expressions", ()) for call in each.calls}
        for name in sorted({call.texts[0] for call in calls if call.name == "link" and call.texts[0]}):
            if problem := _link_problem(name, step, waiting, approvals):
                yield ValidationIssue(f"nodes[{step.step.index}].data", f"link({name[:200]!r}){problem}")


def _link_problem(name: str, step: StepPlan, waiting: Sequence[StepPlan], approvals: LinkedApprovals) -> str:
    """Return the error text to append to a `link(…)` call, or "" if the call is fine."""
    if (approval := approvals.by_name.get(name)) is not None:
        try:
            approvals.depth(approval, step.index)
        except ExpressionError as error:
            return f": {error.reason}"
        return ""
    receivers = [each for each in waiting if signal_of(each) == name]
    signals = [str(signal_of(each)) for each in waiting]
    is_computed = any("{{" in signal for signal in signals)  # A computed name may match any signal.
    for each in receivers or [each for each in waiting if each.id == name]:
        data = each.step.raw or {}
        if each.type != "approval":
            continue
        if approver_requirements_of(data) != ApproverRequirements():
            return " cannot decide this approval: it must know who decides, which requires a login"
        if receivers and not data.get("approvers") and approval_spec_of(data) is None:
            continue
        if has_link(each):
            return (
                " does not identify one approval, because several steps wait for this signal; write "
                f"link({each.id!r})"
            )
        return (
            f' cannot decide the approval {each.id!r} unless that step sets "link": true; anyone who has the link can '
            "then read the request and decide it"
        )
    if receivers or is_computed:
        return ""
    suggestions = get_close_matches(name, [*signals, *approvals.by_name], n=1)
    return ": no step of this workflow waits for this signal" + (
        f"; did you mean {suggestions[0]!r}?" if suggestions else ""
    )
