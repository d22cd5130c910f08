"""Replaces an execution that has reached a `restart` step with a new execution."""

from __future__ import annotations

from msgspec.structs import replace

from node.coordinator.run.calls.mailbox import passed_on
from node.coordinator.run.calls.turn_inputs import has_written
from node.coordinator.run.extension_points import RestartRouter
from node.coordinator.run.lifecycle.activation import accept
from node.coordinator.run.lifecycle.admission import is_delayed, open_roots
from node.coordinator.run.lifecycle.children import derived_id
from node.coordinator.run.lifecycle.termination import finish
from node.coordinator.run.lifecycle.timeouts import start_timeout
from node.coordinator.run.lifecycle.triggers import trigger_rows_of
from node.coordinator.run.transition import Transition
from node.coordinator.run.value_protection import ValueProtection
from node.coordinator.state.executions.active_time import own_active_us
from node.coordinator.state.executions.execution import Execution
from node.coordinator.state.executions.journal import operation_entry
from node.coordinator.state.executions.program import Program
from node.coordinator.state.executions.scopes import scope_at
from node.schema.feature_levels import LEVEL_0_24


def restart(t: Transition, x: Execution, program: Program, *, may_change_version: bool = True) -> None:
    """End `x` and start its successor, which takes over its parent, trigger, slots and unread signals."""
    successor = _accept_successor(t, x, program)
    for router in t.state.extensions[RestartRouter] if may_change_version else ():
        router.successor_accepted(t, x, successor)
    if x.starter is not None:
        trigger_rows_of(t.state, x.starter).restarted(t, x, successor, x.starter)
    end_before_restart(t, x)
    if successor.parent is not None or not is_delayed(t, successor):
        open_roots(t, successor, program)


def end_before_restart(t: Transition, x: Execution) -> None:
    """Complete `x` without notifying its parent or its trigger. A replay does only this part of a restart."""
    assert x.saga is not None
    x.saga.restarted_as = _successor_id(t, x)
    passed_on(x)
    x.journal.append(operation_entry(t.now, "execution_restarted", restarted_as=x.saga.restarted_as))
    finish(t, x, "completed")


def _successor_id(t: Transition, x: Execution) -> str:
    return derived_id(x.id, -1, (), x.generation, t.now)


def _accept_successor(t: Transition, x: Execution, program: Program) -> Execution:
    assert x.saga is not None
    successor = accept(
        t,
        _successor_id(t, x),
        t.state.definitions[x.plan],
        workflow_id=x.workflow_id,
        version=x.workflow_version,
        context=x.outputs[program.plan.step_ids.index(x.saga.restart_step)],
        priority=x.priority,
        tags=x.tags,
        tenant=x.tenant,
        timeout_s=x.timeout_s,
        parent=x.parent
        and replace(x.parent, active_offset_us=x.parent.active_offset_us + own_active_us(x, t.now)),
        depth=x.depth,
        keys=x.keys,
        trace=x.trace,
        starter=x.starter and replace(x.starter, late=x.late_at),
    )
    if x.starter is not None:
        start_timeout(t, successor)
    assert successor.saga is not None, "it has a restart step"
    successor.saga.restarted_from, successor.business_key = x.id, x.business_key
    t.state.business_keys.add(successor)
    successor.started_by, successor.by_admin, successor.ancestors = x.started_by, x.by_admin, x.ancestors
    successor.mailbox = passed_on(x)
    successor.has_written = t.state.level >= LEVEL_0_24 and has_written(x, program)
    successor.skips_failure_handler = x.skips_failure_handler
    successor.label, successor.draw, successor.paused = x.label, x.draw, x.paused
    successor.signals, successor.signal_ids = x.signals, x.signal_ids and dict(x.signal_ids)
    for queue in (x.signals or {}).values():
        for payload in queue:
            t.count_bytes(successor, len(payload))
            t.retain_payloads(successor, payload)
    t.state.extensions.only(ValueProtection).create_successor_keys(t, x, successor)
    _redirect_parent(t, x, successor)
    return successor


def _redirect_parent(t: Transition, x: Execution, successor: Execution) -> None:
    parent = t.state.executions.get(x.parent.id) if x.parent is not None else None
    if x.parent is None or parent is None or parent.retry_state is None:
        return
    links = [link for link in parent.retry_state.children.values() if link.execution_id == x.id]
    if not links:
        return
    t.touch(parent)
    links[0].execution_id = successor.id
    scope = scope_at(parent, t.state.definitions[parent.plan].program, x.parent.segment, x.parent.path)
    attempt = scope.attempts.get(x.parent.segment) if scope is not None else None
    if attempt is not None and attempt.name == x.id:
        attempt.name = successor.id
