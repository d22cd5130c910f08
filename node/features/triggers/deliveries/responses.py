"""The responses to events and webhook deliveries."""

from __future__ import annotations

from typing import Annotated

from msgspec import Struct

from node.schema.json_fields import Doc, Envelope, OmitIfNone, schema_name


@schema_name("Taken")
class AcceptedDelivery(Struct, frozen=True):
    """A webhook delivery that is durably accepted."""

    delivery: Annotated[str | None, Doc("The delivery's id in the schedule's log.")]
    execution_id: Annotated[
        str | None,
        Doc(
            "The execution that was started, joined or signalled. Null if the run was skipped; the "
            "schedule's log gives the reason."
        ),
    ]
    repeated: Annotated[
        bool, Doc("Whether this is a duplicate of an earlier delivery. A duplicate starts no new execution.")
    ]


class EventOutcome(Struct, frozen=True):
    """The effect of an event on one matching schedule."""

    name: str
    execution_id: str | None
    repeated: OmitIfNone[bool] = None
    reason: Annotated[OmitIfNone[str], Doc("Why no execution was started.")] = None


class AcceptedEvent(Struct, frozen=True):
    """An event, with its effect on each schedule that the sender may see."""

    id: str
    source: str
    schedules: list[EventOutcome]


AcceptedEvents = Annotated[list[AcceptedEvent], Envelope("EventsTaken", "events")]
