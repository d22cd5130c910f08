"""Tests that rsyslog and a collector get every record from three real nodes, whichever process is killed."""

from __future__ import annotations

import contextlib
import os
import signal
import threading

import pytest

from node.identity.master_keys import new_key_text
from tests.features.audit.streams.receivers import HAS_RSYSLOG, NO_RSYSLOG, Collector, http_receiver, rsyslog
from tests.process.audit.test_archive import start_some
from tests.support.nodes.cluster_process import running_cluster
from tests.support.nodes.node_process import node
from tests.waiting import eventually
from thaiyyal.client import ClientError

pytestmark = [
    pytest.mark.shard("audit-streams"),
    pytest.mark.timeout(900),
    pytest.mark.skipif(not HAS_RSYSLOG, reason=NO_RSYSLOG),
]
SOAK = bool(os.environ.get("THAIYYAL_SOAK"))


@contextlib.contextmanager
def busy(cluster):
    """Make changes in the background, each of which adds an audit record."""
    end = threading.Event()

    def work():
        with cluster.client() as client:
            while not end.wait(0.005 if SOAK else 0.02):
                with contextlib.suppress(ClientError):
                    client.set_secret("COUNTED", "something")

    thread = threading.Thread(target=work)
    thread.start()
    try:
        yield
    finally:
        end.set()
        thread.join()


def test_both_receivers_get_every_record_despite_kills_of_the_leader_and_receivers(tmp_path, papers):
    """A soak run also suspends the receivers. It outlasts syslog's one-minute resend window, so positions advance."""
    (tmp_path / "key").write_text(new_key_text(os.urandom(32)))
    options = ("--slots", "1", "--master-key-file", str(tmp_path / "key"), "--limit", "audit_segment_max=500")
    collector = Collector(tmp_path / "collected")
    with contextlib.ExitStack() as stack:
        syslog = stack.enter_context(rsyslog(tmp_path / "rsyslog", papers))
        collector.start()
        stack.callback(collector.kill)
        cluster = stack.enter_context(running_cluster(tmp_path / "nodes", options=options))
        client = stack.enter_context(cluster.client())
        streams, receivers = client.audit.streams, (syslog, collector)
        client.set_secret("AUDIT_C", papers.client)
        streams.put("siem", syslog.address, ca=papers.ca, certificate_secret="AUDIT_C", since=0.0)
        streams.put("otel", collector.address, form="ocsf", since=0.0)

        def head():
            return client.audit.list(limit=1)[0][0]["number"]

        def until_they_have(last):
            wanted = set(range(1, last + 1))

            def have_all():
                return all(wanted <= set(each.numbers()) for each in receivers)

            eventually(have_all, what=f"records 1 to {last}", every_s=0.2)

        def until_both(what, condition):
            eventually(lambda: all(map(condition, streams.list())), timeout_s=240, what=what, every_s=0.5)

        with busy(cluster):
            for turn in range(3 if SOAK else 1):
                until_they_have(before := head())
                if SOAK:
                    until_both("a place that has moved", lambda each: each["confirmed_up_to"] >= before)  # noqa: B023
                if turn == 1:
                    for each in receivers:
                        each.process.send_signal(signal.SIGSTOP)
                    until_both("down", lambda each: each["state"] == "down" and each["behind_s"] > 30)
                    assert head() > before + 100, "the cluster works on"
                leader = cluster.leader()
                for each in (*receivers, leader):
                    each.kill()
                cluster.leader()
                before = head()
                eventually(lambda: head() > before + 10, what="records without a receiver")  # noqa: B023
                for each in (*receivers, leader)[: 3 if SOAK else 2]:
                    each.start()
        until_they_have(last := head())
        if SOAK:
            for each in receivers:
                eventually(lambda: each.marks()[-1]["up_to"] >= last, what="a mark", every_s=1)  # noqa: B023
                assert each.marks()[-1]["sent"] == each.marks()[-1]["up_to"]
            assert len(client.audit.list(action="auditStreamDown")[0]) == 2


@pytest.mark.slow
@pytest.mark.parametrize("has_archive", [True, False])
def test_a_backlog_evicted_from_disk_comes_from_the_archive_or_is_reported_as_lost(tmp_path, has_archive):
    (tmp_path / "archive").mkdir()
    options = ["--slots", "1", "--limit", "audit_segment_max=2000", "--audit-disk", "1MB"]
    options += ["--audit-archive", str(tmp_path / "archive")] if has_archive else []
    with node(tmp_path / "n", *options) as served, served.client() as client, http_receiver() as receiver:
        streams = client.audit.streams
        receiver.judge = lambda bodies: (503, {}, b"")
        first = streams.put("siem", f"http://127.0.0.1:{receiver.port}")["first"]
        for _ in range(60):  # Each record takes about 30 bytes in a segment.
            start_some(client, 1000)

        def has_freed_space():
            status = client.audit.status()
            is_through = status["archive"]["segments"] >= 29 if has_archive else status["gone"]
            return is_through and status["disk"]["bytes"] <= 10**6

        eventually(has_freed_space, what="room", every_s=0.5)
        receiver.judge = lambda bodies: None
        eventually(lambda: streams.get("siem")["confirmed_up_to"] > 60_000, what="the backlog", every_s=0.5)
        stream = streams.get("siem")
        gone = [number for low, high in stream["gone"] for number in range(low, high + 1)]
        got = [number for number in receiver.numbers() if number <= stream["up_to"]]
        assert sorted(gone + got) == list(range(first, stream["up_to"] + 1))
        assert bool(gone) != has_archive
