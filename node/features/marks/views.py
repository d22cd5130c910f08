"""The way of classes as the API tells it. The structs are its JSON, too."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from msgspec import Struct

from node.features.marks.ways import Followed, followed_max
from node.values.marked import Classes, joined
from workflow.classes.way import COMPUTED

_WRITTEN_IN: Final = frozenset(
    {
        "text_input",
        "number",
        "boolean_input",
        "date_input",
        "datetime_input",
        "context_variable",
        "context_constant",
    }
)


class StepView(Struct, frozen=True):
    """`classes`: of its result; `seen`: of all that it gets to see; `brings`: what comes in with it."""

    id: str
    type: str
    classes: Classes
    seen: Classes
    brings: Classes
    lets_go: bool
    subjects: tuple[str, ...]


class ExitView(Struct, frozen=True):
    """See workflow.classes.way.Exit."""

    step: str
    kind: str
    to: str
    classes: Classes


class WayView(Struct, frozen=True):
    """Of one workflow. `classes` and `hosts` count its sub-workflows in."""

    workflow: str
    version: int
    classes: Classes
    subjects: tuple[str, ...]
    inputs: dict[str, Classes]
    steps: list[StepView]
    state: Classes
    exits: list[ExitView]
    hosts: dict[str, Classes]
    sub_workflows: dict[str, WayView | None]  # by step; None: not followed
    warnings: list[str]


class Viewing:
    """Makes one answer. `sees`: which workflows are there for whoever asks."""

    def __init__(self, sees: Callable[[str], bool]) -> None:
        self._sees = sees
        self._left = followed_max

    def view(self, workflow: str, version: int, followed: Followed) -> WayView:
        """With its sub-workflows."""
        way, spread = followed.way, followed.spread
        children: dict[str, WayView | None] = dict.fromkeys(followed.handed)
        inner: list[WayView] = []
        for id, child in followed.children.items():
            if self._left > 0 and self._sees(child.workflow):
                self._left -= len(child.sides)
                sides = [self.view(side.workflow, side.version, side.followed) for side in child.sides]
                children[id] = sides[0]
                inner += sides
        sent = [(each.to, each.classes) for each in way.exits if each.kind == "http" and each.to != COMPUTED]
        hosts: dict[str, Classes] = {}
        for host, classes in sorted([*sent, *[each for child in inner for each in child.hosts.items()]]):
            hosts[host] = joined(hosts.get(host, ()), classes)
        steps = [
            StepView(
                step.id,
                step.type,
                way.results[step.id],
                way.seen[step.id],
                joined(own),
                flow.lets_go,
                flow.subjects,
            )
            for step, flow, own in zip(followed.plan.steps, spread.flows, spread.own, strict=True)
        ]
        return WayView(
            workflow,
            version,
            joined(way.classes, *[child.classes for child in inner]),
            followed.subjects,
            dict(way.inputs),
            steps,
            way.state,
            [ExitView(each.step, each.kind, each.to, each.classes) for each in way.exits],
            hosts,
            children,
            written_in(followed),
        )


def written_in(followed: Followed) -> list[str]:
    """Says where a marked value stands in the definition, which nothing seals."""
    plan, inputs = followed.plan, followed.way.inputs
    places = [
        f"the default of input {name}"
        for name, spec in plan.definition.inputs.items()
        if name in inputs and spec.default not in (None, "", [], {})
    ]
    for step in plan.steps:
        data = step.step.data or {}
        if step.type in _WRITTEN_IN and getattr(data, "template", None) is None:
            names = [
                data.get("context_name"),
                *[each.get("name") for each in data.get("context_values") or ()],
            ]
            if followed.spread.own[step.index] or any(name in inputs for name in names):
                places.append(f"the value of step {step.id}")
    return [
        f"{place} is written into the workflow, where it cannot be sealed or erased: give it as an input of the start"
        for place in places
    ]
