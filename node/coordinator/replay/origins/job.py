"""The job behind `POST /v1/executions/{id}/origin`."""

from __future__ import annotations

from node.coordinator.replay.jobs import Job
from node.coordinator.replay.origins.lines import Origin


class FindOrigin(Job[Origin], frozen=True):
    """Where the value came from that `expression` has at an event."""

    expression: str
    at: int | None = None  # None: the last event that can be shown
    path: tuple[int, ...] | None = None  # None: the event's own round
    step: str | None = None  # whose `input` it sees
