"""Today's marks of a workflow, applied to the plan that an older execution has run by."""

from __future__ import annotations

import asyncio
import dataclasses
from collections.abc import Mapping

from msgspec import Struct
from msgspec.structs import replace

from node.coordinator.state.program import key_expressions
from node.features.marks.ways import Followed, Given, Ways
from node.values.fields import Plain
from node.values.marked import Classes, joined
from workflow import codec
from workflow.classes.reads import flows_of
from workflow.classes.written import EVERY_INPUT
from workflow.definition import UNMARKED, Written
from workflow.messages import Marks
from workflow.plan import Plan, StepPlan
from workflow.trials.given import PREFIX


class StepRecipe(Struct, frozen=True, array_like=True):
    """The classes of what one step leaves behind."""

    id: str
    type: str
    result: Classes
    failure: Classes
    brings: Classes  # into its result, also from its sub-workflow
    parts: dict[str, Classes]  # see `StepFlow.parts`
    handed: dict[str, Classes]  # to the inputs of its sub-workflow
    loop: int  # the step whose body it is in; -1: none
    segment: int


class LoopRecipe(Struct, frozen=True, array_like=True):
    """A `for_each`."""

    subjects: tuple[str, ...]
    items: Plain  # their template, encoded; b"": they are the result of the first of `sources` that has one
    sources: tuple[str, ...]
    inputs: tuple[str, ...] | None  # that it reads; None: all
    steps: tuple[int, ...]  # the same, outside of loops
    is_told: bool  # by these and the items around it; else its items cannot be had again
    sees_more: bool  # of classes, than these have
    is_closed: bool  # its body reads nothing marked from outside of loops


class Recipe(Struct, frozen=True, array_like=True):
    """How executions of one plan are to be sealed. Steps are there by their index."""

    marks: Marks
    classes: Classes
    steps: list[StepRecipe]
    first_steps: list[int]  # by segment
    loops: dict[int, LoopRecipe]
    state: Classes
    beside: dict[str, Classes]  # of steps, which the plan does not say itself: `KeyRow.steps`
    takes_back: bool  # a step that has let go of classes in this plan does not today
    keys: tuple[str, ...]  # the expressions of its policies
    keep_s: float | None  # the shortest time of its classes


async def recipe_of(ways: Ways, workflow: str, name: bytes, given: Given) -> Recipe:
    """For the plan with this hash. `given`: by a parent. Raises NotFound, RequestInvalid."""
    own, current, kept = await ways.plan(workflow, name), await ways.current(workflow), ways.kept(workflow)
    written = await asyncio.to_thread(applied, own, current or own, kept)
    plan = dataclasses.replace(own, definition=dataclasses.replace(own.definition, written=written))
    followed = await ways.follow(plan, Marks(inputs=dict(given)))
    recipe = await asyncio.to_thread(_recipe, own, followed)
    return replace(recipe, keep_s=ways.shortest_keep_s(recipe.classes))


def applied(plan: Plan, current: Plan, kept: Marks) -> Written:
    """The plan's own marks with those of the current version and the kept ones, by names. What that does not know
    may have been renamed, and gets the classes that could be its own."""
    own, new = plan.definition.written, current.definition.written
    inputs, steps = _merged(new.inputs, kept.inputs), _merged(new.steps, kept.steps)
    ours, theirs = {step.id: step for step in plan.steps}, {step.id: step for step in current.steps}
    if plan.hash != current.hash:
        names = _input_names(plan)
        every = joined(*inputs.values(), *steps.values())
        doubted = joined(
            *[classes for name, classes in inputs.items() if own == UNMARKED or name not in names]
        )
        strange = names - _input_names(current) - inputs.keys()
        inputs |= {name: every if name.startswith(PREFIX) else doubted for name in sorted(strange)}
        lost = joined(*[classes for id, classes in steps.items() if id not in ours])
        steps |= {id: lost for id, step in ours.items() if id not in theirs and _brings_in(step)}
    letting_go = [
        id
        for id, step in ours.items()
        if (new.steps.get(id) == () and _is_same(step, theirs[id]))
        or (own.steps.get(id) == () and (id not in theirs or new.steps.get(id) == ()))
    ]
    of_items = {
        id: tuple(dict.fromkeys([*own.item_subjects.get(id, ()), *new.item_subjects.get(id, ())]))
        for id, step in ours.items()
        if step.type == "for_each" and plan.level > 1
    }
    return Written(
        tuple(dict.fromkeys([*own.subjects, *new.subjects, *kept.subjects])),
        _merged(own.inputs, inputs),
        {**dict.fromkeys(letting_go, ()), **_merged(own.steps, steps)},
        {id: texts for id, texts in of_items.items() if texts},
    )


def _merged(one: Mapping[str, Classes], other: Mapping[str, Classes]) -> dict[str, Classes]:
    return {
        name: both for name in {**one, **other} if (both := joined(one.get(name, ()), other.get(name, ())))
    }


def _input_names(plan: Plan) -> set[str]:
    """What level 1 reads is only guessed."""
    read = [flow.reads.inputs or () for flow in flows_of(plan)] if plan.level > 1 else []
    return set(plan.definition.inputs).union(*read) - {EVERY_INPUT}


def _brings_in(step: StepPlan) -> bool:
    return step.effect != "pure" or not step.sources


def _is_same(one: StepPlan, other: StepPlan) -> bool:
    return (one.type, one.step.raw, one.sources) == (other.type, other.step.raw, other.sources)


def _recipe(own: Plan, followed: Followed) -> Recipe:
    plan, spread, way = followed.plan, followed.spread, followed.way
    bodies = {segment.body: segment.steps[0] for segment in plan.segments if segment.body is not None}
    around = {at: bodies[each.scope] for each in plan.segments if each.scope for at in each.steps}
    segments = {at: each.index for each in plan.segments for at in each.steps}
    inner = {
        id: joined(*[side.followed.way.classes for side in child.sides])
        for id, child in followed.children.items()
    }
    steps = [
        StepRecipe(
            step.id,
            step.type,
            way.results[step.id],
            joined(spread.failure_of(step), inner.get(step.id, ())),
            () if flow.lets_go else joined(spread.own[step.index]),
            {name: joined(spread.classes_of(step, reads)) for name, reads in flow.parts.items()},
            dict(followed.handed.get(step.id, {})),
            around.get(step.index, -1),
            segments[step.index],
        )
        for step, flow in zip(plan.steps, spread.flows, strict=True)
    ]
    said, brought = (own.marks or Marks()).steps, (plan.marks or Marks()).steps
    return Recipe(
        Marks(followed.subjects, dict(way.inputs), brought, way.hosts),
        joined(way.classes, *inner.values()),
        steps,
        [segment.steps[0] for segment in plan.segments],
        {
            at: _loop(followed, plan.steps[at], around)
            for at in bodies.values()
            if steps[at].type == "for_each"
        },
        joined(way.state, *way.inputs.values()),
        {
            id: more
            for id, classes in brought.items()
            if (more := joined(set(classes) - set(said.get(id, ()))))
        },
        any(not classes and id not in way.letting_go for id, classes in own.definition.written.steps.items()),
        tuple(key_expressions(own.control())),
        None,
    )


def _loop(followed: Followed, step: StepPlan, around: Mapping[int, int]) -> LoopRecipe:
    spread, items = followed.spread, (step.step.raw or {}).get("items")
    reads = spread.flows[step.index].reads
    inside = dataclasses.replace(reads, inputs=frozenset(), steps=reads.steps.intersection(around))

    def reads_outside(at: int) -> bool:
        found = spread.flows[at].reads
        outside = dataclasses.replace(found, item=found.outer, steps=found.steps.difference(around))
        return bool(spread.classes_of(followed.plan.steps[at], outside))

    return LoopRecipe(
        spread.flows[step.index].subjects,
        b"" if items is None else codec.encode(items),
        tuple(source for source, _ in step.sources),
        None if reads.inputs is None else tuple(sorted(reads.inputs)),
        tuple(sorted(reads.steps.difference(around))),
        not (reads.state or inside.steps),
        bool(spread.own[step.index] or spread.classes_of(step, inside)),
        not any(reads_outside(at) for at, loop in around.items() if loop == step.index),
    )
