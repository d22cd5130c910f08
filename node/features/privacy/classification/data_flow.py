"""Analyzes how data classes flow through a workflow and the registered workflows that it starts.

This runs on the leader. Plans are compiled and traversed outside the event loop.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Final

from node.authorization.tenants import key_of
from node.coordinator.definition_cache import CompiledDefinition
from node.coordinator.state.resources.workflows import StoredVersion, StoredWorkflow
from node.coordinator.state.state import decode_control
from node.errors import Conflict, RequestInvalid
from node.features.privacy.protection.data_classes import CLASSES
from node.features.privacy.protection.workflow_classification import (
    added_classification,
    declared_classification,
)
from node.language.classification.declarations import EVERY_INPUT, built_in_of
from node.language.classification.propagation import ClassifiedDataFlow, ClassPropagator
from node.language.definition import DeclaredClassification, ValidationIssue
from node.language.messages import WorkflowClassification
from node.language.packages.pins import pins_in
from node.language.plan import Plan, StepPlan
from node.language.v2.child_workflows import static_child_target
from node.values.classified_format import DataClasses, merge_classes

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

analyzed_workflows_max: Final = 100
"""The maximum number of sub-workflows that one query analyzes. Each set of input classes counts separately."""
LEGACY_VERSION_WARNING: Final = (
    "this version was registered before the cluster had data classification, so its `class` and "
    "`subject` have no effect: register it again"
)

InputClasses = Mapping[str, DataClasses]
"""Data classes by input name, as in `WorkflowClassification.inputs`."""


@dataclass(frozen=True, slots=True)
class DataFlowAnalysis:
    """The data flow of one plan under all its classifications. Steps are identified by id."""

    plan: Plan
    subjects: tuple[str, ...]
    spread: ClassPropagator
    data_flow: ClassifiedDataFlow
    child_inputs: Mapping[str, InputClasses]  # for each `sub_workflow` step
    children: Mapping[str, SubWorkflowAnalysis]  # for those steps whose sub-workflow was analyzed

    @property
    def result_classes(self) -> DataClasses:
        """The data classes of the workflow's result."""
        return merge_classes(
            *[self.data_flow.results[self.plan.steps[index].id] for index in self.plan.terminals]
        )


@dataclass(frozen=True, slots=True)
class SubWorkflowAnalysis:
    """The analysis of a registered workflow, with the inputs that a step passes to it."""

    workflow: str
    version: int
    analysis: DataFlowAnalysis
    # during a canary release, the version that gets the other starts
    coming: SubWorkflowAnalysis | None = None

    @property
    def versions(self) -> tuple[SubWorkflowAnalysis, ...]:
        """All versions that the step may start."""
        return (self,) if self.coming is None else (self, self.coming)


class DataFlowAnalyzer:
    """Analyzes the workflows of one tenant, and caches the results for one query."""

    def __init__(self, leader: Coordinator, tenant: str) -> None:
        self._leader = leader
        self._tenant = tenant
        self._plans: dict[bytes, Plan] = {}
        # None while in progress, which stops recursion
        self._children: dict[object, SubWorkflowAnalysis | None] = {}

    def added_classification(self, workflow: str, plan: bytes) -> WorkflowClassification:
        """Return the stored and inherited classification of the plan with this hash, or an empty one."""
        return (
            added_classification(self._leader.state, self._tenant, workflow, plan) or WorkflowClassification()
        )

    def shortest_retention_s(self, classes: DataClasses) -> float | None:
        """Return the shortest retention period of the data classes, or None if all last as long as the history."""
        found = [CLASSES.of(self._leader.state).named(self._tenant, name) for name in classes]
        return min((each.keep_s for each in found if each and each.keep_s is not None), default=None)

    def registered(self, workflow: str) -> StoredWorkflow | None:
        """Return the workflow, or None if it is not registered."""
        return self._leader.state.workflows.get(key_of(self._tenant, workflow))

    async def plan(self, workflow: str, name: bytes) -> Plan:
        """Return the plan with this hash, with only the classification that is in effect for the workflow.

        Raises NotFound or RequestInvalid.
        """
        if name not in self._plans:
            compiled = await self._compiled(name)
            assert compiled.full_plan is not None, "the language's compiler gives it"
            self._plans[name] = await asyncio.to_thread(_load_with_classification, compiled.full_plan)
        plan = self._plans[name]
        return _with_effective_classification(
            plan,
            declared_classification(self._leader.state, self._tenant, workflow, name, plan.classification),
        )

    async def _compiled(self, name: bytes) -> CompiledDefinition:
        """Compile a plan, even if its packages were since removed or added again with different steps."""
        leader, payload = self._leader, await self._leader.definitions.fetch_plan(name)
        try:
            return await leader.definition_cache.compiled(payload, name)
        except Conflict, RequestInvalid:
            control = await leader.stores.read_history(lambda history: history.control(name))
            if control is None or not pins_in(payload):
                raise
        return await leader.definition_cache.compile_with_placeholders(payload, decode_control(control))

    async def current_plan(self, workflow: str) -> Plan | None:
        """Return the plan of the live version, or else of the newest. Return None if the workflow is not
        registered.
        """
        found = self.registered(workflow)
        return None if found is None else await self.plan(workflow, found.current.plan)

    async def upcoming_plans(self, workflow: str) -> list[Plan]:
        """Return the plans of the labelled versions and of the newest version, except the current one."""
        found = self.registered(workflow)
        if found is None:
            return []
        numbers = {*found.labelled_versions(), found.versions[-1].version} - {found.current.version}
        names = [found[number].plan for number in sorted(numbers, reverse=True)]
        return [await self.plan(workflow, name) for name in names]

    async def analyze(self, plan: Plan, *more: WorkflowClassification) -> DataFlowAnalysis:
        """Analyze a plan with its own classification and the additional ones.

        The data classes that a sub-workflow returns count as added by the step that starts it.
        """
        plan = _without_declassification(plan, {id for each in more for id in each.steps})
        marks = [plan.classification or WorkflowClassification(), *more]
        subjects = tuple(dict.fromkeys(text for each in marks for text in each.subjects))
        starting = [step for step in plan.steps if step.type == "sub_workflow" and plan.language_version > 1]
        returned: dict[str, DataClasses] = {}
        while True:
            spread = await asyncio.to_thread(
                ClassPropagator, plan, [*marks, WorkflowClassification(steps=returned)]
            )
            child_inputs = {step.id: _child_input_classes(spread, step) for step in starting}
            children = {
                step.id: child
                for step in starting
                if (child := await self._analyze_child(step, child_inputs[step.id]))
            }
            grown = returned | {
                id: merge_classes(
                    returned.get(id, ()), *[side.analysis.result_classes for side in child.versions]
                )
                for id, child in children.items()
            }
            if grown == returned:
                return DataFlowAnalysis(plan, subjects, spread, spread.data_flow(), child_inputs, children)
            returned = grown

    async def _analyze_child(self, step: StepPlan, given: InputClasses) -> SubWorkflowAnalysis | None:
        try:
            called = static_child_target(step.step.data or {})
        except ValueError:
            return None
        if called is None or (found := self.registered(called[0])) is None:
            return None
        sides = [
            await self._analyze_version(called[0], version, given)
            for version in found.versions_for(called[1])
        ]
        if not sides or sides[0] is None or None in sides:
            return None
        return replace(sides[0], coming=sides[1]) if len(sides) > 1 else sides[0]

    async def _analyze_version(
        self, workflow: str, version: StoredVersion, given: InputClasses
    ) -> SubWorkflowAnalysis | None:
        key = (workflow, version.version, *sorted(given.items()))
        if key not in self._children and len(self._children) < analyzed_workflows_max:
            self._children[key] = None
            plan = await self.plan(workflow, version.plan)
            analysis = await self.analyze(
                plan,
                self.added_classification(workflow, version.plan),
                WorkflowClassification(inputs=dict(given)),
            )
            self._children[key] = SubWorkflowAnalysis(workflow, version.version, analysis)
        return self._children.get(key)


def _load_with_classification(whole: Callable[[], Plan]) -> Plan:
    plan = whole()
    _ = plan.classification  # computed here, outside the event loop
    return plan


def _with_effective_classification(plan: Plan, marks: WorkflowClassification | None) -> Plan:
    """Return the plan without the `class` and `subject` keys that are only an editor's metadata.

    `"class": "none"` is retained, because runners declassify at such a step in any case.
    """
    written = plan.definition.classification
    if marks == plan.classification:
        return plan
    steps = {id: () for id, classes in written.steps.items() if not classes} | (
        marks or WorkflowClassification()
    ).steps
    is_meant = marks is None and (written.has_definite_tags or built_in_of(written.steps))
    problems = (ValidationIssue(written.paths[0], LEGACY_VERSION_WARNING),) if is_meant else ()
    return replace(
        plan,
        definition=replace(
            plan.definition, classification=DeclaredClassification(steps=steps, ignored=problems)
        ),
    )


def _without_declassification(plan: Plan, classified: set[str]) -> Plan:
    """Remove `"class": "none"` from the steps that have a stored classification, which takes precedence."""
    written = plan.definition.classification
    steps = {id: classes for id, classes in written.steps.items() if classes or id not in classified}
    if steps == written.steps:
        return plan
    return replace(plan, definition=replace(plan.definition, classification=replace(written, steps=steps)))


def _child_input_classes(spread: ClassPropagator, step: StepPlan) -> InputClasses:
    flow = spread.flows[step.index]
    parts = {
        name.removeprefix("inputs."): each for name, each in flow.parts.items() if name.startswith("inputs.")
    }
    found = {
        name: spread.classes_of(step, each) for name, each in (parts or {EVERY_INPUT: flow.reads}).items()
    }
    return {name: merge_classes(classes) for name, classes in found.items() if classes}
