"""Runs the commands of docs/security/signed-workflows.md through a worker, and checks a node's SBOM."""

from __future__ import annotations

import asyncio
import codecs
import json
import re
from collections.abc import Iterator
from hashlib import sha256
from pathlib import Path

import pytest

from node.authorization.policies import parse_policies
from tests.support.nodes.cluster_process import Cluster, running_cluster
from tests.support.nodes.node_process import ROOT
from tests.support.system.ssh_keys import NAMESPACE, Key, ssh_keygen
from tests.transcripts import transcribed
from tests.unit.cli.conftest import Command, command
from tests.waiting import eventually

__all__ = ["command"]  # a fixture

RULES = re.findall(r"```cedar\n(.*?)```", (ROOT / "docs/security/signed-workflows.md").read_text(), re.DOTALL)
REFUND = (
    "workflow_id: refund\nlanguage: 2\nnodes:\n  - {id: a, type: expression, data: {expression: 6 * 7}}\n"
)
MODULES = {
    "shop_steps": b"import shop_rates\nfrom thaiyyal import step_type\n\n@step_type\ndef fee():\n    return 1\n",
    "shop_rates": b"import csv\nimport msgpack\n",
}


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    folder = tmp_path_factory.mktemp("signed")
    for name, source in MODULES.items():
        (folder / f"{name}.py").write_bytes(source)
    options, env = ("--slots", "1", "--load", "shop_steps"), {"PYTHONPATH": str(folder)}
    with running_cluster(folder, voters=1, workers=1, options=options, env=env) as running:
        yield running


@pytest.mark.parametrize("text", RULES)
def test_each_documented_policy_is_valid(text: str) -> None:
    assert len(parse_policies(text)) == 1


async def test_only_signed_workflows_are_registered_and_the_signer_is_recorded(
    cluster: Cluster, command: Command, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    voter, worker = cluster.nodes["v0"], cluster.nodes["w0"]
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("THAIYYAL_NODE", worker.address)

    async def said(line: str, status: int = 0) -> str:
        result = await command(*line.split())
        assert result.status == status, result
        return " ".join(f"{result.out} {result.err}".split()).replace(ann.fingerprint, "<ann's key>")

    ann, file = Key(tmp_path / "ann"), tmp_path / "refund.yaml"
    file.write_bytes(codecs.BOM_UTF8 + REFUND.replace("\n", "\r\n").encode())
    (tmp_path / "old.yaml").write_text(REFUND)
    (tmp_path / "signed.cedar").write_text(RULES[0])
    ssh_keygen("-Y", "sign", "-n", NAMESPACE, "-f", ann.path, file)
    register = "workflows register refund.yaml --signature refund.yaml.sig"

    assert await said(register, 4) == transcribed("refund.yaml.sig", "<ann's key>")
    for line in (
        "access keys create ann ann",
        register.replace("refund.yaml.sig", "ann"),
        register.replace("refund.yaml ", "ann "),
    ):
        refusal = await said(line, 2)
        assert refusal == transcribed("ann")
        assert ann.path.read_text().splitlines()[1] not in refusal
    assert "<ann's key>" in await said("access keys create ann ann.pub")
    assert await said(register) == transcribed("refund", 1, "ann")
    await said("workflows register old.yaml --id old")
    plan = voter.request("POST", "/v1/access/rules:plan", {"text": RULES[0]})
    # Another test of this cluster may have run an inline workflow.
    assert {each["thing"] for each in plan["changes"]} - {"workflow inline"} == {"workflow old"}

    voter.kill()
    await asyncio.to_thread(voter.start)
    monkeypatch.setenv("THAIYYAL_NODE", voter.address)
    assert "<ann's key>" in await said("access keys list")
    assert await said("workflows show refund") == transcribed("ann")
    await said("access rules set signed.cedar")
    monkeypatch.setenv("THAIYYAL_NODE", worker.address)
    check = {"workflow": {"nodes": [{"id": "a", "type": "number", "data": {"value": 1}}]}, "cluster": True}
    eventually(
        lambda: "rule signed" in str(worker.request("POST", "/v1/workflows:validate", check)),
        timeout_s=20,
        what="the worker hears of the rule",
    )
    assert await said("access why workflows:write refund") == transcribed("ann")
    assert await said("access why workflows:write refund --signer ann") == transcribed()
    assert "ssh-keygen -Y sign" in await said("workflows register old.yaml --id old", 4)
    assert await said(register) == transcribed("refund", 1, "ann")
    assert await said(register.replace("refund.yaml ", "old.yaml "), 4) == transcribed("line endings")
    assert "42" in await said("run --id refund")
    await said(f"access keys delete ann {ann.fingerprint}")
    assert await said(register, 4) == transcribed()
    audit = json.loads(await said("audit list --json"))
    for action, ending in (("registerWorkflow", " ann"), ("addSigningKey", "<ann's key>")):
        assert any(
            each["action"] == action and each.get("about", "").endswith(ending) for each in audit["records"]
        )


async def test_the_bill_of_materials_has_step_modules_as_they_were_loaded(
    cluster: Cluster, command: Command
) -> None:
    (cluster.directory / "shop_rates.py").write_bytes(b"RATE = 2\n")
    result = await command("cluster", "sbom", "--node", cluster.nodes["w0"].address)
    components = json.loads(result.out)["components"]
    files = {each["name"]: each["hashes"][0]["content"] for each in components if each["type"] == "file"}
    assert files == {name: sha256(source).hexdigest() for name, source in MODULES.items()}
    assert result.err == transcribed("shop_rates")
    assert "shop_steps" not in result.err
    packages = {each["purl"].partition("@")[0] for each in components if "purl" in each}
    assert {"pkg:pypi/aiohttp", "pkg:npm/react", "pkg:npm/%40xyflow/react"} <= packages
    assert "pkg:npm/vite" not in packages
