"""Tests adding, listing and deleting bundled integrations by their short names. No public index is contacted."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.packages.wheel_folders import wheels_of
from tests.support.nodes import fork_server
from tests.support.nodes.node_process import NodeProcess, node, run_cli
from tests.support.samples.wheels import make_wheel
from tests.support.servers.package_index import package_index

SOURCE = "from thaiyyal import step_type\n\n@step_type('own.post')\ndef post() -> None: ...\n"


@pytest.fixture(scope="module")
def running(tmp_path_factory: pytest.TempPathFactory) -> Iterator[NodeProcess]:
    with node(tmp_path_factory.mktemp("data"), "--slots", "1") as process:
        yield process


def cli(running: NodeProcess, *arguments: str | Path, status: int = 0, cwd: Path | None = None) -> str:
    if cwd is None:
        done = run_cli(*map(str, arguments), node=running)
    else:
        command = [*fork_server.AS_SCRIPT, *arguments, "--node", running.address]
        done = subprocess.run(command, cwd=cwd, capture_output=True, text=True)
    assert done.returncode == status, done.stderr
    return str(done.stdout + done.stderr)


def test_an_integration_is_added_used_and_deleted_by_name(running: NodeProcess, tmp_path: Path) -> None:
    query = {"id": "q", "type": "sqlite.query", "data": {"connection": "db", "sql": "select 42 as n"}}
    flow = tmp_path / "flow.json"
    flow.write_text(json.dumps({"language": 2, "nodes": [query]}))
    connect = ("connections", "set", "db", "--type", "sqlite", f"-fpath={tmp_path}/db", "-fmode=create")
    assert "integrations add sqlite" in cli(running, "run", flow, status=4)
    assert "integrations add sqlite" in cli(running, *connect, status=4)
    assert "sqlite.query" in cli(running, "integrations", "show", "sqlite")

    assert "already" not in cli(running, "integrations", "add", "sqlite")
    assert "already installed" in cli(running, "integrations", "add", "sqlite")
    listed = json.loads(cli(running, "integrations", "list", "--json"))
    assert "sqlite" in [each["name"] for each in listed["bundled"] if each["installed"]]
    assert json.loads(cli(running, "integrations", "show", "sqlite", "--json"))["name"] == "thaiyyal-sqlite"

    cli(running, *connect)
    cli(running, "connections", "allow", "db", tmp_path)
    assert json.loads(cli(running, "run", flow, "--json"))["final_output"]["rows"] == [{"n": 42}]
    assert json.loads(cli(running, "connections", "delete", "db", "--json"))["deleted"]
    assert json.loads(cli(running, "integrations", "delete", "sqlite", "--json"))["name"] == "thaiyyal-sqlite"


def test_an_explicit_index_supplies_only_the_dependencies(running: NodeProcess, tmp_path: Path) -> None:
    folder = wheels_of("jsonata", tmp_path)
    next(folder.glob("thaiyyal_*")).unlink()
    with package_index(folder) as url:
        assert "thaiyyal-jsonata" in cli(running, "integrations", "add", "jsonata", "--index-url", url)
        assert "integrations add postgres" in cli(
            running, "integrations", "add", "postgress", "--index-url", url, status=1
        )


@pytest.mark.parametrize("source", ["version", "wheels", "folder"])
def test_a_package_that_is_named_like_a_bundled_integration_can_still_be_added(
    running: NodeProcess, tmp_path: Path, source: str
) -> None:
    folder = make_wheel(tmp_path / "slack", "slack", SOURCE).parent
    with package_index(folder) as url:
        arguments = {
            "version": ("integrations", "add", "slack==1.0.0", "--index-url", url),
            "wheels": ("integrations", "add", "slack", "--find-links", folder, "--no-index"),
            "folder": ("integrations", "add", "slack", "--no-index"),
        }
        assert "own.post" in cli(running, *arguments[source], cwd=tmp_path if source == "folder" else None)
    assert json.loads(cli(running, "integrations", "delete", "slack", "--json"))["name"] == "slack"
