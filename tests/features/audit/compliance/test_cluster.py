"""Tests reports and access reviews that are requested from non-leaders, before and after the leader is lost."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

import pytest

from node.features.audit.compliance.signed_files import verify_report_folder
from node.features.audit.log.verification.export_verifier import read_authorities
from node.identity.master_keys import VARIABLE, new_key_text
from tests.support.nodes.cluster_process import running_cluster
from tests.support.nodes.node_process import NodeProcess
from tests.transcripts import transcribed
from thaiyyal.errors import ApiError

pytestmark = [
    pytest.mark.shard("audit"),
    pytest.mark.timeout(300),
    pytest.mark.slow,
]


def test_a_worker_answers_and_another_leader_makes_the_same_report(tmp_path):
    today = datetime.now(UTC).date()
    period = (today - timedelta(days=1), today + timedelta(days=1))
    with running_cluster(tmp_path / "c", workers=1, options=("--slots", "1")) as cluster:
        worker = cluster.nodes["w0"]
        voter = next(each for each in cluster.alive() if each not in (worker, cluster.leader()))
        with worker.client(attempts_max=30) as client, voter.client(attempts_max=30) as admin:
            stays, goes = (f"token:{admin.access.create_token(name).id}" for name in "ab")
            with pytest.raises(ApiError, check=transcribed()):
                client.compliance.submit_review(confirm=[stays])
            admin.compliance.submit_review(confirm=[stays], revoke=[goes])
            before = client.compliance.report("soc2", *period)
            cluster.leader().kill()
            cluster.leader()
            [entry] = [each for each in admin.compliance.review()["entries"] if each["who"] in ("a", "b")]
            assert (entry["id"], entry["review"]["is_kept"]) == (stays, True)
            assert client.compliance.report("soc2", *period) == before
            for name, text in client.compliance.files("soc2", *period).items():
                (tmp_path / name).write_bytes(text.encode())
        head, report, _ = verify_report_folder(
            tmp_path, read_authorities((worker.data_dir / "security/ca.crt").read_bytes())
        )
    assert head.cluster == report.cluster
    results = {check.id: check.result for check in report.checks}
    assert (results["three-voters"], results["own-login"]) == ("holds", "exceptions")


def test_a_report_omits_a_workflow_whose_step_module_is_no_longer_loaded(tmp_path):
    today = datetime.now(UTC).date()
    step = {"id": "s", "type": "repeats", "data": {"text": "{{ inputs.iban }}"}}
    workflow = {"language": 2, "inputs": {"iban": {"class": "payment"}}, "nodes": [step], "edges": []}
    steps, env = "tests.process.partitions.residency_steps", {VARIABLE: new_key_text(b"k" * 32)}
    node = NodeProcess(tmp_path, "--load", steps, env=env)
    try:
        node.start()
        node.request("POST", "/v1/workflows", {"id": "pay", "workflow": workflow})
        node.stop()
        node.options = ()
        node.start()
        with node.client() as client:
            report = client.compliance.report("gdpr", today - timedelta(days=1), today + timedelta(days=1))
        assert any(note.startswith("Omitted") for note in report["notes"])
    finally:
        node.kill()
