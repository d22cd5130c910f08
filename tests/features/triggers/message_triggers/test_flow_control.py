"""A trigger that cannot start messages does not use up their delivery limit. The tests run in virtual time."""

from __future__ import annotations

import asyncio

import pytest
from msgspec.structs import replace

from node.coordinator.state.executions.execution import Gate
from node.features.triggers.message_triggers import flow_control
from node.language.messages import Concurrency
from tests.features.triggers import rig
from tests.features.triggers.message_triggers.rig import world
from tests.unit.coordinator.dispatch_rig import stay_running, virtual


@pytest.fixture(autouse=True)
def limited(monkeypatch):
    monkeypatch.setattr(flow_control, "DELIVERY_LIMITED", {"acme.queue"})


def held(w):
    return [each.value for reading in w.servers.readings for each in reading.held if each]


def limit_waiting(w, most):
    state = w.cluster.coordinator.state
    state.limits = replace(state.limits, schedules=replace(state.limits.schedules, waiting_max=most))


def returns(w):
    messages = [*w.servers.queue, *(each for reading in w.servers.readings for each in reading.held if each)]
    return {each.value: each.returns for each in messages}


@virtual
async def test_a_held_back_trigger_stays_subscribed_and_restarts_return_messages_once(tmp_path):
    async with world(tmp_path, behave=stay_running, executions_live_max=5) as w:
        await w.put("queue", {"prefetch": 8})
        w.servers.publish(*"abcdefghijklmnop")
        assert await w.started(12.0) == list("abcde")
        assert (len(w.servers.contexts), len(w.servers.readings)) == (1, 1)
        assert (await w.trigger()).state == "held_back"
        await w.pause_and_resume(3)
        w.restart("v1")
        await asyncio.sleep(4.0)
        assert max(returns(w).values()) == 1


@pytest.mark.parametrize(("batch", "expected"), [({}, "d"), ({"batch": 2}, "gh")])
@virtual
async def test_messages_are_fetched_on_demand_while_capacity_is_short(tmp_path, batch, expected):
    async with world(tmp_path, behave=stay_running) as w:
        limit_waiting(w, 2)
        await w.put("queue", batch)
        w.servers.publish(*"abcdefghij")
        assert len(await w.started(8.0)) == 3
        assert (held(w), (await w.trigger()).state) == (list(expected), "held_back")
        # No redelivery has shown that the queue would survive a reconnection.
        limit_waiting(w, 1000)
        await asyncio.sleep(3.0)
        assert (returns(w), len(w.servers.contexts)) == ({}, 1)


@virtual
async def test_redeliveries_are_not_fetched_early_and_prefetching_resumes_after_them(tmp_path):
    async with world(tmp_path, behave=stay_running) as w:
        limit_waiting(w, 2)
        w.servers.publish(*"abcde")
        w.servers.kill()
        await w.put("queue")
        assert (await w.started(), held(w)) == (list("abc"), ["c"])
        await w.pause_and_resume(3)
        assert returns(w) == {"c": 1, "d": 0, "e": 0}
        w.servers.publish(*"fgh")
        limit_waiting(w, 1000)
        assert await w.started() == list("abcdefgh")
        assert [each.prefetch for each in w.servers.contexts] == [1, 1, 256]


@pytest.mark.parametrize("key", [None, "'k'"])
@virtual
async def test_runs_wait_for_a_workflow_that_rejects_starts(tmp_path, monkeypatch, key):
    monkeypatch.setattr(rig, "WORK", replace(rig.WORK, concurrency=Concurrency(1, key, "reject")))
    async with world(tmp_path, behave=stay_running) as w:
        await w.put("queue", concurrency={"max": 10})
        w.servers.publish("a")
        assert await w.started() == ["a"]
        w.servers.publish(*"bc")
        assert (await w.started(), returns(w)) == (list("abc"), {})
        assert [x.gate for x in w.executions()] == [Gate.OPEN, Gate.SLOT, Gate.SLOT]


@virtual
async def test_the_queue_is_kept_in_use_while_the_trigger_is_blocked(tmp_path):
    async with world(tmp_path, behave=stay_running) as w:
        limit_waiting(w, 1)
        await w.put("queue")
        w.servers.publish(*"abcd")
        assert (await w.started(), w.servers.keepalives) == (list("ab"), 1)
        w.restart("v1")
        assert (await w.started(), w.servers.readings, w.servers.keepalives) == (list("ab"), [], 1)
        limit_waiting(w, 1000)
        assert (await w.started(40.0), w.servers.keepalives) == (list("abcd"), 0)


@virtual
async def test_a_message_that_the_broker_took_back_starts_once(tmp_path):
    async with world(tmp_path, behave=stay_running) as w:
        limit_waiting(w, 1)
        await w.put("queue")
        w.servers.publish(*"abcd")
        assert await w.started() == list("ab")
        w.servers.kill()
        limit_waiting(w, 1000)
        assert await w.started(5.0) == list("abcd")


@virtual
async def test_nothing_is_fetched_for_a_workflow_that_cannot_start(tmp_path):
    async with world(tmp_path) as w:
        w.servers.publish("a")
        await w.put("queue", version=2)
        trigger = await w.trigger()
        assert (trigger.state, trigger.last_error.code, w.servers.contexts) == ("failing", "not_found", [])
        await w.put("queue")
        assert (await w.started(), (await w.trigger()).refused) == (["a"], 0)


@virtual
async def test_other_triggers_stay_connected(tmp_path, monkeypatch):
    monkeypatch.setattr(flow_control, "DELIVERY_LIMITED", set())
    async with world(tmp_path, behave=stay_running, executions_live_max=1) as w:
        await w.put("queue")
        w.servers.publish(*"abc")
        assert (await w.started(12.0), held(w)) == (["a"], ["b", "c"])
        await w.pause_and_resume()
        assert [each.has_read for each in w.servers.contexts] == [False, True]
