"""The command for acting on an open approval request without deciding it."""

from __future__ import annotations

from typing import Final

from node.coordinator.run.approvals.approval_quorum import deciders_of, objection
from node.coordinator.run.approvals.approval_requests import approval_request_of, record_activity, talk_max
from node.coordinator.run.approvals.decisions import WaitingAttemptKey
from node.coordinator.run.approvals.delegation import votes_of
from node.coordinator.run.interventions.operation_rules import is_repetition, remember_operation
from node.coordinator.run.transition import Transition
from node.coordinator.state.commands import AuditDescription, Command
from node.coordinator.state.effects import CommandRefused, CommandResponse
from node.coordinator.state.executions.approval_request import (
    CLARIFICATION_REQUESTED,
    DELEGATED,
    REPLIED,
    ApprovalActivity,
)
from node.coordinator.state.executions.execution import Stage
from node.coordinator.state.executions.scopes import scope_at

_OPERATIONS: Final = {
    DELEGATED: "handOnQuestion",
    CLARIFICATION_REQUESTED: "askBack",
    REPLIED: "replyToQuestion",
}


class PostApprovalMessage(Command, frozen=True, tag=39):
    """Delegate an approval, ask the execution's initiators for clarification, or reply to such a request.

    The leader has authorized the caller. Conditions that another command may have changed since are checked again.
    `key` is an idempotency key.
    """

    tenant_from = ("id", "execution")
    id: str
    step: str
    place: WaitingAttemptKey
    kind: str
    by: str
    to: str  # the delegate
    text: bytes | None
    key: str

    def apply(self, t: Transition) -> CommandResponse:
        x = t.state.executions.get(self.id)
        if x is not None and is_repetition(x, self.key):
            return None
        closed = CommandRefused("conflict", f"the approval at step {self.step} is no longer open")
        if x is None:
            return closed
        program = t.state.definitions[x.plan].program
        segment, path, number = self.place
        scope = scope_at(x, program, segment, path)
        attempt = scope.attempts.get(segment) if scope is not None else None
        if scope is None or attempt is None or attempt.number != number or attempt.stage != Stage.SIGNAL:
            return closed
        approval, deciders = approval_request_of(scope, attempt), deciders_of(program, attempt)
        if self.kind == REPLIED:
            if approval.pending_clarification is None:
                return CommandRefused(
                    "conflict", f"the approval at step {self.step} is not waiting for a reply"
                )
            to = [approval.pending_clarification.by]
        else:
            problem = objection(x, deciders, self.by, attempt) if deciders is not None else None
            if problem is not None:
                return CommandRefused("conflict", problem.text)
            has_several = deciders is not None and deciders.needed > 1
            if (
                has_several
                and self.kind == DELEGATED
                and (why := votes_of(attempt).why_cannot_delegate(self.by, self.to))
            ):
                return CommandRefused("conflict", f"the approval cannot be delegated: {self.to} {why}")
            # a final reply is still allowed
            if sum(bool(activity.by) for activity in approval.talk) >= talk_max:
                text = (
                    f"the approval already has {talk_max} delegations, clarification requests and replies (limit "
                    "talk_max); decide it"
                )
                return CommandRefused("conflict", text)
            to = [self.to] if self.kind == DELEGATED else list(x.started_by or ())
        t.touch(x, self)
        remember_operation(x, self.key)
        record_activity(
            t,
            x,
            program,
            scope,
            attempt,
            ApprovalActivity(self.kind, t.now, self.by, ", ".join(to), self.text),
            to,
        )
        return None

    def audit_description(self) -> AuditDescription:
        return AuditDescription(
            _OPERATIONS.get(self.kind, _OPERATIONS[REPLIED]),
            self.id,
            f"step {self.step}" + (f" to {self.to}" if self.to else ""),
        )
