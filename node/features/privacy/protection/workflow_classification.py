"""Finds the classification that applies to a workflow."""

from __future__ import annotations

from node.authorization.tenants import key_of
from node.coordinator.state.old_levels import level_1
from node.coordinator.state.state import State
from node.features.privacy.protection.data_classes import STORED_CLASSIFICATIONS
from node.features.privacy.protection.inherited_classes import (
    effective_classification,
    inherited_classification,
)
from node.language.messages import ControlPlan, WorkflowClassification
from node.values.classified_inputs import merge_classifications
from thaiyyal.api.workflows.names import VersionPin


def classification_of(
    state: State, tenant: str, workflow_id: str, plan: ControlPlan
) -> WorkflowClassification | None:
    """Return a workflow's classification: the one in its definition, merged with the stored and inherited ones."""
    return merge_classifications(
        declared_classification(state, tenant, workflow_id, plan.hash, plan.marks),
        added_classification(state, tenant, workflow_id, plan.hash),
    )


def classification_for_start(
    state: State, tenant: str, workflow_id: str, pin: VersionPin, plan: ControlPlan
) -> WorkflowClassification | None:
    """Return the classification for a start with this pin and plan.

    During a canary release, both versions' classifications apply, because inputs are encrypted before the version is
    chosen.
    """
    workflow = state.workflows.get(key_of(tenant, workflow_id)) if state.workflows.releasing else None
    versions = workflow.versions_for(pin) if workflow is not None else []
    if len(versions) < 2:
        return classification_of(state, tenant, workflow_id, plan)
    return merge_classifications(
        *[
            classification_of(state, tenant, workflow_id, state.definitions[version.plan].plan)
            for version in versions
        ]
    )


def declared_classification(
    state: State, tenant: str, workflow_id: str, plan: bytes, written: WorkflowClassification | None
) -> WorkflowClassification | None:
    """Return the effective part of the classification in the plan with this hash. The rest are treated as
    editor keys.
    """
    if written is None or level_1.applies(state) or predates_classification(state, tenant, workflow_id, plan):
        return None
    return effective_classification(state, tenant, written)


def predates_classification(state: State, tenant: str, workflow_id: str, plan: bytes) -> bool:
    """Return whether a plan with `class` or `subject` keys was last registered at feature level 1."""
    workflow = state.workflows.get(key_of(tenant, workflow_id))
    for version in reversed(workflow.versions) if workflow is not None else ():
        if version.plan == plan:
            return not version.has_marks
    return False


def added_classification(
    state: State, tenant: str, workflow_id: str, plan: bytes | None
) -> WorkflowClassification | None:
    """Return the stored and inherited classification of the plan with this hash, or for None, of any version.

    It also applies to inline and draft runs with the workflow's id.
    """
    if not state.vault.has_class_keys and not STORED_CLASSIFICATIONS.of(state):
        return None
    id = workflow_id.removesuffix(" (inline)").removesuffix(" (draft)")
    return merge_classifications(
        STORED_CLASSIFICATIONS.of(state).get((tenant, id)), inherited_classification(state, tenant, id, plan)
    )
