"""What leader and workers say to each other on task links, and the port through which one node says it.

    leader ──► worker   Lead, Welcome, Refusal, Tasks, CancelAttempts, OutcomesTaken, HeartbeatTaken, GiveBack, GiveUp
    worker ──► leader   Report, Outcomes, Heartbeat, TaskHeartbeats

Every message carries the term of the leader that it is from or for: a worker follows the highest term that it has heard
of, what bears another one is refused. A `Report` begins an epoch of the worker's session: tasks of an earlier epoch
that are still on their way are refused, so a report is the whole truth about what the worker has.

Arrays with integer tags in msgpack; new fields go to the end and have defaults. A frame that does not decode is counted
and dropped: the sender speaks another version, and hears about it by what does not happen.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Sequence
from typing import Final, Protocol

import msgspec
from msgspec import Struct

from node.identity.node_roles import NodeRole, may_send
from node.resource_offer import ResourceOffer
from node.worker.capabilities import WorkerCapabilities
from node.worker.messages import TaskFrame, TaskHeartbeat, TaskKey, TaskOutcome

log = logging.getLogger(__name__)

FRAME_BYTES_MAX: Final = 16 * 1024 * 1024
"""Of one frame with several tasks or outcomes: bigger ones are split. A heartbeat waits for no more than this."""
SINGLE_BYTES_MAX: Final = 31 * 1024 * 1024
"""Of one task or outcome alone in its frame: what a task link carries (32 MiB), with room for the rest of it."""


class WorkerInfo(Struct, frozen=True, array_like=True, kw_only=True):
    """What a node says of itself; becomes its member record."""

    address: str  # host:port of the cluster port
    api_address: str
    role: str  # voter | worker
    version: str
    slots: int
    queues: list[str] | None = None  # None: every queue
    labels: dict[str, str] = {}
    level: int = 1  # the highest feature level that it speaks
    means: WorkerCapabilities | None = None  # no part of its record; earlier releases tell none
    offer: ResourceOffer | None = None  # None: it takes no step with `resources`


class Lead(Struct, frozen=True, array_like=True, tag=1):
    """I lead in this term: report what you have. Sent on taking office, on each new link, and to who is not known."""

    term: int
    leader_id: str
    time: float  # cluster time
    level: int = 1  # feature level of the cluster


class Welcome(Struct, frozen=True, array_like=True, tag=2):
    """It is committed that this session is up, and whatever earlier sessions had is settled: tasks may follow."""

    term: int
    epoch: int


class Refusal(Struct, frozen=True, array_like=True, tag=3):
    """This node gets no tasks."""

    term: int
    reason: str


class Tasks(Struct, frozen=True, array_like=True, tag=4):
    """Run these; each ends in an outcome."""

    term: int
    epoch: int
    tasks: list[TaskFrame]
    vault: int = 0  # who has applied the log up to this entry knows the keys and secrets that these need


class CancelAttempts(Struct, frozen=True, array_like=True, tag=5):
    """Stop these; their outcomes still come. Unknown ones: nothing."""

    term: int
    attempts: list[TaskKey]
    gently: bool = False  # another worker has them too: nothing else may suffer for it


class OutcomesTaken(Struct, frozen=True, array_like=True, tag=6):
    """What these batches say has taken effect in the replicated state: forget them."""

    term: int
    numbers: list[int]


class HeartbeatTaken(Struct, frozen=True, array_like=True, tag=7):
    """After a heartbeat arrived, a majority of the voters confirmed that the sender of this leads."""

    term: int
    epoch: int
    echo: float  # Heartbeat.sent_at
    time: float  # cluster time
    level: int = 1  # feature level of the cluster
    vault: int = 0  # as of Tasks: for attempts that run already
    rests: bool = False  # nothing goes on in the cluster: a worker without tasks may take `rest_heartbeat_s`


class GiveBack(Struct, frozen=True, array_like=True, tag=8):
    """Tells a worker to return the attempts that have not started, and to let the others finish.

    The leader sends it when the worker leaves (from feature level 14), and for the writes of an ending execution.
    """

    term: int
    attempts: list[TaskKey]
    cancelled: bool = False  # Running steps see `ctx.cancelled`. Release 0.22.0 ignores this field.


class GiveUp(Struct, frozen=True, array_like=True, tag=9):
    """You leave, and these are not yours any more: stop them, at no cost to others. From feature level 14 on."""

    term: int
    attempts: list[TaskKey]


class HeartbeatTakenFar(HeartbeatTaken, frozen=True, array_like=True, tag=10):
    """The same in a cluster that stands in several regions. From feature level 19 on."""

    longer_s: float = 0.0  # than a lease is otherwise; every leader waits for that (leader/leases.py)


class Misplaced(Refusal, frozen=True, array_like=True, tag=11):
    """The cluster does not have this node where it says to stand: it ends. From feature level 19 on."""


class Report(Struct, frozen=True, array_like=True, tag=20):
    """Everything that a worker has. `accepted`: a leader has welcomed this session before."""

    term: int
    session: str  # made anew with each start of the process
    epoch: int
    accepted: bool
    capacity: int
    info: WorkerInfo
    running: list[TaskKey]
    ended: list[TaskKey]  # outcomes that no leader has taken; they follow
    left_s: float | None = None  # it is stopping, and what runs has so long


class Outcomes(Struct, frozen=True, array_like=True, tag=21):
    """Attempts that ended. Kept and sent again, to whoever leads then, until it is taken."""

    term: int
    number: int
    outcomes: list[TaskOutcome]


class Heartbeat(Struct, frozen=True, array_like=True, tag=22):
    """The worker lives. `sent_at` is of its own clock and means nothing to others."""

    term: int
    epoch: int
    sent_at: float
    capacity: int
    running: int
    slots: int = 0  # runners, as they are now; 0: not told, those of the report count
    busy: float | None = None  # how many of them, in the mean (node/worker/load.py)
    left_s: float | None = None  # as of Report


class TaskHeartbeats(Struct, frozen=True, array_like=True, tag=23):
    """Signs of life of attempts."""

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
    """Raises msgspec.DecodeError for what `encode` did not make."""
    return _decoder.decode(frame)


OnFrames = Callable[[str, list[bytes]], None]


class TaskTransport(Protocol):
    """A network of task links: the mesh, or a simulated one."""

    def send(self, peer: str, frame: bytes) -> bool:
        """Queue a frame; False: there is no link, or no room, and it certainly is not sent. Frames of one link arrive
        in order, each at most once, and none is missing before one that arrives."""
        ...

    def handle(
        self,
        *,
        on_frames: OnFrames,
        on_up: Callable[[str], None],
        on_down: Callable[[str, str], None],
    ) -> None:
        """Whom to tell. No frame of a link comes after it was said to be down."""
        ...

    def peers_up(self) -> Sequence[str]:
        """Who is linked now."""
        ...

    def role_of(self, peer: str) -> NodeRole | None:
        """What a linked node may be at most, as its certificate says; None without TLS."""
        ...


class TaskMessageListener(Protocol):
    """One side of the conversation: a worker's agent, or the leader's."""

    def on_message(self, peer: str, message: TaskMessage) -> None:
        """From this node or, by its link, from another one."""
        ...

    def on_up(self, peer: str) -> None:
        """A link is there."""
        ...

    def on_down(self, peer: str, reason: str) -> None:
        """It is not any more."""
        ...


class TaskPort:
    """One node's way into the network. What it says to itself takes no link and is not encoded: it arrives in the next
    turn of the loop, in order."""

    def __init__(self, node_id: str, links: TaskTransport) -> None:
        self.node_id = node_id
        self._transport = links
        self._agent: TaskMessageListener | None = None
        self._leader: TaskMessageListener | None = None
        self._to_self: list[TaskMessage] = []
        self.garbage_total = self.forbidden_total = 0
        links.handle(on_frames=self._on_frames, on_up=self._on_up, on_down=self._on_down)

    def serve_agent(self, agent: TaskMessageListener) -> None:
        """Who gets what leaders say."""
        self._agent = agent

    def serve_leader(self, leader: TaskMessageListener) -> None:
        """Who gets what workers say; on nodes that can lead."""
        self._leader = leader

    def peers_up(self) -> Sequence[str]:
        """Who is linked now; this node itself is not among them."""
        return self._transport.peers_up()

    def send(self, peer: str, message: TaskMessage) -> bool:
        """See TaskLinks.send."""
        if peer != self.node_id:
            return self._transport.send(peer, encode(message))
        if not self._to_self:
            asyncio.get_running_loop().call_soon(self._deliver_to_self)
        self._to_self.append(message)
        return True

    def send_encoded(self, peer: str, frame: bytes) -> bool:
        """The same for a message that is encoded already; to others only."""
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
                    "a frame on a task link is no message of ours",
                    extra={"event": "tasks.garbage", "peer": peer, "error": str(error)[:200]},
                )
                continue
            role = self._transport.role_of(peer)
            if not may_send(role, f"task.{type(message).__name__}"):
                self.forbidden_total += 1
                log.warning(
                    "a message on a task link is not for this node to send",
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
