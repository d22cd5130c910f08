"""A tenant leaves a partition and returns within one term, and nothing from its earlier stay has an effect.

The real driver and parts move the tenant between two clusters in virtual time.
"""

import asyncio
import contextlib
from types import SimpleNamespace

import pytest

from node.authorization.caller import Caller
from node.cluster.partitions.directory import Directory, TenantPlacement
from node.coordinator.run import commands as c
from node.errors import WrongPartition
from node.features.kv.state import PutKv
from node.features.partitions.handover.background import OutcomeRelay
from node.features.partitions.handover.queries import RelayOutcomes
from node.features.partitions.moves.driver import MoveDriver
from node.features.partitions.moves.environment import NodeEnvironment, propose
from node.language import codec
from node.worker.messages import AttemptLoss, TaskHeartbeat, TaskOutcome
from node.worker.task_protocol import CancelAttempts, Outcomes, TaskHeartbeats, Tasks
from tests.features.triggers.message_triggers.rig import world
from tests.unit.coordinator.dispatch_rig import cluster_of, dispatch_only_to, encode, stay_running, virtual
from tests.unit.coordinator.plans import chain, done, failed, retrying, stopped, waits

WRITE = chain(1, effect="write", policy=retrying(2, initial_interval_s=0.01))
NOT_TAKEN = AttemptLoss("not_taken", "no runner", False, False)


class Partition(NodeEnvironment):
    """The leader of one cluster, which calls the other one directly."""

    def __init__(self, name, cluster, directory):
        node = SimpleNamespace(
            partition=SimpleNamespace(name=name),
            partitions=SimpleNamespace(directory=directory),
            partition_calls=self,
            background={},
        )
        super().__init__(node, cluster.coordinator)
        self.cluster, self.other = cluster, self

    @property
    def pool(self):
        return self.cluster.workers["w1"].pool

    async def commit_in(self, partition, commands):
        return [await propose(self.other.cluster.coordinator, each) for each in commands][-1]

    async def time_in(self, partition):
        return self.other.now()

    async def query(self, partition, query, *, timeout_s):
        return await query.execute(self.other.cluster.coordinator)

    async def send_tenant(self, epoch, tenant="shop"):
        """Move the tenant to the other partition, and wait until it has been deleted here."""
        source, target = self.partition, self.other.partition
        self.directory.tenants[tenant] = TenantPlacement(source, epoch - 1, source, target, epoch)
        driver, relay = MoveDriver(self, tenant), OutcomeRelay(self.cluster.coordinator, self, None)
        relaying = asyncio.create_task(relay.run())
        while await driver.advance():
            pass
        relaying.cancel()
        assert self.state.tenant_homes[tenant].is_purged

    async def running(self):
        """Wait until the worker has a task, and return its key."""
        await self.cluster.until(lambda: self.pool.frames)
        [key] = self.pool.frames
        return key


def connect(*clusters):
    directory = Directory({}, {})
    home, away = (
        Partition(name, each, directory) for name, each in zip(("home", "away"), clusters, strict=True)
    )
    home.other, away.other = away, home
    return home, away


@contextlib.asynccontextmanager
async def partitions(path):
    async with contextlib.AsyncExitStack() as stack:
        clusters = []
        for name in ("home", "away"):
            made = cluster_of(path / name, {"write": WRITE}, workers=("w1",), behave=stay_running)
            clusters.append(cluster := await stack.enter_async_context(made))
            await dispatch_only_to(cluster, "w1")
            await cluster.coordinator.cluster.raise_level()
        yield connect(*clusters)
        assert [each.term for each in clusters] == [1, 1]


def report(partition, key, *ends):
    """Deliver outcomes of an attempt to the leader, as its worker would."""
    for number, end in enumerate(ends):
        outcome = TaskOutcome(*key, *((None, end) if isinstance(end, AttemptLoss) else (encode(end), None)))
        partition.cluster.remote.on_message("w1", Outcomes(1, number, [outcome]))


@virtual
async def test_the_messages_of_a_worker_that_was_cut_off_change_nothing(tmp_path):
    async with partitions(tmp_path) as (home, away):
        cluster, leader = home.cluster, home.cluster.coordinator
        await leader.commands.propose(c.PutVaultRow("shop", "secret", "TOKEN", b"value"))
        id = await cluster.start("write", tenant="shop")
        old = await home.running()
        [task], agent = cluster.net.sent(Tasks), cluster.workers["w1"].agent
        cluster.net.deaf = {("v1", "w1"), ("w1", "v1")}
        away.pool.credits_max = 0
        await home.send_tenant(1)
        index_without_secret = max(leader.replica.vault_index, leader.replica.applied_index)
        await away.send_tenant(2)

        agent.on_message("v1", task)  # Its lease has expired.
        assert home.pool.started == [old]
        cluster.net.deaf = set()
        new = await home.running()
        assert new[3] > old[3]
        assert leader.replica.vault_index > index_without_secret, "the worker must fetch the secrets again"

        agent.on_message("v1", task)  # It has reported since.
        agent.on_message("v1", CancelAttempts(1, [old]))
        cluster.remote.on_message("w1", TaskHeartbeats(1, [TaskHeartbeat(*old, b"\x07")]))
        child = waits(WRITE, 0, "child", data=codec.encode({"workflow_id": "child", "inputs": {}}))
        lost = AttemptLoss("no_leader", "cut off", True, False)
        report(home, old, done(WRITE, 0), child, failed(), stopped(), lost, NOT_TAKEN)
        await RelayOutcomes("shop", 0, [encode(c.Completed(*new, failed()))]).execute(leader)
        caller = Caller("step", "shop", "admin", "none", epoch=0)
        with pytest.raises(WrongPartition):
            await leader.commands.propose(PutKv("shop", "key", b"\x01", None, "shop/1"), caller=caller)
        await asyncio.sleep(0.2)

        assert (list(home.pool.frames), list(leader.state.executions.awake)) == ([new], [id])
        assert leader.leader.dispatcher.heartbeats.pop(new) == (None, False)
        home.pool.finish(new, done(WRITE, 0))
        assert (await cluster.ended(id)).status == "completed"
        assert (home.pool.started, away.pool.started) == ([old, new], [])


@virtual
async def test_a_returned_write_runs_once_even_if_an_old_copy_of_it_is_reported(tmp_path):
    async with partitions(tmp_path) as (home, away):
        home.pool.behave = lambda task: NOT_TAKEN
        id = await home.cluster.start("write", tenant="shop")
        await home.cluster.until(lambda: len(home.pool.started) == 7)  # The next delay is the longest.
        await asyncio.sleep(0.01)
        home.pool.behave, home.pool.started = stay_running, []
        await home.send_tenant(1)
        key = await away.running()
        returning = asyncio.create_task(away.send_tenant(2))
        await home.cluster.until(lambda: home.cluster.coordinator.serves("shop"))

        report(home, key, stopped(), NOT_TAKEN)
        await asyncio.sleep(2.5)
        assert (list(away.pool.frames), home.pool.started) == ([key], [])
        away.pool.finish(key, done(WRITE, 0))
        await returning
        assert (await home.cluster.ended(id)).status == "completed"


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["positions", "ids", "neither"])
@virtual
async def test_each_message_of_a_trigger_starts_one_execution(tmp_path, kind):
    """Requests of the consumers are lost, repeated, and delayed for longer than a round trip of the tenant."""
    async with world(tmp_path / "a") as first, world(tmp_path / "b") as second:
        both, brokers = connect(first.cluster, second.cluster), first.servers
        second.servers = brokers
        second.restart("v1")
        for name in ("work", "told"):
            await second.cluster.coordinator.workflows.delete(name)
        when = {"begin": "earliest", "prefetch": 8}
        if (
            kind == "neither"
        ):  # By default, a move that interrupts an acknowledgement can repeat such a message.
            when["equal_messages"] = False
        await first.put("topic" if kind == "positions" else "queue", when, concurrency={"max": 50})
        first.trouble = second.trouble = 0.2

        async def publish():
            for number in range(300):
                brokers.append(number)
                brokers.publish(number, with_ids=kind == "ids")
                await asyncio.sleep(0.05)

        publishing, epoch = asyncio.create_task(publish()), 0
        while not publishing.done():
            await asyncio.sleep(first.rng.choice([0.0, 0.1, 1.5]))
            await both[epoch % 2].send_tenant(epoch := epoch + 1, "default")
        first.trouble = second.trouble = 0.0
        started = await first.started(40.0), await second.started(0.0)
        assert all(started)
        assert sorted(started[0] + started[1]) == list(range(300))
