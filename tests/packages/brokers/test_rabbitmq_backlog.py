"""A real node that cannot start the messages of a RabbitMQ 4 quorum queue starts each of them exactly once later.

The queues take deliveries back after one second instead of 30 minutes, and have a delivery limit of 2 instead of 20.
"""

from __future__ import annotations

import asyncio
from contextlib import contextmanager

import pytest

from tests.packages.nodes import ECHO, nodes_with
from tests.packages.servers.rabbitmq import MISSING, RabbitServer
from tests.support.nodes.cluster_load import check_logs, kill, restart
from tests.waiting import eventually

pytestmark = [
    pytest.mark.shard("triggers"),
    pytest.mark.needs("rabbitmq"),
    pytest.mark.skipif(bool(MISSING), reason=MISSING),
    pytest.mark.timeout(400),
]

SLOW_AT_FIRST = {
    "language": 2,
    "nodes": [
        {"id": "work", "type": "delay", "data": {"duration": "{{ inputs.n < 8 ? '3s' : '1ms' }}"}},
        *ECHO["nodes"],
    ],
    "edges": [{"source": "work", "target": "echo"}],
}


@pytest.fixture(scope="module")
def server():
    with RabbitServer() as running:
        yield running


@pytest.fixture(scope="module")
def cluster(server, tmp_path_factory):
    with nodes_with(tmp_path_factory.mktemp("backlog"), "rabbitmq", voters=1) as formed:
        with formed.client() as client:
            client.connections.set("bus", server.plain(), type="rabbitmq")
        yield formed
        check_logs(formed)


def fill(server, queue, count):
    asyncio.run(server.create(queue, "quorum", **{"x-consumer-timeout": 1000, "x-delivery-limit": 2}))
    asyncio.run(server.send(queue, [b"%d" % each for each in range(count)]))


def schedule(name):
    when = {"rabbitmq.messages": {"connection": "bus", "queue": name}}
    return {"workflow": name, "when": when, "inputs": {"n": "{{ schedule.event.value }}"}}


def wait_for(client, name, **expected):
    def matches():
        trigger = client.schedules.get(name).trigger
        assert {field: getattr(trigger, field) for field in expected} == expected, str(trigger)
        return True

    eventually(matches, what=str(expected), every_s=0.2, timeout_s=200)


def pause_and_resume(client, name, state):
    for _ in range(3):
        wait_for(client, name, state=state)
        client.schedules.pause(name)
        client.schedules.resume(name)


@contextmanager
def one_at_a_time(client):
    """Hold the triggers back while any execution is live."""
    client.access.set_quota("default", executions_live_max=1)
    try:
        yield
    finally:
        client.access.set_quota("default", executions_live_max=None)


def results(client, name):
    """Return the results of all executions in the order of their starts."""
    ids, cursor = [], None
    while True:
        page = client.list(workflow=name, limit=100, cursor=cursor)
        ids += [each.id for each in page.executions]
        if (cursor := page.cursor) is None:
            return [client.wait(each, timeout_s=120).final_output for each in reversed(ids)]


def test_a_backlog_with_pauses_loses_no_message_and_keeps_the_order(server, cluster):
    fill(server, "backlog", 1400)
    with cluster.client() as client:
        client.register_workflow(SLOW_AT_FIRST, workflow_id="backlog")
        client.schedules.put("backlog", schedule("backlog"))
        pause_and_resume(client, "backlog", "held_back")
        wait_for(client, "backlog", state="reading", lag=0)
        assert results(client, "backlog") == list(range(1400))


@pytest.mark.parametrize("kind", ["auto-delete", "expires", "single-active", "stream"])
def test_a_queue_that_needs_its_consumer_survives_backpressure(server, cluster, kind):
    quorum = {"x-queue-type": "quorum"}
    arguments = {
        "expires": quorum | {"x-expires": 5000},
        "single-active": quorum | {"x-single-active-consumer": True},
        "stream": {"x-queue-type": "stream"},
    }.get(kind)
    work = {"id": "work", "type": "delay", "data": {"duration": "{{ inputs.n == 1 ? '11s' : '1ms' }}"}}
    workflow = SLOW_AT_FIRST | {"nodes": [work, *ECHO["nodes"]]}

    async def run(client):
        async with server.channel() as channel:
            queue = await channel.declare_queue(
                kind, durable=True, auto_delete=kind == "auto-delete", arguments=arguments
            )
            client.schedules.put(kind, schedule(kind))
            await asyncio.to_thread(wait_for, client, kind, state="reading")
            if kind == "single-active":
                await queue.consume(asyncio.Queue().put)  # This standby consumer must get nothing.
            for number in range(6):
                await server.send(kind, [b"%d" % number])
                await asyncio.to_thread(wait_for, client, kind, messages=min(number + 1, 2))
            await asyncio.to_thread(wait_for, client, kind, messages=6)

    with cluster.client() as client, one_at_a_time(client):
        client.register_workflow(workflow, workflow_id=kind)
        asyncio.run(run(client))
        assert results(client, kind) == list(range(6))


@pytest.mark.parametrize("kind", ["classic", "quorum"])
def test_a_queue_does_not_expire_while_a_restarted_trigger_waits(server, cluster, kind):
    name = f"idle-{kind}"
    work = {"id": "work", "type": "delay", "data": {"duration": "{{ inputs.n == 0 ? '20s' : '1ms' }}"}}
    with cluster.client() as client, one_at_a_time(client):
        client.register_workflow(SLOW_AT_FIRST | {"nodes": [work, *ECHO["nodes"]]}, workflow_id=name)
        asyncio.run(server.create(name, kind, **{"x-expires": 8000}))
        asyncio.run(server.send(name, [b"0"]))
        client.schedules.put(name, schedule(name))
        wait_for(client, name, messages=1)
        asyncio.run(server.send(name, [b"%d" % each for each in range(1, 5)]))
        wait_for(client, name, state="held_back", messages=1)
        client.schedules.put(name, schedule(name) | {"priority": 6})  # This restarts the reader.
        wait_for(client, name, messages=5, warnings=())
        assert results(client, name) == list(range(5))


def test_restarts_lose_no_message_whose_key_the_workflow_rejects(server, cluster):
    policy = {"concurrency": {"key": "'all'", "max": 1, "on_full": "reject"}}
    work = {"id": "work", "type": "delay", "data": {"duration": "{{ inputs.n == 0 ? '12s' : '1ms' }}"}}
    workflow = SLOW_AT_FIRST | {"nodes": [work, *ECHO["nodes"]], "policy": policy}
    fill(server, "keyed", 1)
    with cluster.client() as client:
        client.register_workflow(workflow, workflow_id="keyed")
        client.schedules.put("keyed", schedule("keyed") | {"concurrency": {"max": 10}})
        wait_for(client, "keyed", messages=1)
        asyncio.run(server.send("keyed", [b"1", b"2"]))
        wait_for(client, "keyed", messages=3)
        assert client.schedules.get("keyed").waiting == 2
        pause_and_resume(client, "keyed", "reading")
        assert results(client, "keyed") == [0, 1, 2]


def test_a_denied_start_with_pauses_and_a_restart_loses_no_message(server, cluster):
    """The workflow has classified inputs, because the test of a start must pass for such a workflow too."""
    inputs = {"n": {"type": "number"}, "email": {"type": "string", "class": "personal"}}
    definition = schedule("denied")
    definition["inputs"]["email"] = "ann@example.com"
    with cluster.client() as client:
        client.register_workflow(ECHO | {"subject": ["inputs.email"], "inputs": inputs}, workflow_id="denied")
        client.schedules.put("denied", definition)
        client.access.put_rules('forbid (principal, action == Action::"executions:start", resource);')
        fill(server, "denied", 5)
        eventually(lambda: client.schedules.get("denied").trigger.last_error["code"] == "forbidden")
        pause_and_resume(client, "denied", "failing")
    name = cluster.leader().data_dir.name
    kill(cluster, name)
    restart(cluster, name)
    with cluster.client() as client:
        wait_for(client, "denied", state="failing", messages=0)
        client.access.put_rules("", remove_all=True)
        wait_for(client, "denied", state="reading", lag=0)
        assert results(client, "denied") == list(range(5))
