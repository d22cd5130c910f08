"""Links, rules, keys of authors and uses of steps: through a backup, and while a cluster is upgraded."""

from __future__ import annotations

import json
import os
import shutil
from contextlib import closing
from pathlib import Path
from urllib.error import HTTPError

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from node.coordinator.state.levels import LEVEL
from node.identity.master_keys import new_key_text
from tests.cluster_process import Cluster
from tests.door_rig import one_step, put_rules, run
from tests.features.secrets.rig import STEPS, link
from tests.node_process import ROOT, node, run_cli
from tests.process.test_upgrade import VERSIONS, WHEELS, hand_over, level, release, upgrade  # noqa: F401
from tests.waiting import eventually

pytestmark = pytest.mark.skipif(
    not os.environ.get("THAIYYAL_SOAK"), reason="many starts: `make soak` runs it"
)

RULE = 'permit (principal in Workflow::"refund", action == Action::"secret", resource == Secret::"db");'
READS = one_step("read", "backwards", text="{{ secrets.db }}")


def test_a_restored_cluster_has_links_keys_and_uses_and_no_backup_has_a_linked_secret(tmp_path):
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
        assert run_cli("backup", str(tmp_path / "backup"), node=served).returncode == 0
    assert run_cli("restore", str(tmp_path / "backup"), "--data-dir", str(tmp_path / "new")).returncode == 0
    restored = b"".join(path.read_bytes() for path in (tmp_path / "new").rglob("*") if path.is_file())
    assert (b"file:db" in restored, b"of-the-database" in restored) == (True, False)
    with node(tmp_path / "new", *options) as served:
        assert kept(served) == before
        assert run(served, "refund")["final_output"][::-1] == "of-the-database"
        assert run(served, "pay")["error"]["code"] == "step_refused"


@pytest.mark.timeout(300)
@pytest.mark.parametrize("release", [WHEELS[VERSIONS.index("0.7.0")]], ids=["0.7.0"], indirect=True)
def test_kept_secrets_work_among_two_versions_and_links_and_names_wait_for_the_last(tmp_path, release):  # noqa: F811
    (tmp_path / "master.key").write_text(new_key_text(os.urandom(32)))
    (tmp_path / "master.key").chmod(0o600)
    steps = Path(*STEPS.split(".")).with_suffix(".py")
    (release.empty / steps).parent.mkdir(parents=True)
    shutil.copy(ROOT / steps, release.empty / steps)
    options = ["--slots", "1", "--load", STEPS, "--master-key-file", str(tmp_path / "master.key")]
    with closing(Cluster(tmp_path, options=options)) as cluster:
        for name in ("v0", "v1", "v2", "w0"):
            (release.run if name in ("v0", "v1") else upgrade)(cluster.add(name, start=False)).start()
            cluster.note(name)
        cluster.wait_formed(voters=3, up=4)
        new = [cluster.nodes["v2"], cluster.nodes["w0"]]
        for leader in ("v0", "v2"):
            hand_over(cluster, leader)
            for served in new:
                served.request("PUT", "/v1/secrets/db", {"value": f"under {leader}"})
                found = {run(served, "refund", READS)["final_output"] for _ in range(8)}
                assert found == {f"under {leader}"[::-1]}
                for call in (
                    ("PUT", "/v1/secrets/other/link", {"place": "file:db"}),
                    ("DELETE", "/v1/secrets/other/link"),
                    ("GET", "/.well-known/jwks.json"),
                    ("PUT", "/v1/access/rules", {"text": RULE}),
                ):
                    with pytest.raises(HTTPError) as refused:
                        served.request(*call)
                    is_said_by_release = leader == "v0" and "rules" in call[1]
                    assert is_said_by_release or b"upgrade" in refused.value.read(), (leader, call)
        for name in ("v0", "v1"):
            assert cluster.nodes[name].stop() == 0
            upgrade(cluster.nodes[name]).start()
        eventually(lambda: level(new[0])[0] == LEVEL, what="the level rises")
        for served in new:
            assert eventually(lambda at=served: at.request("GET", "/.well-known/jwks.json"), what="keys")[
                "keys"
            ]
            link(served, "other", "file:db")
