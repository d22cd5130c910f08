"""What one step got and gave: what its edges brought, and what its expressions and templates name. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterator
from itertools import islice
from typing import Final

from node.coordinator.engine import StepView
from node.coordinator.replay.answers import Got, StepValues
from node.coordinator.replay.changes import field_name
from node.coordinator.replay.sight import Place, Sight
from workflow.level2.grammar import fields_read_in
from workflow.level2.plan import ITEM
from workflow.level2.templates import Data
from workflow.plan import StepPlan
from workflow.references import ReferenceFinder, texts_in

GOT_MAX: Final = 200

_ROOTS: Final = ("inputs", "variables", "context", "loop", "index")
_BEYOND_ERRORS: Final = ("running", "completed", "skipped")
"""The error that the view of such a step has is of an attempt before."""
_AT_LEVEL_1: Final = re.compile(r"\b(variables|context)\.(\w+)", re.ASCII)


def values_of_step(sight: Sight, place: Place, view: StepView | None) -> StepValues:
    """Of the step of the place."""
    assert place.step is not None
    run, result = sight.ledger.run(place.round, place.step, place.seq), sight.result(place, place.step)
    if run is not None and run.edit == sight.edit(place):  # else it is about to run with another input
        place = place._replace(run=run)
    if run is not None and result is not None and result.turn < run.turn:
        result = None  # of the attempt before
    got = list(islice(_got(sight, place), GOT_MAX))
    gave = None if result is None else result.value
    error = None if view is None or view.status in _BEYOND_ERRORS else view.error
    if result is not None and result.how == "failed" and view is not None and view.finished_at is None:
        error = None  # it has got through since; what has failed is a later step of its task
    return StepValues(place.step or "", place.path, got, gave, error, sight.edit(place) is not None)


def _got(sight: Sight, place: Place) -> Iterator[Got]:
    sources, item = sight.sources(place), sight.item(place)
    first = None if not sources else item if sources[0] == ITEM else sight.encoded(place, sources[0])
    if first is not None:
        yield Got("input", first)
    if item is not None:
        yield Got("item", item)
    step = sight.step(place)
    if step is None:
        return
    nodes, fields = _named_by(step, sight, place)
    for source in dict.fromkeys([*sources[1:], *sorted(nodes - {step.id})]):
        if (value := sight.encoded(place, source)) is not None:
            yield Got(field_name("node", source), value)
    state = sight.state(place, {root for root, _ in fields})
    loop = state.loop
    values = {"inputs": state.inputs, "variables": state.variables, "context": state.context}
    values |= {} if loop is None else {"loop": loop, "index": loop["index"]}
    for root, field in fields:
        if root in values and field is None:
            yield Got(root, sight.shown(values[root]))
        elif field is not None and type(values.get(root)) is dict and field in values[root]:
            yield Got(field_name(root, field), sight.shown(values[root][field]))


def _named_by(step: StepPlan, sight: Sight, place: Place) -> tuple[set[str], list[tuple[str, str | None]]]:
    """Steps; and other names, each with the field that is read of it, or None for all."""
    data = step.step.data or {}
    fields: list[tuple[str, str | None]] = []
    if step.type == "variable" and data.get("var_op") == "get":
        fields.append(("variables", str(data.get("var_name"))))
    if isinstance(data, Data):
        nodes = {id for expression in data.expressions for id in expression.nodes}
        for expression in data.expressions:
            fields += [(root, field and field[0]) for root, field in fields_read_in(expression.text, _ROOTS)]
    else:
        nodes = ReferenceFinder(sight.loops(place.seq)).find(step.step)
        for text in texts_in(step.step.raw):
            fields += _AT_LEVEL_1.findall(text)
    return nodes, list(dict.fromkeys(fields))
