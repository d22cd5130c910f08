"""A workflow with steps of a package, as people meet it: checks, trials, folders, and a host that dies."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from urllib.request import Request, urlopen

import pytest

from tests.described_packages import one_step
from tests.features.trials.conftest import Bench
from tests.node_process import node, run_cli
from tests.wheels import make_wheel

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


def add(bench: Bench, folder: Path, name: str, version: str) -> None:
    source = SOURCE.replace("NAME", name).replace("VERSION", version)
    with bench.node.client() as client:
        client.packages.add([make_wheel(folder, name, source, version=version)])


@pytest.fixture(scope="module")
def bench(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Bench]:
    folder = tmp_path_factory.mktemp("packaged")
    key = {"THAIYYAL_MASTER_KEY": run_cli("encryption", "new-key").stdout.strip()}
    with node(folder / "node", env=key) as process:
        for version in "12":
            add(Bench(process), folder, "acme", version)
        yield Bench(process)


def said(bench: Bench, *arguments: Any, status: int = 0) -> str:
    done = run_cli(*map(str, arguments), node=bench.node)
    assert done.returncode == status, done.stdout + done.stderr
    return " ".join((done.stdout + done.stderr).split())


def test_step_types_and_the_schema_tell_of_the_version_that_is_asked_for(bench: Bench) -> None:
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


def test_a_trial_has_the_version_the_effect_and_the_code_of_a_start(bench: Bench) -> None:
    flow = one_step("acme.query", sql="'{{1,2},{3,4}}' {{a}}") | {"packages": {"acme": "1"}}
    assert bench.trial(flow, "a")["results"] == {"a": {"sql": "'{{1,2},{3,4}}' {{a}}", "version": "1"}}
    assert "runs acme.write, which may write" in str(bench.trial(one_step("acme.write"), "a"))


def test_a_repeatable_write_outlives_its_host(bench: Bench) -> None:
    assert bench.run(one_step("acme.write"))["final_output"] == 2


def test_what_a_step_makes_of_a_marked_value_is_marked(bench: Bench) -> None:
    marks = {"inputs": {"mail": {"class": "personal"}}, "subject": "inputs.mail"}
    ran = bench.run(one_step("acme.echo", text="to {{ inputs.mail }}") | marks, mail="ann@example.com")
    assert ran["final_output"] == "to ann@example.com"
    asked = Request(f"{bench.node.address}/v1/executions/{ran['id']}", headers={"X-Thaiyyal-Masks": "all"})
    with urlopen(asked) as answer:
        assert json.load(answer)["final_output"] == "[personal]"


def test_commands_without_a_node_say_that_one_is_needed(bench: Bench, tmp_path: Path) -> None:
    file = tmp_path / "flow.json"
    file.write_text(json.dumps(one_step("acme.query", limit="many")))
    assert "With --cluster a node checks it" in said(bench, "validate", file, status=1)
    assert "must be a whole number" in said(bench, "validate", "--cluster", file, status=1)
    assert "leave out --local" in run_cli("run", "--local", str(file)).stderr


def test_a_folder_is_unchanged_until_a_newer_package_comes(bench: Bench, tmp_path: Path) -> None:
    folder = tmp_path / "flows"
    folder.mkdir()
    (folder / "open.json").write_text(json.dumps(one_step("shop.query")))
    (folder / "held.json").write_text(json.dumps(one_step("shop.query") | {"packages": {"shop": "1"}}))
    add(bench, tmp_path, "shop", "1")
    said(bench, "workflows", "apply", folder)
    said(bench, "workflows", "plan", folder, "--check")
    said(bench, "workflows", "diff", "open", folder / "open.json", "--check")
    assert "0 written" in said(bench, "workflows", "export", folder)
    add(bench, tmp_path, "shop", "2")
    plan = said(bench, "workflows", "plan", folder)
    assert ("packages.shop" in plan, "1 unchanged" in plan) == (True, True)
    bench.node.stop()
    bench.node.start()
    assert '"version": "1"' in said(bench, "run", "--id", "open")
    assert "packages: shop==2" in said(bench, "workflows", "register", folder / "open.json")
    assert '"version": "2"' in said(bench, "run", "--id", "open")
