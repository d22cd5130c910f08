"""Messages become the request that starts their execution."""

from __future__ import annotations

from typing import Any, Final

from msgspec.structs import replace

from node.caller import Caller
from node.coordinator.engine import StartRequest
from node.coordinator.state.starter import Starter
from node.coordinator.state.tables import encode
from node.errors import RequestInvalid
from node.features.schedules.definition import Definition
from node.features.schedules.rows import NAME, Claim, Key
from node.features.schedules.starting import WORK_MAX, key_of, schedule_names
from node.values.marking import classes_in
from workflow import codec
from workflow.level2.scope import ExpressionError, Scope
from workflow.level2.templates import compile_template
from workflow.messages import Marks
from workflow.values import Value

HELD_AS: Final = "schedule_event"
"""The input that has the message in the execution of a refused one."""
_REASON_CHARS_MAX: Final = 500


class Starts:
    """Of one schedule. What is the same for all of its messages is worked out once."""

    def __init__(self, key: Key, definition: Definition, inputs: bytes | None) -> None:
        """`inputs`: those of the schedule, opened."""
        self._key = key
        self._definition = definition
        self._inputs = inputs
        self._template = compile_template(codec.decode(inputs)) if inputs else None
        self._is_batch = definition.listening is not None and definition.listening.batch > 0
        self.at(0.0)

    def at(self, now: float) -> None:
        """The next ones are started at this time."""
        (tenant, name), definition = self._key, self._definition
        body = definition.body
        late = now + definition.finish_within_s if definition.finish_within_s else 0.0
        self._names = schedule_names(name, definition, now, now)
        self._blank = StartRequest(
            execution_id="",
            workflow_id=body.workflow,
            version=body.version,
            slot_of=body.concurrency.key or "",
            priority=body.priority,
            tags=body.tags,
            tenant=tenant,
            by=Caller(f"schedule:{name}", tenant, "", "schedule"),
            starter=Starter(
                NAME, name, now, now, f"{NAME}/{name}", body.concurrency.max, definition.on_full, late
            ),
            is_literal=True,
        )

    def event_of(self, values: list[Value]) -> Value:
        """What `schedule.event` is."""
        return values if self._is_batch else values[0]

    def request(self, id: str, event: Value, claim: Claim) -> StartRequest:
        """Raises RequestInvalid, which may quote the event."""
        schedule, key = {**self._names, "event": event}, self._blank.slot_of
        inputs = self._filled(schedule)
        slot = key_of(key, inputs, schedule, self._key[0]) if key else None
        return replace(self._blank, execution_id=id, inputs=inputs, slot=slot, claim=encode(claim))

    def refusal(self, id: str, event: Value, claim: Claim, why: str, marks: Marks | None) -> StartRequest:
        """For a failed execution with the inputs as they came out, and the event, which has all classes that its
        workflow `marks`."""
        try:
            made = codec.decode(self._filled({**self._names, "event": event}))
            inputs = codec.encode({**made, HELD_AS: event})
        except (RequestInvalid, codec.CodecError):
            inputs = _alone(event)
        classes = classes_in(marks)
        return replace(
            self._blank,
            execution_id=id,
            inputs=inputs,
            claim=encode(claim),
            more_marks=Marks(inputs={HELD_AS: classes}) if classes else None,
            refused=why[:_REASON_CHARS_MAX],
        )

    def _filled(self, schedule: dict[str, Any]) -> bytes:
        """Without `inputs` they are the fields of the message."""
        try:
            if self._template is None:
                event = schedule["event"]
                return self._inputs or codec.encode(event if isinstance(event, dict) else {"event": event})
            scope = Scope({"schedule": schedule})
            scope.work_left = WORK_MAX
            return codec.encode(self._template.fill(scope))
        except (ExpressionError, codec.CodecError) as error:
            raise RequestInvalid(f"the inputs of the schedule cannot be filled in: {error}") from None


def without_inputs(refusal: StartRequest, event: Value) -> StartRequest:
    """Where what was made of the event cannot even be kept: it is too big, or no subject."""
    return replace(refusal, inputs=_alone(event))


def _alone(event: Value) -> bytes:
    try:
        return codec.encode({HELD_AS: event})
    except codec.CodecError:  # nested as deep as a value can be
        return codec.encode({})
