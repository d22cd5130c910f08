"""The messages for region-local reads and for a replica's polls of the leader. Add new fields last, with defaults."""

from __future__ import annotations

from typing import Any, Final, TypeVar

import msgspec
from msgspec import Struct

from node.cluster.rpc.wire import WireError
from node.coordinator.engine import ExecutionEvent
from node.coordinator.leader.reads.eta import EtaRange
from node.coordinator.state.state import AttemptKey
from node.errors import Unavailable

T = TypeVar("T")

READ: Final = "engine.near_read"  # LocalReadRequest -> LocalReadResponse
EVENTS: Final = "engine.near_events"  # LocalReadRequest with an EventsCall -> stream of LocalEventsPage
STATUS: Final = "engine.near_standing"  # empty -> LocalReplicaStatus
LEADER_PROGRESS: Final = "engine.pace"  # to the leader: LeaderProgressRequest -> LeaderProgress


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


class LeaderProgressRequest(Struct, frozen=True, array_like=True):
    """A replica's poll of the leader. `expected` lists the executions whose ETAs it wants."""

    wants_running: bool = False
    expected: list[str] = []


class LeaderProgress(Struct, frozen=True, array_like=True):
    """The leader's applied index, and state that is not in the log. `running` is None if not requested or
    too large.
    """

    applied_index: int
    running: list[AttemptKey] | None = None
    ends: dict[str, EtaRange] = {}


def decoded(payload: bytes, kind: type[T]) -> T:
    """Decode a message. Raises `Unavailable` if it is malformed."""
    any_kind: Any = kind
    try:
        found: T = msgspec.msgpack.decode(payload, type=any_kind)
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
        raise Unavailable(f"another node has sent what is no {kind.__name__}: {error}") from None
    return found
