"""Collects a step's output and its inputs from edges, expressions and templates. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterator
from itertools import islice
from typing import Final

from node.coordinator.engine import StepView
from node.features.debugging.recordings.changes import field_name
from node.features.debugging.recordings.inspector import ExecutionInspector, ExecutionPosition
from node.features.debugging.recordings.responses import StepInputValue, StepValues
from node.language.analysis.references import ReferenceFinder, iter_strings
from node.language.plan import StepPlan
from node.language.v2.expressions.grammar import fields_read_in
from node.language.v2.expressions.templates import StepData
from node.language.v2.plan import ITEM

INPUT_VALUES_MAX: Final = 200

_ROOTS: Final = ("inputs", "variables", "context", "loop", "index")
_STATUSES_WITHOUT_ERROR: Final = ("running", "completed", "skipped")
"""If a step has one of these statuses, any error in its view is from an earlier attempt."""
_AT_V1: Final = re.compile(r"\b(variables|context)\.(\w+)", re.ASCII)


def values_of_step(
    inspector: ExecutionInspector, position: ExecutionPosition, view: StepView | None
) -> StepValues:
    """Return the inputs, output and error of the position's step."""
    assert position.step is not None
    run, result = (
        inspector.ledger.run(position.round, position.step, position.seq),
        inspector.result(position, position.step),
    )
    # otherwise it is about to run with a different input
    if run is not None and run.edit == inspector.edit(position):
        position = position._replace(run=run)
    if run is not None and result is not None and result.turn < run.turn:
        result = None  # it is from the previous attempt
    inputs = list(islice(_input_values(inspector, position), INPUT_VALUES_MAX))
    output = None if result is None else result.value
    error = None if view is None or view.status in _STATUSES_WITHOUT_ERROR else view.error
    if result is not None and result.how == "failed" and view is not None and view.finished_at is None:
        error = None  # the step has since succeeded, and a later step of its task failed
    return StepValues(
        position.step or "", position.path, inputs, output, error, inspector.edit(position) is not None
    )


def _input_values(inspector: ExecutionInspector, position: ExecutionPosition) -> Iterator[StepInputValue]:
    sources, item = inspector.sources(position), inspector.item(position)
    first = None if not sources else item if sources[0] == ITEM else inspector.encoded(position, sources[0])
    if inspector.compensated_step(position) is not None:
        first = inspector.encode_for_response(inspector.inputs(position)[0])
    if first is not None:
        yield StepInputValue("input", first)
    if item is not None:
        yield StepInputValue("item", item)
    step = inspector.step(position)
    if step is None:
        return
    nodes, fields = _references_of(step, inspector, position)
    for source in dict.fromkeys([*sources[1:], *sorted(nodes - {step.id})]):
        if (value := inspector.encoded(position, source)) is not None:
            yield StepInputValue(field_name("node", source), value)
    state = inspector.state(position, {root for root, _ in fields})
    loop = state.loop
    values = {"inputs": state.inputs, "variables": state.variables, "context": state.context}
    values |= {} if loop is None else {"loop": loop, "index": loop["index"]}
    for root, field in fields:
        if root in values and field is None:
            yield StepInputValue(root, inspector.encode_for_response(values[root]))
        elif field is not None and type(values.get(root)) is dict and field in values[root]:
            yield StepInputValue(field_name(root, field), inspector.encode_for_response(values[root][field]))


def _references_of(
    step: StepPlan, inspector: ExecutionInspector, position: ExecutionPosition
) -> tuple[set[str], list[tuple[str, str | None]]]:
    """Return the steps and the other names that a step references.

    Each name comes with the field that is read, or None if the whole value is read.
    """
    data = step.step.data or {}
    fields: list[tuple[str, str | None]] = []
    if step.type == "variable" and data.get("var_op") == "get":
        fields.append(("variables", str(data.get("var_name"))))
    if isinstance(data, StepData):
        nodes = {id for expression in data.expressions for id in expression.nodes}
        for expression in data.expressions:
            fields += [(root, field and field[0]) for root, field in fields_read_in(expression.text, _ROOTS)]
    else:
        nodes = ReferenceFinder(inspector.loops(position.seq)).find(step.step)
        for text in iter_strings(step.step.raw):
            fields += _AT_V1.findall(text)
    return nodes, list(dict.fromkeys(fields))
