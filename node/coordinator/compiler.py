"""Adapts the workflow language's loader and compiler, to turn a payload into a `CompiledDefinition` or a
client error.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from functools import partial
from typing import Final

import msgspec

from node.coordinator.definition_cache import CompiledDefinition, CompileFunction, FeatureRequirement
from node.coordinator.remote_step_types import python_steps
from node.coordinator.state.executions.program import Program
from node.errors import Problem, RequestInvalid, TooLarge
from node.feature_levels import (
    ANALYTICS_LEVEL,
    APPROVAL_FORMS_LEVEL,
    APPROVAL_QUORUM_LEVEL,
    CLASSIFICATION_LEVEL,
    COST_LEVEL,
    INPUT_FORMS_LEVEL,
    LABELS_LEVEL,
    LEVEL_0_23,
    PACKAGES_LEVEL,
    POLICY_LABELS_LEVEL,
    REGIONS_LEVEL,
    TEMPLATES_LEVEL,
    TEST_RUNS_LEVEL,
)
from node.language import codec
from node.language.definition import Definition, LoadError
from node.language.inputs import bind_inputs
from node.language.loading import loader
from node.language.messages import ControlPlan, StepPolicy
from node.language.mocks.provided_results import GIVEN, TEST_RUN_KEY
from node.language.mocks.sample_steps import SAMPLED_TYPES
from node.language.packages.pins import NO_PACKAGES, Packages
from node.language.plan import Plan, compile_plan
from node.language.policies.placement import FIELD_LABELS
from node.language.policies.policy import WorkflowPolicy, item_keys_in
from node.language.runtime.input_digest import edge_input_usage_by_step
from node.language.steps.base import Settings, StepType
from node.language.v2.child_workflows import version_label_paths
from node.language.v2.steps import approval_forms
from node.language.v2.steps.analytics import is_analytics_step
from node.language.values import Value
from node.values.input_binding import InputBinder

HAS_ANALYTICS_STEP: Final = "it has a step of the type `analytics`"


def language_compiler(
    registry: Mapping[str, StepType] | None = None, settings: Settings | None = None
) -> CompileFunction:
    """Return a compile function for these settings and step types, by default the built-in ones."""

    def whole(raw: bytes, packages: Packages) -> Plan:
        return compile_plan(loader.load(raw, registry=registry, for_others=True, packages=packages), settings)

    def compile_payload(raw: bytes, packages: Packages = NO_PACKAGES) -> CompiledDefinition:
        try:
            definition = loader.load(raw, registry=registry, for_others=True, packages=packages)
            plan = compile_plan(definition, settings)
        except LoadError as error:
            raise _to_client_error(error) from error
        control = plan.control()
        Program(control)  # Raises for an inconsistent plan, which must not reach the log.
        bind = _binder(definition) if definition.inputs else None
        return CompiledDefinition(
            plan.hash,
            definition.canonical,
            control,
            msgspec.msgpack.encode(control),
            definition.workflow_id,
            bind,
            feature_requirements_of(definition, control),
            plan.state_uses,
            partial(
                whole,
                definition.canonical,
                {pin: packages[pin] for pin in control.packages if pin in packages},
            ),
            definition.classification,
            definition.required_labels,
            python_steps(plan),
            edge_input_usage_by_step(plan),
        )

    return compile_payload


def feature_requirements_of(definition: Definition, control: ControlPlan) -> tuple[FeatureRequirement, ...]:
    """Return the definition's features that require a minimum cluster feature level."""
    places = {step.id: f"nodes[{step.index}]" for step in definition.steps}
    needs = [
        FeatureRequirement(
            APPROVAL_QUORUM_LEVEL,
            f"{places[control.step_ids[step]]}.data",
            "an approval has `needed` or `not_starter`",
        )
        for step in control.deciders
    ]
    needs += [
        FeatureRequirement(INPUT_FORMS_LEVEL, f"inputs.{spec.name}.{key}", f"an input has `{key}`")
        for spec in definition.inputs.values()
        for key in spec.new_keys
    ]
    needs += [
        FeatureRequirement(
            APPROVAL_FORMS_LEVEL, f"nodes[{step.index}].data", "`link` is told whom it is sent to"
        )
        for step in definition.steps
        for expression in getattr(step.data, "expressions", ())
        if any(call.name == "link" and len(call.texts) > 1 for call in expression.calls)
    ]
    approvals = [step for step in definition.steps if step.type == "approval" and definition.level > 1]
    needs += [
        FeatureRequirement(APPROVAL_FORMS_LEVEL, f"{places[step.id]}.data.{key}", f"an approval has `{key}`")
        for step in approvals
        for key in approval_forms.KEYS
        if key in (step.raw or {})
    ]
    reminded = {edge.source for edge in definition.edges if edge.handle == approval_forms.REMIND}
    needs += [
        FeatureRequirement(
            APPROVAL_FORMS_LEVEL, places[step.id], "steps stand behind the `remind` port of an approval"
        )
        for step in approvals
        if step.id in reminded
    ]
    if definition.classification.new_syntax_path:
        needs.append(
            FeatureRequirement(
                CLASSIFICATION_LEVEL, definition.classification.new_syntax_path, "it has `class` or `subject`"
            )
        )
    if GIVEN in definition.step_types:
        needs.append(FeatureRequirement(TEST_RUNS_LEVEL, TEST_RUN_KEY, "it is a trial"))
        if not SAMPLED_TYPES.keys().isdisjoint(control.step_types):
            needs.append(FeatureRequirement(TEMPLATES_LEVEL, TEST_RUN_KEY, "it is a trial on a sample"))
    if definition.limits.labels.keys() - FIELD_LABELS:
        needs.append(
            FeatureRequirement(POLICY_LABELS_LEVEL, "policy.labels", "it has `labels` for all its steps")
        )
    needs += [
        FeatureRequirement(LABELS_LEVEL, place, "a sub-workflow is named with `@` or by a label")
        for place in version_label_paths(definition)
    ]
    if control.packages:
        needs.append(FeatureRequirement(PACKAGES_LEVEL, "packages", "it has steps of a package"))
    needs += [
        FeatureRequirement(ANALYTICS_LEVEL, places[step.id], HAS_ANALYTICS_STEP)
        for step in definition.steps
        if is_analytics_step(step, definition.level)
    ]
    needs += [
        FeatureRequirement(COST_LEVEL, f"{places[step.id]}.policy.resources", "a step has `resources`")
        for step in definition.steps
        if step.policy is not None and step.policy.resources is not None
    ]
    labels_by_place = {"policy": definition.limits.labels}
    labels_by_place |= {
        f"{places[step.id]}.policy": step.policy.labels for step in definition.steps if step.policy
    }
    needs += [
        FeatureRequirement(REGIONS_LEVEL, f"{place}.{field}", f"a policy has `{field}`")
        for place, labels in labels_by_place.items()
        for label, field in FIELD_LABELS.items()
        if label in labels
    ]
    policies: dict[str, StepPolicy | WorkflowPolicy] = {"policy": definition.limits}
    policies |= {f"{places[step.id]}.policy": step.policy for step in definition.steps if step.policy}
    needs += [
        FeatureRequirement(LEVEL_0_23, f"{place}.concurrency.scope", "a concurrency limit has `scope`")
        for place, policy in policies.items()
        if policy.concurrency is not None and policy.concurrency.scope is not None
    ]
    needs += [
        FeatureRequirement(LEVEL_0_23, f"{place}.{field}", "a policy key reads `item`")
        for place, policy in policies.items()
        for field in item_keys_in(policy)
    ]
    return tuple(needs)


def _binder(definition: Definition) -> InputBinder:
    def bind(given: bytes | None, unread: Collection[bytes] = ()) -> bytes | None:
        values: dict[str, Value] | None = codec.decode(given) if given is not None else None
        try:
            bound = bind_inputs(definition, values, [codec.decode(name) for name in unread] if unread else ())
        except LoadError as error:
            raise _to_client_error(error) from error
        return codec.encode(bound) if bound else None

    return bind


def _to_client_error(error: LoadError) -> RequestInvalid | TooLarge:
    if error.code == "workflow_too_large":
        return TooLarge(error.text)
    problems = [Problem(problem.path, problem.message) for problem in error.problems]
    return RequestInvalid(error.text, code=error.code, status=422, problems=problems)
