"""Warnings about version 2 steps that will fail, or that may wait for longer than intended."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from typing import Any, Final

from node.language.definition import ValidationIssue
from node.language.durations import duration_s
from node.language.plan import Plan, StepPlan
from node.language.policies.policy import key_expressions_in, uses_item
from node.language.v2.expressions.grammar import compile_expression
from node.language.v2.expressions.scope import ExpressionError
from node.language.v2.expressions.templates import StepData
from node.language.v2.shapes import StepShape, has_template
from node.language.v2.step_types import shape_of
from node.language.v2.steps.approval_decisions import approver_requirements_of, has_too_few_approvers
from node.language.v2.steps.approval_forms import REMIND
lazy from node.language.v2.expressions import dates
lazy from node.language.v2.expressions.functions import FunctionCall
lazy from node.language.v2.steps.url_templates import url_template_warnings

_OPEN: Final = StepShape(open=True)
_GIVES_NULL: Final = re.compile(
    r"\{\{(?:.*(?:\?\?|:)\s*null|\s*[\w$.\[\]]+\?\.[\w$.?\[\]]+)\s*\}\}", re.DOTALL
)
"""Matches a template that ends in `?? null` or `: null`, or is a path with `?.`."""


def check_approvals(plan: Plan) -> Iterable[ValidationIssue]:
    """Warn about approvals that will fail, that remind nobody, or that may wait forever."""
    reminded = {edge.source for edge in plan.definition.edges if edge.handle == REMIND}
    for step in sorted(plan.steps, key=lambda step: step.step.index):
        if step.type == "approval":
            yield from _check_approval(f"nodes[{step.step.index}].data", step, step.id in reminded)


def _check_approval(path: str, step: StepPlan, has_reminders: bool) -> Iterable[ValidationIssue]:
    data: Mapping[str, Any] = step.step.data or {}
    needed = approver_requirements_of(data).needed
    if not has_template(data.get("approvers")) and has_too_few_approvers(data.get("approvers"), needed):
        text = f"{step.id!r} will fail: it needs {needed} approvals, but has fewer approvers"
        yield ValidationIssue(f"{path}.approvers", text)
    timeout_s = duration_s(data.get("timeout"))
    if data.get("remind") is not None and not has_reminders:
        text = "notifies nobody: connect a step that sends a message to the 'remind' port"
        yield ValidationIssue(f"{path}.remind", text)
    escalate = data.get("escalate")
    after = escalate.get("after") if isinstance(escalate, dict) else None
    for field_path, given in (("remind", data.get("remind")), ("escalate.after", after)):
        seconds = duration_s(given)
        if timeout_s is not None and seconds is not None and seconds >= timeout_s:
            yield ValidationIssue(
                f"{path}.{field_path}", "is never reached, because the approval times out first"
            )
    if len(data.get("choices") or ()) > 1 and needed > 1 and data.get("timeout") is None:
        text = f"{step.id!r} waits forever if too few approvers make the same choice; give it a timeout"
        yield ValidationIssue(f"{path}.needed", text)


def check_null_templates(plan: Plan) -> Iterable[ValidationIssue]:
    """Warn about templates that deliberately yield null where null fails."""
    for step in sorted(plan.steps, key=lambda step: step.step.index):
        shape, data = shape_of(step.step) or _OPEN, step.step.data or {}
        for field in shape.fields:
            if field.null or field.required or field.name in shape.one_of:
                continue
            given = data.get(field.name)
            if type(given) is str and _GIVES_NULL.fullmatch(given):
                text = f"may be null, which makes {step.id!r} fail; put a default value after ??"
                yield ValidationIssue(f"nodes[{step.step.index}].data.{field.name}", text)


def check_time_literals(plan: Plan) -> Iterable[ValidationIssue]:
    """Warn about invalid times and time zones, which make their step fail."""
    for step in sorted(plan.steps, key=lambda step: step.step.index):
        data, path = step.step.data, f"nodes[{step.step.index}].data"
        if not isinstance(data, StepData):
            continue
        if step.type == "delay":
            until, zone = data.get("until"), data.get("zone")
            known_zone = [zone] if type(zone) is str and "{{" not in zone else []
            try:
                dates.to_date(until if type(until) is str and "{{" not in until else 0.0, *known_zone)
            except ExpressionError as error:
                yield ValidationIssue(f"{path}.until", f"{step.id!r} will fail: {error}")
        calls = {call for expression in data.expressions for call in expression.calls}
        yield from _failing_calls(path, f"{step.id!r} will fail", calls)


def check_policy_keys(plan: Plan) -> Iterable[ValidationIssue]:
    """Warn about policy key expressions that always fail, so that nothing can start."""
    keys = [("", key_expressions_in(plan.definition.limits))]
    for step in plan.definition.steps:
        keys += (
            [(f"nodes[{step.index}].", key_expressions_in(step.policy))] if step.policy is not None else []
        )
    for owner, expressions in keys:
        for field_path, text in expressions.items():
            calls = compile_expression(text).calls
            what = "the loop fails" if uses_item(text) else "every start will be rejected"
            yield from _failing_calls(f"{owner}policy.{field_path}", what, calls)


def _failing_calls(path: str, what: str, calls: Iterable[FunctionCall]) -> Iterable[ValidationIssue]:
    for problem in sorted({call.problem() or "" for call in calls} - {""}):
        yield ValidationIssue(path, f"{what}: {problem}")


def check_url_templates(plan: Plan) -> Iterable[ValidationIssue]:
    """Warn about URL template values that may be intended to span several parts of the URL."""
    for step in sorted(plan.steps, key=lambda step: step.step.index):
        data = step.step.data or {}
        if step.type == "http" and type(url := data.get("url")) is str:
            for warning in url_template_warnings(url, is_relative=data.get("client") is not None):
                yield ValidationIssue(f"nodes[{step.step.index}].data.url", warning)
