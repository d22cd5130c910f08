"""The core's commands, and the means to apply commands outside the log."""

from node.coordinator.run import commands
from node.coordinator.run.apply import BatchTransition, outstanding
from node.coordinator.run.commands import CORE, CountNodeTime
from node.coordinator.run.commands.approvals import PostApprovalMessage
from node.coordinator.run.commands.change_requests import add_urgent_grant, revoke_urgent_grant
from node.coordinator.run.commands.interventions import (
    CHANGED,
    KINDS_BY_ACTION,
    InterventionKind,
    Wrapped,
    affected_execution,
    as_intervention,
    intervention_kind,
)
from node.coordinator.run.commands.starts import MESSAGE_REFUSED
from node.coordinator.run.commands.workflows import SIGNED_BY, stale_version_message
from node.coordinator.state.schema import Schema
