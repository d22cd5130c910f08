"""The extension point that maintains per-execution encryption keys inside `apply`.

The core stores the ids of an execution's keys in `Execution.key_rows`, and passes keys on without reading them. The
leader's counterpart is `ValueGuard`.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Final

from node.coordinator.run.transition import Transition
from node.coordinator.state.executions.execution import Execution, Scope
from node.coordinator.state.executions.program import Program
from node.coordinator.state.extensions import Extension
from node.coordinator.state.state import State
from node.language.messages import ControlPlan, NewDataKey, SegmentResult, WorkflowClassification
from thaiyyal.api.workflows.names import VersionPin

UNSUPPORTED: Final = "this node has no extension that encrypts values with per-execution keys"


class ValueProtection(Extension):
    """Creates and tracks the keys of executions. Every method must be deterministic.

    Without a feature, this class refuses all work that needs keys. A log entry that brings a key stops the replica, as
    an unknown command does.
    """

    is_exclusive = True

    def marks_to_store(self, state: State, plan: ControlPlan) -> WorkflowClassification | None:
        """Return `plan.marks` if every member can store that field, and otherwise None."""
        if plan.marks is not None:
            raise NotImplementedError(UNSUPPORTED)
        return None

    def versions_dropping(self, state: State, key: str, numbers: Collection[int]) -> None:
        """Handle the versions of a workflow that are about to be deleted."""

    def create_keys(self, t: Transition, x: Execution, key: NewDataKey, *, origin: bytes = b"") -> None:
        """Store the key of a new execution. `origin` is the id of the key that a fork inherits from."""
        raise NotImplementedError(UNSUPPORTED)

    def join_keys(self, t: Transition, x: Execution, key: NewDataKey) -> None:
        """Store the key of a start that is combined into an execution."""
        raise NotImplementedError(UNSUPPORTED)

    def discard_key(self, t: Transition, x: Execution, id: bytes) -> None:
        """Delete a key from `join_keys`, because a later start has replaced the inputs that it encrypts."""
        raise NotImplementedError(UNSUPPORTED)

    def count_users(self, t: Transition, x: Execution, change: int) -> None:
        """Handle an execution with keys that becomes live again (1) or ends (-1)."""

    def why_unusable(self, state: State, ids: Collection[bytes]) -> str:
        """Return why values that are encrypted with these keys may not be processed, or "" if they may."""
        return UNSUPPORTED if ids else ""

    def apply_report(self, t: Transition, x: Execution, scope: Scope, result: SegmentResult) -> str:
        """Apply `result.marked`, before the rest of a task's result. Return why it is invalid, or ""."""
        if x.key_rows is not None:
            raise NotImplementedError(UNSUPPORTED)
        return ""

    def attempt_lost(self, t: Transition, x: Execution, program: Program, segment: int) -> None:
        """Handle an attempt of an execution with keys that may have run, and will send no report."""

    def cache_hit(self, state: State, x: Execution, scope: Scope, value: bytes, hit: bytes) -> bytes | None:
        """Return the outcome for a step that finds `value` in the cache, normally `hit`. None makes it a miss."""
        return hit

    def child_requirements(
        self, t: Transition, x: Execution, workflow_id: str, pin: VersionPin, plan: ControlPlan
    ) -> tuple[str, str] | None:
        """Return how a runner must encrypt a child's inputs, as a field name and a text, or None if it needs no key.

        The runner receives that field, and repeats its request with the text and the child's key.
        """
        return None

    def why_child_refused(self, state: State, x: Execution, plan: ControlPlan, key: NewDataKey | None) -> str:
        """Return why a step cannot start a child with this plan and key, or "" if it can."""
        return "" if plan.marks is None else UNSUPPORTED

    def create_child_keys(
        self, t: Transition, x: Execution, scope: Scope, child: Execution, key: NewDataKey
    ) -> None:
        """Store the key of a child that a step in `scope` has started."""
        raise NotImplementedError(UNSUPPORTED)

    def create_successor_keys(self, t: Transition, x: Execution, successor: Execution) -> None:
        """Give its keys to the execution that replaces `x` in a restart. It already has its inputs and signals."""
        if x.key_rows is not None:
            raise NotImplementedError(UNSUPPORTED)

    def child_outcome(self, key_id: bytes, outcome: bytes) -> bytes:
        """Return the outcome of a child with this key, in a form that lets the parent's task decrypt it."""
        raise NotImplementedError(UNSUPPORTED)
