"""Previews the variables that a step's expressions can read, and the value of an expression.

It uses the same scope and evaluators as a real execution.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from contextlib import suppress
from typing import Final, NamedTuple

from node.features.editor.test_runs.planning.context import (
    ComputeBudgetExceeded,
    MissingValues,
    ResolutionContext,
)
from node.features.editor.test_runs.planning.editor_workflow import EditorStep, EditorWorkflow, reachable_from
from node.features.editor.test_runs.planning.step_reads import StepReads, reads_v1, reads_v2
from node.features.editor.test_runs.planning.truncation import ValueTruncator
from node.features.editor.test_runs.planning.value_resolver import StepValueResolver
from node.language.errors import EvalError
from node.language.expressions import EvalContext, evaluate_condition, evaluate_value, simple_condition
from node.language.steps.arrays import ElementContext, find_array
from node.language.steps.base import RunState, Step, StepFailed
from node.language.steps.control import run_condition
from node.language.steps.operations import run_expression
from node.language.v2.expressions.grammar import CompiledExpression, compile_expression, references_in
from node.language.v2.expressions.scope import ExpressionError, ExpressionScope, MissingValue
from node.language.v2.expressions.templates import compile_template, expression_spans
from node.language.v2.step_types import SHAPES, exposed_secrets
from node.language.v2.steps.expression_steps import array_of, scope_of
from node.language.v2.steps.url_templates import compile_url_template
from node.language.values import Value

steps_shown_max: Final = 200
"""The maximum number of step results in one preview. The nearest steps are shown."""
_VALUE_CHARS: Final = 100_000
_RESULTS_CHARS: Final = 400_000
_ARRAY_STEPS: Final = frozenset(
    {"filter", "map", "reduce", "find", "partition", "sort", "unique", "group_by", "flat_map"}
)
_PER_ELEMENT: Final = ("condition", "expression", "key")


class ScopePreview(NamedTuple):
    """The variables that are available to a step's expressions.

    `sources` lists the steps whose results are its inputs. `missing` lists the upstream steps without a value.
    """

    names: dict[str, Value]
    sources: list[str]
    missing: list[str]
    is_truncated: bool


class ExpressionPreview(NamedTuple):
    """The value of an expression or template, truncated for display."""

    value: Value
    is_truncated: bool


class PreviewError(Exception):
    """An expression or template cannot be evaluated.

    `position` is a character offset in its text. `is_missing` means that a value is unavailable, so the text itself may
    be correct.
    """

    def __init__(self, message: str, position: int | None = None, *, is_missing: bool = False) -> None:
        super().__init__(message)
        self.message = message
        self.position = position
        self.is_missing = is_missing


def preview_scope(context: ResolutionContext, step_id: str, field: str = "") -> ScopePreview:
    """Return the variables that have a value at the step.

    If an array step evaluates `field` once per element, the variables of the first element are included.
    """
    workflow, resolver, truncator = (
        context.workflow,
        StepValueResolver(context).scope_for(step_id),
        ValueTruncator(),
    )
    before = [each for each in workflow.upstream([step_id]) if not workflow.visibility_problem(step_id, each)]
    after = _later_steps(workflow, step_id)
    others = [
        each
        for each in workflow.order
        if each not in after and not workflow.visibility_problem(step_id, each)
    ]
    visible = list(dict.fromkeys(before + others))
    shown = visible[:steps_shown_max]
    resolver.prefetch(shown)
    step_inputs = resolver.resolve_inputs(step_id)
    state, _ = resolver.state_for(
        step_id, StepReads(False, frozenset(shown), True, frozenset(), False, True), step_inputs
    )
    names = scope_of(step_inputs.inputs, state, resolver.services).names
    if step_inputs.missing:
        names = {name: value for name, value in names.items() if name != "input"}
    if resolver.item.missing or (step_inputs.missing and not resolver.loop):
        names = {name: value for name, value in names.items() if name not in ("item", "loop")}
    if not step_inputs.missing and _is_per_element(workflow.steps[step_id], field):
        with suppress(PreviewError):
            names |= _first_element(workflow, step_id, step_inputs.inputs)
    if workflow.language_version == 1:
        del names["inputs"], names["execution"]
    names = {name: truncator.truncate(value, _VALUE_CHARS) for name, value in names.items()}
    each_chars = min(_VALUE_CHARS, _RESULTS_CHARS // (len(state.results) or 1))
    names["node"] = {name: truncator.truncate(value, each_chars) for name, value in state.results.items()}
    nearest = [resolver.resolve(each) for each in before[:steps_shown_max]]
    missing = [
        each
        for each, found in zip(before, nearest, strict=False)
        if found.missing and (found.is_reached is not False or step_inputs.is_reached is False)
    ]
    missing += [each for each in (*step_inputs.missing, *resolver.item.missing) if each in workflow.steps]
    sources = [feed.source for feed in step_inputs.feeds]
    return ScopePreview(
        names, sources, list(dict.fromkeys(missing)), truncator.is_truncated or len(visible) > len(shown)
    )


def preview_expression(
    context: ResolutionContext, step_id: str, text: str, *, is_template: bool, field: str = ""
) -> ExpressionPreview:
    """Evaluate `text` as if it were in a field of the step. Raises `PreviewError`."""
    resolver, truncator = StepValueResolver(context).scope_for(step_id), ValueTruncator()
    try:
        if context.workflow.language_version == 2:
            value = _evaluate_v2(resolver, step_id, text, is_template, field)
        else:
            value = text if is_template else _evaluate_v1(resolver, step_id, text)
    except ComputeBudgetExceeded, MemoryError:
        raise PreviewError(
            "this is too expensive to preview while you type; test the step instead", is_missing=True
        ) from None
    return ExpressionPreview(truncator.truncate(value, _VALUE_CHARS), truncator.is_truncated)


def _later_steps(workflow: EditorWorkflow, step_id: str) -> set[str]:
    """Return the steps that cannot have run before this step."""
    return set(
        reachable_from(
            [step_id, *workflow.enclosing_loops(step_id)[:1]], lambda each: _targets(workflow, step_id, each)
        )
    )


def _targets(workflow: EditorWorkflow, previewed_id: str, step_id: str) -> list[str]:
    edges = workflow.outgoing[step_id]
    if step_id not in workflow.enclosing_loops(previewed_id):
        return [edge.target for edge in edges]
    inner = [each for each in workflow.enclosing_loops(previewed_id) if workflow.scope[each] == step_id]
    return inner + [edge.target for edge in edges if not workflow.is_entry(edge)]


def _is_per_element(editor_step: EditorStep, field: str) -> bool:
    return editor_step.type in _ARRAY_STEPS and field in _PER_ELEMENT


def _first_element(workflow: EditorWorkflow, step_id: str, inputs: list[Value]) -> dict[str, Value]:
    """Return the variables that an array step adds for its first element. Raises `PreviewError`."""
    editor_step = workflow.steps[step_id]
    if workflow.language_version == 2:
        try:
            items: list[Value] | None = array_of(Step(step_id, editor_step.type, None), inputs)
        except StepFailed as error:
            raise PreviewError(error.text, is_missing=True) from None
    else:
        is_lenient = editor_step.type in ("filter", "partition")
        items = find_array(inputs[0]) if inputs and (is_lenient or isinstance(inputs[0], list)) else None
    if not items:
        what = (
            "does not receive an array"
            if items is None
            else "receives an empty array, so there is no element to preview"
        )
        raise PreviewError(f"{editor_step.type} {what}", is_missing=True)
    names = {"input": items[0], "item": items[0], "index": 0.0, "items": items}
    if editor_step.type == "reduce":
        # drops duplicate keys
        start = json.loads(json.dumps(workflow.field(editor_step.data, "initial_value")))
        start = workflow.value_of(start, "initial_value")
        names["accumulator"] = 0.0 if start is None else start
    return names


def _raise_if_missing(missing_values: MissingValues) -> None:
    for name, why in missing_values.items():
        raise PreviewError(f"{name}: {why}", is_missing=True)


# --- language version 2 -------------------------------------------------------------------------------------


def _evaluate_v2(
    resolver: StepValueResolver, step_id: str, text: str, is_template: bool, field: str
) -> Value:
    workflow, editor_step = resolver.workflow, resolver.workflow.steps[step_id]
    with resolver.context.bounded():
        parts = _compile_parts(text, is_template)
    _check_names(workflow, editor_step, parts)
    per_element = not is_template and _is_per_element(editor_step, field or "expression")
    uses = reads_v2(compiled for _, compiled in parts)
    if per_element:
        uses = uses._replace(input=True, item=any("loop" in compiled.names for _, compiled in parts))
    elif resolver.loop:  # inside a loop, `item` is not the input
        others = [compiled._replace(names=compiled.names - {"item"}) for _, compiled in parts]
        uses = uses._replace(input=reads_v2(others).input)
    resolver.prefetch([*uses.steps, *(edge.source for edge in workflow.incoming[step_id] if uses.input)])
    step_inputs = resolver.resolve_inputs(step_id)
    state, missing_values = resolver.state_for(step_id, uses, step_inputs)
    _raise_if_missing(missing_values)
    scope = _scope(resolver, editor_step, step_inputs.inputs, state, per_element)
    try:
        with resolver.context.bounded():
            return (
                _render_template(editor_step, text, field, scope)
                if is_template
                else _value(parts[0][1], field, scope)
            )
    except ExpressionError as error:
        start = next((start for start, compiled in parts if compiled.text == error.text), None)
        position = None if start is None or error.position is None else start + error.position
        is_unknown = not resolver.context.runs or not uses.input_names.isdisjoint(workflow.declared_inputs)
        lacking = not uses.steps <= state.results.keys() or (
            is_unknown and not uses.input_names <= state.context.keys()
        )
        raise PreviewError(
            error.reason, position, is_missing=isinstance(error, MissingValue) and lacking
        ) from None


def _compile_parts(text: str, is_template: bool) -> list[tuple[int, CompiledExpression]]:
    """Return (start offset, compiled expression) for each expression in the text."""
    parts, start = [], 0
    try:
        for begin, end in list(expression_spans(text)) if is_template else [(0, len(text))]:
            piece = text[begin:end]
            start = end - len(piece.lstrip()) if is_template else 0
            parts.append((start, compile_expression(piece.strip() if is_template else piece)))
    except ExpressionError as error:
        raise PreviewError(error.reason, None if error.position is None else start + error.position) from None
    return parts


def _check_names(
    workflow: EditorWorkflow, editor_step: EditorStep, parts: list[tuple[int, CompiledExpression]]
) -> None:
    """Raise `PreviewError` for references to steps or secrets that the loader would reject."""
    after = _later_steps(workflow, editor_step.id) if any(compiled.nodes for _, compiled in parts) else set()
    for start, compiled in parts:
        for reference in references_in(compiled.text) if compiled.nodes else ():
            name = reference.step_id
            why = workflow.visibility_problem(editor_step.id, name)
            if why or name in after:
                candidates = [
                    word
                    for root, word in compiled.non_identifier_fields
                    if root == "node" and word in workflow.steps
                ]
                why = (
                    "a name that contains a hyphen or starts with a digit must be written as "
                    f'node["{candidates[0]}"]'
                    if candidates
                    else why
                )
                why = why or "it runs after this step, and has no result yet"
                raise PreviewError(f"node.{name}: {why}", start + reference.start)
        if editor_step.type in SHAPES and exposed_secrets(editor_step.type, [compiled]):
            text = (
                f"only http steps and Python steps may read a secret; this {editor_step.type} step would "
                "expose it"
            )
            raise PreviewError(text, start + compiled.text.find("secrets"))


def _scope(
    resolver: StepValueResolver,
    editor_step: EditorStep,
    inputs: list[Value],
    state: RunState,
    per_element: bool,
) -> ExpressionScope:
    names: Mapping[str, Value] = {}
    if per_element:
        names = _first_element(resolver.workflow, editor_step.id, inputs)
        inputs = [names["item"]]
    elif editor_step.type == "while_loop":
        names = {"item": inputs[0] if inputs else None, "index": 0.0}
    return scope_of(inputs, state, resolver.services, **names)


def _value(compiled: CompiledExpression, field: str, scope: ExpressionScope) -> Value:
    is_condition = field == "condition" or field.startswith("cases")
    return compiled.condition(scope) if is_condition else compiled.evaluate(scope)


def _render_template(editor_step: EditorStep, text: str, field: str, scope: ExpressionScope) -> Value:
    fields = SHAPES[editor_step.type].fields if editor_step.type in SHAPES else ()
    template = None
    if any(each.name == field and each.kind == "address" for each in fields):
        template = compile_url_template(text, editor_step.data)
    template = template or compile_template(text)
    return text if template is None else template.fill(scope)


def evaluate_field(resolver: StepValueResolver, step_id: str, field: str) -> Value:
    """Return the value that a step's field would have at run time. Raises `PreviewError`."""
    text = resolver.workflow.steps[step_id].data.get(field)
    if type(text) is not str or "{{" not in text:
        return text
    try:
        return _evaluate_v2(resolver.scope_for(step_id), step_id, text, True, field)
    except ComputeBudgetExceeded, MemoryError:
        raise PreviewError("too much work") from None


# --- language version 1 -------------------------------------------------------------------------------------


def _evaluate_v1(resolver: StepValueResolver, step_id: str, text: str) -> Value:
    workflow, kind = resolver.workflow, resolver.workflow.steps[step_id].type
    step_inputs = resolver.resolve_inputs(step_id)
    state, missing_values = resolver.state_for(
        step_id, reads_v1({"text": text}, workflow.finder), step_inputs
    )
    _raise_if_missing(missing_values)
    if not step_inputs.inputs:
        raise PreviewError(f"{kind} needs an input, but no step is connected to it", is_missing=True)
    step = Step(step_id, kind, {"expression": text, "condition": text})
    try:
        with resolver.context.bounded():
            if kind in _ARRAY_STEPS:
                return _evaluate_for_element(
                    kind, text, _first_element(workflow, step_id, step_inputs.inputs), state
                )
            if kind == "switch":
                context = EvalContext(step_inputs.inputs[0], state.variables, state.context, state.results)
                return evaluate_condition(text, context)
            if kind == "while_loop":
                return simple_condition(text, step_inputs.inputs[0])
            if kind == "condition":
                return run_condition(step, step_inputs.inputs, state, resolver.services)["condition_met"]
            return run_expression(step, step_inputs.inputs, state, resolver.services)
    except EvalError as error:
        raise PreviewError(str(error)) from None
    except StepFailed as error:
        raise PreviewError(error.text) from None


def _evaluate_for_element(kind: str, text: str, names: Mapping[str, Value], state: RunState) -> Value:
    own = {name: names[name] for name in ("items", "accumulator") if name in names and kind != "filter"}
    context = ElementContext(state, **own).at(names["item"], 0 if kind in ("find", "partition") else 0.0)
    is_condition = kind in ("filter", "find", "partition")
    return evaluate_condition(text, context) if is_condition else evaluate_value(text, context)
