"""A trigger reads on if its source drops messages, discards none, and remembers a possible loss until it is cleared."""

from __future__ import annotations

import asyncio

import pytest

from cli.doctor.trigger_checks import findings
from node.features.triggers.message_triggers import losses, reader
from node.features.triggers.message_triggers.queries import ClearLoss
from node.features.triggers.message_triggers.start_requests import _event_only_inputs
from node.language import codec
from node.schema.feature_levels import LEVEL_0_23, LEVEL_0_24
from tests.features.triggers.message_triggers.brokers import Message
from tests.features.triggers.message_triggers.rig import world
from tests.features.triggers.message_triggers.test_flow_control import held, limit_waiting
from tests.unit.coordinator.dispatch_rig import stay_running, virtual


@pytest.fixture
def dropping(monkeypatch):
    for module in (losses, reader):
        monkeypatch.setattr(module, "DROPS_UNREAD", {"acme.queue"})
        monkeypatch.setattr(module, "DROPS_SILENTLY", {"acme.queue"})


async def reasons(w):
    trigger = await w.trigger()
    assert trigger.warnings == (trigger.possible_loss.reasons if trigger.possible_loss else ())
    assert any("may have lost" in str(each) for each in findings({"s": trigger})) == bool(trigger.warnings)
    return trigger.warnings


async def clear(w):
    await w.schedules.ask(ClearLoss("default", "s"))


@virtual
async def test_runs_are_queued_beyond_the_limit_of_a_schedule(tmp_path, dropping):
    async with world(tmp_path, behave=stay_running) as w:
        limit_waiting(w, 2)
        await w.put("queue")
        w.servers.publish(*map(str, range(50)))
        assert await w.started() == list(map(str, range(50)))
        w.restart("v1")
        await asyncio.sleep(8.0)
        assert ((await w.trigger()).state, await reasons(w)) == ("reading", ())


@virtual
async def test_a_backlog_leaves_capacity_for_other_starts_and_is_then_a_possible_loss(tmp_path, dropping):
    async with world(tmp_path, behave=stay_running, executions_in_memory_max=50) as w:
        limit_waiting(w, 2)
        await w.put("queue")
        w.servers.publish(*map(str, range(60)))
        assert (len(await w.started()), await reasons(w)) == (45, (reader._AT_LIMIT,))
        entries = len(w.cluster.entries)
        await asyncio.sleep(20.0)
        assert len(w.cluster.entries) == entries
        await clear(w)
        await asyncio.sleep(2.0)
        assert await reasons(w), "the trigger is still stopped"


@virtual
async def test_a_possible_loss_outlasts_everything_until_it_is_cleared(tmp_path):
    async with world(tmp_path, voters=3) as w:
        w.servers.warnings = ["old", "new"]
        await w.put("queue")
        await w.pause_and_resume()
        await w.put("queue", {"prefetch": 3})
        for id in w.cluster.nodes:
            w.restart(id)
        w.cluster.elect("v2")
        await asyncio.sleep(8.0)
        assert ((await w.trigger()).state, await reasons(w)) == ("reading", ("new", "old"))
        await clear(w)
        assert await reasons(w) == ()


@virtual
async def test_a_warning_during_a_rolling_upgrade_is_recorded_afterwards(tmp_path):
    async with world(tmp_path) as w:
        w.cluster.coordinator.state.level, w.servers.warnings = LEVEL_0_23, ["lost"]
        await w.put("queue")
        trigger = await w.trigger()
        assert (trigger.warnings, trigger.possible_loss) == (("lost",), None)
        w.cluster.coordinator.state.level = LEVEL_0_24
        await asyncio.sleep(45.0)
        assert await reasons(w) == ("lost",)


@virtual
async def test_a_pause_is_a_possible_loss_until_it_ends(tmp_path, dropping):
    async with world(tmp_path) as w:
        await w.put("queue")
        for pause in (True, False):
            await w.schedules.pause(pause=pause)
            assert await reasons(w) == (losses._PAUSED,)
            await clear(w)


@virtual
async def test_an_outage_is_a_possible_loss_and_a_reconnection_is_not(tmp_path, dropping):
    async with world(tmp_path) as w:
        await w.put("queue")
        w.servers.publish("a")
        await w.started()
        w.servers.kill()
        await asyncio.sleep(5.0)
        assert await reasons(w) == ()
        for _ in range(30):
            w.servers.kill()
            await asyncio.sleep(1.0)
        assert await reasons(w) == (reader._OUTAGE,)


@virtual
async def test_a_workflow_that_cannot_start_is_a_possible_loss(tmp_path, dropping):
    async with world(tmp_path) as w:
        await w.put("queue", version=2)
        w.servers.publish("a")
        assert (await w.started(15.0), await reasons(w)) == ([], (reader._OUTAGE,))


@pytest.mark.parametrize(("batch", "first"), [({}, "a"), ({"batch": 3}, ["a"])])
@virtual
async def test_a_trigger_stops_at_a_message_that_it_cannot_store(tmp_path, batch, first):
    async with world(tmp_path) as w:
        w.servers.queue = [Message("a", None), Message(None, None, problem="too large"), Message("b", None)]
        await w.put("queue", batch)
        assert (await w.started(60.0), held(w), len(w.servers.contexts)) == ([first], [None, "b"], 1)
        trigger = await w.trigger()
        assert (trigger.state, trigger.last_error.code) == ("failing", "message_unstorable")
        assert await reasons(w) == ()
        await w.put("queue", {"skip_unstorable": True})
        assert await w.started() == [first, None, "b"]
        assert ((await w.trigger()).refused, len(await reasons(w))) == (1, 1)


def test_a_rejected_message_at_the_maximum_depth_is_stored_as_text():
    event = []
    for _ in range(codec.depth_max - 1):
        event = [event]
    assert codec.decode(_event_only_inputs(event)) == {"schedule_event": repr(event)}
