"""Tests for the checks before a cluster is bootstrapped, and for the node's identity afterwards."""

from __future__ import annotations

import socket
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest

from node.identity.authority import fingerprint
from node.identity.identity import bootstrap_cluster, load_identity
from node.identity.join_tokens import JoinToken
from node.process.bootstrap import (
    CannotJoin,
    CannotListen,
    LogLost,
    NodeCertificateExpired,
    check_ports,
    establish_identity,
    free_port,
    record_log_started,
    renew_if_expired,
)
from node.process.failures import FailureRemedy, remedy_for
from node.process.settings import NodeSettings
from tests.transcripts import transcribed


@pytest.mark.parametrize("taken", ["api", "cluster tcp", "cluster udp", "both the same"])
def test_the_port_that_is_taken_is_named(tmp_path: Path, taken: str) -> None:
    kind = socket.SOCK_DGRAM if taken == "cluster udp" else socket.SOCK_STREAM
    with socket.socket(socket.AF_INET, kind) as other:
        other.bind(("127.0.0.1", 0))
        if kind == socket.SOCK_STREAM:
            other.listen()
        port = other.getsockname()[1]
        free = free_port("127.0.0.1")
        api, cluster = (port, free) if taken == "api" else (free, port)
        if taken == "both the same":
            api = cluster = free
        settings = NodeSettings.from_options(data_dir=tmp_path, api_port=api, slots=1, cluster_port=cluster)
        with pytest.raises(CannotListen) as refused:
            check_ports(settings)
    assert ("--api" if taken == "api" else "--cluster") in str(refused.value)
    assert remedy_for(refused.value) is (
        FailureRemedy.SETTINGS if taken == "both the same" else FailureRemedy.RESTART
    )
    assert str(port if taken != "both the same" else free) in str(refused.value)


@pytest.mark.parametrize("option", ["api", "cluster"])
def test_an_address_of_another_machine_is_named_with_its_option(tmp_path: Path, option: str) -> None:
    hosts = {f"{option}_host": "192.0.2.1"}
    settings = NodeSettings.from_options(data_dir=tmp_path, api_port=0, slots=1, cluster_port=0, **hosts)
    with pytest.raises(CannotListen, check=transcribed("192.0.2.1", f"--{option} HOST:PORT")):
        check_ports(settings)


def test_the_port_check_uses_the_ipv4_address_of_a_host_name(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Most machines resolve `localhost` to ::1 first."""
    look_up = socket.getaddrinfo

    def both(host: str, *more: Any, **options: Any) -> list[Any]:
        hosts = ("::1", "127.0.0.1") if host == "localhost" else (host,)
        return [found for each in hosts for found in look_up(each, *more, **options)]

    monkeypatch.setattr(socket, "getaddrinfo", both)
    with socket.create_server(("127.0.0.1", 0)) as other:
        port = other.getsockname()[1]
        settings = NodeSettings.from_options(
            data_dir=tmp_path,
            api_host="localhost",
            api_port=port,
            slots=1,
            cluster_port=free_port("127.0.0.1"),
        )
        with pytest.raises(CannotListen, check=transcribed("port", port, "localhost")):
            check_ports(settings)


async def test_a_voter_whose_log_is_gone_does_not_start_under_its_old_name(tmp_path: Path) -> None:
    settings = NodeSettings.from_options(data_dir=tmp_path, slots=1, cluster_port=1)
    worker = NodeSettings.from_options(data_dir=tmp_path, slots=1, cluster_port=1, role="worker")
    segment = tmp_path / "raft" / "journal" / "00000001-00000000000000000001.seg"
    segment.parent.mkdir(parents=True)
    segment.touch()
    identity = await establish_identity(settings, address="127.0.0.1:1")
    record_log_started(tmp_path)
    assert await establish_identity(settings, address="127.0.0.1:1") == identity
    segment.unlink()
    with pytest.raises(LogLost, check=transcribed(identity.node_id)):
        await establish_identity(settings, address="127.0.0.1:1")
    assert await establish_identity(worker, address="127.0.0.1:1") == identity  # a worker does not vote


async def test_a_node_killed_before_its_log_was_created_can_restart(tmp_path: Path) -> None:
    settings = NodeSettings.from_options(data_dir=tmp_path, slots=1, cluster_port=1)
    identity = await establish_identity(settings, address="127.0.0.1:1")
    assert await establish_identity(settings, address="127.0.0.1:1") == identity


async def test_a_worker_names_a_node_to_join_at_its_first_start_only(tmp_path: Path) -> None:
    member, empty = tmp_path / "member", tmp_path / "empty"
    identity = bootstrap_cluster(member, node_id="aaaaaaaaaaaaaaaa")
    known = NodeSettings.from_options(data_dir=member, slots=1, cluster_port=1, role="worker")
    assert await establish_identity(known, address="127.0.0.1:1") == identity
    new = NodeSettings.from_options(data_dir=empty, slots=1, cluster_port=1, role="worker")
    with pytest.raises(CannotJoin, match="--join"):
        await establish_identity(new, address="127.0.0.1:1")


async def test_a_member_with_a_token_of_another_cluster_warns_and_stays(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    identity = bootstrap_cluster(tmp_path, node_id="aaaaaaaaaaaaaaaa")
    for ca, warned in ((fingerprint(identity.ca_cert), []), (bytes(32), ["cluster.token_of_another"])):
        settings = NodeSettings.from_options(
            data_dir=tmp_path, slots=1, cluster_port=1, join=("h:1",), token=JoinToken(ca, bytes(16)).text
        )
        assert await establish_identity(settings, address="127.0.0.1:1") == identity
        warnings = [record for record in caplog.records if record.levelname == "WARNING"]
        assert [vars(record)["event"] for record in warnings] == warned


def test_a_cluster_that_was_down_past_certificate_expiry_recovers_automatically(tmp_path: Path) -> None:
    founded = bootstrap_cluster(tmp_path, node_id="n1", days=30)
    year = datetime.now(UTC) + timedelta(days=365)
    assert renew_if_expired(tmp_path, founded, 30, now=datetime.now(UTC)) == founded
    again = renew_if_expired(tmp_path, founded, 30, now=year)
    assert load_identity(tmp_path) == again
    assert again.node_id == "n1"
    assert again.expires_at() == (year + timedelta(days=30)).replace(microsecond=0)
    (tmp_path / "security" / "ca.key").unlink()  # as on a worker
    with pytest.raises(NodeCertificateExpired, check=transcribed("n1")):
        renew_if_expired(tmp_path, again, 30, now=year + timedelta(days=31))
