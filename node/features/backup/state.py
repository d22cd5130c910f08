"""The commands that a restored or recovered cluster applies at its first start, and the one that resumes it."""

from __future__ import annotations

from msgspec.structs import replace

from node.cluster.classified_data import classified_data
from node.coordinator.run.interventions.operator_actions import terminate
from node.coordinator.run.transition import Transition
from node.coordinator.state.cluster.members import PauseInfo
from node.coordinator.state.commands import AuditDescription, Command, InternalCommand
from node.coordinator.state.effects import CommandResponse
from node.coordinator.state.executions.execution import Execution
from node.coordinator.state.executions.journal import operation_entry
from node.coordinator.state.refusal import Refusal
from node.features.triggers.runs.after_restore import skip_periods
from node.language.messages import StepError
from node.schema.feature_levels import LEVEL_0_24


class PauseAfterRestore(InternalCommand, frozen=True, tag=132):
    """Pauses the cluster, because the old one may have done more than the restored state shows.

    It also notifies the tables (`Rows.reset_after_recovery`), and terminates the live executions that lack their keys.
    """

    def apply(self, t: Transition) -> None:
        if t.state.level >= LEVEL_0_24:
            t.state.pause[1] = PauseInfo(t.now)
        for rows in t.state.more.values():
            rows.reset_after_recovery(t.now)
        for x in t.state.executions.select(lambda group: group.has_keys):
            keys = (classified_data(t.state).key_row(t.state, id) for id in x.key_rows or ())
            if not x.status and not all(row is not None and row.seed for row in keys):
                _terminate_without_keys(t, x)


def _terminate_without_keys(t: Transition, x: Execution) -> None:
    """Terminate an execution that lacks its keys. It could not receive a signal or run a step, and would never end."""
    reason = "the cluster was restored without the keys of its data"
    t.touch(x)
    x.journal.append(operation_entry(t.now, "execution_terminating", by="", reason=reason))
    error = StepError("erased", f"terminated: {reason}", None, retryable=False)
    terminate(t, x, t.state.definitions[x.plan].program, error)


class ResumeCluster(Command, frozen=True, tag=677):
    """Ends the pause of a restored or recovered partition.

    `skipped` has the tenant and name of schedules, with the time up to which the old cluster has covered their periods.
    """

    feature_level = LEVEL_0_24
    skipped: tuple[tuple[str, str, float], ...] = ()

    def apply(self, t: Transition) -> None:
        if not t.state.pause:
            raise Refusal("conflict", "the cluster is not paused")
        skip_periods(t, self.skipped)
        t.state.pause.drop(1)

    def audit_description(self) -> AuditDescription:
        return AuditDescription("resumeCluster", "", of_cluster=True)


class SuspendAccess(InternalCommand, frozen=True, tag=480):
    """Suspends every unexpired token and grant, because revocations may have been lost in a restore or recovery."""

    def apply(self, t: Transition) -> CommandResponse:
        tokens, rights = t.state.access.tokens, t.state.rights
        for id, token in sorted(tokens.items()):
            if token.expires_at > t.now:
                tokens[id] = replace(token, suspended=True)
        for key, grant in sorted(rights.grants.items()):
            if grant.until > t.now:
                rights.grants[key] = replace(grant, suspended=True)
        rights.changes += 1
        return None
