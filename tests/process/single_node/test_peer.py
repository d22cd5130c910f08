"""Tests the startup, failure and cleanup of a `Peer` in the test process."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import os
import signal
import socket
import threading
import time
from dataclasses import replace
from pathlib import Path
from typing import Any

import aiohttp
import pytest

from node.api.auth.settings import AccessSettings
from node.identity.node_roles import MAY_SEND, rule_of
from node.process.failures import FailureRemedy, PeerFailed
from node.process.peer import Peer
from node.process.settings import NodeSettings
from tests.support.nodes import login
from tests.support.nodes.node_process import node
from tests.transcripts import transcribed
from tests.waiting import eventually, until
from thaiyyal.client import Client, ClientError, SyncClient

HOLD: dict[str, Any] = {
    "workflow": {"nodes": [{"id": "a", "type": "delay", "data": {"duration": "1h"}}]},
    "wait_s": 60,
}


def settings(data_dir: Path) -> NodeSettings:
    return NodeSettings.from_options(data_dir=data_dir, api_port=0, cluster_port=0, slots=1)


async def test_an_essential_task_that_exits_stops_the_node_and_is_named(tmp_path: Path) -> None:
    peer = Peer(settings(tmp_path / "data"))
    await peer.start()
    try:
        failing = asyncio.create_task(peer.wait_failed())
        await asyncio.sleep(0)
        [serving] = [task for task in asyncio.all_tasks() if task.get_name() == "coordinator"]
        serving.cancel()
        with pytest.raises(PeerFailed, check=transcribed("coordinator")):
            await failing
    finally:
        await peer.stop()


async def test_a_stopped_peer_releases_its_resources_and_another_can_start(
    tmp_path: Path,
) -> None:
    before = asyncio.all_tasks()
    for _ in range(2):
        peer = Peer(settings(tmp_path / "data"))
        await peer.start()
        assert peer.not_ready_reason() == ""
        await peer.stop()
        assert peer.not_ready_reason() == transcribed()
    assert asyncio.all_tasks() == before


async def test_every_peer_call_has_an_authorization_rule(
    tmp_path: Path,
) -> None:
    peer = Peer(settings(tmp_path / "data"))
    await peer.start()
    try:
        assert peer._running is not None
        rules = {method: rule_of(f"call.{method}") for method in peer._running.node.links.calls.methods()}
        assert [method for method, rule in rules.items() if rule is None] == []
        unused = {what for what in MAY_SEND if what.startswith("call.")} - set(rules.values())
        # Only partitions other than `default` serve these two.
        assert unused == {"call.partitions.shared_row", "call.partitions.shared_update"}
    finally:
        await peer.stop()


async def test_a_node_whose_neighbours_have_moved_says_where_it_looked_and_what_to_do(tmp_path: Path) -> None:
    (tmp_path / "data").mkdir()
    (tmp_path / "data" / "neighbours.json").write_text('["127.0.0.1:9"]')
    peer = Peer(settings(tmp_path / "data"))
    await peer.start()
    try:
        assert peer._running is not None
        neighbours = peer._running.node.links.neighbours
        await until(lambda: neighbours.join_error)
        assert "127.0.0.1:9" in neighbours.join_error
        assert "--join HOST:PORT" in neighbours.join_error
        assert "SSLContext" not in neighbours.join_error
    finally:
        await peer.stop()


async def test_the_first_lines_say_which_directory_it_is_and_where_the_console_is(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Starting in a different directory founds an empty cluster. The log must make that mistake visible."""
    caplog.set_level(logging.INFO)
    monkeypatch.chdir(tmp_path)
    for _ in ("a new directory", "the same directory again"):
        peer = Peer(settings(Path("data")))
        await peer.start()
        await peer.stop()
        lines = {vars(record)["event"]: record for record in caplog.records if "event" in vars(record)}
        assert next(iter(lines)) == "node.data_dir"
        assert lines["node.data_dir"].getMessage() == transcribed()
        assert vars(lines["node.data_dir"])["data_dir"] == str(tmp_path / "data")
        console, place = vars(lines["node.console"]), f"127.0.0.1:{peer.address[1]}"
        assert console["url"] == f"http://{place}"
        assert console["open_with"] == f"thaiyyal-node console --node {place}"
        caplog.clear()


async def test_the_founder_of_a_cluster_gives_out_one_admin_token(tmp_path: Path) -> None:
    for token_expected in (True, False):
        peer = Peer(settings(tmp_path / "data"))
        await peer.start()
        try:
            token = await peer.first_token()
            assert (token is not None) == token_expected
            if token is not None:
                host, port = peer.address
                async with Client(f"{host}:{port}", token=token) as client:
                    assert "cluster:admin" in (await client.access.whoami())["permissions"]
                assert await peer.first_token() is None
        finally:
            await peer.stop()


@pytest.mark.skipif(not socket.has_dualstack_ipv6(), reason="this machine has no IPv6")
async def test_one_address_serves_ipv4_and_ipv6(tmp_path: Path) -> None:
    """The API and the cluster listen on `::`. An IPv4 worker and an IPv6 worker join and find each other."""
    founder = Peer(
        NodeSettings.from_options(
            data_dir=tmp_path / "a", api_host="::", api_port=0, cluster_host="::", cluster_port=0,
            advertise="localhost", slots=1,
        )
    )  # fmt: skip
    peers = [founder]
    try:
        await founder.start()
        host, port = founder.address
        assert host == "::"
        assert founder.cluster_address.startswith("localhost:")
        cluster_port = founder.cluster_address.rpartition(":")[2]
        for here in ("127.0.0.1", "[::1]"):
            async with Client(f"{here}:{port}") as client:
                assert (await client.access.whoami())["permissions"]
                token = await client.cluster.create_token(role="worker")
            worker = Peer(
                NodeSettings.from_options(
                    data_dir=tmp_path / here, api_host=here.strip("[]"), api_port=0, cluster_port=0,
                    cluster_host=here.strip("[]"), join=(f"{here}:{cluster_port}",), token=token.text,
                    role="worker", slots=1,
                )
            )  # fmt: skip
            peers.append(worker)
            await worker.start()
            assert worker.not_ready_reason() == ""
            assert worker.cluster_address.startswith(f"{here}:")
            async with Client(f"{here}:{worker.address[1]}") as client:
                assert {member.status for member in await client.cluster.members()} == {"up"}
    finally:
        for peer in reversed(peers):
            await peer.stop()


async def test_a_start_that_fails_leaves_nothing_behind(tmp_path: Path) -> None:
    first = Peer(settings(tmp_path / "data"))
    await first.start()
    before = asyncio.all_tasks()
    second = Peer(settings(tmp_path / "data"))
    with pytest.raises(PeerFailed, match=rf"\bpid {os.getpid()}\b"):
        await second.start()
    assert asyncio.all_tasks() == before
    await first.stop()


async def test_an_unresolvable_api_address_is_named_in_the_error(tmp_path: Path) -> None:
    nowhere = NodeSettings.from_options(
        data_dir=tmp_path / "data", api_host="999.1.1.1", api_port=80, cluster_port=0, slots=1
    )
    with pytest.raises(PeerFailed, match=r"API.* 999\.1\.1\.1:80\b"):
        await Peer(nowhere).start()


async def test_a_certificate_that_cannot_be_used_is_found_out_before_a_cluster_is_founded(
    tmp_path: Path,
) -> None:
    (tmp_path / "junk.pem").write_text("junk")
    access = AccessSettings(tls_cert=tmp_path / "junk.pem", tls_key=tmp_path / "junk.pem")
    with pytest.raises(PeerFailed, check=transcribed("junk.pem")) as failed:
        await Peer(replace(settings(tmp_path / "data"), access=access)).start()
    assert failed.value.remedy is FailureRemedy.SETTINGS
    assert not (tmp_path / "data" / "security").exists()


async def test_a_waiting_client_does_not_delay_shutdown(tmp_path: Path) -> None:
    peer = Peer(settings(tmp_path / "data"))
    await peer.start()
    host, port = peer.address
    async with login.session(base_url=f"http://{host}:{port}") as http:
        waiting = asyncio.create_task(http.post("/v1/executions", json=HOLD).__aenter__())
        await until(lambda: _executions(http), every_s=0.01)
        began = time.monotonic()
        await peer.stop()
        assert time.monotonic() - began < 10
        with pytest.raises(aiohttp.ClientError):
            await waiting


async def _executions(http: aiohttp.ClientSession) -> list[object]:
    async with http.get("/v1/executions") as response:
        found: list[object] = (await response.json())["executions"]
        return found


def test_a_second_signal_ends_the_process_at_once(tmp_path: Path) -> None:
    with node(tmp_path / "data", "--slots", "1") as process:
        with process.client() as client:
            execution = client.start(HOLD["workflow"])
        with process.client(attempts_max=1) as client:
            waiter = threading.Thread(target=_wait_quietly, args=(client, execution.id), daemon=True)
            waiter.start()
            eventually(lambda: client.status()["engine"]["waiting_clients"])
            assert process.process is not None
            process.process.send_signal(signal.SIGTERM)
            process.wait_event("node.stopping")
            assert process.stop(signal.SIGTERM) == 130
            waiter.join()


def _wait_quietly(client: SyncClient, execution_id: str) -> None:
    with contextlib.suppress(ClientError):
        client.get(execution_id, wait_s=60)
