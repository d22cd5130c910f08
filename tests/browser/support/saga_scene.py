"""Data for the saga pages: a trip whose bookings are cancelled if a later step fails."""

from __future__ import annotations

from typing import Any

from tests.support.rigs.saga_rig import step, workflow
from tests.support.servers.ledger import Behaviour, Ledger
from thaiyyal.client import SyncClient


def trip(sink: Ledger) -> dict[str, Any]:
    def write(id: str, **policy: str) -> dict[str, Any]:
        return step(id, "http", policy, method="POST", url=sink.url(id))

    steps = [
        *(write("book_flight", undo="cancel_flight"), write("cancel_flight")),
        *(write("book_hotel", undo="cancel_hotel"), write("cancel_hotel")),
        *(write("charge", undo="refund"), write("refund")),
        *(write("issue_tickets"), write("notify")),
    ]
    return workflow(steps, "book_flight book_hotel charge issue_tickets", **{"finally": "notify"})


def book_trip(client: SyncClient, sink: Ledger, **statuses: int) -> str:
    """Start a trip, and return the execution's ID. `statuses` gives the HTTP status of each step that fails."""
    sink.behave = lambda attempt: Behaviour(status=statuses.get(attempt.name, 200))
    client.register_workflow(trip(sink), workflow_id="trip")
    return client.start(workflow_id="trip", inputs={"traveller": "Ann"}).id
