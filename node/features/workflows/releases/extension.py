"""Connects canary releases to the core."""

from __future__ import annotations

from hashlib import sha256

from node.authorization.tenants import key_of
from node.coordinator.run.extension_points import EndObserver, VersionRouter
from node.coordinator.run.transition import Transition
from node.coordinator.state.commands import Command
from node.coordinator.state.executions.execution import Execution
from node.coordinator.state.resources.workflows import StoredVersion, StoredWorkflow
from node.coordinator.state.state import ExecutionIndex, State
from node.features.workflows.releases.canary_counts import count_dead, count_ended
from node.features.workflows.releases.release_progress import end_experiment
from node.features.workflows.releases.state import CountRefusedStart, release_running_message
from node.features.workflows.releases.table import COUNTS
from node.values.policy_keys import ROUTING_KEY_PREFIX
from thaiyyal.api.workflows.names import LIVE, VersionPin


class CanaryRouter(VersionRouter):
    """Splits a label's starts between the old and the new version during its release."""

    def routing_key(self, workflow: StoredWorkflow, pin: VersionPin) -> str | None:
        release = workflow.release_of(pin)
        if release is None:
            return None
        return release.terms.by_key and ROUTING_KEY_PREFIX + release.terms.by_key

    def started(self, t: Transition, x: Execution) -> None:
        """Enrol the execution in its label's running release, if any."""
        workflow = t.state.workflows.get(key_of(x.tenant, x.workflow_id))
        release = workflow.release_of(x.label) if workflow is not None else None
        if release is not None and x.workflow_version in (release.old, release.new):
            x.release = release.number
            COUNTS.of(t.state).add_pending(x)

    def alternative(
        self, key: str, workflow: StoredWorkflow, pin: VersionPin, version: int | None, start: str
    ) -> tuple[StoredVersion, Command] | None:
        """Count a start that only the new version rejects, since canary analysis sees no execution for it."""
        release = workflow.release_of(pin)
        if release is None or release.new != version:
            return None
        digest = sha256(ascii(start).encode()).hexdigest()[:8]
        return workflow[release.old], CountRefusedStart(key, release.number, digest)

    def registration_conflict(self, workflow_id: str, workflow: StoredWorkflow) -> str:
        release = workflow.blocking_release
        if release is None or release.label != LIVE:
            return ""
        return release_running_message(workflow_id, release)

    def live_moving(self, t: Transition, key: str, workflow: StoredWorkflow, version: int, by: str) -> None:
        end_experiment(t, key, workflow, by, f"version {version} was registered")


class CanaryCounter(EndObserver):
    """Counts the first known outcome of each enrolled execution."""

    def execution_ended(self, t: Transition, x: Execution) -> None:
        if x.release:
            count_ended(t, x)

    def dead_letter_created(self, t: Transition, x: Execution) -> None:
        if x.release:
            count_dead(t, x)

    def outcome_biased(self, t: Transition, x: Execution) -> None:
        """Remove the execution from its release without counting it."""
        if x.release:
            COUNTS.of(t.state).drop_pending(x)
            x.release = 0


class PendingExecutionIndex(ExecutionIndex):
    """Rebuilds and checks the index of uncounted executions."""

    def add_loaded(self, state: State, x: Execution) -> None:
        if x.release:
            COUNTS.of(state).add_pending(x)

    def remove_loaded(self, state: State, x: Execution) -> None:
        if x.release:
            COUNTS.of(state).drop_pending(x)

    def check_invariants(self, state: State) -> None:
        assert {(side, id) for side, waiting in COUNTS.of(state).pending.items() for id in waiting} == {
            ((x.tenant, x.workflow_id, x.release, x.workflow_version), x.id)
            for x in state.executions.awake.values()
            if x.release
        }, "releases wait for other executions"
