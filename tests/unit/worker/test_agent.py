"""Tests the worker's side of the task protocol. Each test scripts the leader's messages."""

from __future__ import annotations

import asyncio
import random

from node.errors import Overloaded
from node.language.messages import Task
from node.worker.agent import WorkerAgent
from node.worker.messages import AttemptLoss, TaskFrame, TaskOutcome
from node.worker.task_protocol import (
    CancelAttempts,
    Heartbeat,
    HeartbeatTaken,
    Lead,
    Outcomes,
    OutcomesTaken,
    Report,
    TaskMessage,
    TaskPort,
    Tasks,
    Welcome,
    WorkerInfo,
    decode,
)
from tests.sim.coordinator.runtime.virtual_loop import run
from tests.transcripts import transcribed
from tests.waiting import until

INFO = WorkerInfo(address="w:1", api_address="w:2", role="worker", version="1", slots=2)


class FakeConnections:
    """Fake peer connections that record the frames sent."""

    def __init__(self) -> None:
        self.frames: list[tuple[str, TaskMessage]] = []
        self.up = ["a", "b"]
        self.full = False

    def handle(self, **handlers: object) -> None:
        self.handlers = handlers

    def role_of(self, peer: str) -> None:
        return None

    def peers_up(self) -> list[str]:
        return self.up

    def send(self, peer: str, frame: bytes) -> bool:
        if self.full or peer not in self.up:
            return False
        self.frames.append((peer, decode(frame)))
        return True


class FakePool:
    """A fake runner pool that records tasks without running them."""

    credits_max = 7

    def __init__(self) -> None:
        self.frames: list[TaskFrame] = []
        self.cancelled: list[tuple[object, ...]] = []
        self.losses: list[str] = []
        self.full = False

    def submit(self, frames: list[TaskFrame]) -> None:
        if self.full:
            raise Overloaded("full", limit="backlog_max")
        self.frames += frames

    def cancel(self, *key: object, gently: bool = False) -> None:
        self.cancelled.append(key)

    def lose_writes(self, code: str, reason: str, expired_s: float) -> int:
        self.losses.append(code)
        return sum(frame.effect == "write" for frame in self.frames)

    def running(self) -> list[tuple[str, int, tuple[int, ...], int]]:
        return [
            (frame.task.execution_id, frame.task.segment, frame.task.path, frame.task.attempt)
            for frame in self.frames
        ]


class Rig:
    def __init__(self) -> None:
        self.links = FakeConnections()
        self.times: list[float] = []
        self.leaders: list[tuple[str, int]] = []
        self.slept_s = 0.0  # suspended time, which the event loop's clock misses
        self.agent = WorkerAgent(
            TaskPort("w", self.links),
            INFO,
            on_leader=lambda id, term: self.leaders.append((id, term)),
            on_time=lambda time, _late_s_max: self.times.append(time),
            clock=lambda: asyncio.get_running_loop().time() + self.slept_s,
            rng=random.Random(1),
        )
        self.pool = FakePool()
        self.agent.set_pool(self.pool)

    def sent(self, kind: type) -> list:
        return [message for _, message in self.links.frames if isinstance(message, kind)]

    def say(self, message: TaskMessage, peer: str = "a") -> None:
        self.agent.on_message(peer, message)

    def join(self, term: int = 1, peer: str = "a") -> int:
        """Have leader `peer` accept the worker in this term, and return the epoch."""
        self.say(Lead(term, peer, 100.0), peer)
        epoch = self.sent(Report)[-1].epoch
        self.say(Welcome(term, epoch), peer)
        self.answer(term, peer)
        return epoch

    def answer(self, term: int = 1, peer: str = "a") -> None:
        beat = self.sent(Heartbeat)[-1]
        self.say(HeartbeatTaken(term, beat.epoch, beat.sent_at, 101.0), peer)


def in_virtual_time(test):
    def wrapper():
        async def body():
            rig = Rig()
            try:
                await test(rig)
            finally:
                rig.agent.close()

        run(body())

    wrapper.__name__ = test.__name__
    return wrapper


def frame(id: str, effect: str = "write", attempt: int = 1) -> TaskFrame:
    task = Task(id, 0, (), attempt, bytes(32), {}, None, None, None, None, id, None)
    return TaskFrame(task, effect)


def outcome(id: str, attempt: int = 1) -> TaskOutcome:
    return TaskOutcome(id, 0, (), attempt, b"\x97\x80\x90\xc0\x80\xc0\xc0\xc0")


@in_virtual_time
async def test_it_reports_running_tasks_and_unacknowledged_outcomes(rig):
    rig.join()
    rig.pool.frames = [frame("x")]
    rig.agent.outcomes([outcome("y")])
    rig.say(Lead(2, "b", 200.0), "b")
    report = rig.sent(Report)[-1]
    assert (report.term, report.accepted, report.capacity) == (2, True, 7)
    assert (report.running, report.ended) == ([("x", 0, (), 1)], [("y", 0, (), 1)])
    assert report.info == INFO
    assert rig.leaders == [("a", 1), ("b", 2)]
    assert rig.times == [100.0, 101.0, 200.0]


@in_virtual_time
async def test_it_ignores_a_leader_with_an_unsupported_feature_level(rig):
    heard: list[int] = []
    rig.agent._on_level = heard.append
    rig.say(Lead(1, "a", 0.0, INFO.level + 1))
    assert (heard, rig.leaders, rig.sent(Report)) == ([INFO.level + 1], [], [])
    rig.say(Lead(1, "a", 0.0, INFO.level))
    assert (len(heard), rig.leaders) == (1, [("a", 1)])


@in_virtual_time
async def test_a_new_session_has_not_been_accepted_and_has_a_name_of_its_own(rig):
    rig.say(Lead(1, "a", 0.0))
    assert rig.sent(Report)[0].accepted is False
    others = {WorkerAgent(TaskPort("w", FakeConnections()), INFO).session for _ in range(3)}
    assert len(others | {rig.agent.session}) == 4


@in_virtual_time
async def test_outcome_batches_are_resent_to_the_next_leader_until_acknowledged(rig):
    rig.join()
    rig.agent.outcomes([outcome("x"), outcome("y")])
    rig.agent.outcomes([outcome("z")])
    first, second = rig.sent(Outcomes)
    assert [len(first.outcomes), len(second.outcomes)] == [2, 1]
    rig.say(OutcomesTaken(1, [first.number]))
    assert rig.agent.stats()["outcomes_owed"] == 1
    rig.say(Lead(2, "b", 0.0), "b")
    again = rig.sent(Outcomes)[2:]
    assert [(message.term, message.number) for message in again] == [(2, second.number)]
    rig.say(OutcomesTaken(1, [second.number]))  # the old leader is ignored
    assert rig.agent.stats()["outcomes_owed"] == 1
    rig.say(OutcomesTaken(2, [second.number]), "b")
    await asyncio.wait_for(rig.agent.wait_all_acknowledged(), 1)


@in_virtual_time
async def test_outcomes_are_sent_later_if_the_send_buffer_is_full(rig):
    rig.join()
    rig.links.full = True
    rig.agent.outcomes([outcome("x")])
    assert not rig.sent(Outcomes)
    rig.links.full = False
    await asyncio.sleep(0.6)
    assert len(rig.sent(Outcomes)) == 1
    await asyncio.sleep(4)
    assert len(rig.sent(Outcomes)) == 1, "not again at each heartbeat"
    await asyncio.sleep(2)
    assert len(rig.sent(Outcomes)) == 2, "but after resend_s"


@in_virtual_time
async def test_a_report_is_rebuilt_if_the_send_buffer_was_full(rig):
    rig.links.full = True
    rig.say(Lead(1, "a", 0.0))
    rig.links.full = False
    await asyncio.sleep(0.6)
    assert [report.epoch for report in rig.sent(Report)] == [2]


@in_virtual_time
async def test_tasks_it_cannot_run_come_back_unstarted(rig):
    epoch = rig.join()
    rig.pool.full = True
    rig.say(Tasks(1, epoch, [frame("x")]))
    rig.agent.set_pool(None)
    rig.say(Tasks(1, epoch, [frame("y", "read")]))
    lost = [message.outcomes[0].lost for message in rig.sent(Outcomes)]
    assert lost == [
        AttemptLoss("not_taken", "full", False, False),
        AttemptLoss("not_taken", transcribed(), False, False),
    ]


@in_virtual_time
async def test_an_old_report_of_a_task_that_is_taken_again_never_reaches_a_later_leader(rig):
    epoch = rig.join()
    rig.pool.full = rig.links.full = True
    rig.say(Tasks(1, epoch, [frame("x"), frame("y")]))
    rig.pool.full = rig.links.full = False
    rig.say(Tasks(1, epoch, [frame("x")]))
    rig.say(Lead(2, "b", 0.0), "b")
    report = rig.sent(Report)[-1]
    assert (report.running, report.ended) == ([("x", 0, (), 1)], [("y", 0, (), 1)])
    assert [o.execution_id for o in rig.sent(Outcomes)[-1].outcomes] == ["y"]


@in_virtual_time
async def test_a_write_returned_to_the_old_leader_is_not_reported_to_the_next_as_unstarted(rig):
    """The old leader may have reassigned the write to a node that the next leader cannot reach."""
    epoch = rig.join()
    rig.pool.full = True
    rig.say(Tasks(1, epoch, [frame("x")]))
    rig.agent.outcomes([outcome("y")])
    rig.links.frames.clear()
    rig.say(Lead(2, "b", 0.0), "b")
    assert rig.sent(Report)[-1].ended == [("y", 0, (), 1)]
    assert [each.execution_id for sent in rig.sent(Outcomes) for each in sent.outcomes] == ["y"]


@in_virtual_time
async def test_the_lease_counts_from_when_the_acknowledged_heartbeat_was_sent(rig):
    rig.join()
    rig.pool.frames = [frame("x")]
    await asyncio.sleep(0.55)
    sent_at = rig.sent(Heartbeat)[-1].sent_at
    await asyncio.sleep(0.4)  # a slow acknowledgement
    rig.answer()
    await until(lambda: rig.pool.losses, every_s=0.001)
    assert abs(asyncio.get_running_loop().time() - (sent_at + 1.5)) < 0.01
    assert rig.pool.losses == ["no_leader"]
    assert rig.agent.stats()["writes_stopped_total"] == 1


@in_virtual_time
async def test_acknowledged_heartbeats_keep_writes_running_and_end_isolation(rig):
    epoch = rig.join()
    for _ in range(10):
        await asyncio.sleep(0.5)
        rig.answer()
    assert rig.pool.losses == []
    await asyncio.sleep(3)
    assert rig.agent.is_lease_expired
    rig.say(Tasks(1, epoch, [frame("x"), frame("y", "read")]))
    assert [taken.task.execution_id for taken in rig.pool.frames] == ["y"]
    assert rig.sent(Outcomes)[-1].outcomes[0].lost.reason == transcribed()
    rig.answer()
    rig.say(Tasks(1, epoch, [frame("x")]))
    assert len(rig.pool.frames) == 2


@in_virtual_time
async def test_after_a_process_pause_it_sends_one_more_heartbeat_before_stopping_writes(rig):
    for answered in (True, False):
        rig.join()
        beats = len(rig.sent(Heartbeat))
        asyncio.get_running_loop()._virtual.now += 30.0
        epoch = rig.sent(Report)[-1].epoch
        rig.say(Tasks(1, epoch, [frame("read before any timer ran")]))
        assert rig.pool.frames == [], "it may have been given up, and the task with it"
        await until(lambda beats=beats: len(rig.sent(Heartbeat)) != beats, every_s=0.001)
        if answered:
            rig.answer()
        await asyncio.sleep(0.15)
        assert rig.pool.losses == []
        await asyncio.sleep(0.1)
        assert rig.pool.losses == ([] if answered else ["no_leader"])


@in_virtual_time
async def test_a_lease_ends_while_the_machine_sleeps(rig):
    """The leader is on another machine, and may have reassigned the writes in the meantime."""
    epoch = rig.join()
    rig.pool.frames = [frame("x")]
    rig.slept_s += 60.0
    assert rig.agent.is_lease_expired
    rig.say(Tasks(1, epoch, [frame("y")]))
    assert [taken.task.execution_id for taken in rig.pool.frames] == ["x"], "nothing starts on the old lease"
    woke = asyncio.get_running_loop().time()
    await until(lambda: rig.pool.losses, every_s=0.001)
    assert asyncio.get_running_loop().time() - woke < 0.5 + 0.2 + 0.01, (
        "the next heartbeat, and a moment for an answer"
    )


@in_virtual_time
async def test_a_higher_term_alone_is_no_proof_that_somebody_leads(rig):
    """A `Lead` message does not extend the lease. Only acknowledged heartbeats do."""
    rig.join()
    await asyncio.sleep(1.2)
    rig.say(Lead(2, "b", 0.0), "b")
    await asyncio.sleep(0.4)
    assert rig.pool.losses == ["no_leader"]


@in_virtual_time
async def test_the_leader_with_the_lower_term_is_rejected(rig):
    rig.join(term=5, peer="b")
    epoch = rig.sent(Report)[-1].epoch
    for message in (
        Lead(4, "a", 0.0),
        Tasks(4, epoch, [frame("x")]),
        CancelAttempts(4, [("y", 0, (), 1)]),
        HeartbeatTaken(4, epoch, 1e9, 0.0),
    ):
        rig.say(message, "a")
    rig.say(Tasks(5, epoch, [frame("x")]), "a")  # the right term, the wrong node
    assert (rig.agent.leader_id, rig.agent.term) == ("b", 5)
    assert (rig.pool.frames, rig.pool.cancelled) == ([], [])
    assert rig.agent.refused_total == 5


@in_virtual_time
async def test_after_a_disconnect_nothing_is_sent_before_the_next_report(rig):
    rig.join()
    rig.links.up = []
    rig.agent.on_down("a", "cut")
    rig.agent.outcomes([outcome("x")])
    rig.links.up = ["a"]
    assert not rig.sent(Outcomes)
    rig.say(Lead(1, "a", 0.0))
    kinds = [type(message) for _, message in rig.links.frames[-3:]]
    assert kinds == [Report, Outcomes, Heartbeat]


@in_virtual_time
async def test_a_draining_worker_offers_nothing(rig):
    epoch = rig.join()
    assert rig.sent(Heartbeat)[-1].capacity == 7
    rig.agent.drain()
    assert rig.sent(Heartbeat)[-1].capacity == 0
    rig.say(Tasks(1, epoch, [frame("x")]))
    assert len(rig.pool.frames) == 1, "what was under way is still taken"
