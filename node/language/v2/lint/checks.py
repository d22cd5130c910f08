"""Validation warnings for a version 2 workflow that loads and compiles. See node/language/analysis/lint.py.

Many of the checks concern `input`: whether a step reads it at all, and what it then contains.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from difflib import get_close_matches
from typing import Any, Final

from node.language.definition import ValidationIssue
from node.language.messages import ApproverRequirements
from node.language.plan import Plan, StepPlan
from node.language.policies.policy import key_expressions_in, uses_item
from node.language.steps.base import StepParameters
from node.language.v2.expressions import dates
from node.language.v2.expressions.functions import FunctionCall
from node.language.v2.expressions.grammar import compile_expression
from node.language.v2.expressions.scope import ExpressionError
from node.language.v2.expressions.templates import StepData
from node.language.v2.link_targets import WAITING_TYPES, LinkedApprovals, has_link, signal_of
from node.language.v2.plan import ERROR_PORT, ITEM
from node.language.v2.shapes import StepShape, duration_s, has_template
from node.language.v2.step_types import shape_of
from node.language.v2.steps.approval_decisions import approver_requirements_of, has_too_few_approvers
from node.language.v2.steps.approval_forms import REMIND, approval_spec_of
from node.language.v2.steps.lifecycle import RACE, is_built_in
from node.language.v2.steps.url_templates import url_template_warnings

edges_followed_max: Final = 300_000
"""The most edges to traverse per workflow, far more than real workflows need.

Beyond this limit, every merge is assumed to be affected.
"""

_SEES_INPUT_BY_NAME: Final = frozenset(
    {
        "expression", "set", "fail", "http", "range", "counter", "number", "text_input", "boolean_input",
        "date_input", "datetime_input", "context_variable", "context_constant",
    }
)  # fmt: skip
"""Step types that read their input only where their expressions name it."""
_PER_ELEMENT_TYPES: Final = frozenset(
    {"filter", "map", "reduce", "find", "partition", "sort", "unique", "group_by", "flat_map"}
)
"""Step types whose expressions apply to each element of their input."""
_INPUT_OVERRIDE_FIELDS: Final[Mapping[str, str]] = {"for_each": "items", "sub_workflow": "inputs"}
"""Step types that use their first input only if the given field is absent."""
_TAKES_ALL: Final = frozenset({"operation", "text_operation", "parallel", "join", "transform"})
_GIVES_OBJECT_WITH_ARRAY: Final = _PER_ELEMENT_TYPES - {"reduce", "find"} | {
    "slice", "chunk", "reverse", "zip", "sample", "range", "compact", "transpose", "for_each",
}  # fmt: skip
_FIELD_PRECEDENCE: Final[Mapping[str, tuple[str, ...]]] = {
    "delay": ("until", "duration"),
    "map": ("field", "expression"),
    "find": ("condition", "expression"),
    "partition": ("condition", "expression"),
    "sort": ("key", "field"),
    "unique": ("key", "field", "by_field"),
    "group_by": ("key", "field", "key_field"),
    "flat_map": ("expression", "field"),
    "extract": ("field", "fields"),
    "context_variable": ("context_values", "context_name"),
    "context_constant": ("context_values", "context_name"),
}
"""Alternative fields of each step type. The first one that is present wins."""
hints_max: Final = 100
"""The maximum number of spelling suggestions to compute, because they are slow."""
_INPUT_READ: Final = re.compile(r"(?<![\w.\"'])inputs\s*\??\.\s*([A-Za-z_$][A-Za-z0-9_$]*)")
_OPEN: Final = StepShape(open=True)
_GIVES_NULL: Final = re.compile(
    r"\{\{(?:.*(?:\?\?|:)\s*null|\s*[\w$.\[\]]+\?\.[\w$.?\[\]]+)\s*\}\}", re.DOTALL
)
"""Matches a template that ends in `?? null` or `: null`, or is a path with `?.`."""
_TIME_OF_DAY: Final = re.compile(r"[0-9]:[0-9]{2}|T[0-9]{4}")
"""Matches a time of day. Calculations with dates alone are the same in every zone."""
_NAMES: Final = frozenset(
    {"input", "item", "items", "inputs", "context", "variables", "execution", "accumulator"}
)
_NAMES_OF_BODIES: Final = frozenset({"loop", "index"})


def input_names(step: StepPlan, *, in_body: bool) -> list[str]:
    """Return the names through which a step's expressions read its first input: `input`, or its fields."""
    data = step.step.data
    known = _NAMES | _NAMES_OF_BODIES if in_body else _NAMES
    input_aliases = {"input"} if in_body else {"input", "item"}
    found: set[str] = set()
    if not isinstance(data, StepData):
        return []
    cases = data["cases"] if step.type == "switch" else ()
    idle = {case.get("when") for case in cases if case.get("is_default")}  # editors write "default" there
    for expression in data.expressions:
        if expression.text in idle:
            continue
        found |= {name for name in expression.names if name in input_aliases or name not in known}
        if expression.begins_with_sign:
            found.add("input")
    return sorted(found)


def _sees_input(step: StepPlan, parameters: StepParameters | None, *, in_body: bool) -> bool:
    """Return whether the step's result may depend on its first input."""
    data: Mapping[str, Any] = step.step.data or {}
    by_name = (
        step.type in _SEES_INPUT_BY_NAME or data.get(_INPUT_OVERRIDE_FIELDS.get(step.type, "")) is not None
    )
    by_name = by_name or (step.type == "cache" and data.get("cache_op") != "set")
    by_name = by_name or (
        step.type in ("analytics", "respond", "restart") and not step.step.overrides_builtin
    )
    by_name = by_name or (parameters is not None and parameters.inputs == "none")
    return not by_name or bool(input_names(step, in_body=in_body))


def check_missing_input(plan: Plan) -> Iterable[ValidationIssue]:
    """Warn about expressions that read the input of a step that has no incoming edge."""
    for step in sorted(plan.steps, key=lambda step: step.step.index):
        if step.sources or step.type in _PER_ELEMENT_TYPES:
            continue
        names = input_names(step, in_body=False)
        why, path = f"null here, because no edge leads to {step.id!r}", f"nodes[{step.step.index}].data"
        if "input" in names or "item" in names:
            yield ValidationIssue(path, f"input is {why}")
        for name in names:
            if name not in ("input", "item"):
                hint = f"; did you mean inputs.{name}?" if name in plan.definition.inputs else ""
                yield ValidationIssue(path, f"{name!r} is a field of input, which is {why}{hint}")


def check_misspelled_inputs(plan: Plan) -> Iterable[ValidationIssue]:
    """Warn about an undeclared `inputs.x` that resembles a declared name. `??` would hide the typo."""
    declared, hints = plan.definition.inputs, 0
    for step in sorted(plan.steps, key=lambda step: step.step.index):
        data = step.step.data
        if not declared or not isinstance(data, StepData):
            continue
        texts = [known.text for known in data.expressions if "inputs" in known.names]
        for name in sorted({name for text in texts for name in _INPUT_READ.findall(text)} - declared.keys()):
            hints += 1
            suggestions = (
                get_close_matches(name[:200], declared, n=1, cutoff=0.75) if hints <= hints_max else []
            )
            if suggestions:
                text = f"inputs.{name} is not declared; did you mean inputs.{suggestions[0]}?"
                yield ValidationIssue(f"nodes[{step.step.index}].data", text)


def check_hyphenated_names(plan: Plan) -> Iterable[ValidationIssue]:
    """Warn about a known name such as `inputs.first-name` that parses as a subtraction. `??` would hide it."""
    known: dict[str, set[str]] = {
        "node": {step.id for step in plan.steps},
        "inputs": set(plan.definition.inputs),
        "variables": set(),
        "context": set(plan.definition.inputs),
    }
    for step in plan.steps:
        data: Mapping[str, Any] = step.step.data or {}
        known["variables"].add(str(data.get("var_name")))
        values = data.get("context_values") if step.type.startswith("context_") else None
        known["context"].update(str(item.get("name")) for item in values or () if isinstance(item, dict))
        known["context"].add(str(data.get("context_name")))
    for step in sorted(plan.steps, key=lambda step: step.step.index):
        if not isinstance(step.step.data, StepData):
            continue
        for root, word in sorted(
            {word for expression in step.step.data.expressions for word in expression.non_identifier_fields}
        ):
            if word in known.get(root, ()):
                first, _, rest = word.partition("-")
                text = f'{root}.{word} is read as {root}.{first} minus {rest}; write {root}["{word}"] instead'
                yield ValidationIssue(f"nodes[{step.step.index}].data", text)


# --- fields ---------------------------------------------------------------------------------------------------


def check_ineffective_fields(plan: Plan) -> Iterable[ValidationIssue]:
    """Warn about fields that have no effect because another field is present or missing."""
    types = {step.id: step.type for step in plan.steps}
    taken = {(edge.source, edge.handle) for edge in plan.definition.edges}
    for step in sorted(plan.steps, key=lambda step: step.step.index):
        data: Mapping[str, Any] = step.step.data or {}
        path = f"nodes[{step.step.index}].data"
        present = [
            name for name in _FIELD_PRECEDENCE.get(step.type, ()) if data.get(name) not in (None, "", [])
        ]
        for name in present[1:]:
            yield ValidationIssue(
                f"{path}.{name}", f"is ignored: {present[0]!r} is also set, and takes precedence"
            )
        if step.type in ("parallel", "join") and data.get("timeout") is not None:
            yield ValidationIssue(
                f"{path}.timeout", f"has no effect: {step.type} runs only after its inputs have arrived"
            )
        if step.type == "approval" and not has_template(data.get("approvers")):
            needed = approver_requirements_of(data).needed
            if has_too_few_approvers(data.get("approvers"), needed):
                yield ValidationIssue(
                    f"{path}.approvers",
                    f"{step.id!r} will fail: it needs {needed} approvals, but has fewer approvers",
                )
        if step.type == "approval":
            yield from _check_approval(path, step, (step.id, REMIND) in taken)
        if step.type == "extract" and not data.get("field") and not data.get("fields"):
            yield ValidationIssue(
                path, f"{step.id!r} sets neither `field` nor `fields`, so it returns an empty object"
            )
        for name, value in (("start", 0), ("end", 10)) if step.type == "range" else ():
            if data.get(name) is None:
                yield ValidationIssue(path, f"{step.id!r} does not set {name}, which defaults to {value}")
        for field in (shape_of(step.step) or _OPEN).fields:
            given = data.get(field.name)
            if field.kind == "duration" and type(given) is str and given.isdecimal():
                text = f"{given!r} is read as milliseconds; write {given}ms, or {given}s for seconds"
                yield ValidationIssue(f"{path}.{field.name}", text)
        if step.type == "delay" and data.get("zone") is not None and data.get("until") is None:
            yield ValidationIssue(f"{path}.zone", "has no effect without 'until'")
        cases = data.get("cases") if step.type == "switch" else None
        ports = [case.get("output_path") for case in cases or ()] + [data.get("error_output_path")]
        if ERROR_PORT in ports:
            text = (
                f"a branch named {ERROR_PORT!r} is never taken, because that port is reserved for failed steps; use "
                "another name"
            )
            yield ValidationIssue(path, text)
        if (
            step.type == "zip"
            and data.get("arrays")
            and step.sources
            and not plan.is_compensation_entry(step)
        ):
            yield from _left_out_of_zip(path, step, types)


def _check_approval(path: str, step: StepPlan, has_reminders: bool) -> Iterable[ValidationIssue]:
    """Warn about reminders and escalations that never happen, and approvals that may wait forever."""
    data: Mapping[str, Any] = step.step.data or {}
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
    if (
        len(data.get("choices") or ()) > 1
        and approver_requirements_of(data).needed > 1
        and data.get("timeout") is None
    ):
        text = f"{step.id!r} waits forever if too few approvers make the same choice; give it a timeout"
        yield ValidationIssue(f"{path}.needed", text)


def check_approvals_in_loops(plan: Plan) -> Iterable[ValidationIssue]:
    """Warn about approvals whose rounds share a signal name, because a repeated request can decide the next one."""
    if plan.code_step is not None:  # Every call of a function is in a loop, even if it is made only once.
        return
    for step in sorted(plan.steps, key=lambda step: step.step.index):
        if step.type == "approval" and plan.places[step.id].loops and not has_template(signal_of(step)):
            text = (
                f"the approval {step.id!r} is in a loop, so API callers must send `step` and `path`, or an idempotency "
                "key, with each decision; otherwise a repeated request can decide the next item"
            )
            yield ValidationIssue(f"nodes[{step.step.index}]", text)


def _left_out_of_zip(path: str, step: StepPlan, types: Mapping[str, str]) -> Iterable[ValidationIssue]:
    """Warn if `zip` ignores its first input because it is an array step's result object, not an array."""
    source, data = step.sources[0][0], step.step.data
    if types.get(source) not in _GIVES_OBJECT_WITH_ARRAY or not isinstance(data, StepData):
        return
    if not any("input" in known.names or source in known.nodes for known in data.expressions):
        text = (
            f"the result of {source!r} is ignored, because it is an object; list its array here, as "
            "in {{ input }}"
        )
        yield ValidationIssue(f"{path}.arrays", text)


def check_null_templates(plan: Plan) -> Iterable[ValidationIssue]:
    """Warn about templates that deliberately yield null where null fails. Older releases treated it as omitted."""
    for step in sorted(plan.steps, key=lambda step: step.step.index):
        shape, data = shape_of(step.step) or _OPEN, step.step.data or {}
        for field in shape.fields:
            if field.null or field.required or field.name in shape.one_of:
                continue
            given = data.get(field.name)
            if type(given) is str and _GIVES_NULL.fullmatch(given):
                text = f"may be null, which makes {step.id!r} fail; put a default value after ??"
                yield ValidationIssue(f"nodes[{step.step.index}].data.{field.name}", text)


# --- times ----------------------------------------------------------------------------------------------------


def check_time_literals(plan: Plan) -> Iterable[ValidationIssue]:
    """Warn about time literals that are invalid or have no time zone."""
    for step in sorted(plan.steps, key=lambda step: step.step.index):
        data, path = step.step.data, f"nodes[{step.step.index}].data"
        if not isinstance(data, StepData):
            continue
        if step.type == "delay":
            yield from _check_delay_until(path, step.id, data.get("until"), data.get("zone"))
        given = data.get("datetime_value") if step.type == "datetime_input" else None
        if type(given) is str and _TIME_OF_DAY.search(given):
            yield from _without_zone(f"{path}.datetime_value", given)
        calls = {call for expression in data.expressions for call in expression.calls}
        yield from _failing_calls(path, f"{step.id!r} will fail", calls)
        for text in sorted({text for call in calls for text in call.date_literals()}):
            if _TIME_OF_DAY.search(text):
                yield from _without_zone(path, text)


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


def _check_delay_until(path: str, step_id: str, until: Any, zone: Any) -> Iterable[ValidationIssue]:
    """Check the literal parts of a delay's `until` and `zone`."""
    known_zone = [zone] if type(zone) is str and "{{" not in zone else []
    is_known = type(until) is str and "{{" not in until
    try:
        dates.to_date(until if is_known else 0.0, *known_zone)
    except ExpressionError as error:
        yield ValidationIssue(f"{path}.until", f"{step_id!r} will fail: {error}")
    else:
        if is_known and zone is None:
            yield from _without_zone(f"{path}.until", until)


def _without_zone(path: str, text: str) -> Iterable[ValidationIssue]:
    if dates.has_zone(text) is False:
        in_utc = dates.format_date(text)
        text = (
            f"{text!r} has no time zone, and is read as {in_utc}; write that, or add your own offset, as in "
            f"{in_utc[:-1]}+01:00"
        )
        yield ValidationIssue(path, text)


# --- Signed links and URLs ----------------------------------------------------------------------------------


def check_signed_links(plan: Plan) -> Iterable[ValidationIssue]:
    """Warn about signed links to signals that no step waits for, or to approvals that they cannot decide."""
    steps_with_links = [step for step in plan.steps if getattr(step.step.data, "has_links", False)]
    if not steps_with_links:
        return
    waiting = [step for step in plan.steps if step.type in WAITING_TYPES]
    approvals = LinkedApprovals(plan)
    for step in sorted(steps_with_links, key=lambda step: step.step.index):
        calls = {call for each in getattr(step.step.data, "expressions", ()) for call in each.calls}
        for name in sorted({call.texts[0] for call in calls if call.name == "link" and call.texts[0]}):
            if warning := _link_warning(name, step, waiting, approvals):
                yield ValidationIssue(f"nodes[{step.step.index}].data", f"link({name[:200]!r}){warning}")


def _link_warning(name: str, step: StepPlan, waiting: Sequence[StepPlan], approvals: LinkedApprovals) -> str:
    """Return the warning text to append to a `link(…)` call, or "" if the call is fine."""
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


def check_url_templates(plan: Plan) -> Iterable[ValidationIssue]:
    """Warn about URL template values that may be intended to span several parts of the URL."""
    for step in sorted(plan.steps, key=lambda step: step.step.index):
        data = step.step.data or {}
        if step.type == "http" and type(url := data.get("url")) is str:
            for warning in url_template_warnings(url, is_relative=data.get("client") is not None):
                yield ValidationIssue(f"nodes[{step.step.index}].data.url", warning)


# --- Merging branches ---------------------------------------------------------------------------------------


def check_branch_merges(plan: Plan) -> Iterable[ValidationIssue]:
    """Warn about steps that read an input which release 0.1 also supplied from a port that was not taken.

    A workflow does not record the release that it was written for, so the message addresses authors of new workflows
    first.
    """
    bodies = {index for segment in plan.segments if segment.scope for index in segment.steps}
    paths = _Reachability(plan)
    for step in sorted(plan.steps, key=lambda step: step.step.index):
        if len(step.sources) < 2 or plan.places[step.id].handler or is_built_in(step.step, RACE):
            continue
        _, parameters = plan.definition.parameters_of(step.step) or ("", None)
        if not _sees_input(step, parameters, in_body=step.index in bodies):
            continue
        takes_all = step.type in _TAKES_ALL or (parameters is not None and parameters.inputs == "all")
        for source, port in step.sources if takes_all else step.sources[:1]:
            if port is None or port == ERROR_PORT:
                continue
            others = [edge for edge in step.sources if edge != (source, port)]
            if not takes_all:  # Another port of the same step supplies the same result.
                others = [edge for edge in others if edge[0] != source]
            if any(paths.may_run_without(other, (source, port)) for other, _ in others):
                change = (
                    "it now receives results only from edges that are taken, but version 0.1 passed the result of "
                    f"{source!r}"
                    if takes_all
                    else (
                        "its input now comes from the first edge that is taken, but in version 0.1 it was the result "
                        f"of {source!r}"
                    )
                )
                text = (
                    f"ignore this for a new workflow. If the workflow was written for version 0.1, check {step.id!r}: "
                    f"{change}, even when the port {port!r} was not taken"
                )
                yield ValidationIssue(f"nodes[{step.step.index}]", text)
                break


class _Reachability:
    """Runs reachability queries on the graph, with one work limit for all queries together."""

    def __init__(self, plan: Plan) -> None:
        self._sources = {step.id: step.sources for step in plan.steps}
        self._left = edges_followed_max

    def may_run_without(self, step_id: str, closed: tuple[str, str | None]) -> bool:
        """Return whether the step is reachable without taking any edge from the port `closed`."""
        seen, stack = {step_id}, [step_id]
        while stack:
            sources: Sequence[tuple[str, str | None]] = self._sources.get(stack.pop(), ())
            if not sources or self._left < 0:
                return True
            for edge in sources:
                self._left -= 1
                if edge[0] == ITEM:
                    return True
                if edge != closed and edge[0] not in seen:
                    seen.add(edge[0])
                    stack.append(edge[0])
        return False
