"""Approval requests, votes and signals."""

from node.coordinator.run.approvals.approval_quorum import PLAINTEXT_FIELDS, deciders_of, votes_missing
from node.coordinator.run.approvals.approval_requests import approval_request_of
from node.coordinator.run.approvals.decisions import (
    APPROVAL,
    LOGIN_KINDS,
    SignalStep,
    current_approvers,
    format_names,
    has_delegated,
    has_ended_round,
    login_of,
    may_decide,
    may_still_wait,
    may_still_wait_in,
    names_of,
    names_of_login,
    signal_steps_in,
    waiting_for,
)
from node.coordinator.state.executions import approval_request
from node.coordinator.state.executions.approval_request import (
    CLARIFICATION_REQUESTED,
    DECIDED,
    DELEGATED,
    ENDED,
    REPLIED,
    TIMED_OUT,
    WAITING,
    ApprovalRequest,
)
