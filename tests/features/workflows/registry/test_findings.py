"""Tests that every way to submit a workflow shows its problems and warnings, with the file and the line."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from tests.support.nodes.embedded_node import Tenant

VALID = """\
language: 2
nodes:
  - {id: ask, type: condition, data: {condition: "1 > 2"}}
  - {id: pay, type: log, data: {message: paid}}
edges:
  - {source: ask, target: pay, sourceHandle: "true"}
"""
WARNED = VALID.replace("{message: paid}", "{message: paid}, policy: {timeout_s: 0}")
FILE = "workflows/refund.yaml"
COMMANDS = [
    f"validate {FILE}",
    f"workflows register {FILE}",
    f"run {FILE}",
    f"run --local {FILE}",
    "plan",
    "apply",
]


@pytest.fixture(autouse=True)
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    Path("thaiyyal.toml").touch()
    Path("workflows").mkdir()
    Path("workflows/a.yaml").write_text(VALID)


@pytest.mark.parametrize("command", COMMANDS)
def test_a_refusal_names_its_line_and_changes_nothing(tenant: Tenant, command: str) -> None:
    for text, place, correction in (
        (VALID.replace(', sourceHandle: "true"', ""), ":6:5: edges[0]: ", "'always'"),
        (VALID.removeprefix("language: 2\n"), ":1:1: ", "`language: 2`"),
    ):
        Path(FILE).write_text(text)
        done = tenant.cli(*command.split())
        [line] = [each for each in (done.stdout + done.stderr).splitlines() if FILE + place in each]
        assert (done.returncode != 0, correction in line) == (True, True)
    with tenant.client() as client:
        assert client.list_workflows()[0] == ()


@pytest.mark.parametrize("command", COMMANDS)
def test_a_warning_is_printed_once_on_standard_error(tenant: Tenant, command: str) -> None:
    Path(FILE).write_text(WARNED)
    done = tenant.cli(*command.split())
    [line] = [each for each in done.stderr.splitlines() if "warning" in each]
    assert line.startswith(f"{FILE}:4:")
    assert (done.returncode, "warning" in done.stdout) == (0, False)


def test_apply_refuses_an_unknown_data_class_before_it_changes_anything(tenant: Tenant) -> None:
    Path(FILE).write_text(VALID.replace("id: pay,", "id: pay, class: finance,"))
    done = tenant.cli("apply")
    assert (done.returncode, f"{FILE}:4:22: nodes[1].class: " in done.stderr) == (1, True)
    with tenant.client() as client:
        assert client.list_workflows()[0] == ()


def test_only_the_start_of_an_inline_workflow_returns_warnings(tenant: Tenant) -> None:
    steps = [{"id": "a", "type": "log", "data": {"message": "x"}, "policy": {"timeout_s": 0}}]
    workflow = {"language": 2, "nodes": steps}
    with tenant.client() as client:
        [warning] = client.register_workflow(workflow, workflow_id="w").warnings
        assert warning.startswith("nodes[0].policy.timeout_s: ")
        assert client.start(workflow).warnings == (warning,)
        assert client.start(workflow_id="w").warnings == ()


def test_a_workflow_without_a_language_is_exported_to_valid_yaml(tenant: Tenant) -> None:
    old = {"workflow_id": "old", "nodes": [{"id": "a", "type": "number", "data": {"value": 1}}]}
    with tenant.client() as client:
        client.register_workflow(old)
    Path(FILE).write_text(f"workflow_id: old\nnodes: {json.dumps(old['nodes'])}\n")
    assert tenant.cli("workflows", "export", "workflows", "--force").returncode == 0
    assert Path(FILE).read_text().startswith("language: 1\n")
    assert tenant.cli("apply").returncode == 0
