"""The commands that a restored or recovered cluster applies before it resumes work."""

from __future__ import annotations

from typing import ClassVar

from msgspec.structs import replace

from node.cluster.classified_data import classified_data
from node.coordinator.interface.executions import operation_entry
from node.coordinator.interface.rules import Transition, terminate
from node.coordinator.interface.state import CommandResponse, Execution
from node.coordinator.interface.tables import InternalCommand
from node.feature_levels import LEVEL_0_23, RESUME_AFTER_RESTORE_LEVEL
from node.language.messages import StepError


class ResumeAfterRestore(InternalCommand, frozen=True, tag=132):
    """Notifies the tables that unknown events may have followed the restored state (`Rows.reset_after_recovery`).

    It also terminates the live executions whose keys are missing.
    """

    feature_level: ClassVar[int] = RESUME_AFTER_RESTORE_LEVEL

    def apply(self, t: Transition) -> None:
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


class SuspendAccess(InternalCommand, frozen=True, tag=480):
    """Suspends every unexpired token and grant, because revocations may have been lost in a restore or recovery."""

    feature_level = LEVEL_0_23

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
