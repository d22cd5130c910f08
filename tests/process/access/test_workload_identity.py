"""Tests workload identity in a cluster. `THAIYYAL_SOAK=1` adds key rotation, revocation and recovery."""

from __future__ import annotations

import asyncio
import json
import shutil
from pathlib import Path
from urllib.error import HTTPError

import msgspec
import pytest

from node.errors import ThaiyyalError
from node.features.access.workload_identity.queries import FETCH_KEYS, SIGN, WorkloadCredentialRequest
from node.identity.identity import load_identity
from node.identity.tls_contexts import client_context, server_context
from node.peers.mesh import Mesh
from node.peers.rpc import PeerRpc
from tests.features.access.workload_identity.rig import (
    RULES,
    STEPS,
    Verifier,
    key_of,
    published,
    take_identity,
)
from tests.support.nodes.cluster_process import Cluster, running_cluster
from tests.support.nodes.node_process import NodeProcess, node, run_cli
from tests.support.rigs.access_broker_rig import one_step, put_rules
from tests.transcripts import transcribed
from tests.waiting import eventually

pytestmark = pytest.mark.timeout(300)

ISSUER = "https://flows.example.org/names"
OPTIONS = ("--slots", "1", "--load", STEPS)


def begin(via: NodeProcess, folder: Path, **labels: str) -> str:
    """Start a step that requests identities until the file `enough` exists."""
    folder.mkdir()
    workflow = one_step("pay_out", "names_until", folder=str(folder))
    workflow["nodes"][0]["policy"]["labels"] = labels
    via.request("POST", "/v1/workflows", {"id": "refund", "workflow": workflow})
    return via.request("POST", "/v1/executions", {"workflow_id": "refund"})["id"]


def end(via: NodeProcess, folder: Path, id: str) -> str:
    (folder / "enough").touch()
    return via.request("GET", f"/v1/executions/{id}?wait_s=25")["status"]


def keys_at(served: NodeProcess) -> set[str]:
    return {path.stem for path in served.data_dir.glob("step-keys/*.key")}


async def refusals(cluster: Cluster, worker: NodeProcess, *questions: tuple[str, bytes]) -> list[str]:
    """Send requests to the leader with this worker's certificate, and return the errors."""
    identity, leader = load_identity(worker.data_dir), cluster.leader()
    leader_id = leader.wait_event("node.ready")["node_id"]
    mesh = Mesh(
        node_id=identity.node_id,
        cluster_id=identity.cluster_id,
        version="1.0",
        server_tls=server_context(identity),
        client_tls=client_context(identity),
    )
    calls, found = PeerRpc(mesh, link_wait_s=20), []
    try:
        mesh.set_address(leader_id, cluster.cluster_address(leader))
        for method, payload in questions:
            with pytest.raises(ThaiyyalError) as refused:
                await calls.call(leader_id, method, payload, timeout_s=20)
            found.append(refused.value.message)
    finally:
        await calls.close()
        await mesh.close()
    return found


def test_identities_survive_a_failover_and_a_worker_gets_them_only_for_its_own_tasks(tmp_path):
    with running_cluster(tmp_path, voters=1, options=(*OPTIONS, "--identity-issuer", ISSUER)) as cluster:
        first = cluster.nodes["v0"]
        verifier = Verifier(first)
        put_rules(first, RULES)
        for name in ("v1", "v2", "w0"):
            cluster.add(name, options=("--labels", f"is={name}"), start=False).launch()
        for name in ("v1", "v2", "w0"):
            cluster.nodes[name].address = cluster.nodes[name].wait_event("node.ready")["api"]
            cluster.note(name)
        voter, worker = cluster.nodes["v1"], cluster.nodes["w0"]
        id = begin(first, tmp_path / "at worker", **{"is": "w0"})
        cluster.wait_formed(voters=3, up=4)
        before = take_identity(tmp_path / "at worker")
        eventually(
            lambda: keys_at(voter) == keys_at(cluster.nodes["v2"]) == {key_of(before)},
            what="the keys at new voters",
        )
        assert cluster.leader() is first

        first.kill()
        after = [take_identity(tmp_path / "at worker") for _ in range(3)]
        assert {verifier.name_in(names) for names in after} == {verifier.name_in(before)}
        assert end(voter, tmp_path / "at worker", id) == "completed"
        assert json.loads(published(worker, "openid-configuration"))["issuer"] == ISSUER
        assert published(worker, "jwks.json") == published(voter, "jwks.json")
        assert not (worker.data_dir / "step-keys").exists()

        id = begin(voter, tmp_path / "at voter", **{"is": "v1"})
        take_identity(tmp_path / "at voter")
        worker.kill()
        wanted = msgspec.msgpack.encode(WorkloadCredentialRequest((id, 0, (), 1), "pay_out", "bank"))
        name, key = asyncio.run(
            refusals(cluster, worker, (SIGN, wanted), (FETCH_KEYS, key_of(before).encode()))
        )
        assert name == transcribed(cluster.ids["w0"], id)
        assert key == transcribed("names.give")
        [record] = eventually(
            lambda: voter.request("GET", "/v1/audit?action=signName")["records"], what="a record"
        )
        assert (record["who"], record["outcome"]) == (f"node:{cluster.ids['w0']}", "attempt_elsewhere")
        assert record["target"] == f"{id} pay_out for bank"


@pytest.mark.slow
def test_keys_rotate_automatically_and_are_withdrawn_when_a_voter_is_revoked(tmp_path):
    times = ("--identity-life", "10s", "--identity-notice", "2s", "--identity-key-life", "6s")
    with running_cluster(tmp_path, voters=3, workers=1, options=(*OPTIONS, *times)) as cluster:
        leader, worker = cluster.leader(), cluster.nodes["w0"]
        put_rules(leader, RULES)
        id = begin(leader, tmp_path / "step")
        signers: dict[str, None] = {}
        while len(signers) < 4:
            verifier = Verifier(worker)
            names = take_identity(tmp_path / "step")
            verifier.name_in(names)
            signers[key_of(names)] = None
        assert end(leader, tmp_path / "step", id) == "completed"
        eventually(
            lambda: not set(list(signers)[:2]) & set(Verifier(worker).keys.jwt_authorities),
            timeout_s=40,
            what="old keys gone",
            every_s=1,
        )

        name = next(name for name in ("v1", "v2") if cluster.nodes[name] is not leader)
        known = keys_at(cluster.nodes[name])
        leader.request("DELETE", f"/v1/cluster/members/{cluster.ids[name]}?revoke=1&reduce_fault_tolerance=1")
        keys = set(Verifier(worker).keys.jwt_authorities)
        assert keys
        assert not keys & (known | keys_at(cluster.nodes[name]))
        with pytest.raises(HTTPError, match="403"):
            worker.request("POST", "/v1/access/identity:rotate")


@pytest.mark.slow
def test_workload_identity_survives_a_restart_a_damaged_key_and_a_restore(tmp_path):
    def names_at(served: NodeProcess, folder: str) -> dict[str, str]:
        id = begin(served, tmp_path / folder)
        names = take_identity(tmp_path / folder)
        assert end(served, tmp_path / folder, id) == "completed"
        return names

    with node(tmp_path / "old", *OPTIONS) as served:
        put_rules(served, RULES)
        first = names_at(served, "first")
        name = Verifier(served).name_in(first)
        assert run_cli("cluster", "backup", str(tmp_path / "backup"), node=served).returncode == 0
        secret = next(served.data_dir.glob("step-keys/*.key")).read_bytes().splitlines()[5]
        files = [tmp_path / "backup", *served.data_dir.rglob("*")]
        assert [path.parent.name for path in files if path.is_file() and secret in path.read_bytes()] == [
            "step-keys"
        ]
        served.kill()
    with node(tmp_path / "old", *OPTIONS) as served:
        assert json.loads(published(served, "openid-configuration"))["issuer"] == served.address
        assert key_of(names_at(served, "again")) == key_of(first)
    next((tmp_path / "old").glob("step-keys/*.key")).write_text("damaged")
    with node(tmp_path / "old", *OPTIONS, "--identity-issuer", ISSUER) as served:
        assert json.loads(published(served, "openid-configuration"))["issuer"] == ISSUER
        later = names_at(served, "damaged")
        assert key_of(later) != key_of(first)
        assert Verifier(served).name_in(later) == Verifier(served).name_in(first)
    shutil.rmtree(tmp_path / "old")
    assert (
        run_cli(
            "cluster", "restore", str(tmp_path / "backup"), "--data-dir", str(tmp_path / "new")
        ).returncode
        == 0
    )
    with node(tmp_path / "new", *OPTIONS) as served:
        served.request("POST", "/v1/cluster/resume", {"repeat_writes": True})
        restored = names_at(served, "restored")
        assert Verifier(served).name_in(restored) == name
        assert list(Verifier(served).keys.jwt_authorities) == [key_of(restored)] != [key_of(first)]
