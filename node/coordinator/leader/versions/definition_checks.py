"""Checks that the cluster supports a definition, and that the caller may use its steps."""

from __future__ import annotations

from node.authorization.evaluator import INLINE_WORKFLOW
from node.authorization.permissions import Permission
from node.caller import Caller
from node.coordinator.compiler import HAS_ANALYTICS_STEP
from node.coordinator.definition_cache import CompiledDefinition, FeatureRequirement
from node.coordinator.leader.command_log import check_level
from node.coordinator.leader.security.authorizer import Authorizer
from node.coordinator.run.lifecycle.classification import predates_classification
from node.coordinator.state.state import State
from node.errors import Conflict, Forbidden, Problem, RequestInvalid, Unavailable
from node.feature_levels import CLASSIFICATION_LEVEL


def check_feature_levels(state: State, compiled: CompiledDefinition) -> None:
    """Raise Conflict or Unavailable if a member on an older release would reject or misread the definition."""
    for need in compiled.needs:
        _check_feature_level(state, need)


def _check_feature_level(state: State, need: FeatureRequirement) -> None:
    try:
        check_level(state, need.level)
    except (Conflict, Unavailable) as error:
        raise type(error)(f"{need.what}; {error.message}") from None


def check_declared_classification(
    state: State, tenant: str, workflow_id: str, compiled: CompiledDefinition
) -> None:
    """Validate the definition's classification tags, unless it is a version that predates classification.

    Raises RequestInvalid for invalid tags, and Conflict or Unavailable if the cluster does not support `subject` yet.
    """
    written = compiled.written
    if not (written.problems or written.subjects or written.item_subjects):
        return
    if state.level >= CLASSIFICATION_LEVEL and not written.problems:
        return
    if predates_classification(state, tenant, workflow_id, compiled.plan):
        return
    if state.level >= CLASSIFICATION_LEVEL:
        problems = [Problem(each.path, each.message) for each in written.problems]
        text = f"{problems[0].path}: {problems[0].message}"
        raise RequestInvalid(text, code="workflow_invalid", status=422, problems=problems)
    if written.subjects or written.item_subjects:
        _check_feature_level(state, FeatureRequirement(CLASSIFICATION_LEVEL, "subject", "it has `subject`"))


def may_read_all(authorizer: Authorizer, caller: Caller) -> bool:
    """Return whether the caller may read the executions of every workflow in their tenant."""
    authorization = authorizer.context_for(caller)
    things = (*authorization.workflows(Permission.READ), INLINE_WORKFLOW)
    return all(authorization.verdict(Permission.READ, thing).answer == "yes" for thing in things)


def check_analytics_access(authorizer: Authorizer, caller: Caller, compiled: CompiledDefinition) -> None:
    """Raise Forbidden if the definition has an `analytics` step and its author may not read all executions.

    The error does not name any hidden workflow.
    """
    need = next((each for each in compiled.needs if each.what == HAS_ANALYTICS_STEP), None)
    if need is None:
        return
    if not may_read_all(authorizer, caller):
        raise Forbidden(
            f"{need.path}: an analytics step reads the executions of all workflows, and {caller.subject} may not "
            f"({Permission.READ}); somebody who may has to register it"
        )
