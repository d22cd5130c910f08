"""Tests thaiyyal-kafka against Kafka."""

from __future__ import annotations

import asyncio
import os
import select
import socket
import uuid
from contextlib import AsyncExitStack, aclosing, suppress

import pytest
from confluent_kafka import KafkaError, Producer, TopicPartition
from confluent_kafka import admin as administration

from tests.packages.failures import failing, is_in_doubt
from tests.packages.servers.certificates import certificates
from tests.packages.servers.kafka import MISSING, KafkaServer
from tests.transcripts import transcribed
from tests.waiting import until
from thaiyyal import ConnectionFailed, StepFailed, TriggerContext
from thaiyyal.testing import Context, opened, reading, run_step
from thaiyyal_kafka import Kafka, clients, messages, publish
from thaiyyal_kafka.reading import partitions
from thaiyyal_kit.tls import SAID

pytestmark = [
    pytest.mark.shard("kafka"),
    pytest.mark.needs("kafka"),
    pytest.mark.skipif(bool(MISSING), reason=MISSING),
]


@pytest.fixture(scope="module")
def server():
    with KafkaServer() as running:
        yield running


@pytest.fixture(scope="module")
def admin(server):
    return administration.AdminClient(server.settings())


@pytest.fixture
async def bus(server, monkeypatch):
    monkeypatch.setattr("thaiyyal_kafka.connection.topic_age_s_max", 0)
    monkeypatch.setattr(clients, "_POLL_S", 0.02)
    async with opened(Kafka(**server.plain())) as connection:
        yield connection


@pytest.fixture
def topic(server):
    server.create(name := uuid.uuid4().hex)
    return name


def read(bus, topic, begin="earliest", partition="0", **more):
    context = TriggerContext(begin=begin)
    return reading(messages, connection=bus, topic=topic, partition=partition, ctx=context, **more)


async def values(source, count):
    return [each.value["value"] for each in await source.take(count)]


async def start_position(bus, topic, begin):
    events = messages(
        connection=bus, topic=topic, partition="0", position=None, ctx=TriggerContext(begin=begin)
    )
    async with aclosing(events):
        return (await anext(events)).position


def done(futures):
    return [each.result() for each in futures.values()]


async def test_what_is_published_over_tls_is_read_with_its_key_and_headers(server, topic):
    async with opened(Kafka(**server.secured())) as bus:
        assert (await bus.test()).endswith("1 broker, TLS verified")
        fields = {
            "topic": topic,
            "value": {"id": 2**63 - 1},
            "key": 7,
            "headers": {"raw": b"\xff", "no": None},
        }
        sent = await run_step(publish, connection=bus, ctx=Context(idempotency_key="k"), **fields)
        async with read(bus, topic) as source:
            (event,) = await source.take()
    assert sent == {"topic": topic, "partition": 0, "offset": 0}
    assert event.value.pop("time")
    headers = {"raw": b"\xff", "no": None, "idempotency-key": "k"}
    assert event.value == fields | sent | {"key": "7", "headers": headers, "format": "json", "problem": None}


@pytest.mark.parametrize(
    ("change", "field"),
    [
        ({"password": "not-this"}, "password"),
        ({"password": "not-this", "mechanism": "SCRAM-SHA-512"}, "password"),
        ({"user": None, "password": None}, "user"),
        ({"mechanism": "SCRAM-SHA-256"}, "mechanism"),
        ({"ca": certificates().ca}, "ca"),
        ({"host": "127.0.0.1"}, "ca"),
        ({"tls": "off"}, "tls"),
        ({"host": "localhost,localhost"}, "host"),
        ({"more_hosts": ["a,b"]}, "more_hosts"),
    ],
)
async def test_connection_errors_name_their_field(server, change, field):
    with pytest.raises(ConnectionFailed) as raised:
        async with opened(Kafka(**server.secured() | change)):
            pass
    assert raised.value.field == field


async def test_a_user_logs_in_by_scram_without_verifying(server, admin):
    how = administration.ScramCredentialInfo(administration.ScramMechanism.SCRAM_SHA_512, 4096)
    user = administration.UserScramCredentialUpsertion("ann", how, server.password.encode())
    done(admin.alter_user_scram_credentials([user]))
    server.create("behind-the-user")
    change = {
        "user": "ann",
        "mechanism": "SCRAM-SHA-512",
        "tls": "unverified",
        "ca": None,
        "host": "127.0.0.1",
    }
    async with opened(Kafka(**server.secured() | change)) as bus:
        assert SAID["unverified"] in await bus.test()


async def test_an_advertised_broker_is_contacted_only_if_allowed(server):
    fields, allowed = server.plain() | {"port": server.alias_port}, [f"127.0.0.1:{server.alias_port}"]
    with socket.create_server(("127.0.0.1", server.named_port)) as named:
        with pytest.raises(ConnectionFailed, match=f"127.0.0.1:{server.named_port}") as raised:
            async with opened(Kafka(**fields), allowed=allowed):
                pass
        assert raised.value.code == "address_refused"
        assert not select.select([named], [], [], 0)[0]


async def test_an_unreachable_broker_is_skipped_or_reported(server):
    with socket.socket() as down:
        down.bind(("127.0.0.1", server.named_port))
        change = {"port": server.named_port, "more_hosts": [f"127.0.0.1:{server.port}"]}
        async with opened(Kafka(**server.plain() | change)) as bus:
            assert await bus.test()
        with pytest.raises(ConnectionFailed, match=f"advertised.listeners.*port {server.named_port}"):
            async with opened(Kafka(**server.plain() | {"port": server.alias_port})):
                pass


async def test_a_refused_message_does_not_harm_the_next(bus, topic):
    for change, code in [
        ({"topic": "nowhere"}, "not_found"),
        ({"topic": "a b"}, "invalid_data"),
        ({"partition": 1}, "invalid_data"),
        ({"value": "x" * (2 << 20)}, "refused"),
    ]:
        with pytest.raises(StepFailed) as raised:
            await run_step(publish, connection=bus, **{"topic": topic, "value": 1} | change)
        assert raised.value.code == code
        assert is_in_doubt("kafka.publish", raised.value) == ("value" in change)
    sent = await asyncio.gather(*(run_step(publish, connection=bus, topic=topic, value=n) for n in range(50)))
    assert sorted(each["offset"] for each in sent) == list(range(50))


async def test_a_refused_batch_fails_only_the_message_that_caused_it(server, bus, monkeypatch):
    monkeypatch.setitem(clients._PRODUCER, "linger.ms", 100)  # The concurrent messages form one batch.
    server.create("compacted", cleanup_policy="compact")
    server.create("small", max_message_bytes="65536")
    for topic, bad in (("compacted", {"key": None}), ("small", {"value": "x" * 70_000})):
        good = [{"key": str(n), "value": "x" * 10_000} for n in range(29)]
        steps = (
            run_step(publish, connection=bus, topic=topic, **each)
            for each in (*good[:9], good[0] | bad, *good[9:])
        )
        results = await asyncio.gather(*steps, return_exceptions=True)
        assert results.pop(9).code == "refused"
        assert sorted(each["offset"] for each in results) == list(range(29))
        async with read(bus, topic) as source:
            assert sorted(int(each.value["key"]) for each in await source.take(29)) == list(range(29))
            assert not source.behind


async def test_tombstones_and_non_json_messages_block_nothing(server, bus, topic):
    server.send(topic, [b"{", b"\xff"])
    await run_step(publish, connection=bus, topic=topic, key="gone", value=None)
    server.send(topic, [b"1"], headers=[(b"\xff", b"1")])
    async with read(bus, topic, format="json") as source, read(bus, topic, tombstones=False) as other:
        found = [(each.value["format"], each.behind) for each in await source.take(4)]
        assert found == [("text", 3), ("bytes", 2), ("none", 1), ("json", 0)]
        assert await values(other, 3) == ["{", b"\xff", 1]


async def test_reading_starts_where_configured_and_resumes_from_a_position(server, bus, topic):
    for number in range(3):
        server.send(topic, [b"%d" % number], timestamp=1_700_000_000_000 + number * 1000)
    begins = ["earliest", "2023-11-14T23:13:21+01:00", "latest", "2999-01-01T00:00Z"]
    assert [(await start_position(bus, topic, each))[:2] for each in begins] == ["0@", "1@", "3@", "3@"]
    with pytest.raises(StepFailed, check=transcribed()):
        await start_position(bus, topic, "yesterday")
    async with read(bus, topic, position="1") as source:
        assert await values(source, 1) == [1]
    async with read(bus, topic, position=source.position) as source:
        assert await values(source, 1) == [2]


async def test_only_committed_transactions_are_read_including_one_open_at_the_start(server, bus, topic):
    producer = Producer(server.settings(transactional_id=topic))
    producer.init_transactions()
    positions = []
    for value, end in ((b"aborted", producer.abort_transaction), (b"committed", producer.commit_transaction)):
        producer.begin_transaction()
        producer.produce(topic, value)
        producer.flush()
        positions.append(await start_position(bus, topic, "latest"))
        end()
    for position in positions:
        async with read(bus, topic, position=position) as source, asyncio.timeout(30):
            assert await values(source, 1) == ["committed"]
            await until(lambda: not source.behind and source.position.startswith("4@"))


async def test_an_unavailable_position_is_reported_and_skipped_only_on_request(server, admin, bus, topic):
    server.send(topic, [b"0", b"1", b"2", b"3"])
    done(admin.delete_records([TopicPartition(topic, 0, 3)]))
    for position, text in (("1", transcribed(1, 2)), ("9", transcribed(4)), ("3@a.b", transcribed())):
        with pytest.raises(StepFailed, check=text):
            async with read(bus, topic, position=position) as source:
                await source.take()
    async with read(bus, topic, position="1", skip_lost=True) as source:
        assert await values(source, 1) == [3]
    assert len(source.warnings) == 1


async def test_a_position_without_a_leader_epoch_continues_and_gains_one(server, bus, topic):
    server.send(topic, [b"0", b"1"])
    place = f"@{bus.cluster}.{(await bus.topic(topic)).id}"
    async with read(bus, topic, position=f"1{place}") as source:
        assert await values(source, 1) == [1]
    assert source.position == f"2{place}.0"


@pytest.mark.timeout(400)
async def test_a_truncated_log_is_reported_even_if_it_has_grown_past_the_position():
    with KafkaServer() as server:
        added, sizes, positions = {"longer": 8, "shorter": 2, "whole": 1}, {}, {}
        async with opened(Kafka(**server.plain())) as bus:
            for topic in added:
                server.create(topic)
                log = server.folder / "data" / f"{topic}-0" / f"{0:020}.log"
                server.send(topic, [b"old"] * 5)
                sizes[log] = log.stat().st_size
                server.send(topic, [b"old"] * 5)
                async with read(bus, topic) as source:
                    await source.take(10)
                positions[topic] = source.position
            unread = await start_position(bus, "longer", "latest")
        server.kill()
        for log in list(sizes)[:2]:
            os.truncate(log, sizes[log])
        server.start()
        for topic, count in added.items():
            server.wait_for(topic, 1)
            server.send(topic, [b"%d" % n for n in range(count)])
        async with opened(Kafka(**server.plain())) as bus, asyncio.timeout(60):
            for topic, position in (*list(positions.items())[:2], ("longer", unread)):
                with failing("position_lost", "offset 5"):
                    async with read(bus, topic, position=position) as source:
                        await source.take()
                async with read(bus, topic, position=position, skip_lost=True) as source:
                    assert await values(source, added[topic]) == list(range(added[topic]))
                assert len(source.warnings) == 1
            async with read(bus, "whole", position=positions["whole"]) as source:
                assert await values(source, 1) == [0]


async def test_retention_that_overtakes_a_stalled_trigger_is_reported(server, admin, bus, topic):
    server.send(topic, [b"x" * 10_000] * 2000)
    async with read(bus, topic) as source:
        offsets = [(await source.take())[0].value["offset"]]
        done(admin.delete_records([TopicPartition(topic, 0, 1999)]))
        with suppress(StepFailed):
            while offsets[-1] < 1999:
                offsets.append((await source.take())[0].value["offset"])
    assert offsets == list(range(len(offsets)))
    with failing("position_lost"):
        async with read(bus, topic, position=source.position) as again:
            await again.take()


async def test_a_refusal_after_the_message_was_handed_to_the_producer_is_in_doubt(bus, topic, monkeypatch):
    for code in (KafkaError.UNKNOWN_TOPIC_OR_PART, KafkaError.TOPIC_AUTHORIZATION_FAILED):
        report = (KafkaError(code), None)
        monkeypatch.setattr(clients.Sender, "send", lambda *_, report=report, **__: asyncio.sleep(0, report))
        with pytest.raises(StepFailed) as raised:
            await run_step(publish, connection=bus, topic=topic, value=1)
        assert is_in_doubt("kafka.publish", raised.value)


async def test_a_recreated_topic_is_read_from_the_start(server, admin, bus, topic, monkeypatch):
    monkeypatch.setattr("thaiyyal_kafka.reading.quiet_s_max", 0.5)
    server.send(topic, [b"old"])
    async with read(bus, topic) as source:
        await source.take()
        done(admin.delete_topics([topic]))
        server.create(topic)
        server.send(topic, [b"first", b"second"])
        with pytest.raises(StepFailed):
            await source.take()
    async with read(bus, topic, position=source.position) as source:
        assert await values(source, 2) == ["first", "second"]


async def test_added_partitions_share_a_consumer_and_a_slow_one_blocks_no_other(server, admin, bus, topic):
    done(admin.create_partitions([administration.NewPartitions(topic, 12)]))
    server.wait_for(topic, 12)
    server.send(topic, [b"%d" % n for n in range(7000)], partition=0)
    server.send(topic, [b"%d" % n for n in range(7000)], partition=11)
    threads = len(os.listdir("/proc/self/task"))
    async with AsyncExitStack() as stack:
        names = await partitions(connection=bus, topic=topic)
        sources = [await stack.enter_async_context(read(bus, topic, partition=each)) for each in names[1:]]
        async with read(bus, topic) as slow:
            assert await values(slow, 5) == list(range(5))
            assert await values(sources[-1], 7000) == list(range(7000))
            (fetcher,) = bus._fetchers
            assert len(fetcher._assigned[topic, 0].messages) <= 2 * clients.waiting_messages_max
        async with read(bus, topic, position=slow.position) as again:
            assert await values(again, 6995) == list(range(5, 7000))
        assert len(os.listdir("/proc/self/task")) < threads + 12


async def test_a_message_that_is_not_confirmed_has_an_unknown_outcome(server, bus, topic, monkeypatch):
    monkeypatch.setattr("thaiyyal_kafka.connection.topic_age_s_max", 60)
    await bus.topic(topic)
    bus.timeout_s = 1
    with server.stopped(), pytest.raises(StepFailed) as raised:
        await run_step(publish, connection=bus, topic=topic, value=1)
    assert raised.value.code == "outcome_unknown"


@pytest.mark.slow
@pytest.mark.timeout(400)
async def test_a_second_broker_has_to_be_allowed_and_its_death_fails_no_reading():
    with KafkaServer() as first, KafkaServer(first) as second:
        first.create("both", partitions=2, replicas=2)
        with pytest.raises(ConnectionFailed, match=f"127.0.0.1:{second.port}:"):
            async with opened(Kafka(**first.plain()), allowed=[f"127.0.0.1:{first.port}"]):
                pass
        async with AsyncExitStack() as stack:
            sources = []
            for partition in "01" * 4:  # each connection queries a random broker
                bus = await stack.enter_async_context(opened(Kafka(**first.plain())))
                sources.append(await stack.enter_async_context(read(bus, "both", partition=partition)))
            for number in range(2):
                for partition in range(2):
                    await asyncio.to_thread(first.send, "both", [b"%d" % number], partition=partition)
                assert [await values(each, 1) for each in sources] == [[number]] * 8
                second.kill()
