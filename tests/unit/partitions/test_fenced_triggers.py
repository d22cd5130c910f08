"""Schedules and message triggers rest while their tenant is closed, and lose nothing."""

import asyncio

from tests.features.triggers.message_triggers.rig import world
from tests.features.triggers.rig import scheduled
from tests.support.rigs.handover_rig import change
from tests.unit.coordinator.dispatch_rig import virtual


@virtual
async def test_a_time_that_passes_while_the_tenant_is_closed_starts_once_when_it_opens(tmp_path):
    async with scheduled(tmp_path) as c:
        await c.put(when={"cron": "0 * * * *"})
        change(c.cluster, "closed", tenant="default")
        await c.sleep_until("2023-11-14T23:00:05Z")
        assert (await c.log(), c.keepers["v1"].figures()["refused_total"]) == ([], 0)
        change(c.cluster, "open", tenant="default")
        await asyncio.sleep(0.1)
        assert [line[0] for line in await c.log()] == ["started"]


@virtual
async def test_messages_stay_at_the_broker_while_the_tenant_is_closed(tmp_path):
    async with world(tmp_path) as w:
        await w.put("queue")
        w.servers.publish("a", "b")
        change(w.cluster, "closed", tenant="default")
        assert await w.started() == []
        calls = w.calls
        await asyncio.sleep(3)
        assert w.calls == calls, "no node holds the trigger"
        change(w.cluster, "open", tenant="default")
        assert await w.started() == ["a", "b"]
