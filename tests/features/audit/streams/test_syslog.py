"""Streams to a real rsyslog, over TLS."""

from __future__ import annotations

import contextlib
import signal
import socket
import ssl
import threading
from datetime import datetime

import pytest

from tests.features.audit.streams.receivers import HAS_RSYSLOG, NO_RSYSLOG, rsyslog
from tests.features.audit.streams.rig import leading
from tests.transcripts import transcribed

pytestmark = [
    pytest.mark.shard("audit-streams"),
    pytest.mark.needs("rsyslog"),
    pytest.mark.skipif(not HAS_RSYSLOG, reason=NO_RSYSLOG),
]


async def put(leader, server, papers):
    leader.secrets["AUDIT_C"] = papers.client
    await leader.put(server.address, ca=papers.ca, certificate_secret="AUDIT_C")


async def test_rsyslog_reads_the_fields_of_rfc_5424_and_the_record_as_it_is(tmp_path, papers):
    with rsyslog(tmp_path / "r", papers) as server:
        async with leading(tmp_path, in_order_max=10_000) as leader:
            await put(leader, server, papers)
            await leader.make(3000, 'Zoë "]')
            head = await leader.make(1, outcome="forbidden")
            await leader.until_confirmed()
            await leader.until(lambda _: server.marks()[-1]["sent"] == head)
    assert sorted(server.numbers()) == list(range(1, head + 1))
    for line, body in zip(server.lines(), server.bodies(), strict=True):
        kind, severity = (
            ("mark", "5")
            if "mark" in body
            else ("record", "4" if body.get("outcome") == "forbidden" else "6")
        )
        assert line[:3] + line[4:7] == ["1", "13", severity, "thaiyyal-node", "c1", kind]
        assert round(datetime.fromisoformat(line[3]).timestamp() * 1000) == body.get("mark", body)["at"]
        assert body.get("action") != "putValue" or body["target"] in ('Zoë "]', "x")


async def test_records_that_a_hung_receiver_has_not_read_are_not_confirmed(tmp_path, papers):
    with rsyslog(tmp_path / "r", papers) as server:
        async with leading(tmp_path, answer_s=1.0) as leader:
            await put(leader, server, papers)
            await leader.until_confirmed()
            before = leader.head
            server.process.send_signal(signal.SIGSTOP)
            await leader.make(20)  # Few enough to fit in the socket buffer.
            view = await leader.until(lambda view: view.problem)
            assert (view.confirmed_up_to, view.behind >= 20) == (before, True)
            server.kill()
            server.start()
            await leader.until_confirmed()
            await leader.until(lambda _: set(server.numbers()) == set(range(1, leader.head + 1)))


async def test_a_proxy_that_takes_connections_and_reads_nothing_confirms_nothing(tmp_path, papers):
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.load_cert_chain(papers.folder / "server.crt", papers.folder / "server.key")
    with socket.create_server(("127.0.0.1", 0)) as listener, contextlib.ExitStack() as kept:

        def take_all():
            with contextlib.suppress(OSError):
                while True:
                    kept.enter_context(context.wrap_socket(listener.accept()[0], server_side=True))

        taker = threading.Thread(target=take_all)
        taker.start()
        try:
            async with leading(tmp_path, answer_s=0.5) as leader:
                await leader.put(f"syslog+tls://127.0.0.1:{listener.getsockname()[1]}", ca=papers.ca)
                view = await leader.until(lambda view: view.problem or view.confirmed_up_to)
                assert (view.confirmed_up_to, view.problem) == (0, transcribed())
        finally:
            listener.shutdown(socket.SHUT_RDWR)
            taker.join()


@pytest.mark.parametrize("what", ["connection", "leader"])
async def test_the_last_minute_is_sent_again_after_an_interruption(tmp_path, papers, what):
    with rsyslog(tmp_path / "r", papers) as server:
        async with leading(tmp_path, resend_s=600, mark_s=0.05) as leader:
            await put(leader, server, papers)
            last = await leader.make(5)
            await leader.until(lambda _: [mark["sent"] for mark in server.marks()].count(last) >= 2)
            if what == "leader":
                leader.term += 1
            else:
                server.kill()
                server.start()
            view = await leader.until(lambda view: server.numbers().count(last) == 2 and not view.behind)
            assert view.sent == view.up_to, "doubles are not counted"


async def test_a_receiver_that_wants_a_certificate_confirms_nothing_without_one(tmp_path, papers):
    with rsyslog(tmp_path / "r", papers) as server:
        async with leading(tmp_path) as leader:
            await leader.put(server.address)
            assert "--ca" in (await leader.until(lambda view: view.problem)).problem
            await leader.put(server.address, ca=papers.ca)
            view = await leader.until(lambda view: view.state == "down" and "--ca" not in view.problem)
            assert (view.confirmed_up_to, server.bodies()) == (0, [])
            assert "--certificate-secret" in view.problem
