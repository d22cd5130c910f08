"""Finds the cluster feature levels that the syntax of a workflow definition requires.

This module is outside `node/language/`, because the language may not import the cluster's feature levels.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from node.language.definition import Definition
from node.language.messages import ControlPlan, StepPolicy
from node.language.mocks.provided_results import GIVEN, TEST_RUN_KEY
from node.language.mocks.sample_steps import SAMPLED_TYPES
from node.language.policies.placement import FIELD_LABELS
from node.language.policies.policy import WorkflowPolicy, item_keys_in, key_expressions_in
from node.language.v2.child_workflows import version_label_paths
from node.language.v2.expressions.functions import FUNCTIONS_ADDED_IN_0_23, FUNCTIONS_ADDED_IN_0_24
from node.language.v2.expressions.grammar import CompiledExpression, compile_expression
from node.language.v2.facts import facts_in
from node.language.v2.lint.markup import markup_templates
from node.language.v2.steps import approval_forms
from node.language.v2.steps.analytics import is_analytics_step
from node.language.v2.steps.code import CODE, is_code_step
from node.language.v2.steps.lifecycle import is_built_in
from node.language.v2.steps.tags import SET_TAGS
from node.schema.feature_levels import (
    ANALYTICS_LEVEL,
    APPROVAL_FORMS_LEVEL,
    APPROVAL_QUORUM_LEVEL,
    CLASSIFICATION_LEVEL,
    COST_LEVEL,
    INPUT_FORMS_LEVEL,
    LABELS_LEVEL,
    LEVEL_0_23,
    LEVEL_0_24,
    PACKAGES_LEVEL,
    POLICY_LABELS_LEVEL,
    REGIONS_LEVEL,
    TEMPLATES_LEVEL,
    TEST_RUNS_LEVEL,
)

FUNCTION_LEVELS: Final = dict.fromkeys(FUNCTIONS_ADDED_IN_0_23, LEVEL_0_23) | dict.fromkeys(
    FUNCTIONS_ADDED_IN_0_24, LEVEL_0_24
)
"""The feature level that each newer expression function needs."""

HAS_ANALYTICS_STEP: Final = "it has a step of type `analytics`"


@dataclass(frozen=True, slots=True)
class FeatureRequirement:
    """A feature at `path` in a definition that members below feature level `level` would reject or misread."""

    level: int
    path: str
    what: str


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
            APPROVAL_FORMS_LEVEL, f"nodes[{step.index}].data", "`link` is called with a recipient"
        )
        for step in definition.steps
        for expression in getattr(step.data, "expressions", ())
        if any(call.name == "link" and len(call.texts) > 1 for call in expression.calls)
    ]
    approvals = [
        step for step in definition.steps if step.type == "approval" and definition.language_version > 1
    ]
    needs += [
        FeatureRequirement(APPROVAL_FORMS_LEVEL, f"{places[step.id]}.data.{key}", f"an approval has `{key}`")
        for step in approvals
        for key in approval_forms.KEYS
        if key in (step.raw or {})
    ]
    reminded = {edge.source for edge in definition.edges if edge.handle == approval_forms.REMIND}
    needs += [
        FeatureRequirement(
            APPROVAL_FORMS_LEVEL, places[step.id], "the `remind` port of an approval has downstream steps"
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
        needs.append(FeatureRequirement(TEST_RUNS_LEVEL, TEST_RUN_KEY, "it is a test run"))
        if not SAMPLED_TYPES.keys().isdisjoint(control.step_types):
            needs.append(
                FeatureRequirement(TEMPLATES_LEVEL, TEST_RUN_KEY, "it is a test run with sample data")
            )
    if definition.limits.labels.keys() - FIELD_LABELS:
        needs.append(
            FeatureRequirement(POLICY_LABELS_LEVEL, "policy.labels", "its workflow policy has `labels`")
        )
    needs += [
        FeatureRequirement(LABELS_LEVEL, place, "a sub-workflow is referenced with `@` or by a label")
        for place in version_label_paths(definition)
    ]
    if control.packages:
        needs.append(FeatureRequirement(PACKAGES_LEVEL, "packages", "it has steps from an integration"))
    needs += [
        FeatureRequirement(ANALYTICS_LEVEL, places[step.id], HAS_ANALYTICS_STEP)
        for step in definition.steps
        if is_analytics_step(step, definition.language_version)
    ]
    needs += [
        FeatureRequirement(COST_LEVEL, f"{places[step.id]}.policy.resources", "a step has `resources`")
        for step in definition.steps
        if step.policy is not None and step.policy.resources is not None
    ]
    needs += [
        FeatureRequirement(
            LEVEL_0_24, f"{places[step.id]}.policy.resources", "a deployed step has `resources`"
        )
        for step in definition.steps
        if step.policy is not None and step.policy.resources is not None and definition.package_of(step)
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
        FeatureRequirement(
            LEVEL_0_23, places[control.step_ids[step]], f"it has a step of type `{control.step_types[step]}`"
        )
        for step in (*control.responders, *control.races, *control.restarts)
    ]
    needs += [
        FeatureRequirement(LEVEL_0_23, places[step.id], f"it has a step of type `{step.type}`")
        for step in definition.steps
        if is_built_in(step, SET_TAGS, control.language_version)
        or is_built_in(step, CODE, control.language_version)
    ]
    needs += [
        FeatureRequirement(LEVEL_0_23, path, f"it has `{path.rpartition('.')[2]}`")
        for path in _lifecycle_settings(definition)
    ]
    needs += [
        FeatureRequirement(LEVEL_0_23, f"{place}.concurrency.scope", "a concurrency limit has `scope`")
        for place, policy in policies.items()
        if policy.concurrency is not None and policy.concurrency.scope is not None
    ]
    needs += [
        FeatureRequirement(
            LEVEL_0_24,
            f"{places[control.step_ids[step]]}.data.scope",
            f"a step of type `{control.step_types[step]}` has `scope`",
        )
        for step, scope in control.key_scopes.items()
        if scope
    ]
    needs += [
        FeatureRequirement(LEVEL_0_23, f"{place}.{field}", "a policy key reads `item`")
        for place, policy in policies.items()
        for field in item_keys_in(policy)
    ]
    needs += [
        FeatureRequirement(FUNCTION_LEVELS[name], place, f"an expression calls `{name}`")
        for place, expression in _expressions_in(definition, places, policies)
        for name in sorted(FUNCTION_LEVELS.keys() & {call.name for call in expression.calls})
    ]
    needs += [
        FeatureRequirement(LEVEL_0_24, path, "a template inserts a value into markup")
        for step in definition.steps
        if definition.language_version > 1 and definition.parameters_of(step)
        for path, _, _ in markup_templates(definition, step)
    ]
    needs += [
        FeatureRequirement(LEVEL_0_24, f"edges[{index}].sourceHandle", "an edge starts at the port `always`")
        for index, edge in enumerate(definition.edges)
        if edge.is_always
    ]
    needs += [
        FeatureRequirement(LEVEL_0_24, f"{places[step.id]}.data.shared", "a step has `shared`")
        for step in definition.steps
        if step.type in ("accumulator", "counter")
        and definition.language_version > 1
        and "shared" in (step.raw or {})
    ]
    needs += [
        FeatureRequirement(
            LEVEL_0_24,
            f"{places[step.id]}.data.version",
            "its function was deployed with release 0.24 or later",
        )
        for step in definition.steps
        if is_code_step(step, definition.language_version) and "version" in (step.raw or {})
    ]
    return tuple(needs)


def _lifecycle_settings(definition: Definition) -> Iterator[str]:
    """Yield the paths of the settings for sagas, business keys and children that are not waited for."""
    limits, window = definition.limits, definition.limits.window
    settings = {
        "key": limits.key,
        "batch" if window is not None and window.size else "debounce": window,
        "deadline": limits.deadline_s,
        "on_failure": limits.on_failure,
        "finally": limits.finally_step,
    }
    yield from (f"policy.{name}" for name, value in settings.items() if value)
    for step in definition.steps if definition.language_version > 1 else ():
        if step.policy is not None and step.policy.undo:
            yield f"nodes[{step.index}].policy.undo"
        if step.type == "sub_workflow" and "wait" in (step.raw or {}):
            yield f"nodes[{step.index}].data.wait"


def _expressions_in(
    definition: Definition, places: dict[str, str], policies: dict[str, StepPolicy | WorkflowPolicy]
) -> Iterator[tuple[str, CompiledExpression]]:
    """Yield the expressions of a definition's steps, policy keys, data subjects and facts, with their paths."""
    if definition.language_version < 2:
        return
    for step in definition.steps:
        yield from ((f"{places[step.id]}.data", each) for each in getattr(step.data, "expressions", ()))
        for text in definition.classification.item_subjects.get(step.id, ()):
            yield f"{places[step.id]}.subject", compile_expression(text)
    for place, policy in policies.items():
        for field, text in key_expressions_in(policy).items():
            yield f"{place}.{field}", compile_expression(text)
    yield from (("subject", compile_expression(text)) for text in definition.classification.subjects)
    if b'"facts"' in definition.canonical:
        with suppress(ValueError):  # The loader accepts some text that is not strict JSON.
            for fact in facts_in(json.loads(definition.canonical, parse_int=float).get("facts")):
                yield f"facts.{fact.name}", fact.expression
