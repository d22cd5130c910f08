"""Tests an erasure on three voters, with `kill -9` of the leader at each of its stages.

The erasure must either finish or never start, and its receipt must be accurate. Each kill is sent as soon as its stage
is observed. It may hit a later stage, for which the same must hold.
"""

from __future__ import annotations

import json
import os
import sqlite3
from contextlib import closing, suppress
from http.client import HTTPConnection
from pathlib import Path

import pytest
from msgspec import msgpack

from node.coordinator.state.resources.payloads import PayloadRow
from node.features.audit.log.verification.export_verifier import read_authorities
from node.features.privacy.erasure.receipts import verify_receipt
from node.values.key_row_format import decode_row
from node.values.references import object_path
from tests.support.nodes.cluster_process import running_cluster
from tests.support.rigs.classified_data import Person, flow, node_options, step
from tests.waiting import eventually

pytestmark = [pytest.mark.shard("privacy"), pytest.mark.timeout(300)]

IS_LONG = bool(os.environ.get("THAIYYAL_SOAK"))
ENDED = 1500 if IS_LONG else 5
CLASSIFICATION = {
    "subject": "inputs.email",
    "inputs": {"email": {"class": "personal"}, "file": {"class": "personal"}},
}
STEPS = {
    "sent": None,
    "asked": lambda erasure: True,
    "terminated": lambda erasure: erasure["terminated"],
    "some rows": lambda erasure: erasure["erased"]["executions"],
    "all rows": lambda erasure: erasure["erased_at"],
    "scrub begun": lambda erasure: (
        erasure["erased_at"] and "scrub" not in [each["kind"] for each in erasure["waits_for"]]
    ),
    "some confirmed": lambda erasure: (
        erasure["erased_at"] and all(0 < len(each["names"]) < 3 for each in erasure["waits_for"])
    ),
    "all confirmed": lambda erasure: erasure["erased_at"] and not erasure["waits_for"],
    "done": lambda erasure: erasure["receipt"],
}


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    options = node_options(tmp_path_factory.mktemp("keys"))
    with running_cluster(tmp_path_factory.mktemp("erasure"), options=options) as formed:
        admin = Person(formed.leader())
        admin.register("ends", flow(step("a", "expression", expression="inputs.email"), **CLASSIFICATION))
        admin.register("waits", flow(step("a", "wait_signal", name="go"), **CLASSIFICATION))
        yield formed


def stored_row(node, execution):
    with closing(sqlite3.connect(f"file:{node.data_dir}/live.db?mode=ro", uri=True)) as live:
        found = live.execute(
            "SELECT row FROM key_rows WHERE id = ?", (bytes.fromhex(execution["id"]),)
        ).fetchone()
    return found and decode_row(found[0])


def first_chunk(node, upload):
    with closing(sqlite3.connect(f"file:{node.data_dir}/live.db?mode=ro", uri=True)) as live:
        name = bytes.fromhex(upload["payload"])
        [row] = live.execute("SELECT row FROM payloads WHERE hash = ?", (name,)).fetchone()
    return object_path(
        node.data_dir / "payloads/objects", msgpack.decode(row, type=PayloadRow).manifest.chunks[0]
    )


def files_with(cluster, *needles):
    found = []
    for path in filter(Path.is_file, cluster.directory.rglob("*")):
        with suppress(FileNotFoundError):
            content = path.read_bytes()
            found += [path for needle in needles if needle in content]
    return found


@pytest.mark.parametrize("moment", list(STEPS) if IS_LONG else ["asked"])
def test_an_erasure_survives_the_death_of_its_leader(cluster, moment):
    cluster.wait_formed(voters=3, up=3)
    leader, who = cluster.leader(), f"xyzzy-{moment.replace(' ', '-')}@example.org"
    admin, other = Person(leader), Person(next(each for each in cluster.alive() if each is not leader))
    upload = admin.send("PUT", "/v1/payloads", who * 5000)
    live = admin.start("waits", {"email": who, "file": {"$payload": upload["payload"]}})
    ended = [admin.run("ends", {"email": who}) for _ in range(ENDED)]
    bystander = admin.run("ends", {"email": "other@example.org"})
    row = eventually(lambda: stored_row(leader, live), what="a flush")
    assert files_with(cluster, who.encode()) == []
    chunk = eventually(lambda: first_chunk(leader, upload), what="the upload's row")
    secrets = row.seed, row.subjects, eventually(chunk.read_bytes)[-32:]  # The upload is encrypted.
    assert all(files_with(cluster, each) for each in secrets)

    body, once = {"subject": who, "why": moment, "now": True}, {"Idempotency-Key": moment.replace(" ", "-")}
    if moment == "sent":
        with closing(HTTPConnection(leader.address.removeprefix("http://"))) as connection:
            connection.request("POST", "/v1/data/erasures", json.dumps(body), once)
            leader.kill()
    else:
        path = f"/v1/data/erasures/{admin.but(**once).post('/v1/data/erasures', **body)['id']}"
        eventually(lambda: STEPS[moment](admin.get(path)), what=moment, every_s=0.001)
        leader.kill()

    listed = eventually(lambda: other.get("/v1/data/erasures"), what="a new leader")["items"]
    if moment not in [each["why"] for each in listed]:
        assert moment == "sent", "it was acknowledged"
        assert other.inputs(ended[0]) == {"email": who}
    path = f"/v1/data/erasures/{other.but(**once).post('/v1/data/erasures', **body)['id']}"
    dead = leader.wait_event("node.ready")["node_id"]

    def only_the_dead_one_is_missing():
        erasure = other.get(path)
        return erasure["receipt"] or [each["names"] for each in erasure["waits_for"]] == [[dead]]

    if IS_LONG:
        eventually(only_the_dead_one_is_missing, what="the scrubs of the others")
        assert not (other.get(path)["receipt"] and files_with(cluster, *secrets))
    leader.start()
    document = eventually(lambda: other.get(path)["receipt"], what="the receipt")

    assert files_with(cluster, *secrets) == []
    authorities = read_authorities((leader.data_dir / "security/ca.crt").read_bytes())
    receipt = verify_receipt(json.dumps(document).encode(), authorities).receipt
    assert (receipt["erased"]["executions"], receipt["terminated"]) == (ENDED + 1, 1)
    assert {each["id"] for each in receipt["voters"]} == set(cluster.ids.values())
    assert all("erased" in other.inputs(each)["email"] for each in [live, *ended[::50], ended[-1]])
    assert other.inputs(bystander) == {"email": "other@example.org"}
    records = other.get("/v1/audit?action=finishErasure")["records"]
    assert [each["target"] for each in records].count(receipt["id"]) == 1


@pytest.mark.slow
def test_neither_a_worker_nor_a_node_that_never_had_the_log_is_waited_for(cluster):
    cluster.wait_formed(voters=3, up=3)
    cluster.add("v3")
    with cluster.add("w0").client() as client:
        cluster.wait_formed(voters=3, up=5)
        Person(cluster.nodes["w0"]).run("ends", {"email": "last@example.org"})
        asked = client.erasure.erase("last@example.org", why="request", now=True)
        assert len(client.erasure.wait(asked.id, timeout_s=60).receipt["receipt"]["voters"]) == 3
        client.erasure.scrub()
        eventually(lambda: not client.erasure.last_scrub().waits_for, what="the scrub")
