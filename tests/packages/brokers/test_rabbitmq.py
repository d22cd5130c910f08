"""Tests thaiyyal-rabbitmq against RabbitMQ."""

from __future__ import annotations

import asyncio
import uuid

import pytest
from pamqp import commands

from tests.packages.failures import failing, is_in_doubt
from tests.packages.servers.certificates import certificates
from tests.packages.servers.rabbitmq import MISSING, RabbitServer
from tests.transcripts import transcribed
from tests.waiting import until
from thaiyyal import ConnectionFailed, StepFailed, TriggerContext
from thaiyyal.testing import Context, opened, reading, run_step
from thaiyyal_kit.messages import depth_max
from thaiyyal_mqtt import Mqtt
from thaiyyal_mqtt import messages as mqtt_messages
from thaiyyal_rabbitmq import RabbitMQ, messages, publish

pytestmark = [
    pytest.mark.shard("triggers"),
    pytest.mark.needs("rabbitmq"),
    pytest.mark.skipif(bool(MISSING), reason=MISSING),
]


@pytest.fixture(scope="module")
def server():
    with RabbitServer() as running:
        yield running


@pytest.fixture
async def bus(server):
    async with opened(RabbitMQ(**server.plain())) as connection:
        yield connection


@pytest.fixture
async def queue(server, request):
    await server.create(name := uuid.uuid4().hex, getattr(request, "param", "classic"))
    return name


def read(bus, queue, **context):
    return reading(messages, connection=bus, queue=queue, ctx=TriggerContext(**context))


def values(events):
    return [each.value["value"] for each in events]


async def test_what_is_published_over_tls_is_read_with_its_properties(server, queue):
    fields = {"key": queue, "value": {"id": 2**63 - 1}, "correlation_id": "c", "reply_to": "r"}
    headers = {"raw": b"\xff", "deep": {"n": [2**60, 0.1, b"\xfe"]}}
    async with opened(RabbitMQ(**server.secured())) as bus, read(bus, queue) as source:
        assert (await bus.test()).startswith("RabbitMQ ")
        sent = await run_step(
            publish, connection=bus, ctx=Context(idempotency_key="k"), headers=headers, **fields
        )
        (event,) = await source.take()
    assert sent == {"id": "k", "routed": True}
    assert event.value.items() >= (fields | {"id": "k", "content_type": "application/json"}).items()
    assert event.value["headers"] == headers | {"idempotency-key": "k"}


async def test_connection_errors_name_their_field(server):
    for change, field in [
        ({"password": "not-this"}, "password"),
        ({"user": None, "password": None}, "user"),
        ({"vhost": "other"}, "vhost"),
        ({"ca": certificates().ca}, "ca"),
        ({"host": "127.0.0.1"}, "ca"),
        ({"tls": "off"}, "tls"),
        ({"port": server.port}, "tls"),
    ]:
        with pytest.raises(ConnectionFailed) as raised:
            async with opened(RabbitMQ(**server.secured() | change)):
                pass
        assert raised.value.field == field


async def test_a_refused_message_does_not_harm_those_beside_it(server, bus, queue):
    await server.create("full", **{"x-max-length": 0, "x-overflow": "reject-publish"})
    cases = 10 * [
        ({}, True),
        ({"exchange": "nowhere"}, "not_found"),
        ({"key": "nowhere"}, "not_found"),
        ({"exchange": "amq.topic", "mandatory": False}, False),
        ({"exchange": "amq.rabbitmq.trace"}, "permission_denied"),
        ({"key": "full"}, "refused"),
        ({"expires_s": 10**10}, "refused"),
        ({"expires_s": -1}, "invalid_data"),
        ({"key": "é" * 200}, "invalid_data"),
        ({"headers": {"n": 2**70}}, "invalid_data"),
        ({"headers": {"n": "x" * 200_000}}, "invalid_data"),
    ]
    steps = (run_step(publish, connection=bus, **{"key": queue, "value": 1} | change) for change, _ in cases)
    ends = await asyncio.gather(*steps, return_exceptions=True)
    assert [each["routed"] if isinstance(each, dict) else each.code for each in ends] == [
        end for _, end in cases
    ]
    for (change, _), end in zip(cases, ends, strict=True):
        if not isinstance(end, dict):
            assert is_in_doubt("rabbitmq.publish", end) == (change == {"key": "full"})


@pytest.mark.parametrize("queue", ["classic", "quorum"], indirect=True)
async def test_only_unacknowledged_messages_are_redelivered_unchanged(server, bus, queue):
    await server.send(queue, [b"0", b"1", b"2", b"3"], message_id="reused", headers={"b": 1, "a": 2})
    async with read(bus, queue, prefetch=2) as source:
        await source.take(2)
        assert source.behind == 2
        await source.acknowledge()
        first = await source.take(2)
    async with read(bus, queue) as source:
        again = await source.take(2)
    assert [(each.id, each.value) for each in again] == [(each.id, each.value) for each in first]
    assert [each.redelivered for each in first + again] == [False, False, True, True]
    assert first[0].id != first[1].id


async def test_properties_that_the_library_cannot_read_block_nothing(server, bus, queue, monkeypatch):
    marshal = commands.Basic.Properties.marshal

    def spoilt(properties):
        return (
            marshal(properties).replace(b"????", b"\xff" * 4).replace((77).to_bytes(8), (2**60).to_bytes(8))
        )

    monkeypatch.setattr(commands.Basic.Properties, "marshal", spoilt)
    await server.send(queue, [b"\xff"], correlation_id="????", timestamp=77)
    await server.send(queue, [b"1"], headers={"????": 1})
    await server.send(queue, [b""])
    async with read(bus, queue) as source:
        events = await source.take(3)
    assert values(events) == [b"\xff", 1, ""]
    assert events[1].value["problem"] == transcribed()


async def test_headers_are_read_up_to_the_nesting_limit(server, bus, queue):
    deepest = 1
    for _ in range(depth_max):
        deepest = {"n": deepest}
    await server.send(queue, [b"1"], headers=deepest)
    await server.send(queue, [b"2"], headers={"n": deepest})
    async with read(bus, queue) as source:
        within, beyond = await source.take(2)
    assert within.value["headers"] == deepest
    assert (beyond.value["value"], beyond.value["headers"]) == (2, {})
    assert beyond.value["problem"]


@pytest.mark.parametrize("queue", ["quorum"], indirect=True)
async def test_a_dry_run_takes_nothing_from_a_quorum_queue(server, bus, queue):
    await server.send(queue, [b"0"])
    with failing("refused"):
        async with read(bus, queue, dry_run=True) as look:
            await look.take()
    async with read(bus, queue) as source:
        assert not (await source.take())[0].redelivered


@pytest.mark.parametrize(("session_s", "warnings"), [(86_400, 0), (604_800, 1)])
async def test_a_lost_mqtt_session_names_the_limit_of_rabbitmq(server, bus, session_s, warnings):
    topic, ctx = uuid.uuid4().hex, TriggerContext(has_read=True)
    async with (
        opened(Mqtt(**server.plain() | {"port": server.mqtt_port})) as mqtt,
        reading(mqtt_messages, connection=mqtt, topic=topic, session_s=session_s, ctx=ctx) as source,
    ):

        async def is_routed():
            sent = await run_step(
                publish, connection=bus, exchange="amq.topic", key=topic, value=1, mandatory=False
            )
            return sent["routed"]

        await until(is_routed)
        await source.take()
    assert ["86400" in each for each in source.warnings] == [bool(warnings)]


async def test_a_queue_that_has_disappeared_is_a_possible_loss(bus):
    events = messages(connection=bus, queue="expired", ctx=TriggerContext(has_read=True))
    assert (await anext(events)).warning
    with pytest.raises(StepFailed, check=lambda error: error.code == "not_found"):
        await anext(events)


@pytest.mark.parametrize("kind", ["classic", "quorum"])
async def test_a_keepalive_outlasts_the_expiry_and_takes_no_message(server, bus, kind):
    queue, unused = f"kept/{kind}", f"unused-{kind}"
    await server.create(queue, kind, **{"x-expires": 3000, "x-single-active-consumer": True})
    await server.send(queue, [b"1"])
    events = messages(connection=bus, queue=queue, ctx=TriggerContext(prefetch=0, dry_run=True))
    keepalive = asyncio.create_task(anext(events))
    await server.create(unused, kind, **{"x-expires": 8000})

    async def has_expired():
        """Publishing does not count as use of a queue."""
        try:
            sent = await run_step(publish, connection=bus, key=unused, value=1, mandatory=False)
        except StepFailed as error:
            if error.code != "refused":
                raise
            return False  # A queue refuses messages while it is being deleted.
        return not sent["routed"]

    try:
        await until(has_expired, every_s=0.5)
        async with read(bus, queue) as source:
            [event] = await source.take()
        assert (event.value["value"], event.redelivered, keepalive.done()) == (1, False, False)
    finally:
        keepalive.cancel()


async def test_a_dry_run_requeues_everything_and_takes_nothing_from_a_consumer(server, bus, queue):
    await server.send(queue, [b"0", b"1", b"2"])
    async with read(bus, queue, dry_run=True, prefetch=2) as look:
        assert values(await look.take(2)) == [0, 1]
    async with read(bus, queue, prefetch=1) as source:
        assert values(await source.take()) == [0]
        with pytest.raises(StepFailed, check=transcribed()):
            async with read(bus, queue, dry_run=True) as look:
                await look.take()


async def test_a_deleted_or_missing_queue_is_reported(server, bus, queue):
    await server.send(queue, [b"0"])
    async with read(bus, queue) as source, server.channel() as channel:
        await source.take()
        await channel.queue_delete(queue)
        with pytest.raises(StepFailed, check=transcribed()):
            await source.take()
    with pytest.raises(StepFailed, check=transcribed(queue)):
        async with read(bus, queue) as source:
            await source.take()


async def test_nothing_is_confirmed_or_acknowledged_without_a_reply_from_the_broker(server, bus, queue):
    """This test must be the last in the file, because it leaves the broker dead."""
    await run_step(publish, connection=bus, key=queue, value=0)
    async with read(bus, queue) as source:
        await source.take()
        with server.stopped():
            step = run_step(publish, connection=bus, key=queue, value=1)
            waiting = [asyncio.create_task(each) for each in (step, source.acknowledge())]
            assert not (await asyncio.wait(waiting, timeout=0.2))[0]
            server.kill()
        ends = await asyncio.gather(*waiting, source.take(), return_exceptions=True)
    assert [each.code for each in ends] == ["outcome_unknown", "connection_failed", "connection_failed"]
    with pytest.raises(ConnectionFailed, match="connection refused"):
        await run_step(publish, connection=bus, key=queue, value=2)
