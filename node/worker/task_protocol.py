"""The task protocol between the leader and workers, and the port through which a node speaks it.

    leader ──► worker   Lead, Welcome, Refusal, Tasks, CancelAttempts, OutcomesTaken, HeartbeatTaken, GiveBack, GiveUp
    worker ──► leader   Report, Outcomes, Heartbeat, TaskHeartbeats

Every message carries the leader's term. A worker follows the highest term that it has seen, and refuses messages with
any other term. A `Report` starts a new epoch of the worker's session. Tasks from an earlier epoch that are still in
transit are refused, so a report is a complete list of the worker's tasks.

Messages are msgpack arrays with integer tags. New fields go at the end and have defaults. A frame that does not decode,
because the sender runs another version, is counted and dropped without a reply. `may_send` authorizes each message by
its class name.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Sequence
from typing import Final, Protocol

import msgspec
from msgspec import Struct

from node.identity.node_roles import NodeRole, may_send
from node.schema.feature_levels import LEVEL_0_1
from node.schema.resource_offer import ResourceOffer
from node.worker.capabilities import WorkerCapabilities
from node.worker.messages import TaskFrame, TaskHeartbeat, TaskKey, TaskOutcome

log = logging.getLogger(__name__)

FRAME_BYTES_MAX: Final = 16 * 1024 * 1024
"""The size at which a frame of tasks or outcomes is split. This limits how long a heartbeat is delayed."""
SINGLE_BYTES_MAX: Final = 31 * 1024 * 1024
"""The maximum size of one task or outcome: the transport's limit of 32 MiB, less a margin for overhead."""


class WorkerInfo(Struct, frozen=True, array_like=True, kw_only=True):
    """A node's description of itself, which becomes its member record."""

    address: str  # host:port of the cluster port
    api_address: str
    role: str  # voter | worker
    version: str
    slots: int
    queues: list[str] | None = None  # None: every queue
    labels: dict[str, str] = {}
    level: int = LEVEL_0_1  # the highest feature level that it supports
    means: WorkerCapabilities | None = None  # not stored in the record
    offer: ResourceOffer | None = None  # None: it takes no step with `resources`


class Lead(Struct, frozen=True, array_like=True, tag=1):
    """Announces the leader of a term, and requests a `Report`.

    It is sent after an election, on each new peer connection, and to unknown workers.
    """

    term: int
    leader_id: str
    time: float  # cluster time
    level: int = LEVEL_0_1  # feature level of the cluster


class Welcome(Struct, frozen=True, array_like=True, tag=2):
    """Confirms that the session is committed and earlier sessions are settled. Tasks may follow."""

    term: int
    epoch: int


class Refusal(Struct, frozen=True, array_like=True, tag=3):
    """Tells a worker that it will get no tasks, and why."""

    term: int
    reason: str


class Tasks(Struct, frozen=True, array_like=True, tag=4):
    """Assigns tasks to a worker. Each of them ends with an outcome."""

    term: int
    epoch: int
    tasks: list[TaskFrame]
    vault: int = 0  # The log index that a node must have applied to know the keys and secrets of these tasks.


class CancelAttempts(Struct, frozen=True, array_like=True, tag=5):
    """Tells a worker to stop attempts. Their outcomes are still sent, and unknown attempts are ignored."""

    term: int
    attempts: list[TaskKey]
    gently: bool = False  # Another worker runs them too, so no other task may be harmed.


class OutcomesTaken(Struct, frozen=True, array_like=True, tag=6):
    """Acknowledges outcome batches that the replicated state has applied, so the worker can drop them."""

    term: int
    numbers: list[int]


class HeartbeatTaken(Struct, frozen=True, array_like=True, tag=7):
    """Acknowledges a heartbeat. After it arrived, a majority of the voters confirmed the sender as leader."""

    term: int
    epoch: int
    echo: float  # Heartbeat.sent_at
    time: float  # cluster time
    level: int = LEVEL_0_1  # feature level of the cluster
    vault: int = 0  # as in `Tasks`, for attempts that are already running
    rests: bool = False  # The cluster is idle, so a worker without tasks may use `rest_heartbeat_s`.


class GiveBack(Struct, frozen=True, array_like=True, tag=8):
    """Tells a worker to return the attempts that have not started, and to let the others finish.

    The leader sends it when the worker leaves, and for the writes of an ending execution.
    """

    term: int
    attempts: list[TaskKey]
    cancelled: bool = False  # Running steps see `ctx.cancelled`.


class GiveUp(Struct, frozen=True, array_like=True, tag=9):
    """Tells a leaving worker to stop reassigned attempts without harming others."""

    term: int
    attempts: list[TaskKey]


class HeartbeatTakenFar(HeartbeatTaken, frozen=True, array_like=True, tag=10):
    """Acknowledges a heartbeat in a multi-region cluster."""

    # The lease extension, which every leader waits out (node/features/regions/scheduling/leases.py).
    longer_s: float = 0.0


class Misplaced(Refusal, frozen=True, array_like=True, tag=11):
    """Tells a node to exit because its declared location differs from the cluster's record."""


class Report(Struct, frozen=True, array_like=True, tag=20):
    """Lists all attempts of a worker. `accepted` means that a leader has welcomed this session before."""

    term: int
    session: str  # new for each start of the process
    epoch: int
    accepted: bool
    capacity: int
    info: WorkerInfo
    running: list[TaskKey]
    ended: list[TaskKey]  # unacknowledged outcomes, which are sent next
    left_s: float | None = None  # while draining: the time left for running tasks


class Outcomes(Struct, frozen=True, array_like=True, tag=21):
    """A batch of ended attempts. It is resent to the current leader until it is acknowledged."""

    term: int
    number: int
    outcomes: list[TaskOutcome]


class Occupancy(Struct, frozen=True, array_like=True):
    """Describes a worker's tasks that wait, so that the leader sends only as many as the worker can start."""

    extra: int = (
        0  # tasks beyond its prefetch window: the running ones that need no slot, and maybe more like them
    )
    queued: list[TaskKey] = []  # tasks that wait for a slot, and that another worker may take
    preparing: list[TaskKey] = []  # other unstarted tasks, such as those whose code is being loaded
    extra_sync: int = 0  # the part of `extra` that is due to synchronous steps


class Heartbeat(Struct, frozen=True, array_like=True, tag=22):
    """A worker's heartbeat. `sent_at` is on the worker's own clock, and means nothing to other nodes."""

    term: int
    epoch: int
    sent_at: float
    capacity: int
    running: int
    slots: int = 0  # current number of runners; if 0, the report's value applies
    busy: float | None = None  # average number of busy runners
    left_s: float | None = None  # as in `Report`
    occupancy: Occupancy | None = None  # None if no task waits; requires feature level 21


class TaskHeartbeats(Struct, frozen=True, array_like=True, tag=23):
    """A batch of heartbeats from running attempts."""

    term: int
    heartbeats: list[TaskHeartbeat]


FromLeader = (
    Lead
    | Welcome
    | Refusal
    | Tasks
    | CancelAttempts
    | OutcomesTaken
    | HeartbeatTaken
    | GiveBack
    | GiveUp
    | HeartbeatTakenFar
    | Misplaced
)
FromWorker = Report | Outcomes | Heartbeat | TaskHeartbeats
TaskMessage = FromLeader | FromWorker

encode: Final = msgspec.msgpack.Encoder().encode
_decoder: Final[msgspec.msgpack.Decoder[TaskMessage]] = msgspec.msgpack.Decoder(TaskMessage)


def decode(frame: bytes) -> TaskMessage:
    """Decode a message. Raises `msgspec.DecodeError` if the frame is invalid."""
    return _decoder.decode(frame)


OnFrames = Callable[[str, list[bytes]], None]


class TaskTransport(Protocol):
    """The peer connections that carry task messages: the mesh, or a simulated network."""

    def send(self, peer: str, frame: bytes) -> bool:
        """Queue a frame. Return False, having sent nothing, if the peer is disconnected or the queue is full.

        The frames of one connection arrive in order, at most once each, and without gaps.
        """

    def handle(
        self,
        *,
        on_frames: OnFrames,
        on_up: Callable[[str], None],
        on_down: Callable[[str, str], None],
    ) -> None:
        """Register the callbacks. A connection delivers no frames after `on_down`."""

    def peers_up(self) -> Sequence[str]:
        """Return the connected peers."""

    def role_of(self, peer: str) -> NodeRole | None:
        """Return the highest role that the peer's certificate allows, or None without TLS."""


class TaskMessageListener(Protocol):
    """One side of the task protocol: a worker's agent, or the leader."""

    def on_message(self, peer: str, message: TaskMessage) -> None:
        """Handle a message from this node or from a peer."""

    def on_up(self, peer: str) -> None:
        """Handle a new peer connection."""

    def on_down(self, peer: str, reason: str) -> None:
        """Handle the loss of a peer connection."""


class TaskPort:
    """Sends and receives the task messages of one node.

    Messages to the node itself skip the network and are not encoded. They arrive in order, in the next loop iteration.
    """

    def __init__(self, node_id: str, links: TaskTransport) -> None:
        self.node_id = node_id
        self._transport = links
        self._agent: TaskMessageListener | None = None
        self._leader: TaskMessageListener | None = None
        self._to_self: list[TaskMessage] = []
        self.garbage_total = self.forbidden_total = 0
        links.handle(on_frames=self._on_frames, on_up=self._on_up, on_down=self._on_down)

    def serve_agent(self, agent: TaskMessageListener) -> None:
        """Set the listener for messages from leaders."""
        self._agent = agent

    def serve_leader(self, leader: TaskMessageListener) -> None:
        """Set the listener for messages from workers, on a node that can become leader."""
        self._leader = leader

    def peers_up(self) -> Sequence[str]:
        """Return the connected peers, excluding this node."""
        return self._transport.peers_up()

    def send(self, peer: str, message: TaskMessage) -> bool:
        """Send a message to a peer or to this node. The result is as for `TaskTransport.send`."""
        if peer != self.node_id:
            return self._transport.send(peer, encode(message))
        if not self._to_self:
            asyncio.get_running_loop().call_soon(self._deliver_to_self)
        self._to_self.append(message)
        return True

    def send_encoded(self, peer: str, frame: bytes) -> bool:
        """Send an already encoded message. `peer` must be another node."""
        return self._transport.send(peer, frame)

    def _deliver_to_self(self) -> None:
        messages, self._to_self = self._to_self, []
        for message in messages:
            self._deliver(self.node_id, message)

    def _on_frames(self, peer: str, frames: list[bytes]) -> None:
        for frame in frames:
            try:
                message = _decoder.decode(frame)
            except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
                self.garbage_total += 1
                log.warning(
                    "received an invalid message on a task connection",
                    extra={"event": "tasks.garbage", "peer": peer, "error": str(error)[:200]},
                )
                continue
            role = self._transport.role_of(peer)
            if not may_send(role, f"task.{type(message).__name__}"):
                self.forbidden_total += 1
                log.warning(
                    "received a message on a task connection that its sender may not send",
                    extra={
                        "event": "tasks.forbidden",
                        "peer": peer,
                        "role": role,
                        "kind": type(message).__name__,
                    },
                )
                continue
            self._deliver(peer, message)

    def _deliver(self, peer: str, message: TaskMessage) -> None:
        listener = self._leader if isinstance(message, FromWorker) else self._agent
        if listener is not None:
            listener.on_message(peer, message)

    def _on_up(self, peer: str) -> None:
        for listener in (self._agent, self._leader):
            if listener is not None:
                listener.on_up(peer)

    def _on_down(self, peer: str, reason: str) -> None:
        for listener in (self._agent, self._leader):
            if listener is not None:
                listener.on_down(peer, reason)
