"""Stores each failure that has a handler, and reports the handlers that cannot start."""

from __future__ import annotations

from typing import Final

from node.coordinator.leader.chunked_scan import scan_in_chunks
from node.coordinator.leader.reads.wait_explainer import StartBlocker, WaitExplainer
from node.coordinator.run.approvals.initiators import initiator_of
from node.coordinator.run.extension_points import EndObserver
from node.coordinator.run.lifecycle.children import derived_id
from node.coordinator.run.lifecycle.triggers import trigger_rows_of
from node.coordinator.run.transition import Transition
from node.coordinator.state.executions.execution import Execution
from node.coordinator.state.executions.journal import format_step_error
from node.coordinator.state.old_levels import level_19
from node.coordinator.state.state import State
from node.coordinator.state.timers import ROW_TIMER, TimerKey, TimerSet
from node.features.triggers.failure_handlers import state as tables
from node.features.triggers.failure_handlers.state import HANDLER_SETTINGS, PENDING_FAILURES, PendingFailure
from node.features.triggers.time_format import time_text
from node.language import codec
from node.language.messages import StepError
from node.language.v2.steps.control import DETACHED
from node.values.classified_format import mask_classified_text
from node.values.encrypted_format import ENCRYPTED_TEXT_MARKER

handler_message_chars_max: Final = 2000
"""The maximum length of the error message that a failure handler receives."""
_ENCRYPTED_CHARS_MAX: Final = 4 * handler_message_chars_max  # An encrypted text cannot be shortened.
_REPORTED_S: Final = 86_400.0


def failure_handler_of(state: State, x: Execution) -> str:
    """Return the workflow that a failure or a bug of this execution starts, or "" if there is none."""
    if x.skips_failure_handler or level_19.applies(state):
        return ""
    # A waiting parent receives a failure, but does not notice a pause.
    is_unnoticed = x.parent is None or x.parent.on_cancel == DETACHED or not x.status
    own = state.definitions[x.plan].plan.on_failure
    return own or (tables.settings_of(state, x.tenant).default if is_unnoticed else "")


class FailureRecorder(EndObserver):
    """Stores a failure in the log entry that ends its execution, so that a crash cannot lose it."""

    def execution_ended(self, t: Transition, x: Execution) -> None:
        if x.skips_failure_handler:
            # Until now, the handler's ID has prevented a second start, even after its idempotency key expired.
            PENDING_FAILURES.of(t.state).drop((x.tenant, x.id))
        elif x.status == "failed" and (handler := failure_handler_of(t.state, x)):
            _add_failure(t, x, handler, x.error or StepError("failed", "", None))

    def paused_by_bug(self, t: Transition, x: Execution, error: StepError) -> None:
        if handler := failure_handler_of(t.state, x):
            _add_failure(t, x, handler, error)
        if x.starter is not None:
            trigger_rows_of(t.state, x.starter).paused(t, x, x.starter, error)


def _add_failure(t: Transition, x: Execution, handler: str, error: StepError) -> None:
    state, rows = t.state, PENDING_FAILURES.of(t.state)
    if len(ids := rows.ids.get(x.tenant, ())) >= tables.pending_failures_max:
        tables.give_up(t, x.tenant, min(ids))  # IDs sort by time.
    is_own = bool(state.definitions[x.plan].plan.on_failure)
    owner = initiator_of(state, x) if is_own else tables.settings_of(state, x.tenant).changed_by
    id = derived_id(f"00{x.id}", -1 if x.status else len(x.journal), (), x.generation, t.now)
    rows[x.tenant, id] = PendingFailure(
        handler, owner, t.now, x.id, x.workflow_id, _inputs_of(x, error, t.now)
    )
    t.fx.timers.append(TimerSet(TimerKey(f"{PENDING_FAILURES.name}/", ROW_TIMER, (), 0), t.now))


def _inputs_of(x: Execution, error: StepError, now: float) -> bytes:
    """Return the handler's inputs. They include those that the failure handler of a schedule receives."""
    message = mask_classified_text(format_step_error(error))
    if ENCRYPTED_TEXT_MARKER not in message:
        message = message[:handler_message_chars_max]
    elif len(message) > _ENCRYPTED_CHARS_MAX:
        message = f"the error message is too long; to read it, run: thaiyyal-node show {x.id}"
    code, step = [text and text[:handler_message_chars_max] for text in (error.code, error.node)]
    saga = x.saga
    inputs = {
        "execution_id": x.id,
        "workflow": x.workflow_id,
        "version": None if x.workflow_version is None else float(x.workflow_version),
        "business_key": x.business_key or None,
        "error": {"code": code, "message": message, "step": step},
        "compensation": "none" if saga is None else saga.compensation_status,
        "what": x.status or "paused",
        "reason": message,
        "schedule": x.starter and x.starter.name,
        "time": time_text(now if x.starter is None else x.starter.time),
    }
    return codec.encode(inputs)


class HandlerBlockers(WaitExplainer):
    """Lists the failure handlers that cannot start, and the failures that were given up in the last day."""

    async def start_blockers(self, state: State, now: float) -> list[StartBlocker]:
        code, advice = (
            "failure_handler",
            "to list the failures, run: thaiyyal-node workflows failure-handlers list",
        )
        found = {}
        async for (tenant, _), row in scan_in_chunks(PENDING_FAILURES.of(state).items()):
            if row.problem and (cause := (code, tenant, row.workflow)) not in found:
                text = f"the failure handler {row.handler} cannot start: {row.problem}"
                found[cause] = StartBlocker(cause, code, text, advice, tenant, row.workflow)
        for tenant, settings in HANDLER_SETTINGS.of(state).items():
            if settings.given_up and now - settings.given_up_at < _REPORTED_S:
                text = f"no failure handler was started for {settings.given_up} failed executions"
                found[code, tenant, ""] = StartBlocker((code, tenant), code, text, advice, tenant, "")
        return list(found.values())
