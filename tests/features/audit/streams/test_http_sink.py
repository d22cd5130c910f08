"""Tests audit streams to HTTP receivers, as JSON lines and as OTLP."""

from __future__ import annotations

import asyncio
import threading

import pytest
from msgspec.structs import replace

from node.errors import RequestInvalid, Unavailable
from node.features.audit.storage.reader import AuditLog, AuditRecordRange
from node.features.audit.streams.queries import DeleteAuditStreamRequest, PauseAuditStreamRequest
from node.features.audit.streams.sink import in_flight_bytes_max
from node.features.regions.rows import Drill, RegionTables
from node.language.steps.base import Settings
from node.worker.settings import WorkerSettings
from tests.features.audit.streams.receivers import http_receiver, partial_success
from tests.features.audit.streams.rig import leading
from tests.transcripts import transcribed
from tests.waiting import until


def at(receiver, scheme="http"):
    return f"{scheme}://127.0.0.1:{receiver.port}"


def span(first, last):
    return list(range(first, last + 1))


async def test_each_record_arrives_once_and_unchanged_with_the_secret_header(tmp_path, papers):
    with http_receiver(papers) as receiver:
        async with leading(tmp_path) as leader:
            leader.secrets = {"AUDIT_T": "Bearer first\n", "AUDIT_C": papers.client}
            await leader.put(
                at(receiver, "https"), ca=papers.ca, header_secret="AUDIT_T", certificate_secret="AUDIT_C"
            )
            await leader.until_confirmed()
            assert receiver.requests[-1][2]["Authorization"] == "Bearer first"
            leader.secrets["AUDIT_T"] = "Bearer second"
            head = await leader.make(3, target='Zoë "\u2028')
            await leader.until_confirmed()
            assert receiver.requests[-1][2]["Authorization"] == "Bearer second"
            assert receiver.numbers() == span(1, head)
            assert receiver.taken[1]["about"] == at(receiver, "https"), "its own making is its first record"

            await leader.put(at(receiver, "https"), certificate_secret="AUDIT_C")
            view = await leader.until(lambda view: view.problem)
            assert "--ca" in view.problem


@pytest.mark.parametrize("scheme", ["https", "syslog+tls"])
async def test_an_error_suggests_a_fix_and_omits_the_url_path(tmp_path, papers, scheme):
    path = "/in/KEY" if scheme == "https" else ""
    with http_receiver() as plain, http_receiver(papers) as strict:
        async with leading(tmp_path) as leader:
            await leader.put(at(plain, scheme) + path, ca=papers.ca)
            view = await leader.until(lambda view: "TLS" in view.problem and "--" not in view.problem)
            assert (view.problem, "KEY" in view.problem) == (transcribed(), False)
            await leader.put(at(strict, scheme) + path, ca=papers.ca)
            view = await leader.until(lambda view: "--certificate-secret" in view.problem)
            assert "KEY" not in view.problem


async def test_checkpoints_count_the_filtered_records_and_an_idle_stream_proposes_nothing(tmp_path):
    with http_receiver() as receiver:
        async with leading(tmp_path, mark_s=0.05) as leader:
            await leader.put(at(receiver), only_refused=True, tenant="shop")
            await leader.make(5)
            await leader.make(2, outcome="forbidden", tenant="bank")
            last = await leader.make(3, outcome="forbidden")
            head = await leader.make(4, outcome="repeated")
            await leader.until_confirmed()
            entries, marks = leader.engine.replica.applied_index, len(receiver.marks())
            await leader.until(lambda _: len(receiver.marks()) > marks + 4)
            assert leader.engine.replica.applied_index == entries
            assert receiver.numbers() == span(last - 2, last)
            mark = receiver.marks()[-1]
            assert (mark["first"], mark["up_to"], mark["sent"], mark["owed"]) == (1, head, 3, [])
            assert mark["hash"] == leader.engine.state.audit.hash.hex()


async def test_after_an_outage_new_records_are_sent_first_and_the_outage_is_recorded_once(tmp_path):
    with http_receiver() as receiver:
        async with leading(tmp_path) as leader:
            await leader.put(at(receiver), backlog_per_s=500)
            await leader.until_confirmed()
            receiver.judge = lambda bodies: (503, {}, b"")
            old = await leader.make(700)
            view = await leader.until(lambda view: view.state == "down")
            assert view.problem == transcribed("503")
            leader.term += 1  # A new leader knows only the replicated state.
            tries = len(receiver.requests)
            view = await leader.until(lambda view: len(receiver.requests) > tries + 8 and view.behind_s)
            assert (view.state, view.behind, leader.row.progress.up_to) == ("down", leader.head - 1, 1)
            assert leader.streamer.figures()["down"] == {"siem": True}

            receiver.judge = lambda bodies: None
            await leader.until(lambda view: view.owed)
            new = await leader.make(1)
            view = await leader.until_confirmed()
            assert sorted(receiver.numbers()) == span(1, leader.head)
            assert receiver.numbers().index(new) < receiver.numbers().index(old)
            await leader.until(lambda _: receiver.marks()[-1]["sent"] == leader.head)
            told = [(each.action, each.who) for each in await leader.own_records()]
            assert told == [("putAuditStream", "ann"), ("auditStreamDown", "node"), ("auditStreamUp", "node")]


async def test_the_backlog_is_read_no_faster_than_its_rate(tmp_path):
    with http_receiver() as receiver:
        async with leading(tmp_path) as leader:
            await leader.make(1000)
            await leader.put(at(receiver), since=0.0, backlog_per_s=10)
            loop = asyncio.get_running_loop()
            began, new = loop.time(), await leader.make(1)
            await leader.until(lambda _: {1, new} <= set(receiver.numbers()))
            assert len([each for each in receiver.numbers() if each <= 1000]) <= 10 * (
                loop.time() - began + 2
            )


async def test_rejected_records_are_reported_and_do_not_block_others(tmp_path):
    with http_receiver() as receiver:
        receiver.judge = lambda bodies: (
            (400, {}, b"no such\x1b[0m thing, says Bearer s3cret")
            if any(each.get("target") == "bad" for each in bodies)
            else None
        )
        async with leading(tmp_path) as leader:
            leader.secrets["AUDIT_T"] = "Bearer s3cret"
            bad = [await leader.make(1, "bad")]
            await leader.make(40)
            bad.append(await leader.make(1, "bad"))
            await leader.put(at(receiver), since=0.0, header_secret="AUDIT_T")
            await leader.until_confirmed()
            bad.append(await leader.make(1, "bad"))
            view = await leader.until_confirmed()
            assert [each.first for each in view.refused] == bad
            assert view.refused[0].why == transcribed(400, "no such[0m thing, says …")
            assert sorted(receiver.numbers()) == [each for each in span(1, leader.head) if each not in bad]
            assert (view.sent, view.refused_total) == (leader.head - 3, 3)


@pytest.mark.parametrize(
    ("answer", "problem"),
    [
        ((400, {}, b"which index?"), transcribed("400 (which index?)")),
        ((401, {}, b""), transcribed("401")),
        ((307, {"Location": "/else"}, b""), transcribed()),
    ],
)
async def test_no_record_is_lost_while_a_receiver_rejects_everything(tmp_path, answer, problem):
    with http_receiver() as receiver:
        receiver.judge = lambda bodies: answer
        async with leading(tmp_path) as leader:
            await leader.put(at(receiver))
            await leader.make(50)
            assert (await leader.until(lambda view: view.state == "down")).problem == problem
            receiver.judge = lambda bodies: None
            assert (await leader.until_confirmed()).refused_total == 0
            assert sorted(receiver.numbers()) == span(1, leader.head)


async def test_a_transient_error_rejects_no_record_and_a_receiver_may_reject_checkpoints(tmp_path):
    with http_receiver() as receiver:
        bad_moments = [(400, {}, b"")]
        receiver.judge = lambda bodies: bad_moments.pop() if "mark" not in bodies[0] and bad_moments else None
        async with leading(tmp_path) as leader:
            await leader.put(at(receiver))
            assert (await leader.until_confirmed()).refused_total == 0
            assert receiver.numbers() == [1]

            receiver.judge = lambda bodies: (
                (400, {}, b"") if any(each.get("target", "bad") == "bad" for each in bodies) else None
            )
            bad = await leader.make(1, "bad")
            await leader.make(1)
            assert [each.first for each in (await leader.until_confirmed()).refused] == [bad]


async def test_requests_are_at_most_1_mb_and_shrink_after_a_413(tmp_path):
    with http_receiver() as receiver:
        async with leading(tmp_path) as leader:
            await leader.put(at(receiver), form="ocsf")
            await leader.make(2000, "x" * 200)
            await leader.until_confirmed()
            assert (
                in_flight_bytes_max / 2 < max(size for _, size, _ in receiver.requests) <= in_flight_bytes_max
            )
            receiver.judge = lambda bodies: (413, {}, b"") if len(bodies) > 100 else None
            await leader.make(1000)
            assert (await leader.until_confirmed()).refused_total == 0
            assert receiver.numbers() == span(1, leader.head)


@pytest.mark.parametrize("status", [429, 503])
async def test_retry_after_is_honoured(tmp_path, status):
    with http_receiver() as receiver:
        receiver.judge = lambda bodies: (
            (status, {"Retry-After": "1"}, b"") if len(receiver.requests) == 2 else None
        )
        async with leading(tmp_path, mark_s=60) as leader:
            await leader.put(at(receiver))
            await leader.until_confirmed()
            assert receiver.requests[2][0] - receiver.requests[1][0] > 0.9
            assert receiver.numbers() == span(1, leader.head)


async def test_a_silent_receiver_is_named_and_a_slow_one_gets_smaller_requests(tmp_path):
    end = threading.Event()
    with http_receiver() as receiver:
        receiver.judge = lambda bodies: end.wait() and (500, {}, b"")
        try:
            async with leading(tmp_path, answer_s=0.3, in_order_max=10_000) as leader:
                await leader.put(at(receiver))
                head = await leader.make(600)
                view = await leader.until(lambda view: view.state == "down")
                assert (view.problem, view.confirmed_up_to) == (transcribed("0.3 s"), 0)
                assert view.behind >= head
                receiver.judge = lambda bodies: end.wait() and (500, {}, b"") if len(bodies) > 400 else None
                await leader.until_confirmed()
                assert set(receiver.numbers()) == set(span(1, leader.head))
        finally:
            end.set()


async def test_a_collector_reads_records_with_time_severity_and_number_and_may_reject_some(tmp_path):
    with http_receiver() as receiver:
        async with leading(tmp_path) as leader:
            await leader.put(at(receiver, "otlp+http"))
            await leader.make(200, "ü" * 100)
            head = await leader.make(1, outcome="forbidden")
            await leader.until_confirmed()
            assert receiver.numbers() == span(1, head)
            names = {each.key: each.value.string_value for each in receiver.logs[0].resource.attributes}
            assert names == {"service.name": "thaiyyal-node", "thaiyyal.cluster.id": "c1"}
            records = [one for each in receiver.logs for one in each.scope_logs[0].log_records]
            for record, body in zip(records, receiver.bodies(), strict=False):
                assert record.time_unix_nano == body.get("mark", body)["at"] * 10**6
                assert (record.severity_number, record.severity_text) == (
                    (13, "WARN") if body.get("outcome") == "forbidden" else (9, "INFO")
                )
                numbers = [(each.key, each.value.int_value) for each in record.attributes]
                assert numbers == ([] if "mark" in body else [("thaiyyal.audit.number", body["number"])])

            receiver.judge = lambda bodies: partial_success(2, "too old") if len(bodies) == 5 else None
            await leader.make(5)
            [refused] = (await leader.until_confirmed()).refused
            assert (refused.first, refused.last, refused.count, refused.why) == (
                head + 1,
                head + 5,
                2,
                "too old",
            )


async def test_a_paused_stream_retains_its_position_and_a_deleted_one_stops_sending(tmp_path):
    with http_receiver() as receiver:
        async with leading(tmp_path, commit_s=60) as leader:
            await leader.put(at(receiver))
            await leader.until(lambda view: view.sent)
            await PauseAuditStreamRequest("", "siem", True).execute(leader.engine, False)
            await leader.make(5)
            await leader.engine.singleton(AuditLog).head()
            view = await leader.until(lambda view: view.behind_s > 0.1)
            assert (view.state, view.behind, receiver.numbers()) == ("paused", 5, [1])
            await PauseAuditStreamRequest("", "siem", False).execute(leader.engine, False)
            await leader.until(lambda view: not view.behind)
            assert receiver.numbers() == span(1, 6)
            assert leader.row.progress.up_to == 0
            await leader.streamer.drain()
            assert leader.row.progress.up_to == 6
            await DeleteAuditStreamRequest("", "siem").execute(leader.engine, False)
            await until(lambda: not any(task.get_name() == "audit stream" for task in asyncio.all_tasks()))


async def test_lost_records_are_reported_and_an_unavailable_archive_does_not_block_new_ones(
    tmp_path, monkeypatch
):
    with http_receiver() as receiver:
        async with leading(tmp_path) as leader:
            await leader.make(50)
            read, is_away = leader.engine.singleton(AuditLog).read, True

            async def without_the_first_20(after: int, up_to: int) -> AuditRecordRange:
                if after < 50 and is_away:
                    raise Unavailable("the archive does not answer")
                return await read(max(after, 20), up_to)

            monkeypatch.setattr(leader.engine.singleton(AuditLog), "read", without_the_first_20)
            await leader.put(at(receiver), since=0.0, backlog_per_s=15)
            new = await leader.make(1)
            view = await leader.until(lambda view: view.up_to == new and view.problem)
            assert (view.state, view.owed) == ("up", ((1, 50),))
            assert view.problem == transcribed("answer")
            is_away = False
            await leader.put(at(receiver))
            await leader.until_confirmed()
            await leader.until(lambda _: receiver.marks()[-1]["sent"] == leader.head - 20)
            assert (receiver.marks()[-1]["gone"], receiver.marks()[-1]["gone_total"]) == ([[1, 20]], 20)


@pytest.mark.parametrize("scheme", ["http", "otlp", "syslog+tls"])
async def test_a_tenant_stream_has_the_same_network_restrictions_as_steps(tmp_path, scheme):
    with http_receiver() as receiver:
        for settings, option in (
            (Settings(), "--allow-http"),
            (Settings(allow_http=True), "--allow-localhost"),
        ):
            async with leading(tmp_path / option, WorkerSettings(language=settings)) as leader:
                with pytest.raises(RequestInvalid, match=option):
                    await leader.put(at(receiver, scheme), by_operator=False)
        assert not receiver.requests


@pytest.mark.parametrize("scheme", ["http", "syslog+tls"])
async def test_resolved_addresses_are_checked_too(tmp_path, monkeypatch, scheme):
    async def loopback(host, port, **more):
        return [(0, 0, 0, "", ("127.0.0.1", port))]

    monkeypatch.setattr(asyncio.get_running_loop(), "getaddrinfo", loopback)
    with http_receiver() as receiver:
        async with leading(tmp_path, WorkerSettings(language=Settings(allow_http=True))) as leader:
            await leader.put(f"{scheme}://siem.test:{receiver.port}", by_operator=False)
            assert "--allow-localhost" in (await leader.until(lambda view: view.problem)).problem
            assert not receiver.requests


async def test_a_stream_commits_its_position_and_pauses_before_a_drill_changes_the_leader(tmp_path):
    with http_receiver() as receiver:
        async with leading(tmp_path, commit_s=3600.0) as leader:
            await leader.put(at(receiver))
            head = await leader.make(3)
            await leader.until(lambda view: view.confirmed_up_to == head)
            assert leader.streamer.unrecorded_sends() == transcribed("siem")
            regions = RegionTables(leader.engine.state)
            drill = regions.put_drill(Drill(1, "eu", 10.0, "ann", 0.0, "n1", (), (), writes="ending"))
            await leader.until(lambda view: not leader.streamer.unrecorded_sends())
            assert leader.row.progress.complete_up_to == head
            later = await leader.make(2)
            await asyncio.sleep(0.2)
            assert receiver.numbers() == span(1, head)
            regions.put_drill(replace(drill, writes="free"))
            await leader.until(lambda view: view.confirmed_up_to == later)
