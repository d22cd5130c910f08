"""The language's loader and compiler, as the coordinator wants them: bytes in, `Compiled` or a clear refusal out."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from functools import partial
from typing import Final

import msgspec

from node.coordinator.definitions import Compile, Compiled, Need
from node.coordinator.other_code import python_steps
from node.coordinator.state.levels import (
    ANALYTICS_LEVEL,
    COST_LEVEL,
    LEVEL_0_23,
    REGIONS_LEVEL,
    TEMPLATES_LEVEL,
)
from node.coordinator.state.program import Program
from node.errors import Problem, RequestInvalid, TooLarge
from node.values.binding import Bind
from workflow import codec, payload
from workflow.asked import takes_of
from workflow.definition import Definition, LoadError
from workflow.inputs import bind_inputs
from workflow.level2 import questions
from workflow.level2.analytics import asks_tables
from workflow.level2.children import places_of_labels
from workflow.messages import ControlPlan, StepPolicy
from workflow.packages.pins import NO_PACKAGES, Packages
from workflow.placing import PREFERRED, without_place
from workflow.plan import Plan, compile_plan
from workflow.policy import WorkflowPolicy, item_keys_in
from workflow.regions import REGION
from workflow.steps.base import Settings, StepType
from workflow.trials.given import GIVEN, TRIAL
from workflow.trials.sampled import SAMPLED_TYPES
from workflow.values import Value

ASKS_TABLES: Final = "it has a step of the type `analytics`"


def language_compiler(
    registry: Mapping[str, StepType] | None = None, settings: Settings | None = None
) -> Compile:
    """The compiler of the language with these step types (None: the built-in ones) and settings."""

    def whole(raw: bytes, packages: Packages) -> Plan:
        return compile_plan(
            payload.load(raw, registry=registry, for_others=True, packages=packages), settings
        )

    def compile_payload(raw: bytes, packages: Packages = NO_PACKAGES) -> Compiled:
        try:
            definition = payload.load(raw, registry=registry, for_others=True, packages=packages)
            plan = compile_plan(definition, settings)
        except LoadError as error:
            raise _refusal(error) from error
        control = plan.control()
        Program(control)  # a plan that contradicts itself must not get into the log
        bind = _binder(definition) if definition.inputs else None
        return Compiled(
            plan.hash,
            definition.canonical,
            control,
            msgspec.msgpack.encode(control),
            definition.workflow_id,
            bind,
            needs_of(definition, control),
            plan.state_uses,
            partial(
                whole,
                definition.canonical,
                {pin: packages[pin] for pin in control.packages if pin in packages},
            ),
            definition.written,
            definition.required_labels,
            python_steps(plan),
            takes_of(plan),
        )

    return compile_payload


def needs_of(definition: Definition, control: ControlPlan) -> tuple[Need, ...]:
    """What keeps a cluster with members of earlier releases from taking it."""
    places = {step.id: f"nodes[{step.index}]" for step in definition.steps}
    needs = [
        Need(5, f"{places[control.step_ids[step]]}.data", "an approval has `needed` or `not_starter`")
        for step in control.deciders
    ]
    needs += [
        Need(6, f"inputs.{spec.name}.{key}", f"an input has `{key}`")
        for spec in definition.inputs.values()
        for key in spec.new_keys
    ]
    needs += [
        Need(6, f"nodes[{step.index}].data", "`link` is told whom it is sent to")
        for step in definition.steps
        for expression in getattr(step.data, "expressions", ())
        if any(call.name == "link" and len(call.texts) > 1 for call in expression.calls)
    ]
    approvals = [step for step in definition.steps if step.type == "approval" and definition.level > 1]
    needs += [
        Need(6, f"{places[step.id]}.data.{key}", f"an approval has `{key}`")
        for step in approvals
        for key in questions.KEYS
        if key in (step.raw or {})
    ]
    reminded = {edge.source for edge in definition.edges if edge.handle == questions.REMIND}
    needs += [
        Need(6, places[step.id], "steps stand behind the `remind` port of an approval")
        for step in approvals
        if step.id in reminded
    ]
    if definition.written.new_place:
        needs.append(Need(8, definition.written.new_place, "it has `class` or `subject`"))
    if GIVEN in definition.step_types:
        needs.append(Need(6, TRIAL, "it is a trial"))
        if not SAMPLED_TYPES.keys().isdisjoint(control.step_types):
            needs.append(Need(TEMPLATES_LEVEL, TRIAL, "it is a trial on a sample"))
    if without_place(definition.limits.labels):
        needs.append(Need(10, "policy.labels", "it has `labels` for all its steps"))
    needs += [
        Need(10, place, "a sub-workflow is named with `@` or by a label")
        for place in places_of_labels(definition)
    ]
    if control.packages:
        needs.append(Need(11, "packages", "it has steps of a package"))
    needs += [
        Need(ANALYTICS_LEVEL, places[step.id], ASKS_TABLES)
        for step in definition.steps
        if asks_tables(step, definition.level)
    ]
    needs += [
        Need(COST_LEVEL, f"{places[step.id]}.policy.resources", "a step has `resources`")
        for step in definition.steps
        if step.policy is not None and step.policy.resources is not None
    ]
    asked = {"policy": definition.limits.labels}
    asked |= {f"{places[step.id]}.policy": step.policy.labels for step in definition.steps if step.policy}
    needs += [
        Need(REGIONS_LEVEL, f"{place}.{field}", f"a policy has `{field}`")
        for place, labels in asked.items()
        for field, label in (("region", REGION), ("prefer", PREFERRED))
        if label in labels
    ]
    policies: dict[str, StepPolicy | WorkflowPolicy] = {"policy": definition.limits}
    policies |= {f"{places[step.id]}.policy": step.policy for step in definition.steps if step.policy}
    needs += [
        Need(LEVEL_0_23, f"{place}.concurrency.scope", "a concurrency limit has `scope`")
        for place, policy in policies.items()
        if policy.concurrency is not None and policy.concurrency.scope is not None
    ]
    needs += [
        Need(LEVEL_0_23, f"{place}.{field}", "a policy key reads `item`")
        for place, policy in policies.items()
        for field in item_keys_in(policy)
    ]
    return tuple(needs)


def _binder(definition: Definition) -> Bind:
    def bind(given: bytes | None, unread: Collection[bytes] = ()) -> bytes | None:
        values: dict[str, Value] | None = codec.decode(given) if given is not None else None
        try:
            bound = bind_inputs(definition, values, [codec.decode(name) for name in unread] if unread else ())
        except LoadError as error:
            raise _refusal(error) from error
        return codec.encode(bound) if bound else None

    return bind


def _refusal(error: LoadError) -> RequestInvalid | TooLarge:
    if error.code == "workflow_too_large":
        return TooLarge(error.text)
    problems = [Problem(problem.path, problem.message) for problem in error.problems]
    return RequestInvalid(error.text, code=error.code, status=422, problems=problems)
