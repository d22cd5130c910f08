"""Tests workflows with package steps: validation, test runs, workflow folders, and a host process that dies."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from urllib.request import Request, urlopen

import pytest

from tests.features.editor.test_runs.conftest import EditorClient
from tests.support.nodes.node_process import node, run_cli
from tests.support.samples.package_descriptions import one_step
from tests.support.samples.wheels import make_wheel
from tests.transcripts import transcribed
from thaiyyal import ApiError

SOURCE = """
import os
from typing import TypedDict
from thaiyyal import Code, StepContext, step_type

class Found(TypedDict):
    sql: str
    version: str

@step_type("NAME.query", effect="read")
async def query(*, sql: Code = "", limit: int = 1) -> Found:
    return {"sql": sql, "version": "VERSION"}

@step_type("NAME.write", repeatable=True)
async def write(*, ctx: StepContext):
    if ctx.attempt == 1:
        os._exit(1)
    return ctx.attempt

@step_type("NAME.echo", effect="pure")
async def echo(*, text: str):
    return text
"""


def add(bench: EditorClient, folder: Path, name: str, version: str) -> None:
    source = SOURCE.replace("NAME", name).replace("VERSION", version)
    with bench.node.client() as client:
        client.packages.add([make_wheel(folder, name, source, version=version)])


@pytest.fixture(scope="module")
def bench(tmp_path_factory: pytest.TempPathFactory) -> Iterator[EditorClient]:
    folder = tmp_path_factory.mktemp("packaged")
    key = {"THAIYYAL_MASTER_KEY": run_cli("cluster", "encryption", "create-key").stdout.strip()}
    with node(folder / "node", env=key) as process:
        for version in "12":
            add(EditorClient(process), folder, "acme", version)
        yield EditorClient(process)


def cli_output(bench: EditorClient, *arguments: Any, status: int = 0) -> str:
    done = run_cli(*map(str, arguments), node=bench.node)
    assert done.returncode == status, done.stdout + done.stderr
    return " ".join((done.stdout + done.stderr).split())


def test_step_types_and_the_schema_describe_the_requested_version(bench: EditorClient) -> None:
    for query, version in (("", "2"), ("?packages=acme==1,other==3", "1")):
        types = bench.node.request("GET", f"/v1/step-types{query}")["step_types"]
        [row] = [each for each in types if each["name"] == "acme.query"]
        assert (row["group"], row["version"], [*row["result"]["properties"]]) == (
            "acme",
            version,
            ["sql", "version"],
        )
    defined = bench.node.request("GET", "/v1/schema/workflow.json")["$defs"]
    assert defined["level2.acme.query"]["properties"]["sql"]["x-takes"] == "plain"


def test_a_test_run_uses_the_same_version_effect_and_code_as_an_execution(bench: EditorClient) -> None:
    flow = one_step("acme.query", sql="'{{1,2},{3,4}}' {{a}}") | {"packages": {"acme": "1"}}
    assert bench.trial(flow, "a")["results"] == {"a": {"sql": "'{{1,2},{3,4}}' {{a}}", "version": "1"}}
    [problem] = bench.trial(one_step("acme.write"), "a")["problems"]
    assert problem["message"] == transcribed("acme.write")


def test_a_repeatable_write_outlives_its_host(bench: EditorClient) -> None:
    assert bench.run(one_step("acme.write"))["final_output"] == 2


def test_a_result_derived_from_a_classified_value_is_classified(bench: EditorClient) -> None:
    marks = {"inputs": {"mail": {"class": "personal"}}, "subject": "inputs.mail"}
    ran = bench.run(one_step("acme.echo", text="to {{ inputs.mail }}") | marks, mail="ann@example.com")
    assert ran["final_output"] == "to ann@example.com"
    asked = Request(f"{bench.node.address}/v1/executions/{ran['id']}", headers={"X-Thaiyyal-Masks": "all"})
    with urlopen(asked) as answer:
        assert json.load(answer)["final_output"] == "[personal]"


def test_commands_without_a_node_say_that_one_is_needed(bench: EditorClient, tmp_path: Path) -> None:
    file = tmp_path / "flow.json"
    file.write_text(json.dumps(one_step("acme.query", limit="many")))
    assert cli_output(bench, "validate", file, status=1) == transcribed("--cluster")
    assert cli_output(bench, "validate", "--cluster", file, status=1) == transcribed("limit")
    assert run_cli("run", "--local", str(file)).stderr == transcribed("--local")


def test_a_folder_is_unchanged_until_a_newer_package_comes(bench: EditorClient, tmp_path: Path) -> None:
    folder = tmp_path / "flows"
    folder.mkdir()
    (folder / "open.json").write_text(json.dumps(one_step("shop.query")))
    (folder / "held.json").write_text(json.dumps(one_step("shop.query") | {"packages": {"shop": "1"}}))
    add(bench, tmp_path, "shop", "1")
    cli_output(bench, "apply", folder)
    cli_output(bench, "plan", folder, "--check")
    cli_output(bench, "workflows", "diff", "open", folder / "open.json", "--check")
    assert cli_output(bench, "workflows", "export", folder) == transcribed(0)
    add(bench, tmp_path, "shop", "2")
    plan = cli_output(bench, "plan", folder)
    assert plan == transcribed("packages.shop", 1)
    bench.node.stop()
    bench.node.start()
    assert '"version": "1"' in cli_output(bench, "run", "--id", "open")
    assert "shop==2" in cli_output(bench, "workflows", "register", folder / "open.json")
    assert '"version": "2"' in cli_output(bench, "run", "--id", "open")


def test_children_and_forks_keep_their_version_and_history_outlives_its_removal(
    bench: EditorClient, tmp_path: Path
) -> None:
    flow = one_step("desk.query", sql="'{{1,2},{3,4}}'") | {
        "inputs": {"mail": {"default": "ann@example.com"}}
    }
    flow["nodes"] += [
        {"id": "b", "type": "task", "data": {"step": "desk.echo", "args": {"text": "to {{ inputs.mail }}"}}},
        {"id": "c", "type": "acme.echo", "data": {"text": "{{ node.a.version }}"}},
    ]
    flow["edges"] = [{"source": "a", "target": "b"}, {"source": "b", "target": "c"}]
    with bench.node.client() as client:
        add(bench, tmp_path, "desk", "1")
        client.register_workflow(flow, workflow_id="desk")
        first = client.run(workflow_id="desk").id
        add(bench, tmp_path, "desk", "2")
        client.register_workflow(flow, workflow_id="desk")
        client.register_workflow(one_step("sub_workflow", workflow_id="desk@1"), workflow_id="parent")
        assert client.run(workflow_id="parent").final_output["value"] == "1"
        [fork] = json.loads(
            run_cli("executions", "fork", first, "a", "--inputs", "{}", "--json", node=bench.node).stdout
        )
        assert client.wait(fork["id"], timeout_s=30).final_output == "1"
        removal = ("integrations", "delete", "desk==1", "--drop-versions")
        assert cli_output(bench, *removal, status=4) == transcribed("parent@1")
        client.delete_workflow("parent")
        cli_output(bench, *removal)
        assert client.run(workflow_id="desk").final_output == "2"
        assert "integrations add desk==1" in cli_output(bench, "executions", "fork", first, "a", status=4)
        marks = {"inputs": {"mail": {"class": "personal"}}, "subject": "inputs.mail"}
        client.register_workflow(flow | marks, workflow_id="desk")
    reencrypted = run_cli("privacy", "reclassify", "desk", node=bench.node)
    assert (reencrypted.returncode, reencrypted.stdout.splitlines()[0]) == (0, transcribed(4))
    asked = Request(f"{bench.node.address}/v1/executions/{first}", headers={"X-Thaiyyal-Masks": "all"})
    with urlopen(asked) as answer:
        results = json.load(answer)["node_results"]
    assert (results["a"]["version"], results["b"]) == ("1", "[personal]")


def test_a_language_v1_workflow_cannot_be_registered_before_its_package(bench: EditorClient) -> None:
    flow = {"packages": {"later": "1"}, "nodes": [{"id": "a", "type": "later.query", "data": {}}]}
    with bench.node.client() as client:
        with pytest.raises(ApiError, match="integrations add later==1"):
            client.register_workflow(flow, workflow_id="early")
        flow["nodes"] = [{"id": "a", "type": "loaded.elsewhere", "data": {}}]
        client.register_workflow(flow, workflow_id="early")


def test_a_draft_and_a_signed_file_keep_the_version_that_they_name(
    bench: EditorClient, tmp_path: Path
) -> None:
    flow = one_step("acme.query") | {"workflow_id": "signed", "packages": {"acme": "1"}}
    key, file = tmp_path / "key", tmp_path / "signed.json"
    bench.node.request("PUT", "/v1/drafts/mine", {"workflow": flow})
    file.write_text(json.dumps(bench.node.request("GET", "/v1/drafts/mine")["workflow"]))
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key], check=True)
    subprocess.run(["ssh-keygen", "-q", "-Y", "sign", "-n", "thaiyyal-workflow", "-f", key, file], check=True)
    with bench.node.client() as client:
        client.access.add_key("ann", key.with_suffix(".pub").read_bytes())
        signature = file.with_suffix(".json.sig").read_bytes()
        assert "ann" in client.register_workflow(file.read_bytes(), signatures=[signature]).signers
        assert client.run(workflow_id="signed").final_output["version"] == "1"
        assert (
            client.register_workflow(client.get_workflow("signed").payload, workflow_id="signed").version == 1
        )
