"""Tests that each message starts exactly one execution despite `kill -9` of the trigger's node, leader or server.

Each is killed once during 900 messages, or ten times during 20,000 with `THAIYYAL_ENDURANCE=1`. Messages arrive in
bursts, with one kill during each burst. The test checks the results of the executions.
"""

from __future__ import annotations

import asyncio
import os
import random
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any, NamedTuple

import aio_pika
import psycopg
import pytest

from tests.packages.nodes import ECHO, nodes_with
from tests.packages.servers import kafka, rabbitmq
from tests.support.nodes.cluster_load import check_engines, check_logs, kill, restart
from tests.support.nodes.cluster_process import Cluster
from tests.support.servers.postgres import POSTGRES, postgres
from tests.waiting import eventually
from thaiyyal import Client, SyncClient

ENDURANCE = bool(os.environ.get("THAIYYAL_ENDURANCE"))
MESSAGES, ROUNDS = (20_000, 10) if ENDURANCE else (900, 1)
FIRST = 2**60  # float64 cannot distinguish consecutive numbers from here on
pytestmark = [
    pytest.mark.shard("triggers"),
    pytest.mark.also_in("endurance-triggers"),
    pytest.mark.needs("kafka", "rabbitmq"),
    pytest.mark.timeout(1800 if ENDURANCE else 400),
]


class Source(NamedTuple):
    server: Any
    connection: dict[str, Any]
    trigger: str
    fields: dict[str, Any]
    send: Callable[[range], object]


@contextmanager
def topic() -> Iterator[Source]:
    with kafka.KafkaServer() as server:
        server.create("orders", partitions=3)

        def send(numbers: range) -> None:
            server.send("orders", [b"%d" % each for each in numbers])

        yield Source(server, server.plain(), "kafka.messages", {"topic": "orders"}, send)


@contextmanager
def queue(kind: str) -> Iterator[Source]:
    async def send(numbers: range) -> None:
        async with server.channel(publisher_confirms=False) as channel, channel.transaction():  # all at once
            for each in map(str, numbers):
                message = aio_pika.Message(each.encode(), message_id=each, delivery_mode=2)
                await channel.default_exchange.publish(message, "orders")

    with rabbitmq.RabbitServer() as server:
        asyncio.run(server.create("orders", kind))
        yield Source(
            server, server.plain(), "rabbitmq.messages", {"queue": "orders"}, lambda n: asyncio.run(send(n))
        )


@contextmanager
def table() -> Iterator[Source]:
    def send(numbers: range) -> None:
        """Insert the rows so that the lower IDs are committed last."""
        with connect() as slow, connect() as fast:
            for writer, part in ((slow, numbers[:50]), (fast, numbers[50:])):
                writer.execute("insert into orders (value) select unnest(%s::bigint[])", [list(part)])

    with postgres() as server:
        login = {"host": "127.0.0.1", "port": server.port, "user": server.user, "password": server.password}
        connect = partial(psycopg.connect, **login)
        with connect() as owner:
            owner.execute("create table orders (id bigserial primary key, value bigint)")
        connection = login | {"database": server.database, "tls": "off"}
        yield Source(server, connection, "postgres.rows", {"table": "orders", "every_s": 0.2}, send)


SOURCES = {
    "kafka": (topic, kafka.MISSING),
    "rabbitmq-classic": (partial(queue, "classic"), rabbitmq.MISSING),  # it forgets acknowledgements
    **({"rabbitmq-quorum": (partial(queue, "quorum"), rabbitmq.MISSING)} if ENDURANCE else {}),
    "postgres": (table, "" if POSTGRES else "no PostgreSQL: apt-get install postgresql"),
}


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with nodes_with(tmp_path_factory.mktemp("kills"), "kafka", "rabbitmq", "postgres") as formed:
        yield formed
        check_logs(formed)


@pytest.mark.parametrize("name", SOURCES)
def test_each_message_has_one_execution_whoever_is_killed(cluster: Cluster, name: str) -> None:
    running, missing = SOURCES[name]
    if missing:
        pytest.skip(missing)
    chance, victims = random.Random(name), ["holder", "leader", "server"] * ROUNDS
    chance.shuffle(victims)
    numbers, burst = range(FIRST, FIRST + MESSAGES), -(-MESSAGES // len(victims))
    with running() as source, cluster.client() as client:
        schedule(client, name, source)
        for turn, victim in enumerate(victims):
            source.send(numbers[turn * burst : (turn + 1) * burst])
            seen = wait_for(client, name, turn * burst + chance.randint(1, burst // 2), every_s=0.02)
            sent = min((turn + 1) * burst, MESSAGES)
            with killed(cluster, source, victim, seen) as who:
                print(f"{victim} ({who}) at {seen.messages} of {sent}")
                if victim != "server" and turn % 2 == 0:  # wait for failover, or else restart immediately
                    wait_for(client, name, sent)
        seen = wait_for(client, name, MESSAGES, behind=0)
        client.schedules.pause(name)
        found = asyncio.run(results(cluster, name))
    print(f"{name}: {found.total()} executions, {seen.repeated} repetitions recognised")
    assert {each - FIRST: found[each] for each in numbers if found[each] != 1} == {}
    assert found.total() == seen.messages == MESSAGES
    check_engines(cluster)


def schedule(client: SyncClient, name: str, source: Source) -> None:
    client.connections.set(name, source.connection, type=source.trigger.partition(".")[0])
    client.register_workflow(ECHO, workflow_id=name)
    when = {source.trigger: {"connection": name, **source.fields}, "begin": "earliest", "prefetch": 16}
    runs = {"workflow": name, "inputs": {"n": "{{ schedule.event.value }}"}, "concurrency": {"max": 1000}}
    client.schedules.put(name, {"when": when, **runs})


def wait_for(
    client: SyncClient, name: str, count: int, behind: int | None = None, every_s: float = 0.2
) -> Any:
    def look() -> Any:
        seen = client.schedules.get(name).trigger
        assert seen.messages >= count, str(seen)
        assert behind in (None, seen.lag), str(seen)
        assert any(each.node for each in seen.partitions), str(seen)
        return seen

    return eventually(look, what=f"{count} messages", every_s=every_s)


@contextmanager
def killed(cluster: Cluster, source: Source, victim: str, seen: Any) -> Iterator[str]:
    if victim == "server":
        source.server.kill()
        yield source.trigger
        source.server.start()
        return
    leader = cluster.leader().data_dir.name
    holders = [cluster.name_of(each.node) for each in seen.partitions if each.node]
    name = leader if victim == "leader" else min(holders, key=lambda each: each == leader)
    kill(cluster, name)
    yield f"{name}; {leader} led, {' '.join(holders)} read"
    restart(cluster, name)
    cluster.wait_formed(voters=3, up=3)


async def results(cluster: Cluster, workflow: str) -> Counter[int]:
    found: Counter[int] = Counter()
    cursor = None
    async with Client([node.address for node in (cluster.leader(), *cluster.alive())]) as client:
        while True:
            page = await client.list(workflow=workflow, limit=100, cursor=cursor)
            ended = await asyncio.gather(*(client.wait(each.id, timeout_s=60) for each in page.executions))
            found.update(each.final_output for each in ended)
            if (cursor := page.cursor) is None:
                return found
