"""What an expression of a step sees, and what it gives there: by the scope and the evaluators that a run has."""

from __future__ import annotations

import json
from collections.abc import Mapping
from contextlib import suppress
from typing import Final, NamedTuple

from workflow.errors import EvalError
from workflow.expressions import EvalContext, evaluate_condition, evaluate_value, simple_condition
from workflow.level2.addresses import compile_address
from workflow.level2.evaluate import array_of, scope_of
from workflow.level2.grammar import Compiled, compile_expression, references_in
from workflow.level2.scope import ExpressionError, Missing, Scope
from workflow.level2.templates import compile_template, expressions_in
from workflow.level2.types import SHAPES
from workflow.steps.arrays import ElementContext, array_in
from workflow.steps.base import RunState, Step, StepFailed
from workflow.steps.control import run_condition
from workflow.steps.operations import run_expression
from workflow.trials.asked import Asked, Lacks, TooMuchWork
from workflow.trials.cutting import Cutter
from workflow.trials.drawing import Drawing, Drawn, reach
from workflow.trials.known import Known
from workflow.trials.uses import Uses, uses_at_level1, uses_at_level2
from workflow.values import Value

steps_shown_max: Final = 200
"""Results that one look has: the nearest."""
_VALUE_CHARS: Final = 100_000
_RESULTS_CHARS: Final = 400_000
_ARRAY_STEPS: Final = frozenset(
    {"filter", "map", "reduce", "find", "partition", "sort", "unique", "group_by", "flat_map"}
)
_PER_ELEMENT: Final = ("condition", "expression", "key")


class Sight(NamedTuple):
    """`sources`: the steps whose results are the inputs; `missing`: those before it that have no value."""

    names: dict[str, Value]
    sources: list[str]
    missing: list[str]
    is_cut: bool


class Shown(NamedTuple):
    """What a text gives."""

    value: Value
    is_cut: bool


class NoValue(Exception):
    """A text gives none. `position` counts its characters; `is_missing`: a value lacks, and the text may be right."""

    def __init__(self, message: str, position: int | None = None, *, is_missing: bool = False) -> None:
        super().__init__(message)
        self.message = message
        self.position = position
        self.is_missing = is_missing


def look(asked: Asked, step_id: str, field: str = "") -> Sight:
    """The names that have a value. In a `field` that an array step computes for each element, those of the first."""
    drawing, known, cutter = asked.drawing, Known(asked).around(step_id), Cutter()
    before = [each for each in drawing.before([step_id]) if not drawing.why_unseen(step_id, each)]
    after = _after(drawing, step_id)
    others = [each for each in drawing.order if each not in after and not drawing.why_unseen(step_id, each)]
    visible = list(dict.fromkeys(before + others))
    shown = visible[:steps_shown_max]
    known.bring(shown)
    fed = known.fed(step_id)
    state, _ = known.state_for(step_id, Uses(False, frozenset(shown), True, frozenset(), False, True), fed)
    names = scope_of(fed.inputs, state, known.services).names
    if fed.lacks:
        names = {name: value for name, value in names.items() if name != "input"}
    if known.item.lacks or (fed.lacks and not known.loop):
        names = {name: value for name, value in names.items() if name not in ("item", "loop")}
    if not fed.lacks and _is_per_element(drawing.steps[step_id], field):
        with suppress(NoValue):
            names |= _first_element(drawing, step_id, fed.inputs)
    if drawing.level == 1:
        del names["inputs"], names["execution"]
    names = {name: cutter.cut(value, _VALUE_CHARS) for name, value in names.items()}
    each_chars = min(_VALUE_CHARS, _RESULTS_CHARS // (len(state.results) or 1))
    names["node"] = {name: cutter.cut(value, each_chars) for name, value in state.results.items()}
    near = [known.outcome(each) for each in before[:steps_shown_max]]
    missing = [
        each
        for each, found in zip(before, near, strict=False)
        if found.lacks and (found.is_reached is not False or fed.is_reached is False)
    ]
    missing += [each for each in (*fed.lacks, *known.item.lacks) if each in drawing.steps]
    sources = [feed.source for feed in fed.feeds]
    return Sight(names, sources, list(dict.fromkeys(missing)), cutter.is_cut or len(visible) > len(shown))


def evaluate(asked: Asked, step_id: str, text: str, *, is_template: bool, field: str = "") -> Shown:
    """The value of a text in a field of a step. Raises NoValue."""
    known, cutter = Known(asked).around(step_id), Cutter()
    try:
        if asked.drawing.level == 2:
            value = _at_level2(known, step_id, text, is_template, field)
        else:
            value = text if is_template else _at_level1(known, step_id, text)
    except (TooMuchWork, MemoryError):
        raise NoValue(
            "this is too much work to be shown while you type; try the step", is_missing=True
        ) from None
    return Shown(cutter.cut(value, _VALUE_CHARS), cutter.is_cut)


def _after(drawing: Drawing, step_id: str) -> set[str]:
    """What cannot have run before it."""
    return set(
        reach([step_id, *drawing.loops_around(step_id)[:1]], lambda each: _targets(drawing, step_id, each))
    )


def _targets(drawing: Drawing, asked: str, step_id: str) -> list[str]:
    links = drawing.out_of[step_id]
    if step_id not in drawing.loops_around(asked):
        return [link.target for link in links]
    inner = [each for each in drawing.loops_around(asked) if drawing.scope[each] == step_id]
    return inner + [link.target for link in links if not drawing.is_entry(link)]


def _is_per_element(drawn: Drawn, field: str) -> bool:
    return drawn.type in _ARRAY_STEPS and field in _PER_ELEMENT


def _first_element(drawing: Drawing, step_id: str, inputs: list[Value]) -> dict[str, Value]:
    """The names that an array step adds. Raises NoValue."""
    drawn = drawing.steps[step_id]
    if drawing.level == 2:
        try:
            items: list[Value] | None = array_of(Step(step_id, drawn.type, None), inputs)
        except StepFailed as error:
            raise NoValue(error.text, is_missing=True) from None
    else:
        is_lenient = drawn.type in ("filter", "partition")
        items = array_in(inputs[0]) if inputs and (is_lenient or isinstance(inputs[0], list)) else None
    if not items:
        what = "gets no array" if items is None else "gets an empty array: there is no element to show"
        raise NoValue(f"{drawn.type} {what}", is_missing=True)
    names = {"input": items[0], "item": items[0], "index": 0.0, "items": items}
    if drawn.type == "reduce":
        start = json.loads(json.dumps(drawing.field(drawn.data, "initial_value")))  # without repeated keys
        start = drawing.value_of(start, "initial_value")
        names["accumulator"] = 0.0 if start is None else start
    return names


def _check(lacks: Lacks) -> None:
    for name, why in lacks.items():
        raise NoValue(f"{name}: {why}", is_missing=True)


# --- level 2 ------------------------------------------------------------------------------------------------


def _at_level2(known: Known, step_id: str, text: str, is_template: bool, field: str) -> Value:
    drawing, drawn = known.drawing, known.drawing.steps[step_id]
    with known.asked.bounded():
        parts = _parts(text, is_template)
    _check_names(drawing, drawn, parts)
    per_element = not is_template and _is_per_element(drawn, field or "expression")
    uses = uses_at_level2(compiled for _, compiled in parts)
    if per_element:
        uses = uses._replace(input=True, item=any("loop" in compiled.names for _, compiled in parts))
    elif known.loop:  # there `item` is not the input
        others = [compiled._replace(names=compiled.names - {"item"}) for _, compiled in parts]
        uses = uses._replace(input=uses_at_level2(others).input)
    known.bring([*uses.steps, *(link.source for link in drawing.into[step_id] if uses.input)])
    fed = known.fed(step_id)
    state, lacks = known.state_for(step_id, uses, fed)
    _check(lacks)
    scope = _scope(known, drawn, fed.inputs, state, per_element)
    try:
        with known.asked.bounded():
            return _filled(drawn, text, field, scope) if is_template else _value(parts[0][1], field, scope)
    except ExpressionError as error:
        start = next((start for start, compiled in parts if compiled.text == error.text), None)
        position = None if start is None or error.position is None else start + error.position
        is_unknown = not known.asked.runs or not uses.input_names.isdisjoint(drawing.declared)
        lacking = not uses.steps <= state.results.keys() or (
            is_unknown and not uses.input_names <= state.context.keys()
        )
        raise NoValue(error.reason, position, is_missing=isinstance(error, Missing) and lacking) from None


def _parts(text: str, is_template: bool) -> list[tuple[int, Compiled]]:
    """The expressions of a text, each with where it begins."""
    parts, start = [], 0
    try:
        for begin, end in list(expressions_in(text)) if is_template else [(0, len(text))]:
            piece = text[begin:end]
            start = end - len(piece.lstrip()) if is_template else 0
            parts.append((start, compile_expression(piece.strip() if is_template else piece)))
    except ExpressionError as error:
        raise NoValue(error.reason, None if error.position is None else start + error.position) from None
    return parts


def _check_names(drawing: Drawing, drawn: Drawn, parts: list[tuple[int, Compiled]]) -> None:
    """What the loader refuses."""
    after = _after(drawing, drawn.id) if any(compiled.nodes for _, compiled in parts) else set()
    for start, compiled in parts:
        for reference in references_in(compiled.text) if compiled.nodes else ():
            name = reference.step_id
            why = drawing.why_unseen(drawn.id, name)
            if why or name in after:
                meant = [word for root, word in compiled.words if root == "node" and word in drawing.steps]
                why = f'a name with a hyphen or a digit first is written node["{meant[0]}"]' if meant else why
                why = why or "it runs after this step, and has no result yet"
                raise NoValue(f"node.{name}: {why}", start + reference.start)
        if compiled.secrets and drawn.type in SHAPES and drawn.type not in ("http", "task"):
            text = f"only http steps and Python steps may read a secret; a {drawn.type} step would show it"
            raise NoValue(text, start + compiled.text.find("secrets"))


def _scope(known: Known, drawn: Drawn, inputs: list[Value], state: RunState, per_element: bool) -> Scope:
    names: Mapping[str, Value] = {}
    if per_element:
        names = _first_element(known.drawing, drawn.id, inputs)
        inputs = [names["item"]]
    elif drawn.type == "while_loop":
        names = {"item": inputs[0] if inputs else None, "index": 0.0}
    return scope_of(inputs, state, known.services, **names)


def _value(compiled: Compiled, field: str, scope: Scope) -> Value:
    is_condition = field == "condition" or field.startswith("cases")
    return compiled.condition(scope) if is_condition else compiled.evaluate(scope)


def _filled(drawn: Drawn, text: str, field: str, scope: Scope) -> Value:
    fields = SHAPES[drawn.type].fields if drawn.type in SHAPES else ()
    template = None
    if any(each.name == field and each.kind == "address" for each in fields):
        template = compile_address(text, below_client=drawn.data.get("client") is not None)
    template = template or compile_template(text)
    return text if template is None else template.fill(scope)


def filled(known: Known, step_id: str, field: str) -> Value:
    """What a field of a step is when it runs. Raises NoValue."""
    text = known.drawing.steps[step_id].data.get(field)
    if type(text) is not str or "{{" not in text:
        return text
    try:
        return _at_level2(known.around(step_id), step_id, text, True, field)
    except (TooMuchWork, MemoryError):
        raise NoValue("too much work") from None


# --- level 1 ------------------------------------------------------------------------------------------------


def _at_level1(known: Known, step_id: str, text: str) -> Value:
    drawing, kind = known.drawing, known.drawing.steps[step_id].type
    fed = known.fed(step_id)
    state, lacks = known.state_for(step_id, uses_at_level1({"text": text}, drawing.finder), fed)
    _check(lacks)
    if not fed.inputs:
        raise NoValue(f"{kind} needs an input: no step leads to it", is_missing=True)
    step = Step(step_id, kind, {"expression": text, "condition": text})
    try:
        with known.asked.bounded():
            if kind in _ARRAY_STEPS:
                return _of_element(kind, text, _first_element(drawing, step_id, fed.inputs), state)
            if kind == "switch":
                context = EvalContext(fed.inputs[0], state.variables, state.context, state.results)
                return evaluate_condition(text, context)
            if kind == "while_loop":
                return simple_condition(text, fed.inputs[0])
            if kind == "condition":
                return run_condition(step, fed.inputs, state, known.services)["condition_met"]
            return run_expression(step, fed.inputs, state, known.services)
    except EvalError as error:
        raise NoValue(str(error)) from None
    except StepFailed as error:
        raise NoValue(error.text) from None


def _of_element(kind: str, text: str, names: Mapping[str, Value], state: RunState) -> Value:
    own = {name: names[name] for name in ("items", "accumulator") if name in names and kind != "filter"}
    context = ElementContext(state, **own).at(names["item"], 0 if kind in ("find", "partition") else 0.0)
    is_condition = kind in ("filter", "find", "partition")
    return evaluate_condition(text, context) if is_condition else evaluate_value(text, context)
