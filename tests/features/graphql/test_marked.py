"""Equal subscriptions share their messages, but never a marked value."""

from __future__ import annotations

import contextlib

import aiohttp

from tests.embedded_node import embedded_node
from tests.features.graphql.hands import Hands
from tests.marked import flow, node_options, step

ANN = "plugh-subscribed@example.org"
MARKED = flow(
    step("hello", "expression", expression="inputs.email"),
    inputs={"email": {"type": "string", "class": "personal"}},
    subject=["inputs.email"],
)
WALL = "subscription { changes { executions { inputs } } }"


async def test_each_subscriber_has_its_own_masks_and_its_own_record_of_what_it_has_seen(tmp_path) -> None:
    with embedded_node(tmp_path / "data", *node_options(tmp_path)) as running:
        async with aiohttp.ClientSession() as http, contextlib.AsyncExitStack() as stack:
            me = Hands(http, running)
            await me.register("marked", MARKED)
            people = [await me.as_role(role) for role in ("admin", "viewer", "admin", "admin")]
            people[3].headers["X-Thaiyyal-Masks"] = "all"
            streams = [await stack.enter_async_context(each.stream(WALL)) for each in people]
            for stream in streams:
                await stream.until(bool)
            running.request("POST", "/v1/executions", {"workflow_id": "marked", "inputs": {"email": ANN}})
            told = [(await each.until(lambda message: message["executions"]))[-1] for each in streams]
        seen = [each["executions"][0]["inputs"]["email"] for each in told]
        assert seen == [ANN, "[personal]", ANN, "[personal]"]
        reads = running.request("POST", "/v1/data/reads", {"subject": ANN})["reads"]
        readers = [any(each.token_id in read["who"] for read in reads) for each in people]
        assert readers == [True, False, True, False]
