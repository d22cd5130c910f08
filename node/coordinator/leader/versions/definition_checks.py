"""Checks that a definition has no mistakes, that the cluster supports it, and that the caller may use its steps."""

from __future__ import annotations

from node.authorization.caller import Caller
from node.authorization.evaluator import INLINE_WORKFLOW
from node.authorization.permissions import Permission
from node.coordinator.definition_cache import CompiledDefinition
from node.coordinator.leader.command_log import check_level
from node.coordinator.leader.security.authorizer import Authorizer
from node.coordinator.leader.security.value_guard import ValueGuard
from node.coordinator.state.state import State
from node.errors import Conflict, Forbidden, RequestInvalid, Unavailable


def check_no_mistakes(state: State, tenant: str, compiled: CompiledDefinition) -> None:
    """Raise RequestInvalid if a new definition has a mistake, or names a data class that the tenant does not have."""
    if problems := compiled.mistakes:
        text = f"{problems[0].path}: {problems[0].message}"
        raise RequestInvalid(text, code="workflow_invalid", status=422, problems=list(problems))
    if compiled.written.custom_classes:
        state.extensions.only(ValueGuard).check_classes_exist(state, tenant, compiled.written.custom_classes)


def check_packages_usable(state: State, tenant: str, compiled: CompiledDefinition) -> None:
    """Raise Forbidden if a new definition uses code that another tenant has deployed for itself."""
    for pin in compiled.control.packages:
        if (row := state.packages.get(pin)) is not None and not row.is_usable_by(tenant):
            raise Forbidden(
                f"the workflow uses steps of {pin}, which another tenant has deployed: rename your steps, or ask a "
                "cluster admin to deploy that code for this tenant"
            )


def check_feature_levels(state: State, compiled: CompiledDefinition) -> None:
    """Raise Conflict or Unavailable if a member on an older release would reject or misread the definition."""
    for need in compiled.needs:
        try:
            check_level(state, need.level)
        except (Conflict, Unavailable) as error:
            raise type(error)(f"{need.what}; {error.message}") from None


def may_read_all(authorizer: Authorizer, caller: Caller) -> bool:
    """Return whether the caller may read the executions of every workflow in their tenant."""
    authorization = authorizer.context_for(caller)
    things = (*authorization.workflows(Permission.READ), INLINE_WORKFLOW)
    return all(authorization.verdict(Permission.READ, thing).answer == "yes" for thing in things)


def check_analytics_access(authorizer: Authorizer, caller: Caller, compiled: CompiledDefinition) -> None:
    """Raise Forbidden if the definition has an `analytics` step and its author may not read all executions.

    The error does not name any hidden workflow.
    """
    if compiled.analytics_step and not may_read_all(authorizer, caller):
        raise Forbidden(
            f"{compiled.analytics_step}: an analytics step reads the executions of all workflows, which "
            f"{caller.subject} may not do ({Permission.READ}); a user with that permission must register the workflow"
        )
