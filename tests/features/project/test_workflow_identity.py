"""Workflows that come from files never share an ID or a concurrency key by accident."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from tests.features.project.test_apply import run, write
from tests.support.nodes.embedded_node import Tenant
from tests.support.rigs.classified_data import flow, step
from thaiyyal.client import ApiError


@pytest.fixture(autouse=True)
def in_empty_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def text(value: str, **more: Any) -> dict[str, Any]:
    return flow(step("a", "text_input", text=value), **more)


def limited(value: str = "a", **limit: str) -> dict[str, Any]:
    return text(value, policy={"concurrency": {"key": "inputs.id", "max": 1, **limit}})


def versions(tenant: Tenant) -> dict[str, int]:
    return {each["id"]: each["version"] for each in tenant.request("GET", "/v1/workflows")["workflows"]}


def test_a_file_with_another_workflow_id_needs_an_explicit_id(tenant: Tenant) -> None:
    write({"billing/workflow.json": text("billing", workflow_id="billing")})
    for words in (("workflows", "register", "billing/workflow.json"), ("apply", "billing")):
        refused = tenant.cli(*words)
        assert refused.returncode
        assert "billing/workflow.json:" in refused.stderr
    assert versions(tenant) == {}
    assert tenant.cli("workflows", "register", "billing/workflow.json", "--id", "workflow").returncode == 0
    write({"billing/workflow.json": text("new", workflow_id="billing")})
    assert tenant.cli("apply", "billing").returncode == 0
    write({"shipping/workflow.json": text("shipping", workflow_id="shipping")})
    assert tenant.cli("apply", "shipping", "--force").returncode == 1
    assert versions(tenant) == {"workflow": 2}


def test_an_id_that_is_derived_from_the_name_must_match_the_workflow_id(tenant: Tenant) -> None:
    with tenant.client() as client:
        for name, declared in (("Workflow", "billing"), ("", "請求-flow")):
            with pytest.raises(ApiError) as refused:
                client.register_workflow(text("a", workflow_id=declared), name=name)
            assert [each["code"] for each in refused.value.problems] == ["id_mismatch"]
        assert client.register_workflow(text("a", workflow_id="Pay Day"), name="Pay Day").id == "pay-day"


def test_files_named_workflow_json_in_two_folders_are_not_one_workflow(tenant: Tenant) -> None:
    keep = step("keep", "cache", cache_op="set", cache_key="k")
    write({"billing/workflow.json": flow(step("n", "number", value=1), keep, edges="n>keep")})
    write({"shipping/workflow.json": flow(step("get", "cache", cache_op="get", cache_key="k"))})
    assert tenant.cli("run", "billing/workflow.json").returncode == 0
    assert '"found": false' in tenant.cli("run", "shipping/workflow.json", "--json").stdout
    files = [f"{folder}/workflow.json" for folder in ("billing", "billing", "shipping")]
    assert [tenant.cli("workflows", "register", file).returncode for file in files] == [0, 0, 1]


def test_apply_refuses_colliding_keys_before_it_changes_anything(tenant: Tenant) -> None:
    write({"thaiyyal.toml": "", "workflows/a.json": limited(), "workflows/b.json": limited()})
    refused = tenant.cli("apply")
    assert (refused.returncode, refused.stderr.count("policy.concurrency.key"), versions(tenant)) == (
        1,
        2,
        {},
    )
    write({"workflows/a.json": limited(scope="tenant"), "workflows/b.json": limited(scope="tenant")})
    assert run(tenant, "apply") == {"a": "live", "b": "live"}
    write({"other/first.json": text("first"), "other/second.json": limited()})
    assert tenant.cli("apply", "other").returncode == 1
    assert versions(tenant) == {"a": 1, "b": 1}
