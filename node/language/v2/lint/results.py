"""Finds expressions that use a step's whole result where they mean a part of it, or that ignore their data."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import Any, Final

from node.language.definition import ValidationIssue
from node.language.plan import Plan, StepPlan
from node.language.v2.expressions.grammar import compile_expression
from node.language.v2.step_types import OWN_ITEM_TYPES

_CONTENT_FIELDS: Final = {
    "condition": "value", "switch": "value", "filter": "filtered", "map": "results", "sort": "sorted",
    "unique": "unique", "slice": "sliced", "reverse": "reversed", "for_each": "results", "range": "range",
}  # fmt: skip
"""The field that holds the data, for step types whose result also has other fields."""
_RESULT: Final = r"(?<![\w.])(input|node\.\w+)"
_LENGTH: Final = re.compile(rf"(?<![\w.])(?:length|size)\(\s*{_RESULT}\s*\)|{_RESULT}\.length\b")
_WHOLE_RESULT: Final = re.compile(rf"\{{\{{\s*{_RESULT}\s*\}}\}}")
_LOCAL_DATE: Final = r"""["']\d\d?[./]\d\d?[./]\d{4}[^"']{0,20}["']"""
_ORDERED_DATE: Final = re.compile(rf"(?:<=?|(?<!=)>=?)\s{{0,9}}({_LOCAL_DATE})|({_LOCAL_DATE})\s{{0,9}}[<>]")


def check_whole_results(plan: Plan) -> Iterator[ValidationIssue]:
    """Report counting or sending a result object, such as that of `filter`, instead of the data in it."""
    steps = {step.id: step for step in plan.steps}
    for step in sorted(plan.steps, key=lambda step: step.step.index):
        data: Mapping[str, Any] = step.step.data or {}
        uses = {
            (found[1] or found[2], "count its fields")
            for each in getattr(data, "expressions", ())
            for found in _LENGTH.finditer(each.text)
        }
        body = data.get("body") if step.type == "http" else None
        sent = _WHOLE_RESULT.fullmatch(body) if type(body) is str else None
        for name, effect in sorted(uses | ({(sent[1], "send all of its fields")} if sent else set())):
            source = source_of(plan, steps, step, name)
            if source is None or source.type not in _CONTENT_FIELDS:
                continue
            if (name, effect) in uses or _CONTENT_FIELDS[source.type] == "value":
                text = (
                    f"{name} is the result object of the {source.type} step {source.id!r}, so this would {effect}; "
                    f"write {name}.{_CONTENT_FIELDS[source.type]}"
                )
                yield ValidationIssue(f"nodes[{step.step.index}].data", text)


def source_of(plan: Plan, steps: Mapping[str, StepPlan], step: StepPlan, name: str) -> StepPlan | None:
    """Return the step whose result `input` or `node.ID` is, if that is certain."""
    if name != "input":
        return steps.get(name.removeprefix("node."))
    if len(step.sources) != 1 or step.type in OWN_ITEM_TYPES or plan.is_compensation_entry(step):
        return None
    source, port = step.sources[0]
    return None if port == "error" else steps.get(source)


def check_ignored_data(plan: Plan) -> Iterator[ValidationIssue]:
    """Report a constant `key`, a `reduce` that forgets earlier elements, and dates that are ordered as text."""
    for step in sorted(plan.steps, key=lambda step: step.step.index):
        data: Mapping[str, Any] = step.step.data or {}
        path = f"nodes[{step.step.index}].data"
        key = data.get("key") if step.type in ("sort", "unique", "group_by") else None
        if key and re.fullmatch(r"""\s*(?:"[^"]*"|'[^']*')\s*""", key):
            text = "is the same for every element, because it is a string in quotes; to name a field, use `field`"
            yield ValidationIssue(f"{path}.key", text)
        if step.type == "reduce" and "accumulator" not in compile_expression(data["expression"]).names:
            text = "does not read `accumulator`, so only the last element would count; try accumulator + item"
            yield ValidationIssue(f"{path}.expression", text)
        for each in getattr(data, "expressions", ()):
            if found := _ORDERED_DATE.search(each.text):
                text = (
                    f"{found[1] or found[2]} would be ordered as text, and not as a date; write it as 2027-01-31, and "
                    "convert the other side with parseDate() or with `types` of the parse step"
                )
                yield ValidationIssue(path, text)
