"""The `access`, `audit` and `privacy` commands report what they did with `--json`."""

from __future__ import annotations

import base64
import json
import shlex
import socket
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.support.nodes.embedded_node import EmbeddedNode, embedded_node

PUBLIC_KEY = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIOMqqnkVzrm0SdG6UOoqKLsabgH5C9okWi0dh2l9GKJl ann"


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[EmbeddedNode]:
    with embedded_node(tmp_path_factory.mktemp("node") / "data") as node:
        workflow = {"nodes": [{"id": "one", "type": "number", "data": {"value": 1}}], "edges": []}
        node.request("POST", "/v1/workflows", {"id": "signup", "workflow": workflow})
        yield node


def run(node: EmbeddedNode, line: str) -> Any:
    done = node.cli(*shlex.split(line), "--json")
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout)


@pytest.mark.parametrize(
    ("group", "create", "options", "more"),
    [
        ("access keys", "create ann {tmp}/ann.pub", "", {"fingerprint": None}),
        ("audit streams", "set ann --to https://127.0.0.1:{port}/in", "-y", {}),
        ("privacy classes", "set ann --keep 90d", "", {}),
        ("privacy legal-holds", "set ann --workflow signup --why 4711", "", {}),
    ],
)
def test_delete_names_what_it_deleted(
    node: EmbeddedNode, tmp_path: Path, *, group: str, create: str, options: str, more: dict[str, Any]
) -> None:
    (tmp_path / "ann.pub").write_text(PUBLIC_KEY)
    with socket.socket() as closed:  # Bound but not listening, so the stream fails at once.
        closed.bind(("127.0.0.1", 0))
        run(node, f"{group} {create.format(tmp=tmp_path, port=closed.getsockname()[1])}")
        assert '"name": "ann"' in json.dumps(run(node, f"{group} list"))
        assert run(node, f"{group} delete ann {options}") == {"deleted": "ann", **more}
    assert '"name": "ann"' not in json.dumps(run(node, f"{group} list"))


@pytest.mark.parametrize("command", ["access revoke", "access tokens delete"])
def test_revoke_names_the_token(node: EmbeddedNode, command: str) -> None:
    token = run(node, "access tokens create ci")["id"]
    assert run(node, "access reactivate --all") == {"reactivated": []}
    assert run(node, f"{command} {token}") == {"revoked": token}
    assert token not in [each["id"] for each in run(node, "access tokens list")]


def test_deleted_documents_are_listed_by_id(node: EmbeddedNode, tmp_path: Path) -> None:
    (file := tmp_path / "type.graphql").write_text("{ __typename }\n")
    [stored] = run(node, f"access documents set {file}")
    assert run(node, f"access documents delete {file}") == {"deleted": [stored["id"]]}


def test_deleting_quotas_equals_setting_none(node: EmbeddedNode) -> None:
    results = []
    for command in ("delete shop", "set shop --none"):
        [quota] = run(node, "access quotas set shop --executions 5 --share 2")
        assert (quota["executions_live_max"], quota["share"]) == (5, 2)
        results.append(run(node, f"access quotas {command}"))
        assert run(node, "access quotas list") == []
    assert results[0] == results[1]


def test_export_counts_its_records(node: EmbeddedNode, tmp_path: Path) -> None:
    run(node, "kv set x 1")
    file = tmp_path / "audit.jsonl"
    exported, verified = run(node, f"audit export {file}"), run(node, f"audit verify {file} --chain-only")
    assert exported == {"file": str(file), "records": verified["last"]}
    assert run(node, "audit prove 1")["segment"]


def test_the_header_the_sbom_and_a_new_key_are_json(node: EmbeddedNode) -> None:
    assert run(node, "access header") == {"Authorization": f"Bearer {node.token}"}
    assert run(node, "cluster sbom")["bomFormat"] == "CycloneDX"
    assert len(base64.b64decode(run(node, "cluster encryption create-key")["master_key"])) == 32


def test_deleting_a_workflow_names_it(node: EmbeddedNode) -> None:
    workflow = {"nodes": [{"id": "one", "type": "number", "data": {"value": 1}}], "edges": []}
    node.request("POST", "/v1/workflows", {"id": "old", "workflow": workflow})
    assert run(node, "workflows delete old --yes") == {"id": "old", "deleted": True}
