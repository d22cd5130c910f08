"""Tests thaiyyal-mqtt against Mosquitto."""

from __future__ import annotations

import asyncio
import signal
import uuid
from contextlib import aclosing, asynccontextmanager

import pytest

from tests.packages.servers.certificates import certificates
from tests.packages.servers.mqtt import MISSING, Mosquitto
from tests.transcripts import transcribed
from tests.waiting import until
from thaiyyal import ConnectionFailed, Progress, StepFailed, TriggerContext
from thaiyyal.testing import Context, opened, run_step
from thaiyyal_mqtt import Mqtt, messages, publish

pytestmark = [
    pytest.mark.shard("triggers"),
    pytest.mark.needs("mosquitto"),
    pytest.mark.skipif(bool(MISSING), reason=MISSING),
]

both_protocols = pytest.mark.parametrize("bus", ["v5", "v3.1.1"], indirect=True)


@pytest.fixture(scope="module")
def server():
    with Mosquitto() as running:
        yield running


@pytest.fixture
async def bus(server, request):
    async with opened(Mqtt(**server.secured(), protocol=getattr(request, "param", "v5"))) as connection:
        yield connection


@pytest.fixture
def topic():
    return uuid.uuid4().hex


@asynccontextmanager
async def subscribed(bus, topic, dry_run=False, **fields):
    events = messages(connection=bus, topic=topic, ctx=TriggerContext(dry_run=dry_run), **fields)
    async with aclosing(events), asyncio.timeout(30):
        await anext(events)
        yield events


async def values(events, count):
    """Read and acknowledge `count` events, and return their values."""
    taken = [await anext(events) for _ in range(count)]
    await asyncio.gather(*(each.ack() for each in taken if each.ack))
    return [each.value["value"] for each in taken]


async def test_what_is_published_is_read_with_its_properties(bus, topic):
    assert await bus.test() == transcribed("MQTT 5")
    fields = {
        "topic": f"{topic}/a",
        "value": [2**63, "x" * 500_000],
        "correlation_id": b"\xff",
        "reply_to": "r",
    }
    assert await run_step(publish, connection=bus, **fields) == {"routed": False}
    async with subscribed(bus, f"{topic}/+") as events:
        headers = {"n": 1, "mark": "\ufeff"}
        await run_step(publish, connection=bus, ctx=Context(idempotency_key="k"), headers=headers, **fields)
        event = await anext(events)
    assert event.value.items() >= fields.items()
    assert event.value["headers"] == {"n": "1", "mark": "\ufeff", "idempotency-key": "k"}
    assert event.id


async def test_connection_errors_name_their_field(server):
    ours = {"certificate": server.certificates.certificate, "private_key": server.certificates.key}
    async with opened(Mqtt(**server.secured() | ours | {"port": server.mutual_port})):
        pass
    for change, field in [
        ({"password": "not-this"}, "password"),
        ({"password": "not-this", "protocol": "v3.1.1"}, "password"),
        ({"user": None}, "user"),
        ({"ca": certificates().ca}, "ca"),
        ({"host": "127.0.0.1"}, "ca"),
        ({"tls": "off"}, "tls"),
        ({"port": server.port}, "tls"),
        ({"port": server.mutual_port}, "certificate"),
        (ours | {"private_key": certificates().key}, "private_key"),
        (ours | {"private_key": "x" * 200_000}, "private_key"),
        ({"timeout_s": 0}, "timeout_s"),
    ]:
        with pytest.raises(ConnectionFailed) as raised:
            async with opened(Mqtt(**server.secured() | change)):
                pass
        assert raised.value.field == field


async def test_a_refused_message_does_not_harm_those_beside_it(bus, topic):
    cases = 15 * [
        ({}, None),
        ({"qos": 0}, None),
        ({"topic": "closed/a"}, "permission_denied"),
        ({"topic": "a/#"}, "invalid_data"),
        ({"headers": {"a": "two\nlines"}}, "invalid_data"),
        ({"value": b"x" * 1_000_000}, "refused"),
    ]
    steps = (
        run_step(publish, connection=bus, **{"topic": topic, "value": 1} | change) for change, _ in cases
    )
    ends = await asyncio.gather(*steps, return_exceptions=True)
    assert [None if isinstance(each, dict) else each.code for each in ends] == [end for _, end in cases]


@both_protocols
@pytest.mark.parametrize("qos", [1, 2])
async def test_the_session_retains_unacknowledged_and_newly_arrived_messages(server, bus, topic, qos):
    async with subscribed(bus, topic) as events:
        server.send(topic, [b"0", b"\xff"], qos=qos)
        assert await values(events, 1) == [0]
        first = await anext(events)
    await run_step(publish, connection=bus, topic=topic, value=2)
    async with subscribed(bus, topic) as events:
        again = await anext(events)
        assert (again.value, first.redelivered, again.redelivered) == (first.value, False, True)
        assert await values(events, 1) == [2]


@both_protocols
@pytest.mark.parametrize("retained", [False, True])
async def test_a_retained_message_comes_only_on_request_and_once(server, bus, topic, retained):
    await run_step(publish, connection=bus, topic=topic, value="kept", retain=True)
    for expected in (["kept", "new"] if retained else ["new"], ["new"]):
        async with subscribed(bus, topic, retained=retained) as events:
            server.send(topic, [b"new"])
            assert await values(events, len(expected)) == expected


async def test_a_dry_run_takes_neither_the_session_nor_a_share(server, bus, topic):
    shared = f"$share/all/{topic}"
    async with subscribed(bus, shared) as events, subscribed(bus, shared, dry_run=True) as look:
        server.send(topic, [b"0", b"1"])
        assert await values(look, 2) == await values(events, 2) == [0, 1]


async def test_messages_that_overflow_the_buffer_are_redelivered_unless_qos_0(
    server, bus, topic, monkeypatch
):
    monkeypatch.setattr("thaiyyal_mqtt.reading.waiting_bytes_max", 1)
    async with subscribed(bus, topic) as events:
        server.send(topic, [b"0", b"1"])
        server.send(topic, [b"dropped"], qos=0)
        await until(lambda: events.ag_frame.f_locals["subscription"].warnings)
        assert (await anext(events)).warning
        first, following = await anext(events), asyncio.create_task(anext(events))
        await asyncio.sleep(0)  # The node asks for the next event before it acknowledges.
        await first.ack()
        assert first.value["value"] == 0
        with pytest.raises(ConnectionFailed, check=transcribed()):
            await following
    async with subscribed(bus, topic) as events:
        assert await values(events, 1) == [1]


@both_protocols
async def test_a_lost_session_is_reported(bus, topic):
    async def first_warning(topic, has_read):
        events = messages(connection=bus, topic=topic, ctx=TriggerContext(has_read=has_read))
        async with aclosing(events):
            return (await anext(events)).warning

    assert not await first_warning(topic, has_read=False)
    assert not await first_warning(topic, has_read=True)
    assert await first_warning(f"{topic}/without-session", has_read=True)


async def drain(server, topic, events, at_least):
    """Acknowledge all waiting messages, and return their number and the warnings."""
    count, warnings, acks = 0, [], []
    async for each in events:
        if isinstance(each, Progress):
            warnings.append(each.warning)
        elif each.value["value"] == "last":
            break
        else:
            count += 1
            acks.append(each.ack())
            if count == at_least:
                server.send(topic, [b"last"])
    await asyncio.gather(*acks)
    return count, warnings


@both_protocols
@pytest.mark.parametrize(("sent", "is_away"), [(800, True), (1500, True), (800, False), (3000, False)])
async def test_a_possible_overflow_is_reported_only_if_messages_are_missing(
    server, bus, topic, sent, is_away
):
    payloads = [b"%d" % each for each in range(sent)]
    async with subscribed(bus, topic):
        pass
    if is_away:
        server.send(topic, payloads)
    async with subscribed(bus, topic) as events:
        if not is_away:
            await asyncio.to_thread(server.send, topic, payloads)
        count, warnings = await drain(server, topic, events, min(sent, 1000))
    is_lost = sent > 1000 and (is_away or not bus.is_v5)
    assert (count < sent, bool(warnings)) == (is_lost, is_lost)


async def test_qos_0_messages_after_a_reconnection_are_a_possible_loss(server, bus, topic):
    async with subscribed(bus, topic):
        pass
    async with aclosing(messages(connection=bus, topic=topic, ctx=TriggerContext(has_read=True))) as events:
        assert not (await anext(events)).warning
        server.send(topic, [b"0", b"1"], qos=0)
        assert "QoS 0" in (await anext(events)).warning
        assert await values(events, 2) == [0, 1]


@pytest.mark.parametrize("protocol", ["v5", "v3.1.1"])
async def test_a_subscription_with_qos_0_is_reported(topic, protocol):
    with Mosquitto("max_qos 0") as server:
        async with opened(Mqtt(**server.plain(), protocol=protocol)) as bus:
            events = messages(connection=bus, topic=topic, ctx=TriggerContext())
            async with aclosing(events):
                assert "QoS 0" in (await anext(events)).warning
                server.send(topic, [b"1"], qos=0)
                assert await values(events, 1) == [1]


@pytest.mark.parametrize("topic", ["", "a/#/b", "a+", "a\0"])
async def test_a_wrong_filter_is_refused(bus, topic):
    with pytest.raises(StepFailed, match="topic"):
        async with subscribed(bus, topic):
            pass


async def test_nothing_is_confirmed_or_acknowledged_without_a_reply_from_the_broker(server, bus, topic):
    async with subscribed(bus, topic) as events:
        server.send(topic, [b"0"])
        event = await anext(events)
        with server.stopped():
            waiting = [
                asyncio.create_task(run_step(publish, connection=bus, topic=topic, value=1)),
                event.ack(),
            ]
            assert not (await asyncio.wait(waiting, timeout=0.2))[0]
            server.kill()
        ends = await asyncio.gather(*waiting, anext(events), return_exceptions=True)
    server.start()
    assert [each.code for each in ends] == ["outcome_unknown", "connection_failed", "connection_failed"]
    assert await run_step(publish, connection=bus, topic=topic, value=2)


async def test_a_killed_broker_restores_its_saved_state_and_ids_identify_redeliveries(server, bus, topic):
    saved = server.folder / "mosquitto.db"
    async with subscribed(bus, topic) as events:
        await run_step(publish, connection=bus, topic=topic, value="saved")
        first = await anext(events)
        server.process.send_signal(signal.SIGUSR1)  # save now, as an autosave would
        await until(saved.exists)
        await first.ack()
        server.send(topic, [b"not saved"])
        server.kill()
    server.start()
    server.send(topic, [b"afterwards"])
    async with subscribed(bus, topic) as events:
        again = await anext(events)
        assert first.id
        assert (again.id, again.redelivered) == (first.id, True)
        assert await values(events, 1) == ["afterwards"]
