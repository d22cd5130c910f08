"""What nodes ask of a replica of their region, and replicas of the leader. New fields go to the end, with defaults."""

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

READ: Final = "engine.near_read"  # NearCall -> NearAnswer
EVENTS: Final = "engine.near_events"  # NearCall with an EventsCall -> a stream of NearEvents
STATUS: Final = "engine.near_standing"  # nothing -> Standing
LEADER_PROGRESS: Final = "engine.pace"  # of the leader: PaceCall -> Pace


class LocalReadRequest(Struct, frozen=True, array_like=True):
    """What the leader would be asked, of a replica that has applied `floor`. `is_cut_off`: the asker is."""

    method: str
    payload: bytes
    floor: int
    is_cut_off: bool


class LocalReadResponse(Struct, frozen=True, array_like=True):
    """With neither `answer` nor `error` the replica is not to be used now."""

    applied_index: int = 0
    age_s: float = 0.0
    answer: bytes | None = None
    error: WireError | None = None


class LocalEventsPage(Struct, frozen=True, array_like=True):
    """No events: none will come any more."""

    applied_index: int
    events: list[ExecutionEvent]


class NodeLocation(Struct, frozen=True, array_like=True):
    """Where a node stands. `api_address`: host:port, or ""."""

    region: str
    api_address: str
    may_vote: bool
    is_witness: bool


class LocalReplicaStatus(Struct, frozen=True, array_like=True):
    """How far a replica is, None: it answers nothing; and the nodes that may vote, by their ids."""

    applied_index: int | None
    places: dict[str, NodeLocation]
    has_current_access_data: bool = True  # False: it serves only the user that runs the node


class LeaderProgressRequest(Struct, frozen=True, array_like=True):
    """`expected`: executions whose expected ends are wanted."""

    wants_running: bool = False
    expected: list[str] = []


class LeaderProgress(Struct, frozen=True, array_like=True):
    """How far the leader is, and what it knows beside the log. `running` None: not asked for, or too many."""

    applied_index: int
    running: list[AttemptKey] | None = None
    ends: dict[str, EtaRange] = {}


def decoded(payload: bytes, kind: type[T]) -> T:
    """Raises Unavailable."""
    any_kind: Any = kind
    try:
        found: T = msgspec.msgpack.decode(payload, type=any_kind)
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
        raise Unavailable(f"another node has sent what is no {kind.__name__}: {error}") from None
    return found
