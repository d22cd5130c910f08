"""thaiyyal-redis against Valkey."""

from __future__ import annotations

import asyncio
from contextlib import aclosing, suppress
from functools import partial

import pytest

import thaiyyal_redis as redis
from tests.packages.servers.certificates import certificates
from tests.packages.servers.losing import lossy_proxy
from tests.packages.servers.redis import VALKEY, Sentinel, Valkey
from tests.packages.sql_cases import failure
from tests.support.servers.postgres import non_ephemeral_port
from tests.transcripts import transcribed
from tests.waiting import until
from thaiyyal import ConnectionFailed, TriggerContext
from thaiyyal.testing import Context, opened, reading, run_step
from thaiyyal_kit.tls import SAID
from thaiyyal_redis import Redis

pytestmark = pytest.mark.skipif(VALKEY is None, reason="needs Valkey (conda-forge: valkey-server)")


@pytest.fixture(scope="module")
def server():
    with Valkey("user narrow on >narrow ~own:* +@all") as running:
        yield running


@pytest.fixture
async def cache(server):
    async with opened(Redis(**server.secured(), database=2, sessions_max=3)) as connection:
        await connection.ask("FLUSHALL")
        yield connection


@pytest.fixture
def run(cache):
    return partial(run_step, connection=cache)


def commands(*lines):
    return [{"command": name, "arguments": rest} for name, *rest in lines]


async def refused(fields, allowed=None):
    return await failure(opened(Redis(**fields), allowed=allowed).__aenter__())


async def test_connection_errors_name_their_field(server, cache):
    assert (await cache.test()).startswith("Valkey ")
    assert (await cache.test()).endswith(SAID["verify"])
    for field, fields in (
        ("password", {"password": "not-this-one"}),
        ("database", {"database": 99}),
        ("port", {"port": non_ephemeral_port()}),
        ("ca", {"ca": certificates().ca}),
        ("ca", {"host": "127.0.0.1"}),
        ("tls", {"tls": "off"}),
        ("tls", {"port": server.port, "timeout_s": 0.5}),
        ("sentinels", {"sentinels": ["no-port"]}),
    ):
        error = await refused(server.secured() | fields)
        assert (error.field, "not-this-one" in error.message) == (field, False), error


async def test_values_come_back_as_they_were_stored(run, cache):
    for value, kind in (
        ("தையல்\r\n", "text"),
        (b"\xff", "text"),
        ({"n": [10**30, 0.1]}, "json"),
        (b"a", "bytes"),
    ):
        await run(redis.put, key="a b", value=value, ttl_s=600)
        assert await run(redis.get, key="a b", format=kind) == {"found": True, "value": value}
    assert 0 < await cache.ask("TTL", "a b") <= 600
    assert "is not JSON" in (await failure(run(redis.get, key="a b", format="json"))).message
    assert await run(redis.put, key="a b", value=1, only_if="missing") == {"stored": False}
    assert await run(redis.delete, keys=["a b", "other"]) == {"count": 1}
    assert await run(redis.delete, keys=[]) == {"count": 0}
    assert await run(redis.get, key="a b", format="json") == {"found": False, "value": None}
    assert await run(redis.increment, key="n", by=2**63 - 1, ttl_s=60) == {"value": 2**63 - 1}
    assert await run(redis.publish, channel="news", value={}) == {"count": 0}


async def test_attempts_that_overlap_write_once_over_few_sessions(run, cache):
    lines = commands(
        ["hincrby", "h", "n", 2**60 + 1],
        ["SET", "k", b"\xff"],
        ["MGET", "x", "k"],
        ["HGETALL", "h"],
        ["HKEYS", "x"],
    )
    attempts = (run(redis.execute, commands=lines, ctx=Context(idempotency_key="k")) for _ in range(20))
    wanted = {"values": [2**60 + 1, "OK", [None, b"\xff"], {"n": str(2**60 + 1)}, []]}
    assert await asyncio.gather(*attempts) == [wanted] * 20
    assert len((await cache.ask("CLIENT", "LIST")).splitlines()) == 3
    (key,) = await cache.ask("KEYS", "thaiyyal:keys:*")
    assert 6 * 86400 < await cache.ask("TTL", key) <= 7 * 86400


async def test_a_partial_write_is_not_repeated(run):
    ctx, lines = Context(), commands(["INCR", "n"], ["LPUSH", "n", 1], ["INCR", "n"])
    assert (
        await failure(run(redis.execute, commands=commands(["NOTHING"]), ctx=ctx))
    ).code == "command_failed"
    for _ in range(2):
        error = await failure(run(redis.execute, commands=lines, ctx=ctx))
        assert (error.code, error.message[:22]) == ("partly_written", "commands[1]: WRONGTYPE")
    assert (await run(redis.get, key="n"))["value"] == "1"


@pytest.mark.parametrize("then", ["cut", "refuse"])
async def test_a_write_without_a_reply_is_looked_up(server, cache, then):
    async with (
        lossy_proxy(server.port, b"EVAL", then) as proxy,
        opened(Redis(**server.plain() | {"port": proxy.port})) as far,
    ):
        attempt = partial(run_step, redis.increment, connection=far, key="n", ctx=Context())
        if then == "refuse":
            assert (await failure(attempt())).code == "outcome_unknown"
            proxy.then = "cut"
        assert (await attempt(), proxy.lost.is_set()) == ({"value": 1}, True)


async def test_a_missing_permission_for_idempotency_keys_is_reported(server):
    async with opened(Redis(**server.plain(), user="narrow", password="narrow")) as narrow:
        assert (
            "thaiyyal:keys:*"
            in (await failure(run_step(redis.increment, connection=narrow, key="own:n"))).message
        )


async def test_a_server_that_rejects_writes_leaves_an_earlier_attempt_in_doubt(run, cache):
    await cache.ask("CONFIG", "SET", "min-replicas-to-write", 1)
    error = await failure(run(redis.increment, key="n"))
    await cache.ask("CONFIG", "SET", "min-replicas-to-write", 0)
    assert (error.code, error.retryable) == ("connection_failed", True)


async def test_a_query_cannot_write(run):
    await run(redis.add, key="s", fields={"a": 1})
    for name, *rest in (
        ["DEL", "s"],
        ["EVAL", "return 1", 0],
        ["SELECT", 1],
        ["XGROUP", "DESTROY"],
        ["GET s"],
        ["X"],
    ):
        assert (await failure(run(redis.query, command=name, arguments=rest))).code == "invalid_data"
    assert (await run(redis.query, command="xinfo", arguments=["stream", "s"]))["value"][:2] == ["length", 1]
    assert (await failure(run(redis.get, key="s"))).code == "value_refused"


async def test_large_replies_are_rejected_and_keys_are_paged(run, cache):
    await cache.ask("SETRANGE", "large", 50 << 20, "x")
    await cache.ask("RPUSH", "long", *range(10_001))
    for name, *rest in (["GET", "large"], ["LRANGE", "long", 0, -1]):
        assert (await failure(run(redis.query, command=name, arguments=rest))).code == "result_too_large"
    await run(redis.execute, commands=commands(*(["SET", f"k{n}", n] for n in range(100))))
    pages = [await run(redis.keys, limit=20)]
    while pages[-1]["next"]:
        pages.append(await run(redis.keys, limit=20, after=pages[-1]["next"]))
    assert (len({key for page in pages for key in page["keys"]}), len(pages) > 2) == (102, True)
    await cache.ask("MSET", *(word for n in range(3000) for word in (f"m{n}", n)))
    whole = await run(redis.keys, pattern="m*")
    assert (len(whole["keys"]), whole["next"]) == (3000, None)
    await cache.ask("MSET", *(word for n in range(3000, 10_001) for word in (f"m{n}", n)))
    assert (await failure(run(redis.keys, pattern="m*"))).code == "result_too_large"


async def test_the_reply_to_a_cancelled_step_reaches_no_other_step(run, cache):
    async def blocked(count):
        return b"blocked_clients:%d" % count in await cache.ask("INFO", "clients")

    waiting = asyncio.create_task(
        run(redis.query, command="XREAD", arguments=["BLOCK", 0, "STREAMS", "s", "$"])
    )
    await until(lambda: blocked(1))
    waiting.cancel()
    await until(lambda: blocked(0))


async def test_steps_go_on_after_a_restart_of_the_server(run, server):
    attempt = partial(run, redis.increment, key="n", ctx=Context())
    await attempt()
    await asyncio.to_thread(server.kill)
    try:
        assert isinstance(await failure(attempt()), ConnectionFailed)
    finally:
        server.start()
    assert (await attempt(), await run(redis.increment, key="n")) == ({"value": 1}, {"value": 2})


async def test_entries_are_delivered_once_from_the_start_position(run, cache):
    def entries(begin="latest", position=None):
        return reading(
            redis.stream, connection=cache, key="s", position=position, ctx=TriggerContext(begin=begin)
        )

    await cache.ask("XADD", "s", "1000-0", "n", "old")
    async with entries() as first:
        await until(lambda: first.position)
    ids = [(await run(redis.add, key="s", fields={"n": n, "text": "x" * (3 << 20)}))["id"] for n in range(3)]
    async with entries(position=first.position) as second:
        assert [event.position for event in await second.take(3)] == ids
        added = await run(redis.add, key="s", fields={"n": [1]}, keep=9)
        assert (await second.take())[0].value == {**added, "fields": {"n": "[1]"}}
    for begin, wanted in (("earliest", "1000-0"), ("1970-01-01T00:00:01Z", "1000-0"), (ids[2], ids[2])):
        async with entries(begin) as other:
            assert (await other.take())[0].position == wanted
    async with entries("soon") as wrong:
        assert (await failure(wrong.take())).message == transcribed("soon")


@pytest.mark.parametrize(("kept", "warnings"), [(3, 0), (2, 1)])
async def test_entries_trimmed_during_backpressure_are_reported(cache, monkeypatch, kept, warnings):
    monkeypatch.setattr("thaiyyal_redis.trimming.check_interval_s", 0)
    await cache.ask("XADD", "s", "1-0", "n", 1)
    context = TriggerContext(begin="earliest")
    events = redis.stream(connection=cache, key="s", position=None, ctx=context)
    async with aclosing(events):
        assert [(await anext(events)).position for _ in range(2)] == ["0-0", "1-0"]
        for number in (2, 3, 4):
            await cache.ask("XADD", "s", "MAXLEN", kept, f"{number}-0", "n", number)
        following = [await anext(events) for _ in range(3)]
    assert sum(bool(getattr(each, "warning", "")) for each in following) == warnings


@pytest.mark.parametrize(
    ("removal", "warnings"),
    [(("XTRIM", "s", "MAXLEN", 3), 0), (("XDEL", "s", "1-0", "2-0"), 0), (("XTRIM", "s", "MAXLEN", 1), 1)],
)
async def test_entries_that_are_trimmed_during_a_pause_are_reported(cache, removal, warnings):
    for number in (1, 2, 3, 4):
        await cache.ask("XADD", "s", f"{number}-0", "n", number)
    await cache.ask(*removal)
    async with reading(redis.stream, connection=cache, key="s", position="2-0") as source:
        await source.take()
    assert len(source.warnings) == warnings


async def test_sentinels_name_the_primary_which_has_to_be_allowed_also_after_a_failover():
    with Valkey() as first, Valkey(f"replicaof 127.0.0.1 {first.port}") as second:
        await until(lambda: "Finished with success" in (second.folder / "log").read_text())
        watch = (f"monitor shop 127.0.0.1 {first.port} 1", "down-after-milliseconds shop 1000")
        with Sentinel(*(f"sentinel {line}" for line in watch)) as sentinel:
            direct = sentinel.plain() | {"password": sentinel.password}
            assert (await refused(direct)).field == "sentinel_service"
            down = non_ephemeral_port()
            allowed = [f"127.0.0.1:{port}" for port in (down, sentinel.port, first.port, second.port)]
            fields = sentinel.plain() | {"port": down, "sentinels": allowed[1:2], "sentinel_service": "shop"}
            assert (await refused(fields)).field == "sentinel_password"
            fields["sentinel_password"] = sentinel.password
            assert (await refused(fields | {"sentinel_service": "other"})).field == "sentinel_service"
            assert allowed[2] in (await refused(fields, allowed[:2])).message
            async with opened(Redis(**fields), allowed=allowed) as cache:
                attempt = partial(run_step, redis.increment, connection=cache, key="n", ctx=Context())
                await attempt()
                assert await cache.ask("WAIT", 1, 0) == 1
                await until(lambda: "+slave" in (sentinel.folder / "log").read_text())
                await asyncio.to_thread(first.kill)

                async def answers():
                    with suppress(ConnectionFailed):
                        return await attempt()
                    return await asyncio.sleep(0.1)

                await until(answers)
                assert await run_step(redis.increment, connection=cache, key="n") == {"value": 2}


async def test_a_write_with_an_oversized_reply_has_an_unknown_outcome(run):
    both = commands(("SETRANGE", "large", 9 << 20, "x"), ("GET", "large"))
    error = await failure(run(redis.execute, commands=both))
    assert (error.code, error.retryable) == ("outcome_unknown", False)


async def test_no_argument_is_run_as_a_script(run):
    assert "script" in (await failure(run(redis.query, command="eval_ro", arguments=["return 1", 0]))).message
