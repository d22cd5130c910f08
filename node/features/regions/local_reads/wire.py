"""The messages for region-local reads. Add new fields last, with defaults."""

from __future__ import annotations

from typing import Final

from msgspec import Struct

from node.cluster.rpc.wire import WireError
from node.coordinator.engine import ExecutionEvent

READ: Final = "engine.near_read"  # LocalReadRequest -> LocalReadResponse
EVENTS: Final = "engine.near_events"  # LocalReadRequest with an EventsCall -> stream of LocalEventsPage
STATUS: Final = "engine.near_standing"  # empty -> LocalReplicaStatus


class LocalReadRequest(Struct, frozen=True, array_like=True):
    """A leader read, sent to a replica that must have applied index `floor`. `is_cut_off` describes the sender."""

    method: str
    payload: bytes
    floor: int
    is_cut_off: bool


class LocalReadResponse(Struct, frozen=True, array_like=True):
    """A replica's response. If it has neither `answer` nor `error`, the replica is not usable now."""

    applied_index: int = 0
    age_s: float = 0.0
    answer: bytes | None = None
    error: WireError | None = None


class LocalEventsPage(Struct, frozen=True, array_like=True):
    """One page of an event stream. An empty page ends the stream."""

    applied_index: int
    events: list[ExecutionEvent]


class NodeLocation(Struct, frozen=True, array_like=True):
    """The region and role of a node. `api_address` is host:port, or ""."""

    region: str
    api_address: str
    may_vote: bool
    is_witness: bool


class LocalReplicaStatus(Struct, frozen=True, array_like=True):
    """A replica's applied index, or None if it serves no reads, and the eligible voters by id."""

    applied_index: int | None
    places: dict[str, NodeLocation]
    has_current_access_data: bool = True  # False: it serves only the user that runs the node
