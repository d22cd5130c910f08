"""Starts a schedule's own failure handler (`tell`)."""

from __future__ import annotations

import hashlib
from typing import Final

from node.authorization.tenants import key_of
from node.cluster.classified_data import classified_data
from node.coordinator.run.lifecycle.activation import accept
from node.coordinator.run.lifecycle.admission import begin
from node.coordinator.run.lifecycle.business_keys import uncombined_inputs
from node.coordinator.run.lifecycle.termination import end_execution
from node.coordinator.run.lifecycle.version_routing import record_routing
from node.coordinator.run.transition import Transition
from node.coordinator.state.old_levels import level_19
from node.coordinator.state.resources.workflows import draw_of, resolve
from node.features.triggers.rows import Key
from node.features.triggers.runs.schedule_index import schedules_of
from node.features.triggers.time_format import time_text
from node.language import codec
from node.language.messages import StepError
from node.values.policy_keys import ROUTING_KEY_PREFIX, compute_keys_or_shared
from thaiyyal.api.workflows.names import split_name

FAILURE_HANDLER_INPUTS: Final = ("schedule", "time", "what", "reason", "execution_id")


CLASSIFIED_HANDLER_ERROR: Final = (
    "a workflow with `class` or `subject` cannot be told: tell one that starts it as a sub-workflow"
)


def start_failure_handler(
    t: Transition, key: Key, time: float, what: str, reason: str, execution_id: str
) -> None:
    """Start the schedule's failure handler (`tell`) for a run that failed, is late or was missed.

    The handler's execution is not a run of the schedule, so its own failure starts no handler.
    """
    state, (tenant, name) = t.state, key
    schedule = schedules_of(state).get(key)
    if schedule is None or not schedule.tell:
        return
    workflow_id, pin = split_name(schedule.tell)
    workflow = state.workflows.get(key_of(tenant, workflow_id))
    if workflow is None:
        return
    digest = hashlib.sha256(f"{tenant}/{name}/{time}/{what}/{execution_id}/{state.accepted}".encode())
    id = f"00{int(t.now * 1000) & 0xFFFFFFFFFFFF:012x}{digest.hexdigest()[:12]}"
    values = name, time_text(time), what, reason, execution_id or None
    inputs, routing_key = codec.encode(dict(zip(FAILURE_HANDLER_INPUTS, values, strict=True))), id
    if (release := workflow.release_of(pin)) is not None and release.terms.by_key:
        [routing_key] = compute_keys_or_shared(
            [ROUTING_KEY_PREFIX + release.terms.by_key], inputs, tenant, ""
        )
    draw = draw_of(routing_key)
    chosen = resolve(workflow, workflow_id, pin, draw)
    if isinstance(chosen, str):
        return
    definition = state.definitions[chosen.version.plan]
    x = accept(
        t,
        id,
        definition,
        workflow_id=workflow_id,
        version=chosen.version.version,
        context=uncombined_inputs(definition.program, inputs),
        priority=5,
        tags={},
        tenant=tenant,
        timeout_s=definition.plan.max_execution_time_s or 0.0,
    )
    x.skips_failure_handler = not level_19.applies(state)
    record_routing(t, x, chosen.label, draw)
    begin(t, x, definition.program)
    if (
        not x.status
        and classified_data(state).classification_of(state, tenant, workflow_id, definition.plan) is not None
    ):
        # An encryption key cannot be created inside `apply`.
        error = StepError("workflow_invalid", CLASSIFIED_HANDLER_ERROR, None, retryable=False)
        end_execution(t, x, definition.program, "failed", error)
