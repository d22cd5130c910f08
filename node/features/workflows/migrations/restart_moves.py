"""Moves an execution to another version when it restarts. This runs inside `apply`.

The successor is accepted on the old version, and waits before its first step. The leader checks it like a start
(`restart_mover.py`). It then migrates with an empty history, or continues on the old version if it does not fit.
"""

from __future__ import annotations

from typing import Any, Final

from node.authorization.tenants import key_of
from node.coordinator.run.lifecycle.children import inherited_draw
from node.coordinator.run.lifecycle.version_routing import record_routing, routing_key_of
from node.coordinator.run.transition import Transition
from node.coordinator.state.executions.execution import Execution
from node.coordinator.state.executions.journal import operation_entry
from node.coordinator.state.resources.workflows import resolve
from node.coordinator.state.state import State
from node.coordinator.state.timers import ROW_TIMER, TimerKey, TimerSet
from node.features.workflows.migrations.compatibility import MigrationFit
from node.features.workflows.migrations.execution_move import move_execution, resume_after_migration
from node.features.workflows.migrations.function_replay import nothing_replayed
from node.features.workflows.migrations.inputs import MigratedInputs
from node.features.workflows.migrations.reasons import CannotMigrate, MigrationFinding
from node.features.workflows.migrations.version_diff import VersionPair
from thaiyyal.api.workflows.names import LIVE, parse_pin

SUCCESSOR_TIMERS: Final = "successors"
"""The name of the row timers that wake the leader. The key of each is the ID of a waiting successor."""


def plan_of(state: State, tenant: str, workflow_id: str, number: int) -> bytes | None:
    """Return the hash of a version's plan, or None if the version was deleted."""
    workflow = state.workflows.get(key_of(tenant, workflow_id))
    version = workflow.find_version(number) if workflow is not None else None
    return version.plan if version is not None else None


def mark_for_restart(t: Transition, x: Execution, to: str, **history_fields: Any) -> MigrationFinding | None:
    """Choose the version or label of the execution's next restart. Return the refusal, if any."""
    if x.saga is None:
        return MigrationFinding("no_restart")
    if len(x.journal) >= t.state.limits.journal_max:
        return MigrationFinding("history_full")
    t.touch(x)
    x.saga.restart_to, x.saga.move_problem = to, ""
    x.journal.append(operation_entry(t.now, "restart_version_set", to_version=to, **history_fields))
    return None


def route_successor(t: Transition, x: Execution, successor: Execution, mark: str) -> None:
    """Make a successor wait for its move, if the mark or the policy of its predecessor selects another version."""
    state, saga = t.state, successor.saga
    may_move = mark or state.definitions[x.plan].plan.restarts_on_live
    if not may_move or saga is None or x.workflow_version is None:
        return
    pin = _pin_of(mark)
    workflow, saga.restart_to = state.workflows.get(key_of(x.tenant, x.workflow_id)), mark
    drawn_by = routing_key_of(state, workflow, pin)
    if drawn_by is not None:  # The draw is passed on, so that a chain stays on its side of a canary release.
        successor.draw = inherited_draw(x, (drawn_by,) if drawn_by else (), successor.context, {})
    chosen = resolve(workflow, x.workflow_id, pin, successor.draw)
    if isinstance(chosen, str):
        _record_problem(t, successor, pin, MigrationFinding("version_deleted"))
    elif chosen.version.version != x.workflow_version:
        successor.is_migrating, saga.moving_to = True, chosen.version.version
        t.fx.timers.append(TimerSet(TimerKey(f"{SUCCESSOR_TIMERS}/{successor.id}", ROW_TIMER, (), 0), t.now))
    elif drawn_by is None:
        saga.restart_to = ""
    else:
        record_routing(t, successor, chosen.label, successor.draw)


def move_successor(t: Transition, x: Execution, versions: VersionPair, inputs: MigratedInputs) -> None:
    """Move a waiting successor, or let it continue on its own version if it does not fit."""
    assert x.saga is not None
    pin, version = _pin_of(x.saga.restart_to), x.saga.moving_to
    try:
        fit = MigrationFit(t.state, x, versions, resend_unknown=False, replayed=nothing_replayed(x))
    except CannotMigrate as error:
        refuse_successor(t, x, error.finding)
        return
    move_execution(t, x, versions, fit, inputs, version, reason="restart")
    if isinstance(pin, str) and not x.status and not x.gate:
        record_routing(t, x, pin, x.draw)  # A canary release counts it like a start.


def refuse_successor(t: Transition, x: Execution, finding: MigrationFinding) -> None:
    """Let a waiting successor continue on its own version. It retains its mark for the next restart."""
    assert x.saga is not None
    t.touch(x)
    _record_problem(t, x, x.saga.moving_to, finding)
    x.saga.moving_to = 0
    resume_after_migration(t, x)


def _pin_of(mark: str) -> int | str:
    return parse_pin(mark or LIVE) or LIVE


def _record_problem(t: Transition, x: Execution, to: int | str, finding: MigrationFinding) -> None:
    assert x.saga is not None
    text = x.saga.move_problem = f"its restart could not move it to version {to}: {finding.message}"
    x.journal.append(
        operation_entry(t.now, "migration_refused", to_version=to, code=finding.reason, reason=text)
    )
