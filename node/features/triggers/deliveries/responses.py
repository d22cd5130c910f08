"""The responses to events and webhook deliveries."""

from __future__ import annotations

from typing import Annotated

from msgspec import Struct

from node.json_fields import Doc, Envelope, OmitIfNone, schema_name


@schema_name("Taken")
class AcceptedDelivery(Struct, frozen=True):
    """A webhook delivery that is durably accepted."""

    delivery: Annotated[str | None, Doc("Its id in the log of the schedule.")]
    execution_id: Annotated[str | None, Doc("null: it was skipped, as the log says.")]
    repeated: Annotated[bool, Doc("It was taken before, and starts nothing more.")]


class EventOutcome(Struct, frozen=True):
    """The effect of an event on one matching schedule."""

    name: str
    execution_id: str | None
    repeated: OmitIfNone[bool] = None
    reason: Annotated[OmitIfNone[str], Doc("Why it did not start.")] = None


class AcceptedEvent(Struct, frozen=True):
    """An event, with its effect on each schedule that the sender may see."""

    id: str
    source: str
    schedules: list[EventOutcome]


AcceptedEvents = Annotated[list[AcceptedEvent], Envelope("EventsTaken", "events")]
