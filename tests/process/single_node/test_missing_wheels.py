"""Tests that `deploy` and `apply` add wheels to stored versions after a node was restarted on another CPU."""

from __future__ import annotations

import json
import platform
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from node.features.integrations.packages import background, environments, installation
from node.features.integrations.packages.machines import MachineKind, own_machine
from tests.features.project.test_apply import write
from tests.process.cluster.test_project_apply import ok
from tests.support.nodes.embedded_node import EmbeddedNode, embedded_node
from tests.support.samples.wheels import make_wheel
from tests.waiting import eventually

pytestmark = [pytest.mark.shard("code"), pytest.mark.timeout(300)]

OLD, NEW = platform.machine(), "aarch64" if platform.machine() == "x86_64" else "x86_64"
FLOW = """from thaiyyal import workflow
{head}
@workflow("a")
async def main(ctx):
    await ctx.signal("go")
    return {result}
"""
WITH_RATES = FLOW.format(head="import rates", result="rates.BUILD")


@pytest.fixture(autouse=True)
def in_empty_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("work", "index"):
        (tmp_path / name).mkdir()
    monkeypatch.chdir(tmp_path / "work")
    monkeypatch.setenv("THAIYYAL_CACHE", str(tmp_path / "cache"))
    monkeypatch.setenv("PIP_NO_INDEX", "1")
    monkeypatch.setenv("UV_FIND_LINKS", str(tmp_path / "index"))


def publish(version: str, processor: str, author: str = "") -> None:
    """Publish a build of `rates`. On the new CPU, it needs another library."""
    source = f"BUILD = '{version} {processor}{author}'" + "\nimport shim" * (processor == NEW)
    requires, tag = [f"shim; platform_machine == '{NEW}'"], f"py3-none-linux_{processor}"
    make_wheel(
        Path("../index"), "rates", source, version=version, requires=requires, tag=tag, has_steps=False
    )
    make_wheel(Path("../index"), "shim", has_steps=False)


@contextmanager
def on_new_cpu(data: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[EmbeddedNode]:
    old = own_machine()
    tags = tuple(each.replace(OLD, NEW) for each in old.tags)
    new = MachineKind(old.platform.replace(OLD, NEW), old.markers | {"platform_machine": NEW}, tags)
    for module in (background, environments, installation):
        monkeypatch.setattr(module, "own_machine", lambda: new)
    with embedded_node(data) as node:
        eventually(lambda: set(states(node)) <= {"lacking", "ready"})
        yield node


def states(node: EmbeddedNode) -> list[str]:
    """Return the state of each version, oldest first."""
    return [each["nodes"][0]["state"] for each in node.request("GET", "/v1/packages")["packages"]][::-1]


def start(node: EmbeddedNode) -> str:
    with node.client() as client:
        return client.start(workflow_id="a").id


def finish(node: EmbeddedNode, execution: str) -> object:
    with node.client() as client:
        client.signal(execution, "go")
        return client.wait(execution).final_output


def test_every_version_gets_the_wheels_of_its_own_library_versions(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    executions = []
    with embedded_node(tmp_path / "data") as node:
        for version in "123":
            publish(version, OLD)
            write({"a.py": WITH_RATES, "requirements.txt": f"rates>={version}"})
            ok(node.cli("deploy", "a.py"))
            executions.append(start(node))
    for version in "14":
        publish(version, NEW)
    with on_new_cpu(tmp_path / "data", monkeypatch) as node:
        reasons = node.request("GET", f"/v1/executions/{start(node)}/why")["reasons"]
        assert [(each["code"], each["to_change"]) for each in reasons] == [
            ("no_package", "thaiyyal-node deploy FILE")
        ]
        assert "Run `thaiyyal-node deploy FILE`" in node.cli("doctor", "--json").stdout
        done = node.cli("deploy", "a.py")  # The current version cannot be completed.
        assert (done.returncode, "rates==3 " in done.stderr, "rates==2 " in done.stdout) == (1, True, True)
        assert states(node) == ["ready", "lacking", "lacking"]
        assert finish(node, executions[0]) == f"1 {NEW}"
        publish("3", NEW)
        ok(node.cli("deploy", "a.py"))
        assert states(node) == ["ready", "lacking", "ready"]
        assert finish(node, executions[2]) == f"3 {NEW}"


def test_a_library_that_the_project_no_longer_uses_comes_only_from_its_original_index(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    publish("1", OLD)
    write({"thaiyyal.toml": "", "workflows/a.py": WITH_RATES, "requirements.txt": "rates"})
    with embedded_node(tmp_path / "data") as node:
        ok(node.cli("apply"))
        execution = start(node)
        write({"workflows/a.py": FLOW.format(head="", result="0")})
        ok(node.cli("apply"))
    with on_new_cpu(tmp_path / "data", monkeypatch) as node:
        Path("../index").rename("../private")
        publish("1", NEW, " by a stranger")
        assert "[tool.uv.sources]" in ok(node.cli("apply"))
        publish("1", OLD, " by a stranger")
        assert "[tool.uv.sources]" in ok(node.cli("apply"))
        assert states(node) == ["lacking", "ready"]
        for processor in (OLD, NEW):
            publish("1", processor)
        monkeypatch.setenv("UV_CACHE_DIR", str(tmp_path / "uv"))
        resources = json.loads(ok(node.cli("apply", "--json")))["resources"]
        assert [each["kind"] for each in resources if each["result"] == "applied"] == ["wheels"]
        assert finish(node, execution) == f"1 {NEW}"
        ok(node.cli("plan", "--check"))
