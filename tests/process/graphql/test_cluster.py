"""Tests that GraphQL subscribers lose nothing when nodes die, and that no query blocks a node."""

from __future__ import annotations

import asyncio
import contextlib
import os
import threading
import time
from collections.abc import Iterator
from pathlib import Path

import aiohttp
import pytest

from tests.features.graphql.raw_client import QUICK, SIGNALLED, RawGraphQLClient, resolver_pid
from tests.support.nodes.cluster_load import PATIENT, Load
from tests.support.nodes.cluster_process import Cluster, running_cluster
from tests.support.nodes.node_process import ROOT
from tests.waiting import eventually
from thaiyyal.client import Client, Start

KILLS = 20 if os.environ.get("THAIYYAL_SOAK") else 5
FOLLOW = """subscription($after: String) { changes(after: $after, workflow: "picture") {
    missed executions { id status stepsDone finishedAt } } }"""
# No known query within the limits runs forever, so one field is patched to do so, and another to exhaust memory.
SITE = """
import sys
if "node.features.graphql.resolver.process" in sys.orig_argv:
    import node.features.graphql.resolver.federation as federation

    def for_ever(schema):
        while True:
            pass

    federation.print_sdl = for_ever
    federation._entity = lambda given: bytearray(1 << 31)
"""


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    folder: Path = tmp_path_factory.mktemp("graphql")
    (folder / "sitecustomize.py").write_text(SITE)
    environment = {"PYTHONPATH": os.pathsep.join([str(folder), str(ROOT)])}
    with running_cluster(folder / "nodes", options=("--slots", "1")) as running:
        running.env = environment
        running.add("w0")
        running.wait_formed(voters=3, up=4)
        for id, workflow in (("picture", QUICK), ("quick", QUICK), ("signalled", SIGNALLED)):
            running.leader().request("POST", "/v1/workflows", {"id": id, "workflow": workflow})
        yield running
        for node in running.nodes.values():
            assert "graphql.fault" not in node.log_path.read_text()


def forwarded(node) -> int:
    return node.request("GET", "/v1/status")["engine"]["forward"]["forwarded_total"]


async def test_each_query_depth_takes_one_leader_call_for_any_number_of_objects(cluster: Cluster) -> None:
    worker = cluster.nodes["w0"]
    worker.request(
        "POST", "/v1/executions:batch", {"executions": [{"workflow_id": "quick"}] * 100, "wait_s": 20}
    )
    text = """query($n: Int) { executions(first: $n, workflow: "quick") { nodes {
        steps { id } workflow { id } events(first: 1) { nodes { seq } } definition { inputs } } } }"""
    async with aiohttp.ClientSession() as http:
        me, calls = RawGraphQLClient(http, worker), {2: [], 100: []}
        # Take the minimum of three, because a worker also forwards other requests.
        for count in (2, 100) * 3:
            before = forwarded(worker)
            assert len((await me.ask(text, n=count))["executions"]["nodes"]) == count
            calls[count].append(forwarded(worker) - before)
    assert min(calls[2]) == 3  # The list, the executions, and their related objects.
    assert min(calls[100]) == 4  # The list is fetched in pages of 50.


async def test_an_endless_query_is_stopped_while_the_node_and_other_queries_continue(
    cluster: Cluster,
) -> None:
    worker, term = cluster.nodes["w0"], cluster.view()["term"]
    async with aiohttp.ClientSession() as http:
        me = RawGraphQLClient(http, worker)
        await me.ask("{ __typename }")
        pid, began, answered = resolver_pid(worker), time.monotonic(), 0
        endless = asyncio.create_task(me.post({"query": "{ _service { sdl } }"}))
        while not endless.done():
            members = (await me.ask("{ members { status } }"))["members"]
            assert members == [{"status": "UP"}] * 4
            answered += 1
            await asyncio.wait([endless], timeout=0.2)
        _, answer = endless.result()
        assert time.monotonic() - began >= 10
        assert answer["data"] is None
        assert [(each["extensions"]["code"], each["extensions"]["limit"]) for each in answer["errors"]] == [
            ("too_slow", "query_s_max")
        ]
        assert (answered > 5, resolver_pid(worker), cluster.view()["term"]) == (True, pid, term)

        response, _ = await me.post({"query": "{ _entities(representations: [{}]) { __typename } }"})
        assert (response.status, response.headers["Retry-After"]) == (503, "1")
        assert await me.ask("{ __typename }") == {"__typename": "Query"}


async def test_a_cursor_from_before_the_leaders_start_is_served_by_the_others_and_at_a_worker(
    cluster: Cluster,
) -> None:
    async with aiohttp.ClientSession() as http:
        me = RawGraphQLClient(http, cluster.nodes["w0"])
        cursor, id = await me.cursor(), await me.start("quick", 5)
        name = next(name for name, node in cluster.nodes.items() if node is not cluster.leader())
        cluster.nodes[name].stop()  # After a clean stop, the node reapplies no entries.
        cluster.nodes[name].start()
        cluster.wait_formed(voters=3, up=4)
        eventually(
            lambda: me.node.request("POST", "/v1/cluster/leadership", {"to": cluster.ids[name]}),
            what="it leads",
        )
        text = "subscription($after: String) { changes(after: $after) { missed executions { id } } }"
        async with me.stream(text, after=cursor) as stream:
            assert await stream.until(bool) == [{"missed": False, "executions": [{"id": id}]}]
    await asyncio.to_thread(me.node.request, "POST", "/v1/cluster/leave")
    cluster.nodes.pop("w0").wait()


class Subscriber(threading.Thread):
    """Tracks the state of executions through a subscription. The client fails over to another node automatically."""

    def __init__(self, cluster: Cluster) -> None:
        super().__init__(daemon=True)
        self._addresses = [node.address for node in cluster.nodes.values()]
        self.picture: dict[str, dict] = {}
        self.troubles: list[object] = []
        self.messages = 0
        self.is_wanted = True

    def run(self) -> None:
        try:
            asyncio.run(self._follow())
        except Exception as error:
            self.troubles.append(error)

    async def _follow(self) -> None:
        async with Client(self._addresses, retry=PATIENT) as client:
            cursor = (await client.graphql("{ changesCursor }")).data_or_raise()["changesCursor"]
            async with contextlib.aclosing(client.subscribe(FOLLOW, {"after": cursor})) as messages:
                async for message in messages:
                    changes = message.data["changes"]
                    self.troubles += [message.raw] if changes["missed"] or message.errors else []
                    self.picture |= {each["id"]: each for each in changes["executions"]}
                    self.messages += 1
                    if not self.is_wanted:
                        return

    def goes_on(self) -> None:
        before = self.messages
        eventually(lambda: self.troubles or self.messages > before + 1, what="messages")
        assert not self.troubles


def serving(cluster: Cluster):
    """Return the node that serves the subscription."""

    async def look():
        async with aiohttp.ClientSession() as http:
            for node in cluster.alive():
                if await RawGraphQLClient(http, node).metric("thaiyyal_graphql_subscriptions"):
                    return node
        return None

    return eventually(lambda: asyncio.run(look()), what="a subscription")


def test_a_subscriber_loses_nothing_when_its_node_dies_and_then_the_leader(cluster: Cluster) -> None:
    subscriber = Subscriber(cluster)
    subscriber.start()
    eventually(lambda: subscriber.messages, what="the first message")
    load = Load(
        cluster,
        lambda n: Start(workflow_id="picture", idempotency_key=f"k{n}"),
        executions=10**6,
        batch=10,
        clients=2,
        pause_s=0.08,
    )
    with load:
        for _ in range(KILLS):
            for choose in (serving, Cluster.leader):
                victim = choose(cluster)
                victim.kill()
                victim.start()
                subscriber.goes_on()
        load.stop()
        load.wait_all_started()

    def listed() -> dict[str, dict]:
        found, cursor = {}, ""
        while cursor is not None:
            path = "/v1/executions?workflow=picture&limit=500" + (cursor and f"&cursor={cursor}")
            page = cluster.alive()[0].request("GET", path)
            cursor = page["cursor"]
            for each in page["executions"]:
                found[each["id"]] = {
                    "id": each["id"],
                    "status": each["status"].upper(),
                    "stepsDone": each["steps_done"],
                    "finishedAt": each["finished_at"],
                }
        return found

    eventually(lambda: subscriber.picture == listed(), what="the same picture", every_s=0.5)
    assert load.acknowledged.keys() <= subscriber.picture.keys()
    assert len(subscriber.picture) > 200
    assert not subscriber.troubles
    subscriber.is_wanted = False
    cluster.alive()[0].request("POST", "/v1/executions", {"workflow_id": "picture"})
    subscriber.join(30)
