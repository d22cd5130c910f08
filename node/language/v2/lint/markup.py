"""Finds templates in markup whose values could be either text, which is escaped, or markup, which is not."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from typing import Any, Final

from node.language.definition import Definition, ValidationIssue
from node.language.plan import Plan, StepPlan
from node.language.steps.base import Step
from node.language.v2.expressions.grammar import CompiledExpression, compile_expression
from node.language.v2.expressions.templates import split_template
from node.language.v2.lint.results import source_of
from node.language.v2.steps.respond import is_respond_step
lazy from node.language.v2.expressions.escaping import Syntax
lazy from node.language.v2.steps.markup_templates import (
    MARKUP_FUNCTIONS,
    MarkupPlace,
    body_place,
    has_markup_literal,
    is_explicit,
    sole_expression,
    step_place,
)

_RESULT: Final = re.compile(r"(input|node\.\w+)(?![\w(])(\.\w+)?")


def check_markup(plan: Plan) -> Iterator[ValidationIssue]:
    """Report markup that an expression or an earlier step supplies without `raw()`."""
    steps = {step.id: step for step in plan.steps}
    for step in sorted(plan.steps, key=lambda step: step.step.index):

        def source(name: str, step: StepPlan = step) -> StepPlan | None:
            return source_of(plan, steps, step, name)

        for path, text, place in markup_templates(plan.definition, step.step):
            if problem := _problem(text, place, source, is_function=plan.code_step is not None):
                yield ValidationIssue(path, problem)


def markup_templates(definition: Definition, step: Step) -> Iterator[tuple[str, str, MarkupPlace]]:
    """Yield the path, text and place of each string of a step that has templates, and is or contains markup."""
    path, data = f"nodes[{step.index}].data", step.data or {}
    if own := definition.parameters_of(step):
        yield from _strings(path, data, step_place(own[1].schema, step.type))
    elif step.type == "http" or is_respond_step(step, definition.language_version):
        yield from _strings(
            f"{path}.body", data.get("body"), body_place(data, is_response=step.type != "http")
        )


def _strings(path: str, value: Any, place: MarkupPlace | None) -> Iterator[tuple[str, str, MarkupPlace]]:
    if place is not None and type(value) is str and "{{" in value:
        yield path, value, place
    for name, item, own in place.members(value) if place is not None else ():
        yield from _strings(f"{path}[{name}]" if type(name) is int else f"{path}.{name[:200]}", item, own)


def _problem(
    text: str, place: MarkupPlace, source: Callable[[str], StepPlan | None], *, is_function: bool
) -> str:
    pieces = split_template(text)
    only, syntax = sole_expression(pieces), place.syntax
    if only is not None and place.schema is not None and not is_explicit(only):
        if is_function:
            return (
                "is computed markup, so a value in it could inject more; escape the values, and wrap the argument in "
                "thaiyyal.raw(), or pass a constant"
            )
        shown = only.text[:80]
        other = (
            f"{{{{ escape({shown}) }}}} if it is text"
            if syntax
            else "list its parts, whose values are escaped"
        )
        trusted = f"{{{{ raw({shown}) }}}}"
        return (
            f"is one template, so its value could inject markup; write {trusted} if you trust it, or {other}"
        )
    if syntax is None or (only is not None and place.document is None):
        return ""
    for piece in pieces:
        if isinstance(piece, str) or is_explicit(piece):
            continue
        if has_markup_literal(piece, syntax) or any(call.name in MARKUP_FUNCTIONS for call in piece.calls):
            return (
                f"{{{{ {piece.text[:80]} }}}} builds {syntax.title}; put raw() around the whole expression, and "
                f'escape(value, "{syntax.title.lower()}") around each value in it'
            )
        if builder := _markup_source(piece, syntax, source):
            return (
                f"{{{{ {piece.text[:80]} }}}} would show the {syntax.title} of the step {builder!r} as text; write "
                f"{{{{ raw({piece.text[:80]}) }}}}, and escape() the values in that step"
            )
    return ""


def _markup_source(
    piece: CompiledExpression, syntax: Syntax, source: Callable[[str], StepPlan | None]
) -> str:
    """Return the ID of the step whose result the expression reads, if that step visibly builds markup."""
    found = _RESULT.match(piece.text)
    step = source(found[1]) if found else None
    if found is None or step is None:
        return ""
    data = step.step.data or {}
    values = data.get("values") if step.type == "set" else None
    if isinstance(values, dict):
        built = values.get((found[2] or "")[1:])
    elif found[2] not in (None, ".join"):  # A field of the result may be plain text.
        return ""
    elif step.type == "expression":
        return step.id if has_markup_literal(compile_expression(data["expression"]), syntax) else ""
    elif step.type == "format":
        return step.id if "xml" in data.values() and syntax.title == "XML" else ""
    else:
        built = data.get("text") if step.type == "text_input" else None
    return step.id if type(built) is str and syntax.markup.search(built) else ""
