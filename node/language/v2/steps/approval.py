"""The `approval` step: builds the approval request and the result. The coordinator authorizes approvers."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from node.language import codec
from node.language.durations import duration_s
from node.language.messages import ApprovalPrompt
from node.language.steps.base import RunState, Services, Step, StepFailed, Suspend
from node.language.v2.expressions.operators import scalar_text, to_plain_value
from node.language.v2.shapes import has_template, missing_unit_problem
from node.language.v2.steps import approval_forms
from node.language.v2.steps.approval_decisions import (
    CLAIMED_BY,
    DECISIONS,
    approver_chars_max,
    approver_requirements_of,
    approvers_max,
    decision_problem,
    has_too_few_approvers,
    signal_name,
)
from node.language.v2.steps.approval_forms import (
    CHOICE,
    ApprovalSpec,
    approval_spec_of,
    decision_port_of,
    form_values_of,
    validate_response,
)
from node.language.v2.steps.control import timeout_s_of
from node.language.values import Bytes, Value, json_form


def wait_approval(step: Step, inputs: Sequence[Value], state: RunState, services: Services) -> Suspend:
    """Wait for a decision signal, for at most `timeout`.

    Computed approvers are sent with the wait, because only the coordinator knows who sends a decision. If the step has
    a prompt, its approvers are also sent, for reminders.
    """
    data, raw = step.data or {}, step.raw or {}
    name = _text(signal_name(step.id, step.type, data))
    prompt = _build_prompt(data)
    if prompt and data.get("escalate"):
        written = raw["escalate"]["after"] if isinstance(raw["escalate"], dict) else raw["escalate"]
        if problem := missing_unit_problem("escalate.after", written, data["escalate"]["after"]):
            raise _invalid(problem)
    approvers = data.get("approvers")
    if not has_template(raw.get("approvers")) and not (prompt and approvers):
        approvers = None
    if approvers is not None:
        _check_approvers(approvers)
    needed = approver_requirements_of(data).needed
    if has_too_few_approvers(data.get("approvers"), needed):
        raise _invalid(f"needed is {needed}, but the step has fewer approvers")
    return Suspend("signal", duration_s=timeout_s_of(step, data), name=name, data=approvers, ask=prompt)


def _check_approvers(approvers: Sequence[str]) -> None:
    """Fail the step if the computed approvers are empty, blank or over the limits."""
    problem = None
    if not approvers or not all(name.strip() for name in approvers):
        problem = (
            "were computed, and one of them is empty" if approvers else "were computed, and the list is empty"
        )
    elif len(approvers) > approvers_max:
        problem = f"have {len(approvers)} entries (limit: {approvers_max}); use a group instead"
    elif any(len(name) > approver_chars_max for name in approvers):
        problem = f"have a name of more than {approver_chars_max} characters"
    if problem is not None:
        raise _invalid(f"approvers {problem}")


def _build_prompt(data: Mapping[str, Any]) -> ApprovalPrompt | None:
    """Build the prompt for approvers, or return None if there is no content, reminder or escalation."""
    show, escalate = data.get("show") or {}, data.get("escalate")
    if problem := approval_forms.show_problem(show):
        raise _invalid(f"show {problem}")
    if escalate is not None and (found := approval_forms.escalation_problem(escalate, is_filled=True)):
        raise _invalid(" ".join(found))
    title, text = _field_text(data, "title"), _field_text(data, "text")
    if not (title or text or show or escalate or data.get("remind")):
        return None
    return ApprovalPrompt(
        codec.encode(_single_line_title(title)) if title else None,
        [codec.encode(text or None), *[codec.encode(to_plain_value(value)) for value in show.values()]],
        tuple(show),
        duration_s(data.get("remind")) or 0.0,
        (duration_s(escalate["after"]) or 0.0) if escalate else 0.0,
        tuple(escalate["to"]) if escalate else (),
    )


def _field_text(data: Mapping[str, Any], field: str) -> str:
    value = data.get(field)
    if type(value) is Bytes and scalar_text(value) is None:
        raise _invalid(f"{field} is a binary file; put it in `show` instead")
    return "" if value is None else _text(value)


def _single_line_title(title: str) -> str:
    limit = approval_forms.title_chars_max
    line = " ".join(title[: 10 * limit].split())
    return line if len(line) <= limit else line[: limit - 1] + "…"


def _text(value: Value) -> str:
    text = scalar_text(value)
    return text if text is not None else json_form(value)


def _invalid(text: str) -> StepFailed:
    return StepFailed(f"approval.{text}", code="invalid_data", retryable=False)


def run_approval(step: Step, inputs: Sequence[Value], state: RunState, services: Services) -> Value:
    """Return the decision, its author and the form values.

    The ports are `approved` and `rejected` (or the step's choices), and `timeout`. The coordinator sets `by`, because
    it knows the sender. With several approvers, a timed-out result also lists those who had approved.

    Invalid decisions are normally rejected earlier. If an older release stored one, the step continues to wait.
    """
    received, spec = state.resumed, approval_spec_of(step.raw or {})
    has_decision = received is not None and "payload" in received
    decision = received["payload"] if has_decision else received or {}
    if has_decision and not _is_valid_decision(spec, decision):
        return wait_approval(step, inputs, state, services)
    has_choices = spec is not None and spec.choices
    result: dict[str, Value] = {
        **({CHOICE: decision.get(CHOICE)} if has_choices else {"approved": decision.get("approved") is True}),
        "by": decision.get("by"),
        "comment": decision.get("comment"),
        "value": inputs[0] if inputs else None,
        "timed_out": not has_decision,
        "path": decision_port_of(spec, decision) if has_decision else "timeout",
    }
    if spec is not None:
        result |= form_values_of(spec, decision) if has_decision else dict.fromkeys(spec.form)
    if approver_requirements_of(step.data or {}).needed > 1:
        each = decision.get(DECISIONS, [])
        result[DECISIONS] = each if spec is None else [one | form_values_of(spec, one) for one in each]
    return {**result, CLAIMED_BY: decision[CLAIMED_BY]} if CLAIMED_BY in decision else result


def _is_valid_decision(spec: ApprovalSpec | None, decision: Value) -> bool:
    if spec is None:
        return decision_problem(decision, is_checked=True) is None
    # The coordinator could not check whether a large string is blank, so do not check it here either.
    unread = decision.keys() if type(decision) is dict else ()
    return not validate_response(spec, decision, unread=unread, beside=("by", CLAIMED_BY, DECISIONS))
