"""Tests that each message starts exactly one execution under faults.

Requests and responses are lost, delayed and duplicated, and two nodes consume the same partition. Consumer managers,
leaders and the broker are killed.
"""

from __future__ import annotations

import asyncio
import os
from collections import Counter

import pytest

from node.coordinator.leader.operations.signal_steps import SignalSteps
from node.coordinator.run.approvals.decisions import SignalStep
from node.features.triggers.message_triggers import flow_control
from node.features.triggers.message_triggers.rows import PARTITIONS
from node.language import codec
from tests.features.triggers.message_triggers.rig import world
from tests.unit.coordinator.dispatch_rig import stay_running, virtual

pytestmark = pytest.mark.shard("sim-schedules")

SEEDS = range(40 if os.environ.get("THAIYYAL_SOAK") else 2)


@pytest.fixture(autouse=True)
def flow_control_for_odd_seeds(monkeypatch, seed):
    if seed % 2:
        monkeypatch.setattr(flow_control, "DELIVERY_LIMITED", {"acme.queue"})


async def inject_fault(w, kind):
    rng, node = w.rng, w.rng.choice(list(w.cluster.nodes))
    match rng.randrange(7):
        case 0:
            w.restart(node)
        case 1:
            w.cluster.elect(node)
        case 2:  # The node's partitions are reassigned without its knowledge.
            w.deaf, w.lacking = {node}, {node}
        case 3:
            w.servers.kill(forgets=rng.randrange(30) if kind == "ids" else 0)
        case 4:
            w.servers.acks_to_lose = 1
        case 5:
            w.servers.answers_to_lose = 1
        case 6:
            await w.schedules.pause()
            await asyncio.sleep(rng.random() / 10)
            await w.schedules.pause(pause=False)


@pytest.mark.parametrize("seed", SEEDS)
@virtual
async def test_each_message_is_signalled_once_or_rejected(tmp_path, monkeypatch, seed):
    waits = (SignalStep(0, "s0", "wait_signal", "go", "", "", ()),)
    monkeypatch.setattr(SignalSteps, "awaited", lambda self, plan: waits)
    async with world(tmp_path, seed=seed, voters=3, behave=stay_running) as w:
        signal = {"name": "go", "key": "schedule.event.key", "payload": "schedule.event.n", "start": True}
        await w.put("topic", {"begin": "earliest", "prefetch": 8}, signal=signal)
        w.trouble = 0.2
        for n in range(90):
            w.servers.append({"n": n, "key": f"k{n % 3}" if n % 10 else None})
            if w.rng.random() < 0.2:
                await inject_fault(w, "positions")
                await asyncio.sleep(w.rng.random())
        w.trouble, w.deaf, w.lacking = 0.0, set(), set()
        await asyncio.sleep(40.0)
        received = {
            x.business_key: list(map(codec.decode, x.signals["go"])) for x in w.executions() if x.signals
        }
        assert received == {f"k{k}": [n for n in range(k, 90, 3) if n % 10] for k in range(3)}
        assert (await w.trigger()).refused == 9

        await w.put("topic", {"begin": "earliest", "prefetch": 8}, signal=signal | {"start": False})
        w.servers.append({"n": 0, "key": "nobody"}, {"n": 100, "key": "k0"})
        await asyncio.sleep(5.0)
        assert "can receive the signal go" in w.executions()[-1].error.message
        assert [codec.decode(x.signals["go"][-1]) for x in w.executions() if x.business_key == "k0"] == [100]


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("kind", ["positions", "ids", "contents"])
@virtual
async def test_each_message_starts_one_execution(tmp_path, caplog, kind, seed):
    async with world(tmp_path, seed=seed, voters=3) as w:
        when = {"begin": "earliest", "prefetch": 8, "batch": 1 + seed % 3, "batch_within": "50ms"}
        when["equal_messages"] = kind != "contents"
        inputs = {"all": "{{ schedule.event }}", "first": "{{ schedule.event[0].good }}"}
        w.servers.topic["1"] = []
        await w.put("topic" if kind == "positions" else "queue", when, inputs=inputs, concurrency={"max": 50})
        w.trouble, sent = 0.2, 0
        for _ in range(80):
            for _ in range(w.rng.randrange(8)):
                message, sent = {"n": sent, "good" if w.rng.random() < 0.9 else "bad": True}, sent + 1
                w.servers.append(message, partition=str(sent % 2))
                w.servers.publish(message, with_ids=kind == "ids")
            await asyncio.sleep(w.rng.random() / 25)
            if w.rng.random() < 0.3:
                await inject_fault(w, kind)
            await asyncio.sleep(0.05 + w.rng.random())
        w.trouble, w.deaf, w.lacking = 0.0, set(), set()
        await asyncio.sleep(40.0)

        given = [codec.decode(x.context) for x in w.executions()]
        numbers = [int(each["n"]) for one in given for each in one.get("all") or one["schedule_event"]]
        assert Counter(numbers) == Counter(range(sent))
        if kind == "positions":
            assert [n for n in numbers if n % 2] == list(range(1, sent, 2)), "a partition keeps its order"
        else:
            assert (len(w.servers.acknowledged), w.ledger().unacked) == (sent, b"")
        trigger = await w.trigger()
        assert (trigger.messages, trigger.refused) == (
            sent,
            sum(len(one.get("schedule_event", ())) for one in given),
        )
        first, *others = [PARTITIONS.of(node.coordinator.state) for node in w.cluster.nodes.values()]
        assert others == [first, first]
        assert not [each for each in caplog.records if each.exc_info]


@pytest.mark.parametrize("seed", SEEDS)
@virtual
async def test_no_more_equal_messages_are_acknowledged_than_were_started(tmp_path, seed):
    async with world(tmp_path, seed=seed, voters=3) as w:
        await w.put("queue", {"prefetch": 4}, concurrency={"max": 50})
        w.trouble = 0.2
        # Each round has its own content, so a duplicate cannot hide a loss in another round.
        for turn in range(25):
            w.servers.publish(*[str(turn)] * 8)
            await asyncio.sleep(w.rng.random() / 25)
            await inject_fault(w, "contents")
            await asyncio.sleep(0.3)
            w.servers.kill()
            await asyncio.sleep(2 * w.rng.random())
        w.trouble, w.deaf, w.lacking = 0.0, set(), set()
        started = Counter(await w.started(40.0))
        assert len(w.servers.acknowledged) == 200
        assert not Counter(each.value for each in w.servers.acknowledged) - started
