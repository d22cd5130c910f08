"""The way of a workflow's classes, for people: `workflows show ID --data`."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from thaiyyal.marks import Way, WayExit

_KINDS: Final = {
    "http": "host",
    "client": "named client",
    "python": "Python step",
    "sub_workflow": "workflow",
}


def way_lines(way: Way) -> Iterator[str]:
    """A paragraph for each class. Steps of a sub-workflow are called `step/its step`."""
    ways = list(_with_inner(way, ""))
    subjects = [f"{text} (in {at[:-1]})" if at else text for at, each in ways for text in each.subjects]
    subjects += [
        f"{text} (items of {at}{step.id})"
        for at, each in ways
        for step in each.steps
        for text in step.subjects
    ]
    yield f"about  {', '.join(subjects) or 'nobody by name'}"
    for name in way.classes:
        yield ""
        yield name
        yield from _class_lines(ways, name)


def way_warnings(way: Way) -> list[str]:
    """Of it and its sub-workflows."""
    return [
        f"{each.workflow}: {text}" if at else text
        for at, each in _with_inner(way, "")
        for text in each.warnings
    ]


def _with_inner(way: Way, at: str) -> Iterator[tuple[str, Way]]:
    yield at, way
    for step, inner in way.sub_workflows.items():
        if inner is not None:
            yield from _with_inner(inner, f"{at}{step}/")


def _class_lines(ways: list[tuple[str, Way]], name: str) -> Iterator[str]:
    handed = {f"{at}{each.step}/" for at, way in ways for each in way.exits if name in each.classes}
    sources = [
        f"input {at}{each}"
        for at, way in ways
        for each, classes in way.inputs.items()
        if name in classes and at not in handed
    ]
    steps = [(at + step.id, step, way.sub_workflows.get(step.id)) for at, way in ways for step in way.steps]
    sources += [
        f"step {id}"
        for id, step, inner in steps
        if name in step.brings and not (inner and name in inner.classes)
    ]
    results = [id for id, step, _ in steps if name in step.classes]
    results += ["the shared state"] * any(name in way.state for _, way in ways)
    ends = [id for id, step, _ in steps if step.lets_go and name in step.seen]
    for label, names in (("comes from", sources), ("is in", results), ("let go by", ends)):
        if names:
            yield f"  {label:<12}{', '.join(names)}"
    exits = [
        f"{_target(way, each)} (step {at}{each.step})"
        for at, way in ways
        for each in way.exits
        if name in each.classes
    ]
    for place, text in enumerate(exits):
        yield f"  {'' if place else 'goes to':<12}{text}"


def _target(way: Way, exit: WayExit) -> str:
    if exit.kind not in _KINDS:
        return f"the {exit.kind}"
    text = f"a computed {_KINDS[exit.kind]}" if exit.to == "computed" else f"{_KINDS[exit.kind]} {exit.to}"
    return f"{text}, not followed" if way.sub_workflows.get(exit.step, way) is None else text
