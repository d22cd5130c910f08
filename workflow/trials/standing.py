"""Which results of an execution still stand when its workflow has been corrected."""

from __future__ import annotations

from typing import Any

from workflow.level2.decisions import signal_name
from workflow.level2.links import WAITING_TYPES
from workflow.trials.drawing import Drawing, reach
from workflow.trials.runs import Run, as_input
from workflow.values import Value, to_json


def standing(drawing: Drawing, run: Run, corrected: str | None) -> set[str]:
    """The steps outside of loops whose results are kept: they are as they were, and so is all that they depend on.

    A loop is kept as a whole or not at all. Guards and steps that share state run again, and give what they gave.
    """
    before = Drawing(run.drawing, drawing.own, drawing.described)
    if before.level != drawing.level:
        return set()
    run.bring(each for each in drawing.steps if not drawing.scope[each])
    outermost = {each: (drawing.loops_around(each) or [each])[0] for each in drawing.steps}
    changed = [
        each for each in drawing.order if each == corrected or not _is_same(drawing, before, run, each)
    ]
    readers: dict[str, list[str]] = {each: [outermost[each]] for each in drawing.steps}
    for step_id in drawing.steps:
        for needed in _needs(drawing, step_id):
            readers[needed].append(step_id)
        for waiting in _linked(drawing, step_id):
            readers[waiting].append(step_id)
    fallen = set(reach(changed, readers.__getitem__))
    open_ends = [each for each in drawing.order if not drawing.scope[each] and each not in run.types]
    passed = _passed_by(drawing, run, fallen)
    fallen.update(reach([each for each in open_ends if each not in passed], readers.__getitem__))
    return {
        each
        for each in drawing.steps
        if each not in fallen
        and run.has(each)
        and not drawing.scope[each]
        and not drawing.is_guard(each)
        and not drawing.touches_state(each)
    }


def _needs(drawing: Drawing, step_id: str) -> list[str]:
    state = drawing.state_before(step_id) if drawing.uses(step_id).state else []
    return drawing.needs(step_id) + state


def _linked(drawing: Drawing, step_id: str) -> list[str]:
    """The steps that its links answer. A link leads to the execution that made it: where one of these waits anew,
    nobody could answer it by the old one."""
    names = drawing.uses(step_id).links
    return [
        each.id
        for each in (drawing.steps.values() if names else ())
        if each.type in WAITING_TYPES
        and not drawing.is_pinned(each.id)
        and not names.isdisjoint((None, each.id, str(signal_name(each.id, each.type, each.data))))
    ]


def _passed_by(drawing: Drawing, run: Run, fallen: set[str]) -> set[str]:
    """Steps that have no result because no edge to them was taken, and none will be."""
    passed: set[str] = set()
    for step_id in drawing.order:
        links = drawing.into[step_id]
        if links and all(
            link.source in passed
            or (
                link.source in run.types
                and link.source not in fallen
                and not drawing.is_live(link, run.result(link.source))
            )
            for link in links
        ):
            passed.add(step_id)
    return passed


def _is_same(drawing: Drawing, before: Drawing, run: Run, step_id: str) -> bool:
    if drawing.is_pinned(step_id) and not drawing.scope[step_id]:
        return step_id in run.types and is_same_value(drawing.pinned(step_id), run.result(step_id))
    if step_id not in before.steps or (step_id in run.types and not run.has(step_id)):
        return False
    own = drawing.described.get(drawing.python_step(step_id))
    pins = before.tree.get("packages")
    if own is not None and own.package and isinstance(pins, dict):
        name, _, version = own.package.partition("==")
        if pins.get(name, version) != version:
            return False
    return bool(_essence(drawing, step_id) == _essence(before, step_id))


def _essence(drawing: Drawing, step_id: str) -> Any:
    """All that its result depends on: not where it is drawn, what it is called, or how often it is tried."""
    drawn = drawing.steps[step_id]
    data = {name: value for name, value in drawn.data.items() if name != "label" and not name.startswith("_")}
    edges = [(link.source, link.handle) for link in drawing.into[step_id]]
    body = sorted(drawing.body_of(step_id)) if drawing.is_loop(step_id) else None
    pinned = drawing.samples("results").get(step_id) if drawing.scope[step_id] else None
    return drawn.type, _told_apart(data), edges, body, _told_apart(pinned)


def is_same_value(one: Value, other: Value) -> bool:
    """As JSON shows them: what was pinned or typed has been through that."""
    return bool(_told_apart(to_json(as_input(one))) == _told_apart(to_json(as_input(other))))


def _told_apart(data: Any) -> Any:
    """To Python, true is 1."""
    if isinstance(data, dict):
        return {key: _told_apart(item) for key, item in data.items()}
    return [_told_apart(item) for item in data] if isinstance(data, list) else (data, type(data) is bool)
