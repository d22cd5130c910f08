"""Compares transcripts of the messages between the leader and its workers.

`SCENARIO_REWRITE=1` prints the current transcripts. Review the difference before you paste them.
"""

from __future__ import annotations

import asyncio
import os
from typing import Any

from node.worker.task_protocol import (
    CancelAttempts,
    Heartbeat,
    HeartbeatTaken,
    Lead,
    Outcomes,
    OutcomesTaken,
    Report,
    Tasks,
    Welcome,
)
from tests.unit.coordinator.dispatch_rig import Cluster, cluster_of, dispatch_only_to, stay_running, virtual
from tests.unit.coordinator.plans import Seg, done, make_plan

WRITE = make_plan([Seg(effect="write")], name="write")
READ = make_plan([Seg(effect="read")], name="read")
PLANS = {"write": WRITE, "read": READ}


def short(key: Any) -> str:
    return f"{int(key[0], 16)}#{key[3]}"


def line(source: str, target: str, message: Any) -> str | None:
    """Format a message as a transcript line. Return None for heartbeats."""
    match message:
        case Heartbeat() | HeartbeatTaken():
            return None
        case Lead():
            text = f"Lead term {message.term}"
        case Report():
            running = " ".join(short(key) for key in message.running)
            ended = " ".join(short(key) for key in message.ended)
            first = "" if message.accepted else "first "
            text = f"{first}Report runs [{running}] owes [{ended}]"
        case Welcome():
            text = "Welcome"
        case Tasks():
            keys = [(f.task.execution_id, 0, (), f.task.attempt) for f in message.tasks]
            text = "Tasks " + " ".join(map(short, keys))
        case Outcomes():
            text = "Outcomes " + " ".join(
                f"{int(o.execution_id, 16)}#{o.attempt}{'' if o.lost is None else ' ' + o.lost.code}"
                for o in message.outcomes
            )
        case OutcomesTaken():
            text = "OutcomesTaken"
        case CancelAttempts():
            text = "Cancel " + " ".join(map(short, message.attempts))
        case _:
            text = type(message).__name__
    return f"{source} > {target}: {text}"


class Transcript:
    """Records the messages to and from the node `watched`, grouped by test step."""

    def __init__(self, cluster: Cluster, watched: str) -> None:
        self.cluster = cluster
        self.watched = watched
        self.lines: list[str] = []
        self._seen = len(cluster.net.log)

    async def step(self, name: str, wait_s: float = 0.1) -> None:
        await asyncio.sleep(wait_s)
        self.lines.append(f"-- {name}")
        for source, target, message in self.cluster.net.log[self._seen :]:
            if self.watched in (source, target) and (formatted := line(source, target, message)):
                self.lines.append(formatted)
        self._seen = len(self.cluster.net.log)

    def check(self, expected: str) -> None:
        text = "\n".join(self.lines)
        if os.environ.get("SCENARIO_REWRITE"):
            print(text)
        assert text == "\n".join(part.strip() for part in expected.strip().splitlines())


def finish(cluster: Cluster, name: str) -> None:
    pool = cluster.all()[name].pool
    pool.finish(next(iter(pool.frames)), done(WRITE, 0))


@virtual
async def test_a_write_survives_two_leader_changes(tmp_path):
    async with cluster_of(tmp_path, PLANS, voters=3, workers=("w1",), behave=stay_running) as cluster:
        await dispatch_only_to(cluster, "w1")
        transcript = Transcript(cluster, "w1")
        await cluster.start("write")
        await transcript.step("a write is started")
        cluster.elect("v2")
        await transcript.step("v2 takes over")
        cluster.isolated = True
        finish(cluster, "w1")
        await transcript.step("it ends while v2 cannot commit")
        cluster.elect("v3")
        await transcript.step("v3 takes over")
        transcript.check("""
            -- a write is started
            v1 > w1: Tasks 1#1
            -- v2 takes over
            v2 > w1: Lead term 2
            w1 > v2: Report runs [1#1] owes []
            v2 > w1: Welcome
            -- it ends while v2 cannot commit
            w1 > v2: Outcomes 1#1
            -- v3 takes over
            v3 > w1: Lead term 3
            w1 > v3: Report runs [] owes [1#1]
            w1 > v3: Outcomes 1#1
            v3 > w1: Welcome
            v3 > w1: OutcomesTaken
        """)


@virtual
async def test_a_connection_breaks_with_one_task_in_flight_and_another_running(tmp_path):
    async with cluster_of(tmp_path, PLANS, workers=("w1",), behave=stay_running) as cluster:
        await dispatch_only_to(cluster, "w1")
        transcript = Transcript(cluster, "w1")
        await cluster.start("write")
        await transcript.step("the first write runs")
        await cluster.start("write")
        await cluster.until(lambda: cluster.remote.running_of("w1") == 2)
        cluster.net.cut("v1", "w1")
        await transcript.step("the link breaks before the second arrives")
        cluster.net.connect("v1", "w1")
        await transcript.step("it is there again")
        transcript.check("""
            -- the first write runs
            v1 > w1: Tasks 1#1
            -- the link breaks before the second arrives
            -- it is there again
            v1 > w1: Lead term 1
            w1 > v1: Report runs [1#1] owes []
            v1 > w1: Welcome
            v1 > w1: Tasks 2#1
        """)


@virtual
async def test_a_worker_is_cut_off_for_long_and_comes_back(tmp_path):
    async with cluster_of(tmp_path, PLANS, workers=("w1", "w2"), behave=stay_running) as cluster:
        await cluster.coordinator.cluster.raise_level()
        await dispatch_only_to(cluster, "w1")
        transcript = Transcript(cluster, "w1")
        await cluster.start("write")
        await cluster.start("read")
        await transcript.step("a write and a read run")
        cluster.net.cut("v1", "w1")
        cluster.workers["w2"].pool.credits_max = 5
        await transcript.step("cut off", 4.0)
        assert sorted(key[3] for key in cluster.workers["w2"].pool.frames) == [2], "the read goes on at w2"
        cluster.net.connect("v1", "w1")
        await transcript.step("back")
        transcript.check("""
            -- a write and a read run
            v1 > w1: Tasks 1#1
            v1 > w1: Tasks 2#1
            -- cut off
            -- back
            v1 > w1: Lead term 1
            w1 > v1: Report runs [1#1 2#1] owes []
            v1 > w1: GiveBack
            v1 > w1: Cancel 2#1
            v1 > w1: Welcome
            w1 > v1: Outcomes 2#1
            v1 > w1: OutcomesTaken
        """)
