"""Tests certificate renewal, CA rotation and node revocation under load, with certificates that last seconds.

Clients of the remaining nodes must see no errors.
"""

from __future__ import annotations

import socket
import ssl
from pathlib import Path
from typing import Any

import pytest

from node.identity.identity import NodeIdentity, load_identity
from node.identity.tls_contexts import client_context
from node.process.bootstrap import node_name
from node.process.failures import PeerFailed
from node.process.peer import Peer
from node.process.settings import NodeSettings
from tests.support.nodes.cluster_load import Load, check_engines, check_logs
from tests.support.nodes.cluster_process import running_cluster
from tests.support.nodes.node_process import NodeProcess, node, run_cli
from tests.unit.identity.test_external_pki import Pki
from tests.waiting import eventually
from thaiyyal.client import RetrySettings, Start

pytestmark = pytest.mark.timeout(200)
WORKFLOW = {"nodes": [{"id": "one", "type": "number", "data": {"value": 1}}], "edges": []}


def start(number: int) -> Start:
    return Start(workflow=WORKFLOW, idempotency_key=f"n{number}")


def renewals(node: NodeProcess) -> int:
    return sum(event["event"] == "security.certificate_renewed" for event in node.events())


def links_up(node: NodeProcess) -> int:
    return sum(link["up"] for link in node.request("GET", "/v1/status")["links"])


def accepts_certificate(identity: NodeIdentity, node: NodeProcess) -> bool:
    """Return whether the node's cluster port responds to this identity. The server's certificate is not verified."""
    host, _, port = node.wait_event("node.ready")["cluster"].rpartition(":")
    context = client_context(identity)
    context.verify_mode = ssl.CERT_NONE
    try:
        with (
            socket.create_connection((host, int(port)), timeout=10) as plain,
            context.wrap_socket(plain) as connection,
        ):
            connection.sendall(b"GET /cluster/ca HTTP/1.0\r\n\r\n")
            return connection.recv(1) != b""  # In TLS 1.3, the rejection follows the handshake.
    except ssl.SSLError, ConnectionError:
        return False


def test_local_commands_keep_working_after_ca_rotation(tmp_path: Path) -> None:
    with node(tmp_path / "data", "--slots", "1", "--api-tls") as alone:
        for arguments in (["cluster", "certificates", "rotate-ca"], ["status"]):
            ran = run_cli(*arguments, node=alone)
            assert (ran.returncode, "CERTIFICATE_VERIFY_FAILED" in ran.stderr) == (0, False), ran.stderr


def test_no_request_fails_during_certificate_renewal_ca_rotation_and_node_revocation(
    tmp_path: Path,
) -> None:
    options = ("--slots", "1", "--certificate-life", "20s")
    with running_cluster(tmp_path, voters=3, options=options) as cluster:
        leader = cluster.leader()
        follower, thief = [node for node in cluster.alive() if node is not leader]
        [name] = [name for name, node in cluster.nodes.items() if node is thief]
        once = RetrySettings(attempts_max=1)
        served = [leader.address, follower.address]
        with Load(
            cluster, start, executions=100_000, batch=5, clients=2, pause_s=0.05, retry=once, addresses=served
        ) as load:
            load.wait_started(10)
            eventually(lambda: min(map(renewals, cluster.alive())) >= 1, what="all have renewed")

            leader.request("POST", "/v1/cluster/trust", {"replace": "ca"})
            eventually(lambda: cluster.view(leader)["trust"] == "", what="the CA was rotated")

            stolen = load_identity(thief.data_dir)
            assert stolen is not None
            assert accepts_certificate(stolen, leader)
            path = f"/v1/cluster/members/{cluster.ids[name]}?revoke=1&reduce_fault_tolerance=1"

            def revoked() -> bool:  # Rejected until the leader sees that the other voters form a majority.
                return follower.request("DELETE", path) is None

            eventually(revoked, what="the node is revoked")
            eventually(lambda: links_up(thief) == 0, timeout_s=30, what="the revoked node is cut off")
            eventually(lambda: not accepts_certificate(stolen, leader), what="what it knew is worth nothing")
            eventually(lambda: cluster.view(leader)["trust"] == "", what="all is replaced")

            load.wait_started(len(load.acknowledged) + 10)
            load.stop()
            views = load.finish()
        assert [call.error for call in load.calls if call.error] == []
        assert {view.status for view in views.values()} == {"completed"}
        thief.kill()
        del cluster.nodes[name]
        check_engines(cluster)
        check_logs(cluster)


@pytest.mark.smoke
async def test_nodes_with_certificates_from_an_external_pki_form_a_cluster(tmp_path: Path) -> None:
    pki = Pki()

    def settings(name: str, *, own: bool = True, **options: Any) -> NodeSettings:
        directory = tmp_path / name
        directory.mkdir(exist_ok=True)
        files = pki.certify(tmp_path / "files" / name, node_name(directory)) if own else None
        return NodeSettings.from_options(
            data_dir=directory,
            api_port=0,
            cluster_port=0,
            slots=1,
            own_pki=(files.cert, files.key, files.ca) if files is not None else None,
            **options,
        )

    first, second = Peer(settings("a")), None
    await first.start()
    try:
        assert first._running is not None
        token = await first._running.node.control.create_token(role="any", ttl_s=600, uses=1, note="")
        through: dict[str, Any] = {"join": (first.cluster_address,), "token": token.text}
        with pytest.raises(PeerFailed, match="thaiyyal-node cluster certificates request"):
            await Peer(settings("b", own=False, **through)).start()
        second = Peer(settings("b", **through))  # The same directory, which has already used the token.
        await second.start()
        assert second.not_ready_reason() == ""
    finally:
        if second is not None:
            await second.stop()
        await first.stop()
