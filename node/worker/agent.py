"""A node's worker as leaders see it: takes tasks, keeps reports until they have taken effect, knows when it is alone.

On every node, with or without runners. It follows the highest term that it has heard of:

    Lead ──► Report (all that runs, all that ended and was not taken), then the outcomes themselves
    Tasks ──► the pool ──► Outcomes, numbered, kept until OutcomesTaken; a new leader gets them again

The lease: a heartbeat leaves every `heartbeat_s` and is answered only after a majority of the voters confirmed the
leader. When the last one that was answered is `lease_s` old, counted from when it was *sent*, another leader may soon
give this node up for lost: running writes are stopped, and reported as lost to whoever leads next. Pure and read steps
go on. In a cluster over regions the leader's answer makes the lease longer (node/coordinator/leader/leases.py).
"""

from __future__ import annotations

import asyncio
import logging
import math
import random
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from typing import Any, Final, Protocol

import msgspec
from msgspec.structs import replace

from node.beat import next_beat
from node.errors import ThaiyyalError
from node.language.messages import StepError
from node.worker.capabilities import WorkerCapabilities
from node.worker.messages import AttemptLoss, LostCode, TaskFrame, TaskHeartbeat, TaskKey, TaskOutcome
from node.worker.task_errors import error_result
from node.worker.task_protocol import (
    FRAME_BYTES_MAX,
    SINGLE_BYTES_MAX,
    CancelAttempts,
    GiveBack,
    GiveUp,
    Heartbeat,
    HeartbeatTaken,
    HeartbeatTakenFar,
    Lead,
    Misplaced,
    Outcomes,
    OutcomesTaken,
    Refusal,
    Report,
    TaskHeartbeats,
    TaskMessage,
    TaskPort,
    Tasks,
    Welcome,
    WorkerInfo,
)

log = logging.getLogger("thaiyyal.worker")

_encode: Final = msgspec.msgpack.Encoder().encode
_OVERHEAD: Final = 200  # bytes of an outcome beside its result
OUTCOMES_PER_FRAME_MAX: Final = 4096
lease_extension_s_max: Final = 10.0
"""By which a leader may lengthen a lease; more counts as nothing."""
_BEAT_TOLERANCE_S: Final = 0.01  # a heartbeat leaves a little before or after its beat


@dataclass(frozen=True, slots=True, kw_only=True)
class AgentSettings:
    """Times of a worker. Those of the leader (node/coordinator/leader/remote.py) are set to match."""

    heartbeat_s: float = 0.5
    """Interval between a worker's heartbeats. It is a third of the lease, so two heartbeats may be lost."""
    rest_heartbeat_s: float = 1.0
    """Heartbeat interval while the worker has no tasks and the cluster is idle. The first task triggers a heartbeat
    immediately."""
    lease_s: float = 1.5
    """Time without an acknowledged heartbeat after which the worker stops its writes. Shorter than the leader's lease
    by the time that stopping takes."""
    pause_grace_s: float = 0.2
    """Extra wait for a heartbeat acknowledgement after a process pause outlasted the lease. The leader may have paused
    too, or waited."""
    resend_s: float = 5.0
    """Time after which an unacknowledged task result is sent again. Duplicates are harmless."""


class TaskPool(Protocol):
    """What runs tasks: a WorkerPool."""

    @property
    def credits_max(self) -> int:
        """How many tasks it takes at once."""
        ...

    def submit(self, frames: Sequence[TaskFrame]) -> None:
        """Run these. Raises Overloaded, with none of them taken."""
        ...

    def cancel(
        self, execution_id: str, segment: int, path: tuple[int, ...], attempt: int, *, gently: bool = False
    ) -> None:
        """Stop this one; `gently`: only if it lets itself be stopped."""
        ...

    def lose_writes(self, code: LostCode, reason: str) -> int:
        """Stop all that may write."""
        ...

    def give_back(self, keys: Sequence[TaskKey], *, cancelled: bool = False) -> None:
        """End the tasks that have not started as Lost. With `cancelled`, the others see `ctx.cancelled`."""
        ...

    def give_up(self, keys: Sequence[TaskKey]) -> None:
        """Stop these, and harm no other task for it."""
        ...

    def running(self) -> list[TaskKey]:
        """What it has."""
        ...


def key_of_outcome(outcome: TaskOutcome) -> TaskKey:
    """The attempt that it is about."""
    return (outcome.execution_id, outcome.segment, outcome.path, outcome.attempt)


class WorkerAgent:
    """Owner of what this node owes to leaders. Everything on one event loop."""

    def __init__(
        self,
        port: TaskPort,
        info: WorkerInfo,
        *,
        settings: AgentSettings | None = None,
        on_leader: Callable[[str, int], None] | None = None,
        on_time: Callable[[float, float], None] | None = None,
        on_level: Callable[[int], None] | None = None,
        on_vault: Callable[[int], None] | None = None,
        on_vault_meanwhile: Callable[[int], None] | None = None,
        clock: Callable[[], float] | None = None,
        rng: random.Random | None = None,
    ) -> None:
        """`on_leader(leader_id, term)`: by its own word; `on_time`: cluster time, and its age at most; `on_level`:
        the cluster's feature level, when it is above what this node speaks: its leader is not followed; `on_vault`:
        see `session.Tasks`, before its tasks reach the pool; `on_vault_meanwhile`: the same with each answer to a
        heartbeat. None may raise. `clock`: of the lease, which ends also while the machine sleeps; the loop's time
        when left out."""
        self._port = port
        self._info = info
        self._settings = settings or AgentSettings()
        self._on_leader = on_leader
        self._on_time = on_time
        self._on_level = on_level
        self._on_vault = on_vault
        self._on_vault_meanwhile = on_vault_meanwhile
        self._vault_term = 0  # a leader's 0 is told once
        self._loop = asyncio.get_running_loop()
        self._clock = clock or self._loop.time
        self._pool: TaskPool | None = None
        self._busy: Callable[[], float] | None = None
        self._draining = False
        self._is_suspended = False
        self._drain_deadline: float | None = None
        rng = rng or random.SystemRandom()
        self.session: Final = f"{rng.getrandbits(64):016x}"
        self.term = 0
        self.leader_id: str | None = None
        self.cluster_level = 1  # the highest that a leader has told
        self._epoch = 0
        self._accepted = False
        self._welcomed = False  # in this epoch
        self._reported = False  # the report of this epoch is under way
        self._unacked: dict[int, list[TaskOutcome]] = {}
        self._sent_at: dict[int, float] = {}  # of those that were sent in this epoch
        self._returned: dict[TaskKey, int] = {}  # not started, not taken yet -> number of its batch
        self._sent_batches: set[int] = (
            set()
        )  # of the batches that are not taken: those that some leader may have got
        self._next_number = (
            rng.getrandbits(48) << 12
        )  # a receipt for an earlier session's batch must fit none of ours
        self._confirmed_at = float("-inf")  # when the newest heartbeat that was answered was sent
        self._lease_s = self._settings.lease_s  # as that answer has granted it
        self._had_grace = False
        self._is_idle = False  # by the last answer
        self._lease: asyncio.TimerHandle | None = None
        self._beat: asyncio.TimerHandle | None = None
        self._all_acknowledged = asyncio.Event()
        self._all_acknowledged.set()
        self._closed = False
        self.welcome: Final = asyncio.Event()
        """Set once the cluster has what this node says of itself."""
        self.on_misplaced: Callable[[str], None] | None = None
        """With the leader's reason, when the cluster does not have this node where it says to stand."""
        self.refused_total = 0
        self.writes_stopped_total = 0
        port.serve_agent(self)

    # ---- the pool ---------------------------------------------------------------------------------------------

    def set_pool(self, pool: TaskPool | None, busy: Callable[[], float] | None = None) -> None:
        """From here on tasks run there. None: this node runs none. `busy`: how many of its runners are."""
        self._pool = pool
        self._busy = busy
        self._send_heartbeat()

    def set_slots(self, slots: int) -> None:
        """There are so many runners from now on."""
        self._info = replace(self._info, slots=slots)
        self._send_heartbeat()

    def set_capabilities(self, capabilities: WorkerCapabilities) -> None:
        """Before `use`: a leader that has had a report gets another."""
        self._info = replace(self._info, means=capabilities)
        if self._reported:
            self._report()

    def set_api_address(self, address: str) -> None:
        """Before gossip runs: leaders are told with the first report."""
        self._info = replace(self._info, api_address=address)

    def drain(self, within_s: float | None = None) -> None:
        """Take no more tasks; what runs may end, `within_s` if that is given: leaders see to what will not. There is no
        way back but a restart."""
        self._draining = True
        if within_s is not None:
            self._drain_deadline = self._clock() + within_s
        self._send_heartbeat()

    def suspend(self) -> list[TaskKey]:
        """Start no task, and say nothing to any leader. The attempts whose end no leader has taken."""
        self._is_suspended = True
        self._epoch += 1  # tasks that are under way are refused
        self._reported = self._welcomed = False
        ended = [key_of_outcome(outcome) for batch in self._unacked.values() for outcome in batch]
        if self._pool is None:
            return ended
        running = self._pool.running()
        self._pool.give_back(running)
        return [*running, *ended]

    def resume(self) -> None:
        """The leader gets a report with the next heartbeat, or when it calls."""
        self._is_suspended = False

    @property
    def _left_s(self) -> float | None:
        return None if self._drain_deadline is None else max(self._drain_deadline - self._clock(), 0.0)

    @property
    def capacity(self) -> int:
        """Attempts that may be here at once."""
        return 0 if self._pool is None or self._draining else self._pool.credits_max

    async def wait_all_acknowledged(self) -> None:
        """Until every outcome is taken. Without a leader that may be never."""
        await self._all_acknowledged.wait()

    def outcomes(self, outcomes: list[TaskOutcome]) -> None:
        """For the pool: these attempts have ended."""
        for batch in _batches(outcomes):
            number = self._next_number
            self._next_number += 1
            self._unacked[number] = batch
            for outcome in batch:
                if outcome.lost is not None and not outcome.lost.started:
                    self._returned[key_of_outcome(outcome)] = number
            if self._reported:
                self._send_outcomes(number)
        self._all_acknowledged.clear()

    def heartbeats(self, heartbeats: list[TaskHeartbeat]) -> None:
        """For the pool: these attempts live."""
        if self._reported and self.leader_id is not None:
            self._port.send(self.leader_id, TaskHeartbeats(self.term, heartbeats))

    # ---- what leaders say (Listener) --------------------------------------------------------------------------

    def on_message(self, peer: str, message: TaskMessage) -> None:
        """See Listener."""
        if self._closed:
            return
        if isinstance(message, Lead):
            self._follow(peer, message)
            return
        if peer != self.leader_id or message.term != self.term:
            self.refused_total += 1
            return
        match message:
            case Tasks():
                self._accept_tasks(message)
            case OutcomesTaken():
                self._drop_acknowledged(message.numbers)
            case HeartbeatTaken():
                self._on_heartbeat_ack(message)
            case CancelAttempts():
                if self._pool is not None:
                    for key in message.attempts:
                        self._pool.cancel(*key, gently=message.gently)
            case GiveBack() if self._pool is not None:
                self._pool.give_back(message.attempts, cancelled=message.cancelled)
            case GiveUp() if self._pool is not None:
                self._pool.give_up(message.attempts)
            case Welcome():
                if message.epoch == self._epoch:
                    self._welcomed = self._accepted = True
                    self.welcome.set()
                    self._send_heartbeat()
            case Misplaced() if self.on_misplaced is not None:
                self.on_misplaced(message.reason)
            case Refusal():
                log.warning(
                    "the leader gives this node no tasks",
                    extra={"event": "worker.refused", "leader_id": peer, "reason": message.reason},
                )

    def on_up(self, peer: str) -> None:
        """See Listener. The leader speaks first."""

    def on_down(self, peer: str, reason: str) -> None:
        """See Listener. What is sent before the next report would be lost."""
        if peer == self.leader_id:
            self._reported = self._welcomed = False

    def _follow(self, peer: str, lead: Lead) -> None:
        if (
            lead.term < self.term
            or lead.leader_id != peer
            or (lead.term == self.term and peer != self.leader_id)
        ):
            self.refused_total += 1
            return
        if lead.level > self._info.level:
            self.refused_total += 1
            if self._on_level is not None:
                self._on_level(lead.level)
            return
        self.cluster_level = max(lead.level, self.cluster_level)
        is_new_leader = (lead.leader_id, lead.term) != (self.leader_id, self.term)
        self.term, self.leader_id = lead.term, peer
        if is_new_leader:
            self._retract_returns(
                [key for key, number in self._returned.items() if number in self._sent_batches]
            )
        if self._on_time is not None:
            self._on_time(lead.time, math.inf)
        if is_new_leader:
            log.info(
                "this worker follows a leader",
                extra={"event": "worker.follows", "leader_id": peer, "term": lead.term},
            )
        self._report()
        if is_new_leader and self._on_leader is not None:
            self._on_leader(peer, lead.term)

    def _report(self) -> None:
        assert self.leader_id is not None
        if self._is_suspended:
            self._send_heartbeat()  # none leaves, and the next look is timed
            return
        self._epoch += 1
        self._welcomed = False
        self._sent_at.clear()
        running = self._pool.running() if self._pool is not None else []
        ended = [key_of_outcome(outcome) for batch in self._unacked.values() for outcome in batch]
        report = Report(
            self.term,
            self.session,
            self._epoch,
            self._accepted,
            self.capacity,
            self._info,
            running,
            ended,
            self._left_s,
        )
        self._reported = self._port.send(self.leader_id, report)
        if self._reported:
            for number in self._unacked:
                self._send_outcomes(number)
        self._send_heartbeat()

    # ---- tasks ------------------------------------------------------------------------------------------------

    def _accept_tasks(self, message: Tasks) -> None:
        if message.epoch != self._epoch:
            self.refused_total += 1  # sent before our last report, which says that we do not have them
            return
        if self._on_vault is not None and (message.vault or message.term != self._vault_term):
            self._vault_term = message.term
            self._on_vault(message.vault)
        frames = message.tasks
        if self._returned:
            self._retract_reassigned(frames)
        if (
            self.is_lease_expired
        ):  # by the clock: after a pause, what lay in the socket is read before any timer runs
            self._return_unstarted(
                [frame for frame in frames if frame.effect == "write"], "the worker has no leader"
            )
            frames = [frame for frame in frames if frame.effect != "write"]
        if self._pool is None:
            self._return_unstarted(frames, "the worker has no runners")
            return
        try:
            self._pool.submit(frames)
        except ThaiyyalError as error:
            self._return_unstarted(frames, error.message)
        if self._is_idle:
            self._send_heartbeat()

    def _retract_reassigned(self, frames: Iterable[TaskFrame]) -> None:
        """What we returned unstarted is here again: the old report of it must not reach a later leader."""
        self._retract_returns(
            [(f.task.execution_id, f.task.segment, f.task.path, f.task.attempt) for f in frames]
        )

    def _retract_returns(self, keys: Iterable[TaskKey]) -> None:
        """The last leader may have given these to a node since we returned them. That they did not start here would
        tell the next one that they did not start at all, and a write would run twice."""
        for key in keys:
            number = self._returned.pop(key, None)
            if number is not None and number in self._unacked:
                remaining = [outcome for outcome in self._unacked[number] if key_of_outcome(outcome) != key]
                self._unacked[number] = remaining

    def _return_unstarted(self, frames: Iterable[TaskFrame], reason: str) -> None:
        """These never start here."""
        outcomes = []
        for frame in frames:
            task = frame.task
            lost = AttemptLoss("not_taken", reason, False, False)
            outcomes.append(TaskOutcome(task.execution_id, task.segment, task.path, task.attempt, None, lost))
        if outcomes:
            self.outcomes(outcomes)

    # ---- outcomes ---------------------------------------------------------------------------------------------

    def _send_outcomes(self, number: int) -> None:
        assert self.leader_id is not None
        if self._port.send(self.leader_id, Outcomes(self.term, number, self._unacked[number])):
            self._sent_at[number] = self._loop.time()
            if self._returned:
                self._sent_batches.add(number)

    def _drop_acknowledged(self, numbers: Iterable[int]) -> None:
        for number in numbers:
            batch = self._unacked.pop(number, None)
            self._sent_at.pop(number, None)
            if self._sent_batches:
                self._sent_batches.discard(number)
            if batch is not None and self._returned:
                for outcome in batch:
                    key = key_of_outcome(outcome)
                    if self._returned.get(key) == number:
                        del self._returned[key]
        if not self._unacked:
            self._all_acknowledged.set()

    def _resend_outcomes(self) -> None:
        """Outcomes that found no room on the link, or that nobody has taken for long."""
        old = self._loop.time() - self._settings.resend_s
        for number in self._unacked:
            if self._sent_at.get(number, float("-inf")) < old:
                self._send_outcomes(number)

    # ---- the lease --------------------------------------------------------------------------------------------

    def _send_heartbeat(self) -> None:
        """One heartbeat now, and the next ones from here."""
        if self._beat is not None:
            self._beat.cancel()
            self._beat = None
        if self.leader_id is None or self._closed:
            return
        self._is_idle = False
        self._beat = self._loop.call_at(next_beat(self._loop, self._settings.heartbeat_s), self._tick)
        if not self._reported:
            return
        running = len(self._pool.running()) if self._pool is not None else 0
        busy = self._busy() if self._busy is not None else None
        slots = self._info.slots
        beat = Heartbeat(
            self.term, self._epoch, self._clock(), self.capacity, running, slots, busy, self._left_s
        )
        self._port.send(self.leader_id, beat)

    def _tick(self) -> None:
        self._beat = None
        if self._lease is not None and self.is_lease_expired:  # the machine slept, and the timer with it
            self._lease.cancel()
            self._check_lease()
        if self.leader_id is not None and not self._reported and self._is_connected(self.leader_id):
            self._report()  # the link had no room for the last one
            return
        if self._reported and self._unacked:
            self._resend_outcomes()
        self._send_heartbeat()

    def _is_connected(self, peer: str) -> bool:
        return peer == self._port.node_id or peer in self._port.peers_up()

    def _on_heartbeat_ack(self, message: HeartbeatTaken) -> None:
        if self._on_time is not None:
            self._on_time(message.time, self._clock() - message.echo)
        self.cluster_level = max(message.level, self.cluster_level)
        if message.vault and self._on_vault_meanwhile is not None:
            self._on_vault_meanwhile(message.vault)
        if message.epoch != self._epoch or message.echo <= self._confirmed_at:
            return
        self._confirmed_at, self._lease_s = message.echo, self._settings.lease_s
        if type(message) is HeartbeatTakenFar and 0 < message.longer_s <= lease_extension_s_max:
            self._lease_s += message.longer_s
        if message.rests:
            self._delay_heartbeat_if_idle()
        left = message.echo + self._lease_s - self._clock()
        if left > 0:
            if self._lease is not None:
                self._lease.cancel()  # it would wake the node for nothing
            self._had_grace = False
            self._lease = self._loop.call_later(left, self._check_lease)

    def _delay_heartbeat_if_idle(self) -> None:
        """Put off the next heartbeat, if nothing is here that needs the lease, and that one would still be in time."""
        if self._beat is None or self._unacked or (self._pool is not None and self._pool.running()):
            return
        within_s = self._confirmed_at + self._settings.rest_heartbeat_s - self._clock()
        beat_at = next_beat(self._loop)
        if beat_at <= self._loop.time() + within_s + _BEAT_TOLERANCE_S:
            self._is_idle = True
            self._beat.cancel()
            self._beat = self._loop.call_at(beat_at, self._tick)

    def _check_lease(self) -> None:
        self._lease = None
        expires_at = self._confirmed_at + self._lease_s
        late = self._clock() - expires_at
        if late < 0:
            self._had_grace = False
            self._lease = self._loop.call_later(-late, self._check_lease)
            return
        if late > self._settings.pause_grace_s and not self._had_grace:
            self._had_grace = True
            self._send_heartbeat()
            self._lease = self._loop.call_later(self._settings.pause_grace_s, self._check_lease)
            return
        self._had_grace = False
        count = 0
        if self._pool is not None:
            reason = f"the worker had no leader for {self._lease_s:g} s and stopped what may write"
            count = self._pool.lose_writes("no_leader", reason)
        self.writes_stopped_total += count
        log.warning(
            "no leader answers this worker",
            extra={"event": "worker.alone", "leader_id": self.leader_id, "writes_stopped": count},
        )

    # ---- figures and end --------------------------------------------------------------------------------------

    @property
    def confirmed_at(self) -> float:
        """When the last heartbeat was sent that a leader has answered, on the clock of leases."""
        return self._confirmed_at

    @property
    def may_write_until(self) -> float:
        """When the lease ends, as it is now, on the clock of leases. In the past while there is no leader."""
        return self._confirmed_at + self._lease_s

    @property
    def is_lease_expired(self) -> bool:
        """Has no leader confirmed itself for `lease_s`?"""
        return self._clock() >= self.may_write_until

    def stats(self) -> dict[str, Any]:
        """What an operator may want to know."""
        return {
            "session": self.session,
            "leader_id": self.leader_id,
            "term": self.term,
            "epoch": self._epoch,
            "welcomed": self._welcomed,
            "alone": self.is_lease_expired,
            "capacity": self.capacity,
            "outcomes_owed": sum(map(len, self._unacked.values())),
            "refused_total": self.refused_total,
            "writes_stopped_total": self.writes_stopped_total,
        }

    def close(self) -> None:
        """Say and hear nothing more. What no leader has taken is lost with this process; the next leader decides it."""
        self._closed = True
        for handle in (self._beat, self._lease):
            if handle is not None:
                handle.cancel()
        self._beat = self._lease = None


def _batches(outcomes: list[TaskOutcome]) -> list[list[TaskOutcome]]:
    """Outcomes in portions that fit into a frame; one that never fits becomes an error of its step."""
    size = sum([len(outcome.result or b"") for outcome in outcomes]) + len(outcomes) * _OVERHEAD
    if size <= FRAME_BYTES_MAX and len(outcomes) <= OUTCOMES_PER_FRAME_MAX:
        return [outcomes]
    batches: list[list[TaskOutcome]] = []
    bytes_left = 0
    for outcome in outcomes:
        size = len(outcome.result or b"") + _OVERHEAD
        if size > SINGLE_BYTES_MAX:
            text = f"result too large: {size} bytes (limit on the way to the leader: {SINGLE_BYTES_MAX})"
            error = StepError("value_too_large", text, None, retryable=False)
            outcome = replace(outcome, result=_encode(error_result(error)))
            size = _OVERHEAD
        if size > bytes_left or len(batches[-1]) >= OUTCOMES_PER_FRAME_MAX:
            batches.append([])
            bytes_left = FRAME_BYTES_MAX
        batches[-1].append(outcome)
        bytes_left -= size
    return batches
