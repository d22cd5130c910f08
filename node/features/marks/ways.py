"""The way of classes through a workflow and the registered ones that it starts. At the leader; plans are compiled and
walked off the loop."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Final

from node.coordinator.definitions import Compiled
from node.coordinator.run.marking import own_marks
from node.coordinator.state.state import decode_control
from node.coordinator.state.workflows import Version, Workflow
from node.errors import Conflict, RequestInvalid
from node.tenants import key_of
from node.values.marked import Classes, joined
from workflow.classes.way import Spread, Way
from workflow.classes.written import EVERY_INPUT, built_in_of
from workflow.definition import Problem, Written
from workflow.level2.children import called_by
from workflow.messages import Marks
from workflow.packages.pins import pins_in
from workflow.plan import Plan, StepPlan

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

followed_max: Final = 100
"""Sub-workflows that one question follows, each with the classes that it is given."""
FROM_BEFORE: Final = (
    "this version was registered below feature level 8, so its `class` and `subject` mark nothing: "
    "register it again"
)

Given = Mapping[str, Classes]
"""The classes of inputs, as in `Marks.inputs`."""


@dataclass(frozen=True, slots=True)
class Followed:
    """One plan with all its marks. Steps are there by id."""

    plan: Plan
    subjects: tuple[str, ...]
    spread: Spread
    way: Way
    handed: Mapping[str, Given]  # by each `sub_workflow` step
    children: Mapping[str, Child]  # of those of them that were followed

    @property
    def final(self) -> Classes:
        """Of its result."""
        return joined(*[self.way.results[self.plan.steps[index].id] for index in self.plan.terminals])


@dataclass(frozen=True, slots=True)
class Child:
    """A registered workflow, as a step starts it."""

    workflow: str
    version: int
    followed: Followed
    coming: Child | None = None  # during a release, the version that gets the other starts

    @property
    def sides(self) -> tuple[Child, ...]:
        """All that the step may start."""
        return (self,) if self.coming is None else (self, self.coming)


class Ways:
    """For one question about one tenant."""

    def __init__(self, leader: Coordinator, tenant: str) -> None:
        self._leader = leader
        self._tenant = tenant
        self._plans: dict[bytes, Plan] = {}
        self._children: dict[object, Child | None] = {}  # None: it is being followed, and starts itself

    def kept(self, workflow: str) -> Marks:
        """Empty ones where none are kept."""
        return self._leader.state.marks.get((self._tenant, workflow)) or Marks()

    def shortest_keep_s(self, classes: Classes) -> float | None:
        """None: all are kept as long as the history."""
        found = [self._leader.state.classes.named(self._tenant, name) for name in classes]
        return min((each.keep_s for each in found if each and each.keep_s is not None), default=None)

    def registered(self, workflow: str) -> Workflow | None:
        """None: it is not."""
        return self._leader.state.workflows.get(key_of(self._tenant, workflow))

    async def plan(self, workflow: str, name: bytes) -> Plan:
        """By its hash, with those of its marks that count for this workflow. Raises NotFound, RequestInvalid."""
        if name not in self._plans:
            compiled = await self._compiled(name)
            assert compiled.whole is not None, "the language's compiler gives it"
            self._plans[name] = await asyncio.to_thread(_with_marks, compiled.whole)
        plan = self._plans[name]
        return _counting(plan, own_marks(self._leader.state, self._tenant, workflow, name, plan.marks))

    async def _compiled(self, name: bytes) -> Compiled:
        """The packages of an ended execution may be removed, or have come again with other steps."""
        leader, payload = self._leader, await self._leader.fetch_plan(name)
        try:
            return await leader._definitions.compiled(payload, name)
        except (Conflict, RequestInvalid):
            control = await leader.stores.read_history(lambda history: history.control(name))
            if control is None or not pins_in(payload):
                raise
        return await leader._definitions.with_stand_ins(payload, decode_control(control))

    async def current(self, workflow: str) -> Plan | None:
        """Of the live version; without one, of the newest. None: it is not registered."""
        found = self.registered(workflow)
        return None if found is None else await self.plan(workflow, found.current.plan)

    async def coming(self, workflow: str) -> list[Plan]:
        """Of the other versions that a label points to, and of the newest."""
        found = self.registered(workflow)
        if found is None:
            return []
        numbers = {*found.pointed_to(), found.versions[-1].version} - {found.current.version}
        names = [found[number].plan for number in sorted(numbers, reverse=True)]
        return [await self.plan(workflow, name) for name in names]

    async def follow(self, plan: Plan, *more: Marks) -> Followed:
        """With the plan's own marks and these. What a sub-workflow gives back counts as brought in by its step."""
        plan = _not_letting_go(plan, {id for each in more for id in each.steps})
        marks = [plan.marks or Marks(), *more]
        subjects = tuple(dict.fromkeys(text for each in marks for text in each.subjects))
        starting = [step for step in plan.steps if step.type == "sub_workflow" and plan.level > 1]
        back: dict[str, Classes] = {}
        while True:
            spread = await asyncio.to_thread(Spread, plan, [*marks, Marks(steps=back)])
            handed = {step.id: _handed(spread, step) for step in starting}
            children = {
                step.id: child for step in starting if (child := await self._child(step, handed[step.id]))
            }
            grown = back | {
                id: joined(back.get(id, ()), *[side.followed.final for side in child.sides])
                for id, child in children.items()
            }
            if grown == back:
                return Followed(plan, subjects, spread, spread.way(), handed, children)
            back = grown

    async def _child(self, step: StepPlan, given: Given) -> Child | None:
        try:
            called = called_by(step.step.data or {})
        except ValueError:
            return None
        if called is None or (found := self.registered(called[0])) is None:
            return None
        sides = [await self._side(called[0], version, given) for version in found.sides(called[1])]
        if not sides or sides[0] is None or None in sides:
            return None
        return replace(sides[0], coming=sides[1]) if len(sides) > 1 else sides[0]

    async def _side(self, workflow: str, version: Version, given: Given) -> Child | None:
        key = (workflow, version.version, *sorted(given.items()))
        if key not in self._children and len(self._children) < followed_max:
            self._children[key] = None
            plan = await self.plan(workflow, version.plan)
            followed = await self.follow(plan, self.kept(workflow), Marks(inputs=dict(given)))
            self._children[key] = Child(workflow, version.version, followed)
        return self._children.get(key)


def _with_marks(whole: Callable[[], Plan]) -> Plan:
    plan = whole()
    _ = plan.marks  # worked out here, off the loop
    return plan


def _counting(plan: Plan, marks: Marks | None) -> Plan:
    """Without the keys that are an editor's. Runners let go at `none` anyway."""
    written = plan.definition.written
    if marks == plan.marks:
        return plan
    steps = {id: () for id, classes in written.steps.items() if not classes} | (marks or Marks()).steps
    is_meant = marks is None and (written.is_sure or built_in_of(written.steps))
    said = (Problem(written.places[0], FROM_BEFORE),) if is_meant else ()
    return replace(plan, definition=replace(plan.definition, written=Written(steps=steps, passed_over=said)))


def _not_letting_go(plan: Plan, marked: set[str]) -> Plan:
    """A kept mark at a step goes before its `"class": "none"`."""
    written = plan.definition.written
    steps = {id: classes for id, classes in written.steps.items() if classes or id not in marked}
    if steps == written.steps:
        return plan
    return replace(plan, definition=replace(plan.definition, written=replace(written, steps=steps)))


def _handed(spread: Spread, step: StepPlan) -> Given:
    flow = spread.flows[step.index]
    parts = {
        name.removeprefix("inputs."): each for name, each in flow.parts.items() if name.startswith("inputs.")
    }
    found = {
        name: spread.classes_of(step, each) for name, each in (parts or {EVERY_INPUT: flow.reads}).items()
    }
    return {name: joined(classes) for name, classes in found.items() if classes}
