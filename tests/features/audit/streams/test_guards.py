"""Tests the protection of streams against misbehaving receivers and tenants, and against disk corruption."""

from __future__ import annotations

import asyncio

import pytest

from node.errors import RequestInvalid
from node.features.audit.storage.reader import AuditLog, AuditRecordRange
from node.features.audit.streams import otlp_logs
from node.features.audit.streams.source import AuditStreamSource
from node.language.steps.base import Settings
from node.worker.settings import WorkerSettings
from tests.features.audit.streams.receivers import http_receiver
from tests.features.audit.streams.rig import leading
from tests.transcripts import transcribed

LOCALHOST_ALLOWED = WorkerSettings(language=Settings(allow_http=True, allow_localhost=True))


def rule(effect, place, principal="principal"):
    return f'{effect} ({principal}, action == Action::"connect", resource == Host::"{place}");'


def put_rules(leader, tenant, *rules):
    rights = leader.engine.state.rights
    known = rights.texts.get(tenant)
    rights.put_rules(tenant, "\n".join(rules), known.revision if known else 0, 1.0, "ann")


@pytest.mark.parametrize("scheme", ["http", "syslog+tls"])
async def test_egress_policies_apply_to_tenant_streams_including_resolved_addresses(
    tmp_path, monkeypatch, scheme
):
    async def loopback(host, port, **more):
        return [(0, 0, 0, "", ("127.0.0.1", port))]

    monkeypatch.setattr(asyncio.get_running_loop(), "getaddrinfo", loopback)
    with http_receiver() as receiver:
        named, literal = f"siem.test:{receiver.port}", f"127.0.0.1:{receiver.port}"
        permit = rule("permit", named, 'principal in Workflow::"audit:streams"')
        async with leading(tmp_path, LOCALHOST_ALLOWED) as leader:
            put_rules(leader, "*", rule("forbid", literal))
            with pytest.raises(RequestInvalid) as refused:
                await leader.put(f"{scheme}://{named}", by_operator=False, secrets_of="shop")
            assert str(refused.value).replace(named, "<host>") == transcribed("audit:streams")
            put_rules(leader, "shop", permit)
            await leader.put(f"{scheme}://{named}", by_operator=False, secrets_of="shop")
            problem = (await leader.until(lambda view: view.problem or view.sent)).problem
            assert problem.replace(named, "<host>") == transcribed()
            assert not receiver.requests
            if scheme == "http":
                put_rules(leader, "*")
                await leader.until_confirmed()
                put_rules(leader, "*", rule("forbid", named))
                problem = (await leader.until(lambda view: view.problem)).problem
                assert problem.replace(named, "<host>") == transcribed()
                await leader.put(f"{scheme}://{named}", secrets_of="shop")
                await leader.until_confirmed()


async def test_an_unreadable_record_does_not_stop_the_node(tmp_path, monkeypatch):
    with http_receiver() as receiver:
        receiver.judge = lambda bodies: (503, {}, b"")
        async with leading(tmp_path) as leader:
            read = leader.engine.singleton(AuditLog).read

            async def damaged(after: int, up_to: int) -> AuditRecordRange:
                found = await read(after, up_to)
                return found._replace(texts=[b"\0" for _ in found.texts])

            monkeypatch.setattr(leader.engine.singleton(AuditLog), "read", damaged)
            await leader.put(f"http://127.0.0.1:{receiver.port}")
            await leader.engine.singleton(AuditLog).head()
            await leader.until(lambda view: view.state == "down")


async def test_a_stream_that_waits_for_old_records_does_not_block_others(tmp_path, monkeypatch):
    async with leading(tmp_path) as leader:
        await leader.make(5)
        await leader.engine.singleton(AuditLog).head()
        read, answered, source = (
            leader.engine.singleton(AuditLog).read,
            asyncio.Event(),
            AuditStreamSource(leader.engine),
        )

        async def slow_for_the_first(after: int, up_to: int) -> AuditRecordRange:
            if after == 0:
                await answered.wait()
            return await read(after, up_to)

        monkeypatch.setattr(leader.engine.singleton(AuditLog), "read", slow_for_the_first)
        waiting = asyncio.gather(source.read_new(0), source.read_new(0))
        await asyncio.sleep(0)
        try:
            assert (await asyncio.wait_for(source.read_new(4), 5)).end.number == 5
        finally:
            answered.set()
            one, other = await waiting
        assert one is other


async def test_a_path_that_the_receiver_echoes_is_redacted_from_the_error_and_the_log(tmp_path, caplog):
    with http_receiver() as receiver:
        receiver.judge = lambda bodies: (404, {}, b"Cannot POST /in/KEY1, with key=KEY2")
        async with leading(tmp_path) as leader:
            await leader.put(f"http://127.0.0.1:{receiver.port}/in/KEY1?key=KEY2")
            view = await leader.until(lambda view: view.state == "down")
            assert view.problem == transcribed("404", "Cannot POST …, with …")
            assert "KEY" not in str([getattr(each, "error", "") for each in caplog.records])


async def test_since_can_rewind_a_stream_but_never_skips_unsent_records(tmp_path):
    with http_receiver() as receiver:
        receiver.judge = lambda bodies: (503, {}, b"")
        async with leading(tmp_path) as leader:
            await leader.put(f"http://127.0.0.1:{receiver.port}")
            await leader.make(20)
            await leader.put(f"http://127.0.0.1:{receiver.port}", since=9e9)
            receiver.judge = lambda bodies: None
            await leader.until_confirmed()
            assert set(receiver.numbers()) == set(range(1, leader.head + 1))


def test_only_the_first_fields_of_a_collector_response_are_parsed(monkeypatch):
    reads, read = [], otlp_logs._read_varint
    monkeypatch.setattr(otlp_logs, "_read_varint", lambda *given: reads.append(1) or read(*given))
    many = b"\x18\x00" * 10_000
    assert otlp_logs.parse_rejections(otlp_logs._field(1, b"\x08\x02\x12\x02no" + many) + many) == (2, "no")
    assert len(reads) < 1000
