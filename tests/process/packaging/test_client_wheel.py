"""Installs the client's wheel in an empty environment, and runs a workflow with it on a real node."""

from __future__ import annotations

import sys
from importlib import import_module
from pathlib import Path
from zipfile import ZipFile

import pytest

from tests.process.packaging.test_distributions import UV, run
from tests.support.nodes.node_process import ROOT, NodeProcess

SIZE_BYTES_MAX = 15_000_000  # The installed files, without Python's bytecode cache.
PROGRAM = """
import asyncio, importlib.util, pathlib, sys
from thaiyyal import Client, SyncClient

assert not any(map(importlib.util.find_spec, ["cli", "gossip", "node", "raft"]))
address, workflow = sys.argv[1], pathlib.Path(sys.argv[2]).read_text()

async def main():
    async with Client(address) as client:
        print((await client.run(workflow)).final_output["values"][0])

asyncio.run(main())
with SyncClient(address) as client:
    print(client.run(workflow).final_output["values"][0])
"""


@pytest.fixture
def dist(monkeypatch: pytest.MonkeyPatch):
    """The module that `make dist` runs."""
    monkeypatch.syspath_prepend(ROOT / "deploy")
    return import_module("dist")


def test_the_wheel_is_small_and_runs_workflows(dist, tmp_path: Path) -> None:
    python = tmp_path / "venv" / "bin" / "python"
    run(*UV, "venv", "-q", "--python", sys.executable, tmp_path / "venv")
    lock = ("-c", ROOT / "requirements.lock")
    run(*UV, "pip", "install", "-q", "--python", python, *lock, dist.client_wheel(tmp_path))
    files = [path for path in (tmp_path / "venv" / "lib").rglob("*") if path.is_file()]
    assert sum(path.stat().st_size for path in files if path.suffix != ".pyc") <= SIZE_BYTES_MAX

    node = NodeProcess(tmp_path / "data", "--slots", "1")
    try:
        printed = run(python, "-I", "-c", PROGRAM, node.start().address, ROOT / "examples" / "order.json")
    finally:
        node.kill()
    assert printed.split() == ["566.1", "566.1"]


def test_the_wheel_of_the_node_has_the_same_files_so_both_can_be_installed(dist, tmp_path: Path) -> None:
    with ZipFile(dist.client_wheel(tmp_path)) as client, ZipFile(dist.packages(tmp_path)[0]) as node:
        names = [name for name in client.namelist() if ".dist-info/" not in name]
        assert "thaiyyal/client.py" in names
        assert [name for name in names if client.read(name) != node.read(name)] == []


def test_pip_installs_the_client_from_a_clone(tmp_path: Path) -> None:
    python = tmp_path / "venv" / "bin" / "python"
    run(*UV, "venv", "-q", "--seed", "--python", sys.executable, tmp_path / "venv")
    run(python, "-m", "pip", "install", "-q", "--no-compile", "./deploy/client", cwd=ROOT)
    run(python, "-I", "-c", "from thaiyyal import SyncClient; SyncClient().close()")
