"""Server-sent events: order, resuming, heartbeats, and streams that end."""

from __future__ import annotations

import json
from typing import Any

import aiohttp

from node.api.settings import ApiSettings
from tests.support.nodes.api_server import HOLD, Served, serve
from tests.support.nodes.embedded_node import Tenant
from tests.waiting import until

START_HOLD = {"workflow": HOLD}
NUMBER = {"wait_s": 60, "workflow": {"nodes": [{"id": "a", "type": "number", "data": {"value": 5}}]}}


async def started(served: Served, body: Any) -> str:
    async with served.http.post("/v1/executions", json=body) as response:
        execution_id: str = (await response.json())["id"]
        return execution_id


def parse(text: str) -> list[tuple[int, str]]:
    """Return the (ID, event) of each message, after checking that its JSON data has the same values."""
    messages = []
    for block in text.split("\n\n"):
        fields = dict(line.split(": ", 1) for line in block.split("\n") if line and not line.startswith(":"))
        if "data" in fields:
            data = json.loads(fields["data"])
            assert (str(data["seq"]), data["type"]) == (fields["id"], fields["event"])
            messages.append((data["seq"], data["type"]))
    return messages


async def test_a_stream_has_past_and_new_events_and_ends_with_the_execution(served: Served) -> None:
    execution_id = await started(served, START_HOLD)
    async with served.http.get(f"/v1/executions/{execution_id}/events") as response:
        assert response.content_type == "text/event-stream"
        await response.content.readuntil(b"execution_accepted")
        served.finish(execution_id)
        rest = (await response.read()).decode()
    assert "event: execution_completed" in rest


async def test_a_stream_resumes_after_the_last_event_id(served: Served) -> None:
    execution_id = await started(served, START_HOLD)
    served.finish(execution_id)
    path = f"/v1/executions/{execution_id}/events"
    events = served.history(execution_id)
    assert (events[0], events[-1]) == ((1, "execution_accepted"), (len(events), "execution_completed"))
    async with served.http.get(path) as response:
        assert parse(await response.text()) == events
    for options in ({"headers": {"Last-Event-ID": "1"}}, {"params": {"after": "1"}}):
        async with served.http.get(path, **options) as response:
            assert parse(await response.text()) == events[1:]


async def test_a_finished_stream_is_a_204_so_that_browsers_stop_reconnecting(served: Served) -> None:
    execution_id = await started(served, NUMBER)
    async with served.http.get(
        f"/v1/executions/{execution_id}/events",
        headers={"Last-Event-ID": str(len(served.history(execution_id)))},
    ) as response:
        assert response.status == 204


async def test_a_silent_stream_sends_comments(tenant: Tenant) -> None:
    async with serve(tenant, ApiSettings(port=0, heartbeat_s=0.01)) as served:
        execution_id = await started(served, START_HOLD)
        async with served.http.get(f"/v1/executions/{execution_id}/events") as response:
            await response.content.readuntil(b": still here\n\n")
            await response.content.readuntil(b": still here\n\n")
            served.finish(execution_id)
            assert "execution_completed" in await response.text()


async def test_streams_are_limited_and_release_their_slot_on_disconnect(tenant: Tenant) -> None:
    async with serve(tenant, ApiSettings(port=0, streams_max=1, heartbeat_s=60.0)) as served:
        path = f"/v1/executions/{await started(served, START_HOLD)}/events"
        async with aiohttp.ClientSession(base_url=served.address) as other:
            first = await other.get(path)
            await first.content.readuntil(b"execution_accepted")
            async with served.http.get(path) as second:
                assert second.status == 429
                assert (await second.json(content_type=None))["limit"] == "streams_max"
            first.close()
        # The stream must end long before a heartbeat would reveal that the client has gone.
        await until(lambda: not served.api.streams.used, timeout_s=5)


async def test_a_wrong_last_event_id_is_a_400(served: Served) -> None:
    execution_id = await started(served, NUMBER)
    async with served.http.get(
        f"/v1/executions/{execution_id}/events", headers={"Last-Event-ID": "abc"}
    ) as response:
        assert response.status == 400
