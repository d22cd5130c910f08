"""Builds re-encryption recipes: a workflow's current classification, applied to a past execution's plan."""

from __future__ import annotations

import asyncio
import dataclasses
from collections.abc import Mapping

from msgspec import Struct
from msgspec.structs import replace

from node.coordinator.state.executions.program import key_expressions
from node.features.privacy.classification.data_flow import DataFlowAnalysis, DataFlowAnalyzer, InputClasses
from node.language import codec
from node.language.classification.declarations import EVERY_INPUT
from node.language.classification.reads import enclosing_loops_of, flows_of
from node.language.definition import NO_CLASSIFICATION, DeclaredClassification
from node.language.messages import WorkflowClassification
from node.language.mocks.provided_results import PREFIX
from node.language.plan import Plan, StepPlan
from node.values.classified_format import DataClasses, merge_classes
from node.values.fields import Plain


class StepRecipe(Struct, frozen=True, array_like=True):
    """The data classes of the values that one step produces."""

    id: str
    type: str
    result: DataClasses
    failure: DataClasses
    brings: DataClasses  # added to its result by the step or its sub-workflow
    parts: dict[str, DataClasses]  # see `StepFlow.parts`
    handed: dict[str, DataClasses]  # passed to the inputs of its sub-workflow
    loop: int  # index of the enclosing loop step, or -1
    segment: int
    is_compensation: bool = False  # its path has one more index than its loops


class LoopRecipe(Struct, frozen=True, array_like=True):
    """Describes how to recompute the items and data subjects of a `for_each` step."""

    subjects: tuple[str, ...]
    items: Plain  # the encoded items template; if b"", the first available result among `sources` is used
    sources: tuple[str, ...]
    inputs: tuple[str, ...] | None  # the inputs that it reads; None means all
    steps: tuple[int, ...]  # the steps outside loops that it reads
    is_told: bool  # whether those and the enclosing items suffice to recompute its items
    sees_more: bool  # whether it sees data classes beyond those of `inputs` and `steps`
    is_closed: bool  # whether its body reads no classified data from outside loops


class ReencryptionRecipe(Struct, frozen=True, array_like=True):
    """Describes how to re-encrypt the executions of one plan. Steps are identified by index."""

    marks: WorkflowClassification
    classes: DataClasses
    steps: list[StepRecipe]
    first_steps: list[int]  # by segment
    loops: dict[int, LoopRecipe]
    state: DataClasses
    beside: dict[str, DataClasses]  # step classes that the plan does not declare: `KeyRow.steps`
    takes_back: bool  # a step that declassified data in this plan no longer does
    keys: tuple[str, ...]  # the key expressions of its policies
    keep_s: float | None  # the shortest retention period of its data classes


async def build_recipe(
    analyzer: DataFlowAnalyzer, workflow: str, name: bytes, given: InputClasses
) -> ReencryptionRecipe:
    """Build the recipe for the plan with the hash `name`. Raises NotFound or RequestInvalid.

    `given` has the data classes of the inputs that a parent execution passes.
    """
    own, current, stored = (
        await analyzer.plan(workflow, name),
        await analyzer.current_plan(workflow),
        analyzer.added_classification(workflow, name),
    )
    written = await asyncio.to_thread(apply_classification, own, current or own, stored)
    plan = dataclasses.replace(own, definition=dataclasses.replace(own.definition, classification=written))
    analysis = await analyzer.analyze(plan, WorkflowClassification(inputs=dict(given)))
    recipe = await asyncio.to_thread(_recipe, own, analysis)
    return replace(recipe, keep_s=analyzer.shortest_retention_s(recipe.classes))


def apply_classification(plan: Plan, current: Plan, stored: WorkflowClassification) -> DeclaredClassification:
    """Merge the plan's own classification with the current version's and the stored one, by name.

    An input or step that the current version lacks may have been renamed, so it gets every data class that could be its
    own.
    """
    own, new = plan.definition.classification, current.definition.classification
    inputs, steps = _merge_by_name(new.inputs, stored.inputs), _merge_by_name(new.steps, stored.steps)
    ours, theirs = {step.id: step for step in plan.steps}, {step.id: step for step in current.steps}
    if plan.hash != current.hash:
        names = _input_names(plan)
        every = merge_classes(*inputs.values(), *steps.values())
        possible_classes = merge_classes(
            *[classes for name, classes in inputs.items() if own == NO_CLASSIFICATION or name not in names]
        )
        unknown_names = names - _input_names(current) - inputs.keys()
        inputs |= {
            name: every if name.startswith(PREFIX) else possible_classes for name in sorted(unknown_names)
        }
        lost = merge_classes(*[classes for id, classes in steps.items() if id not in ours])
        steps |= {id: lost for id, step in ours.items() if id not in theirs and _may_introduce_data(step)}
    declassifying = [
        id
        for id, step in ours.items()
        if (new.steps.get(id) == () and _is_same(step, theirs[id]))
        or (own.steps.get(id) == () and (id not in theirs or new.steps.get(id) == ()))
    ]
    item_subjects = {
        id: tuple(dict.fromkeys([*own.item_subjects.get(id, ()), *new.item_subjects.get(id, ())]))
        for id, step in ours.items()
        if step.type == "for_each" and plan.language_version > 1
    }
    return DeclaredClassification(
        tuple(dict.fromkeys([*own.subjects, *new.subjects, *stored.subjects])),
        _merge_by_name(own.inputs, inputs),
        {**dict.fromkeys(declassifying, ()), **_merge_by_name(own.steps, steps)},
        {id: texts for id, texts in item_subjects.items() if texts},
    )


def _merge_by_name(
    one: Mapping[str, DataClasses], other: Mapping[str, DataClasses]
) -> dict[str, DataClasses]:
    return {
        name: merged
        for name in {**one, **other}
        if (merged := merge_classes(one.get(name, ()), other.get(name, ())))
    }


def _input_names(plan: Plan) -> set[str]:
    """Return the inputs that a plan declares or reads. Reads in language version 1 are guesses, and are omitted."""
    read = [flow.reads.inputs or () for flow in flows_of(plan)] if plan.language_version > 1 else []
    return set(plan.definition.inputs).union(*read) - {EVERY_INPUT}


def _may_introduce_data(step: StepPlan) -> bool:
    return step.effect != "pure" or not step.sources


def _is_same(one: StepPlan, other: StepPlan) -> bool:
    return (one.type, one.step.raw, one.sources) == (other.type, other.step.raw, other.sources)


def _recipe(own: Plan, analysis: DataFlowAnalysis) -> ReencryptionRecipe:
    plan, spread, data_flow = analysis.plan, analysis.spread, analysis.data_flow
    bodies = {segment.body: segment.steps[0] for segment in plan.segments if segment.body is not None}
    enclosing_loops = enclosing_loops_of(plan)
    segments = {at: each.index for each in plan.segments for at in each.steps}
    compensations = {body.index for body in plan.bodies if body.undoes is not None}
    inner = {
        id: merge_classes(*[side.analysis.data_flow.classes for side in child.versions])
        for id, child in analysis.children.items()
    }
    steps = [
        StepRecipe(
            step.id,
            step.type,
            data_flow.results[step.id],
            merge_classes(spread.failure_of(step), inner.get(step.id, ())),
            () if flow.declassifies else merge_classes(spread.introduced_classes[step.index]),
            {name: merge_classes(spread.classes_of(step, reads)) for name, reads in flow.parts.items()},
            dict(analysis.child_inputs.get(step.id, {})),
            enclosing_loops.get(step.index, -1),
            segments[step.index],
            plan.segments[segments[step.index]].scope in compensations,
        )
        for step, flow in zip(plan.steps, spread.flows, strict=True)
    ]
    declared, effective = (
        (own.classification or WorkflowClassification()).steps,
        (plan.classification or WorkflowClassification()).steps,
    )
    return ReencryptionRecipe(
        WorkflowClassification(analysis.subjects, dict(data_flow.inputs), effective, data_flow.hosts),
        merge_classes(data_flow.classes, *inner.values()),
        steps,
        [segment.steps[0] for segment in plan.segments],
        {
            at: _loop_recipe(analysis, plan.steps[at], enclosing_loops)
            for at in bodies.values()
            if steps[at].type == "for_each"
        },
        merge_classes(data_flow.state, *data_flow.inputs.values()),
        {
            id: more
            for id, classes in effective.items()
            if (more := merge_classes(set(classes) - set(declared.get(id, ()))))
        },
        any(
            not classes and id not in data_flow.letting_go
            for id, classes in own.definition.classification.steps.items()
        ),
        tuple(key_expressions(own.control())),
        None,
    )


def _loop_recipe(
    analysis: DataFlowAnalysis, step: StepPlan, enclosing_loops: Mapping[int, int]
) -> LoopRecipe:
    spread, items = analysis.spread, (step.step.raw or {}).get("items")
    reads = spread.flows[step.index].reads
    inside = dataclasses.replace(reads, inputs=frozenset(), steps=reads.steps.intersection(enclosing_loops))

    def reads_outside(at: int) -> bool:
        found = spread.flows[at].reads
        outside = dataclasses.replace(found, item=found.outer, steps=found.steps.difference(enclosing_loops))
        return bool(spread.classes_of(analysis.plan.steps[at], outside))

    return LoopRecipe(
        spread.flows[step.index].subjects,
        b"" if items is None else codec.encode(items),
        tuple(source for source, _ in step.sources),
        None if reads.inputs is None else tuple(sorted(reads.inputs)),
        tuple(sorted(reads.steps.difference(enclosing_loops))),
        not (reads.state or inside.steps),
        bool(spread.introduced_classes[step.index] or spread.classes_of(step, inside)),
        not any(reads_outside(at) for at, loop in enclosing_loops.items() if loop == step.index),
    )
