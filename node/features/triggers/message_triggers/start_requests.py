"""Messages become the request that starts their execution."""

from __future__ import annotations

from typing import Any, Final

from msgspec.structs import replace

from node.caller import Caller
from node.coordinator.engine import StartRequest
from node.coordinator.state.executions.trigger_origin import TriggerOrigin
from node.coordinator.state.tables import encode
from node.errors import RequestInvalid
from node.features.triggers.definition import ScheduleDefinition
from node.features.triggers.rows import NAME, Key, RunClaim
from node.features.triggers.run_requests import WORK_MAX, evaluate_concurrency_key, schedule_variables
from node.language import codec
from node.language.messages import WorkflowClassification
from node.language.v2.expressions.scope import ExpressionError, ExpressionScope
from node.language.v2.expressions.templates import compile_template
from node.language.values import Value
from node.values.classified_inputs import classes_in

REJECTED_EVENT_INPUT: Final = "schedule_event"
"""The input that has the message in the execution of a refused one."""
_REASON_CHARS_MAX: Final = 500


class MessageStartBuilder:
    """Of one schedule. What is the same for all of its messages is worked out once."""

    def __init__(self, key: Key, definition: ScheduleDefinition, inputs: bytes | None) -> None:
        """`inputs`: those of the schedule, opened."""
        self._key = key
        self._definition = definition
        self._inputs = inputs
        self._template = compile_template(codec.decode(inputs)) if inputs else None
        self._is_batch = definition.subscription is not None and definition.subscription.batch > 0
        self.set_time(0.0)

    def set_time(self, now: float) -> None:
        """The next ones are started at this time."""
        (tenant, name), definition = self._key, self._definition
        body = definition.body
        deadline = now + definition.finish_within_s if definition.finish_within_s else 0.0
        self._variables = schedule_variables(name, definition, now, now)
        self._base_request = StartRequest(
            execution_id="",
            workflow_id=body.workflow,
            version=body.version,
            slot_of=body.concurrency.key or "",
            priority=body.priority,
            tags=body.tags,
            tenant=tenant,
            by=Caller(f"schedule:{name}", tenant, "", "schedule"),
            starter=TriggerOrigin(
                NAME, name, now, now, f"{NAME}/{name}", body.concurrency.max, definition.on_full, deadline
            ),
            is_literal=True,
        )

    def event_of(self, values: list[Value]) -> Value:
        """What `schedule.event` is."""
        return values if self._is_batch else values[0]

    def request(self, id: str, event: Value, claim: RunClaim) -> StartRequest:
        """Raises RequestInvalid, which may quote the event."""
        schedule, key = {**self._variables, "event": event}, self._base_request.slot_of
        inputs = self._render_inputs(schedule)
        slot = evaluate_concurrency_key(key, inputs, schedule, self._key[0]) if key else None
        return replace(self._base_request, execution_id=id, inputs=inputs, slot=slot, claim=encode(claim))

    def rejection_request(
        self, id: str, event: Value, claim: RunClaim, why: str, classification: WorkflowClassification | None
    ) -> StartRequest:
        """For a failed execution with the inputs as they came out, and the event, which has all classes that its
        workflow `marks`."""
        try:
            rendered = codec.decode(self._render_inputs({**self._variables, "event": event}))
            inputs = codec.encode({**rendered, REJECTED_EVENT_INPUT: event})
        except (RequestInvalid, codec.CodecError):
            inputs = _event_only_inputs(event)
        classes = classes_in(classification)
        return replace(
            self._base_request,
            execution_id=id,
            inputs=inputs,
            claim=encode(claim),
            extra_classification=WorkflowClassification(inputs={REJECTED_EVENT_INPUT: classes})
            if classes
            else None,
            refused=why[:_REASON_CHARS_MAX],
        )

    def _render_inputs(self, schedule: dict[str, Any]) -> bytes:
        """Without `inputs` they are the fields of the message."""
        try:
            if self._template is None:
                event = schedule["event"]
                return self._inputs or codec.encode(event if isinstance(event, dict) else {"event": event})
            scope = ExpressionScope({"schedule": schedule})
            scope.work_left = WORK_MAX
            return codec.encode(self._template.fill(scope))
        except (ExpressionError, codec.CodecError) as error:
            raise RequestInvalid(f"the inputs of the schedule cannot be filled in: {error}") from None


def without_inputs(refusal: StartRequest, event: Value) -> StartRequest:
    """Where what was made of the event cannot even be kept: it is too big, or no subject."""
    return replace(refusal, inputs=_event_only_inputs(event))


def _event_only_inputs(event: Value) -> bytes:
    try:
        return codec.encode({REJECTED_EVENT_INPUT: event})
    except codec.CodecError:  # nested as deep as a value can be
        return codec.encode({})
