"""The extension point through which features explain the waits that they cause, and helpers for their texts."""

from __future__ import annotations

import time
from collections.abc import Hashable, Iterator
from typing import NamedTuple

from node.coordinator.leader.scheduling.queue_position import AttemptQueuePosition
from node.coordinator.leader.scheduling.unschedulable import UnschedulableReason
from node.coordinator.operations import (
    StepWaitReason,
)
from node.coordinator.state.cluster.members import ClusterMember
from node.coordinator.state.executions.execution import Attempt, Execution, Scope
from node.coordinator.state.executions.program import Program
from node.coordinator.state.extensions import Extension
from node.coordinator.state.state import State
from node.language.durations import format_duration


class StartBlocker(NamedTuple):
    """A condition that rejects or delays starts until someone acts. `workflow` is empty if it affects all of them."""

    cause: Hashable  # Identifies the condition among those of all features.
    code: str
    text: str
    to_change: str
    tenant: str
    workflow: str


class WaitExplainer(Extension):
    """Explains a feature's waits for `why` and the list of blockers. It runs on the leader, and changes nothing."""

    def explain_gate(self, state: State, x: Execution, now: float) -> tuple[str, str] | None:
        """Return the reason and the remedy, if this feature prevents the execution from starting."""
        return None

    def explain_attempt(
        self, state: State, x: Execution, program: Program, scope: Scope, attempt: Attempt
    ) -> StepWaitReason | None:
        """Return the reason, if this feature has paused the attempt."""
        return None

    def explain_queued(
        self, state: State, position: AttemptQueuePosition, reason: UnschedulableReason, *, writes: bool
    ) -> UnschedulableReason:
        """Return the reason why an attempt has no worker yet: either `reason`, or a more precise one."""
        return reason

    def stall_of(self, x: Execution, attempt: Attempt | None) -> str:
        """Return a predicate such as "is paused", if this feature makes the attempt wait for an outside action.

        If `attempt` is None, the predicate is about the execution as a whole.
        """
        return ""

    async def start_blockers(self, state: State, now: float) -> list[StartBlocker]:
        """Return the conditions that would block a start now, even if no execution is waiting."""
        return []

    def blocked_by(self, state: State, x: Execution, now: float) -> list[Hashable]:
        """Return the `cause` of each of this feature's `start_blockers` that the execution waits for."""
        return []


def matching_members(state: State, position: AttemptQueuePosition) -> Iterator[ClusterMember]:
    """Yield the members that have slots, serve the attempt's queue and have its labels, even if they are down."""
    for member in state.membership.members.values():
        takes = member.queues is None or position.queue in member.queues
        if takes and member.slots > 0 and position.labels.items() <= member.labels.items():
            yield member


def format_utc(at: float) -> str:
    """Format a Unix timestamp for display."""
    return time.strftime("%Y-%m-%d %H:%M:%S UTC", time.gmtime(at))


def format_span(seconds: float) -> str:
    """Format a duration for display, in whole seconds."""
    return format_duration(max(round(seconds), 0) * 1_000_000_000)
