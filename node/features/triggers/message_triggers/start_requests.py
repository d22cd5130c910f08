"""Builds the requests that start executions for messages."""

from __future__ import annotations

import json
from typing import Any, Final

from msgspec.structs import replace

from node.authorization.caller import Caller
from node.coordinator.engine import StartRequest
from node.coordinator.state.executions.trigger_origin import TriggerOrigin
from node.coordinator.state.tables import encode
from node.errors import RequestInvalid
from node.features.triggers.definition import ScheduleDefinition
from node.features.triggers.input_mapping import (
    DeclaredInputs,
    MappedInputs,
    complete_inputs,
    is_explicit_mapping,
)
from node.features.triggers.rows import NAME, Key, RunClaim
from node.features.triggers.run_requests import (
    WORK_MAX,
    evaluate_concurrency_key,
    schedule_variables,
    start_options,
)
from node.language import codec
from node.language.messages import WorkflowClassification
from node.language.v2.expressions.scope import ExpressionError, ExpressionScope
from node.language.v2.expressions.templates import compile_template
from node.language.values import Value, to_json
from node.values.classified_inputs import classes_in, merge_classifications

REJECTED_EVENT_INPUT: Final = "schedule_event"
"""The name of the input that holds a rejected message in its failed execution."""
_REASON_CHARS_MAX: Final = 500


class MessageStartBuilder:
    """Builds the start requests of one schedule, and precomputes the parts that all messages share."""

    def __init__(
        self,
        key: Key,
        definition: ScheduleDefinition,
        inputs: bytes | None,
        declared: DeclaredInputs | None = None,
    ) -> None:
        """Create a builder. `inputs` are the schedule's decrypted inputs."""
        self.declared = declared
        self.fills_inputs = not is_explicit_mapping(inputs or b"")
        self._key = key
        self._definition = definition
        self._inputs = inputs
        self._template = compile_template(codec.decode(inputs)) if inputs else None
        self._is_batch = definition.subscription is not None and definition.subscription.batch > 0
        self.set_time(0.0)

    def set_time(self, now: float) -> None:
        """Set the start time of the following requests."""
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
        """Return the value of `schedule.event`: the list for a batch, and otherwise the single message."""
        return values if self._is_batch else values[0]

    def request(self, id: str, event: Value, claim: RunClaim) -> StartRequest:
        """Build the start request for an event. Raises `RequestInvalid`, whose message may quote the event."""
        schedule, key = {**self._variables, "event": event}, self._base_request.slot_of
        signal = self._definition.body.signal
        mapped = self._map_inputs(schedule) if signal is None or signal.start else MappedInputs(None)
        inputs = mapped.inputs
        slot = evaluate_concurrency_key(key, inputs, schedule, self._key[0]) if key else None
        return replace(
            self._base_request,
            execution_id=id,
            inputs=inputs,
            extra_classification=mapped.classification,
            slot=slot,
            claim=encode(claim),
            options=start_options(self._definition, schedule),
        )

    def rejection_request(
        self, id: str, event: Value, claim: RunClaim, why: str, classification: WorkflowClassification | None
    ) -> StartRequest:
        """Build the request that records a rejected event as a failed execution.

        The execution holds the rendered inputs and the event. The event gets all data classes of the workflow.
        """
        try:
            mapped = self._map_inputs({**self._variables, "event": event})
            rendered = codec.decode(mapped.inputs) if mapped.inputs else {}
            inputs = codec.encode({**rendered, REJECTED_EVENT_INPUT: event})
        except RequestInvalid, codec.CodecError:
            mapped, inputs = MappedInputs(None), _event_only_inputs(event)
        classes = classes_in(classification)
        of_event = WorkflowClassification(inputs={REJECTED_EVENT_INPUT: classes}) if classes else None
        return replace(
            self._base_request,
            execution_id=id,
            inputs=inputs,
            claim=encode(claim),
            extra_classification=merge_classifications(of_event, mapped.classification),
            refused=why[:_REASON_CHARS_MAX],
        )

    def _map_inputs(self, schedule: dict[str, Any]) -> MappedInputs:
        """Render the inputs. If the schedule defines none, the fields of the message are the inputs."""
        event = schedule["event"]
        try:
            if self._template is not None:
                scope = ExpressionScope({"schedule": schedule})
                scope.work_left = WORK_MAX
                given = self._template.fill(scope)
            elif self._inputs:
                given = codec.decode(self._inputs)
            else:
                given = event if isinstance(event, dict) else {"event": event}
            if self.declared is None or not self.fills_inputs:
                return MappedInputs(codec.encode(given))
            return complete_inputs(self._definition, self._inputs or b"", given, event, self.declared)
        except (ExpressionError, codec.CodecError) as error:
            raise RequestInvalid(f"the inputs of the schedule cannot be evaluated: {error}") from None


def without_inputs(refusal: StartRequest, event: Value) -> StartRequest:
    """Reduce a rejection request to the event, for inputs that are too large or have no valid data subject."""
    return replace(refusal, inputs=_event_only_inputs(event))


def _event_only_inputs(event: Value) -> bytes:
    try:
        return codec.encode({REJECTED_EVENT_INPUT: event})
    except (
        codec.CodecError
    ):  # The event is already at the maximum nesting depth, so it is stored as JSON text.
        return codec.encode({REJECTED_EVENT_INPUT: json.dumps(to_json(event), ensure_ascii=False)})
