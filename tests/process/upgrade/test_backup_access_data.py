"""Linked secrets, policies, signing keys and the egress log survive a backup and restore."""

from __future__ import annotations

import json

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from tests.features.secrets.rig import STEPS, link
from tests.support.nodes.node_process import node, run_cli
from tests.support.rigs.access_broker_rig import one_step, put_rules, run
from tests.waiting import eventually

pytestmark = pytest.mark.slow

RULE = 'permit (principal in Workflow::"refund", action == Action::"secret", resource == Secret::"db");'
READS = one_step("read", "backwards", text="{{ secrets.db }}")


def test_a_restore_has_secret_links_keys_and_the_egress_log_but_no_linked_secret_values(tmp_path):
    (tmp_path / "files").mkdir()
    (tmp_path / "files/db").write_text("of-the-database")
    (tmp_path / "stores.json").write_text(json.dumps({"file": {"folder": "files"}}))
    options = ("--slots", "1", "--load", STEPS, "--secret-stores", str(tmp_path / "stores.json"))
    key = Ed25519PrivateKey.generate().public_key().public_bytes(Encoding.OpenSSH, PublicFormat.OpenSSH)

    def kept(served):
        uses = [served.request("GET", f"/v1/access/reach?workflow={id}")["uses"] for id in ("refund", "pay")]
        assert [[use["refused"] for use in each] for each in uses] == [[False], [True]]
        return uses, served.request("GET", "/v1/secrets"), served.request("GET", "/v1/access/keys")

    with node(tmp_path / "old", *options) as served:
        link(served, "db", "file:db")
        put_rules(served, RULE)
        served.request("POST", "/v1/access/keys/ann", {"key": key.decode()})
        assert [run(served, id, READS)["status"] for id in ("refund", "pay")] == ["completed", "failed"]
        before = eventually(lambda: kept(served), what="the uses")
        assert run_cli("cluster", "backup", str(tmp_path / "backup"), node=served).returncode == 0
    assert (
        run_cli(
            "cluster", "restore", str(tmp_path / "backup"), "--data-dir", str(tmp_path / "new")
        ).returncode
        == 0
    )
    restored = b"".join(path.read_bytes() for path in (tmp_path / "new").rglob("*") if path.is_file())
    assert (b"file:db" in restored, b"of-the-database" in restored) == (True, False)
    with node(tmp_path / "new", *options) as served:
        assert kept(served) == before
        served.request("POST", "/v1/cluster/resume", {"repeat_writes": True})
        assert run(served, "refund")["final_output"][::-1] == "of-the-database"
        assert run(served, "pay")["error"]["code"] == "step_refused"
