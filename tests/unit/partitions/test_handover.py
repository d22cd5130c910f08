"""The work of a tenant stops at the source of a move and continues at the target, and no write runs twice.

Two clusters in virtual time stand for the partitions. The test plays the driver, and copies the executions directly.
"""

import asyncio
import contextlib
import random
from collections import Counter

import pytest

from node.coordinator.run import commands as c
from node.coordinator.run.handover import handed_keys
from node.coordinator.state.executions.execution import decode_execution, encode_execution
from node.errors import NotLeader, Unavailable, WrongPartition
from node.features.partitions.handover.background import OutcomeRelay
from node.features.partitions.recovery.state import SettleTenant
from node.worker.messages import AttemptLoss
from tests.support.rigs.handover_rig import change
from tests.unit.coordinator.dispatch_rig import cluster_of, dispatch_only_to, stay_running, virtual
from tests.unit.coordinator.plans import chain, done, failed, put, retrying, stopped, waits

WRITES = chain(2, effect="write")
READS = chain(1, policy=retrying(3))
PLANS = {"writes": WRITES, "reads": READS}


class Move:
    def __init__(self, source, target):
        self.source, self.target = source, target
        self.loses_responses = False

    async def query(self, partition, query, *, timeout_s):
        """Implement `PartitionCalls.query`."""
        await asyncio.sleep(0.002)
        if not self.target.leader or not self.target.coordinator.is_leading:
            raise NotLeader("no leader")
        response = await query.execute(self.target.coordinator)
        if self.loses_responses:
            raise Unavailable("the response was lost")
        return response

    async def start(self, plan="writes", tenant="shop"):
        id = await self.source.start(plan, tenant=tenant)
        await asyncio.sleep(0.05)
        return id

    def close(self):
        change(self.source, "closed", self.source.coordinator.leader.handover.running_attempts("shop"))

    def copy(self):
        change(self.target, "incoming")
        source = self.source.coordinator.state
        for node in self.target.nodes.values():
            state = node.coordinator.state
            state.accepted = source.accepted
            for x in source.executions.values():
                state.add_loaded(copied := decode_execution(encode_execution(x)))
                state.before_change(copied)

    def open(self):
        change(self.target, "open", handed_keys(self.source.coordinator.state, "shop"))
        change(self.source, "released")

    def run(self):
        self.close()
        self.copy()
        self.open()

    async def settled(self):
        await self.source.until(lambda: not self.source.coordinator.state.handed)
        assert not self.target.coordinator.state.handed


def pool(cluster):
    return cluster.workers["w1"].pool


def finish(cluster, id, result=None):
    [key] = [key for key in pool(cluster).frames if key[0] == id]
    pool(cluster).finish(key, result or done(WRITES, key[1], live=[0] if key[1] == 0 else []))


@contextlib.asynccontextmanager
async def moving(directory):
    async with contextlib.AsyncExitStack() as stack:
        clusters = []
        for name in ("source", "target"):
            made = cluster_of(
                directory / name, PLANS, voters=2, workers=("w1",), behave=stay_running, worker_slots=8
            )
            clusters.append(cluster := await stack.enter_async_context(made))
            await dispatch_only_to(cluster, "w1")
            await cluster.coordinator.cluster.raise_level()
        move = Move(*clusters)
        for plan in PLANS.values():
            await move.target.coordinator.commands.propose(put(plan))
        for node in move.source.nodes.values():
            stack.callback(asyncio.create_task(OutcomeRelay(node.coordinator, move, None).run()).cancel)
        yield move


@virtual
async def test_a_long_write_continues_and_its_result_arrives_once_across_leader_changes(tmp_path):
    async with moving(tmp_path) as move:
        id = await move.start()
        move.run()
        for leader in ("v2", "v1"):
            move.source.elect(leader)
            move.target.elect(leader)
            await asyncio.sleep(8)
        assert not pool(move.target).started
        assert (await move.target.coordinator.executions.get(id)).status == "running"
        move.loses_responses = True
        finish(move.source, id)
        await asyncio.sleep(3)
        move.source.elect("v2")
        move.loses_responses = False
        await move.settled()
        finish(move.target, id)
        assert (await move.target.ended(id)).status == "completed"
        assert [[key[1] for key in pool(each).started] for each in (move.source, move.target)] == [[0], [1]]


@virtual
async def test_a_write_is_in_doubt_only_if_its_worker_is_lost(tmp_path):
    async with moving(tmp_path) as move:
        running, returned = await move.start(), await move.start()
        move.run()
        finish(move.source, returned, AttemptLoss("not_taken", "no runner", False, False))
        await move.target.until(lambda: move.target.where(returned))
        move.source.workers["w1"].stop()
        assert (await move.target.ended(running, 120)).error.code == "outcome_unknown"
        assert len(pool(move.target).started) == 1


@virtual
async def test_a_write_is_in_doubt_if_its_source_is_replaced_by_a_backup(tmp_path):
    async with moving(tmp_path) as move:
        id = await move.start()
        move.run()
        await move.target.coordinator.commands.propose(SettleTenant("shop", 2, True))
        await asyncio.sleep(5)
        assert not pool(move.target).started
        assert (await move.target.ended(id)).error.code == "outcome_unknown"


@virtual
async def test_a_cancellation_and_heartbeat_details_cross_the_partitions(tmp_path):
    async with moving(tmp_path) as move:
        cancelled, retried = await move.start("reads"), await move.start("reads")
        move.run()
        await move.target.coordinator.commands.propose(c.Cancel(cancelled, ""))
        await move.source.until(lambda: pool(move.source).cancelled)
        if move.source.where(cancelled):
            finish(move.source, cancelled, stopped())
        assert (await move.target.ended(cancelled)).status == "cancelled"
        [key] = pool(move.source).frames
        pool(move.source).beat(key, b"\x07")
        await asyncio.sleep(1.5)
        finish(move.source, retried, failed())
        await move.target.until(lambda: move.target.where(retried))
        assert [frame.task.heartbeat for frame in pool(move.target).frames.values()] == [b"\x07"]


@pytest.mark.parametrize("changes_leader", [False, True])
@virtual
async def test_nothing_runs_while_a_tenant_is_closed_and_everything_when_it_resumes(tmp_path, changes_leader):
    async with moving(tmp_path) as move:
        source = move.source
        ended, sleeping, running = await move.start(), await move.start(), await move.start()
        finish(source, sleeping, waits(WRITES, 0, duration_s=2.0))
        source.coordinator.leader.handover.pause("shop")
        queued = await move.start()
        move.close()
        finish(source, ended)
        await asyncio.sleep(0.1)
        if changes_leader:
            source.elect("v2")
        await asyncio.sleep(5)
        other = await move.start(tenant="other")
        assert {key[0] for key in pool(source).frames} == {running, other}
        [refusal] = await source.coordinator.starts.start([source.request("writes", tenant="shop")])
        assert isinstance(refusal, WrongPartition)
        change(source, "open")
        await asyncio.sleep(0.5)
        assert {key[:2] for key in pool(source).frames} == {
            (ended, 1),
            (sleeping, 0),
            (running, 0),
            (queued, 0),
            (other, 0),
        }
        assert set(source.starts().values()) == {1}


@virtual
async def test_an_incoming_tenant_is_inert_until_it_opens(tmp_path):
    async with moving(tmp_path) as move:
        sleeping = await move.start()
        finish(move.source, sleeping, waits(WRITES, 0, duration_s=61.0))
        move.source.coordinator.leader.handover.pause("shop")
        queued = await move.start()
        move.close()
        move.copy()
        move.target.elect("v2")
        await asyncio.sleep(65)
        assert move.target.coordinator.state.executions.sleeping.count == 1
        assert not pool(move.target).started
        move.open()
        await asyncio.sleep(0.5)
        assert {key[0] for key in pool(move.target).started} == {sleeping, queued}


@virtual
async def test_no_write_is_in_doubt_if_the_target_loses_its_leader_before_the_release(tmp_path):
    async with moving(tmp_path) as move:
        move.source.coordinator.leader.handover.pause("shop")
        queued = await move.start()
        move.close()
        move.copy()
        change(move.target, "open", is_unconfirmed=True)
        move.target.nodes["v1"].stop()
        move.target.elect("v2")
        await move.target.until(lambda: move.target.coordinator.leader.recovery.takeover is None)
        await asyncio.sleep(0.1)
        assert not pool(move.target).started
        change(move.target, "open")
        await move.target.until(lambda: move.target.where(queued), 5)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(40))
@virtual
async def test_every_write_runs_once_whenever_the_leaders_change(tmp_path, seed):
    rng = random.Random(seed)
    async with moving(tmp_path) as move:
        clusters = move.source, move.target
        ids = [await move.source.start("writes", tenant="shop") for _ in range(25)]

        async def disturb(steps):
            for _ in range(steps):
                cluster = rng.choice(clusters)
                if rng.random() < 0.15:
                    cluster.elect(rng.choice(["v1", "v2"]))
                    await cluster.until(lambda: cluster.coordinator.is_leading)  # noqa: B023
                elif pool(cluster).frames:
                    finish(cluster, rng.choice(sorted(pool(cluster).frames))[0])
                move.loses_responses = rng.random() < 0.3
                await asyncio.sleep(rng.choice([0, 0, 0.001, 0.003, 0.05]))

        resumes = rng.random() < 0.3
        for step in (move.close, move.copy, (lambda: change(move.source, "open")) if resumes else move.open):
            await disturb(rng.randrange(12))
            step()
        home = move.source if resumes else move.target
        for _ in range(300):
            await disturb(5 if home.coordinator.state.executions else 0)
            await asyncio.sleep(0.2)
        runs = Counter(key[:2] for cluster in clusters for key in pool(cluster).started)
        assert runs == {(id, segment): 1 for id in ids for segment in (0, 1)}
        assert not home.coordinator.state.executions
