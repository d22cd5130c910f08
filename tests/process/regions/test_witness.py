"""Tests a witness without the master key alongside two voters that have it, each in its own region.

The tests share one cluster and run in order. The last ones destroy it.
"""

from __future__ import annotations

import json
import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from node.identity.master_keys import new_key_text
from tests.support.nodes.cluster_process import Cluster
from tests.support.nodes.node_process import NodeProcess, run_cli
from tests.support.rigs.classified_data import Person, Refused, flow, step
from tests.transcripts import transcribed
from tests.waiting import eventually

pytestmark = pytest.mark.timeout(300)

MARKER, SECRET, PERSON = "xyzzy-marker-73915", "s3cret-41178", "ada-5521@example.org"
ECHO = flow(step("echo", "set", values={"said": "{{ inputs.text }}"}), inputs={"text": {"type": "string"}})
CLASSIFIED = flow(
    step("echo", "set", values={"to": "{{ inputs.email }}"}),
    inputs={"email": {"type": "string", "class": "personal"}},
    subject=["inputs.email"],
)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    made = Cluster(tmp_path_factory.mktemp("witness"))
    try:
        made.add("eu", options=("--region", "eu", *for_voters(made)))
        made.add("us", options=("--region", "us", *for_voters(made)))
        made.add("ap", options=("--region", "ap", "--role", "witness"))
        made.wait_formed(voters=3, up=3)
        yield made
    finally:
        made.close()


def for_voters(cluster: Cluster) -> tuple[str, ...]:
    key = cluster.directory / "master.key"
    if not key.exists():
        key.write_text(new_key_text(os.urandom(32)))
    return ("--slots", "1", "--master-key-file", str(key), "--encrypt-payloads")


def files_with(node: NodeProcess, text: str) -> list[str]:
    files = [path for path in (*node.data_dir.rglob("*"), node.log_path) if path.is_file()]
    return [path.name for path in files if text.encode() in path.read_bytes()]


def caught_up(cluster: Cluster, node: NodeProcess) -> None:
    index = cluster.leader().request("GET", "/v1/status")["raft"]["commit_index"]
    eventually(
        lambda: node.request("GET", "/v1/status")["raft"]["applied_index"] >= index, what="it has the log"
    )


def test_a_witness_rejects_values_that_need_encryption_even_in_an_empty_cluster(cluster: Cluster) -> None:
    with pytest.raises(Refused, check=transcribed("503 key_missing")):
        Person(cluster.nodes["ap"]).start(ECHO, {"text": MARKER})
    assert Person(cluster.nodes["eu"]).get("/v1/executions")["executions"] == []


def test_neither_the_files_nor_the_api_of_a_witness_reveal_encrypted_values(cluster: Cluster) -> None:
    at_home, witness = Person(cluster.nodes["eu"]), Person(cluster.nodes["ap"])
    at_home.send("PUT", "/v1/secrets/bank", {"value": SECRET})
    ended = [
        at_home.run(ECHO, {"text": MARKER}),
        at_home.run(ECHO, {"text": MARKER + "." * 200_000}),
        at_home.run(CLASSIFIED, {"email": PERSON}),
    ]
    assert MARKER in json.dumps(ended[0])
    caught_up(cluster, witness.node)
    assert files_with(witness.node, ended[0]["id"]), "it has the log"
    chunks = witness.node.data_dir / "payloads"
    eventually(lambda: any(path.is_file() for path in chunks.rglob("*")), what="the big value")
    assert [files_with(witness.node, text) for text in (MARKER, SECRET, PERSON)] == [[], [], []]
    for execution in ended:
        for path in ("", "?consistency=stale", "/definition"):
            with pytest.raises(Refused, match=r"503 key_missing: .*witness"):
                witness.get(f"/v1/executions/{execution['id']}{path}")
    with pytest.raises(Refused, match=r"503 key_missing: .*witness"):
        witness.send("PUT", "/v1/secrets/other", {"value": SECRET})
    assert len(witness.get("/v1/executions")["executions"]) == 3, "what is not sealed it answers"


def test_a_witness_confirms_an_erasure(cluster: Cluster) -> None:
    admin = Person(cluster.nodes["us"])
    erasure = admin.post("/v1/data/erasures", subject=PERSON, why="asked", now=True)
    path = f"/v1/data/erasures/{erasure['id']}"
    eventually(lambda: admin.get(path)["status"] == "done", what="erased", every_s=0.2)


def test_keys_are_created_and_rotated_without_giving_them_to_the_witness(cluster: Cluster) -> None:
    home, witness = cluster.nodes["eu"], cluster.nodes["ap"]
    assert witness.request("GET", "/.well-known/jwks.json")["keys"]
    authority = (witness.data_dir / "security" / "ca.crt").read_bytes()
    assert run_cli("cluster", "certificates", "rotate-ca", node=home).stderr.splitlines()[-1] == transcribed()
    assert (witness.data_dir / "security" / "ca.crt").read_bytes() != authority
    assert files_with(witness, "PRIVATE KEY") == ["node.key"]
    assert len(files_with(cluster.nodes["us"], "PRIVATE KEY")) >= 3


def test_a_witness_has_no_child_processes_or_analytics_tables_and_causes_no_warning(cluster: Cluster) -> None:
    witness = cluster.nodes["ap"]
    voters = witness.request("GET", "/v1/analytics/status")["voters"]
    assert {each["node"] for each in voters} == {cluster.ids["eu"], cluster.ids["us"]}
    tasks = Path(f"/proc/{witness.pid}/task").iterdir()
    assert [child for task in tasks for child in (task / "children").read_text().split()] == []
    assert witness.request("GET", "/v1/status")["runners"]["slots"] == 0, "no alert misses a runner"
    assert not (witness.data_dir / "analytics").exists()
    assert [line for line in witness.events() if line["level"] in ("warning", "error")] == []
    findings = json.loads(run_cli("doctor", "--json", node=witness).stdout)["findings"]
    bad = [each["text"] for each in findings if each["verdict"] in ("warn", "fail")]
    assert [text for text in bad if cluster.ids["ap"][:6] in text or "key" in text] == []


def test_a_witness_serves_no_queue(cluster: Cluster) -> None:
    home = cluster.nodes["eu"]
    home.request("POST", "/v1/queues/mail/pause", {})
    queues = {queue["name"]: queue for queue in home.request("GET", "/v1/queues")["queues"]}
    assert (queues["mail"]["workers"], cluster.members()["ap"]["queues"]) == (2, [])


def test_an_elected_witness_replicates_its_log_and_requests_wait_for_the_next_leader(
    cluster: Cluster,
) -> None:
    leader, witness = cluster.leader(), cluster.nodes["ap"]
    [behind] = [node for node in cluster.alive() if node not in (leader, witness)]
    behind.kill()
    waiting = Person(leader).start(flow(step("go", "wait_signal", name="go")), {})
    leader.kill()
    behind.options = tuple(word for word in behind.options if word not in ("--region", "eu", "us"))
    behind.launch()
    eventually(
        lambda: any(line["event"] == "links.up" and line["cls"] == "raft" for line in behind.events()),
        what="it reaches the witness",
        every_s=0.02,
    )
    # Peers can connect before the API listens and has written its new credential.
    eventually(lambda: behind.request("GET", "/v1/status"), what="its API", every_s=0.02)
    Person(behind).post(f"/v1/executions/{waiting['id']}/signals/go")  # Sent before a leader is elected.
    assert behind.wait_event("node.ready")["region"] in ("eu", "us"), "it keeps its region"
    assert Person(behind).ended(waiting)["status"] == "completed"
    assert cluster.leader() is behind
    status = witness.request("GET", "/v1/status")
    assert status["raft"]["elections_won_total"] >= 1
    assert {line["event"] for line in witness.events() if "coordinator." in line["event"]} <= {
        "coordinator.scrubbed"
    }


def test_workload_identity_keys_rotate_while_the_only_other_voter_is_down(cluster: Cluster) -> None:
    leader = cluster.leader()
    before = leader.request("GET", "/.well-known/jwks.json")
    with leader.client() as client:
        assert [key["status"] for key in client.access.rotate_identity(immediately=True)["keys"]] == ["signs"]
    assert leader.request("GET", "/.well-known/jwks.json") != before
    assert files_with(cluster.nodes["ap"], "PRIVATE KEY") == ["node.key"]


def test_a_cluster_recovered_from_the_witness_directory_leads_and_decrypts_values(
    cluster: Cluster,
) -> None:
    witness = cluster.nodes["ap"]
    ended = Person(cluster.leader()).run(ECHO, {"text": MARKER})
    cluster.close()
    done = run_cli("cluster", "recover", "--single", "--yes", "--data-dir", str(witness.data_dir))
    assert "--role witness" in done.stdout, done.stderr
    witness.options = for_voters(cluster)
    witness.start()
    assert MARKER in json.dumps(Person(witness).ended(ended))
    witness.request("POST", "/v1/cluster/resume", {"repeat_writes": True})
    assert Person(witness).run(ECHO, {"text": "again"})["status"] == "completed"
    [member] = cluster.members(witness).values()
    assert (member["region"], member.get("witness", False)) == ("ap", False)


@pytest.mark.slow
def test_a_node_stores_its_region_only_if_the_cluster_accepts_it(cluster: Cluster) -> None:
    node = cluster.nodes["ap"]
    node.kill()
    remembered = node.data_dir / "site.json"
    remembered.unlink()
    node.options = ("--region", "eu", *for_voters(cluster))
    node.launch()
    assert node.wait() == 2
    assert node.log_text().strip().splitlines()[-1] == transcribed("ap", "eu")
    assert not remembered.exists()
    node.options = ("--region", "ap", *for_voters(cluster))
    node.start()
    eventually(remembered.exists, what="the region is written down")
