"""Checks the isolation that tests expect from the in-process node."""

from __future__ import annotations

import gc
import json
import logging
import socket
import threading
import time
from pathlib import Path

import pytest

from node.coordinator.leader.workers.remote_workers import RemoteSettings
from node.process.failures import PeerFailed
from tests.support.nodes.embedded_node import Tenant, embedded_node
from tests.waiting import eventually

WORKFLOW = {"nodes": [{"id": "a", "type": "number", "data": {"value": 7}}], "edges": []}


def test_a_tenant_sees_only_its_own_executions(tenant: Tenant) -> None:
    result = tenant.cli("run", "-", "--json", stdin=json.dumps(WORKFLOW))
    assert result.returncode == 0, result.stderr
    assert len(tenant.request("GET", "/v1/executions")["executions"]) == 1
    assert tenant.node.new_tenant().request("GET", "/v1/executions")["executions"] == []


def test_a_suspended_node_does_nothing_and_retains_its_worker(tenant: Tenant) -> None:
    node = tenant.node
    node.suspend()
    pending = node.submit(time.time)
    time.sleep(RemoteSettings().lease_s + 0.2)
    has_run = pending.done()
    node.resume()
    with tenant.client(attempts_max=1) as client:
        assert client.run(WORKFLOW).final_output == 7
    assert not has_run
    assert node.parts.voter.workers.lost_total == 0


def test_a_private_node_restarts_and_leaves_the_process_unchanged(tmp_path: Path) -> None:
    before, threads = (gc.get_threshold(), logging.getLogger().level), set(threading.enumerate())
    with embedded_node(tmp_path / "data", "--allow-http") as node:
        with node.client() as client:
            execution = client.run(WORKFLOW)
        node.stop()
        node.start()
        assert node.wait_event("node.ready")["api"] == node.address
        assert node.cli("executions", "show", execution.id).returncode == 0
    assert (gc.get_threshold(), logging.getLogger().level) == before
    eventually(lambda: set(threading.enumerate()) <= threads, what="the threads of the node to end")


def test_a_fault_in_the_node_fails_the_test(tmp_path: Path) -> None:
    with embedded_node(tmp_path / "data") as node:
        node.call(node.peer._lifecycle.fail, ZeroDivisionError())
        eventually(node._failure.done)
        with pytest.raises(PeerFailed):
            node.stop()


def test_a_node_that_stops_closes_a_connection_in_its_tls_handshake(tmp_path: Path) -> None:
    with socket.socket() as connection, embedded_node(tmp_path / "data") as node:
        connection.connect(("127.0.0.1", int(node.peer.cluster_address.rpartition(":")[2])))
        node.request("GET", "/v1/status")
        node.stop()  # An unclosed connection would fail the test with a ResourceWarning.
        assert connection.recv(1) == b""
