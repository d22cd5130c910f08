"""Tests the ports, command lines and saved state of `dev`. tests/process/membership/test_dev.py tests its
processes.
"""

from __future__ import annotations

import asyncio
import os
import socket
from pathlib import Path

import pytest

from cli.server.dev_cluster import DevCluster, _command_text, create_dev_nodes
from cli.server.processes import log_line, log_tail
from tests.transcripts import transcribed
from tests.unit.cli.conftest import Command

BASE = 15000 + os.getpid() % 8000  # avoids port conflicts between parallel tests


def test_every_node_gets_ports_and_a_directory_of_its_own(tmp_path: Path) -> None:
    children = create_dev_nodes(tmp_path, 5, api_port=BASE)
    ports = [port for child in children for port in (child.ports.api, child.ports.cluster)]
    assert len(set(ports)) == 10
    assert [child.directory for child in children] == [tmp_path / f"n{number}" for number in range(1, 6)]
    assert children[1].log == tmp_path / "n2.log"


def test_a_restart_reuses_the_ports_and_never_has_fewer_nodes(tmp_path: Path) -> None:
    before = create_dev_nodes(tmp_path, 3, api_port=BASE)
    after = create_dev_nodes(tmp_path, 4, api_port=BASE)
    assert [child.ports for child in after[:3]] == [child.ports for child in before]
    assert len(create_dev_nodes(tmp_path, 1, api_port=BASE)) == 4


@pytest.mark.parametrize("content", ["", "[]", '{"n1": 5}', '{"n1": {"api": 1}}'])
async def test_an_invalid_state_file_prints_a_one_line_error(
    tmp_path: Path, command: Command, content: str
) -> None:
    (tmp_path / "dev.json").write_text(content)
    status, _, err = await command("dev", "--data-dir", str(tmp_path))
    assert (status, err) == (5, transcribed("dev.json"))


@pytest.mark.parametrize("kind", [socket.SOCK_STREAM, socket.SOCK_DGRAM])
def test_ports_are_consecutive_and_used_ports_are_skipped(tmp_path: Path, kind: socket.SocketKind) -> None:
    free = create_dev_nodes(tmp_path, 1, api_port=BASE)[0].ports
    with socket.socket(socket.AF_INET, kind) as taken:
        taken.bind(("127.0.0.1", free.cluster))
        (tmp_path / "other").mkdir()
        first, second = (child.ports for child in create_dev_nodes(tmp_path / "other", 2, api_port=free.api))
    assert first.api > free.api
    assert (first.cluster, (second.api - first.api) % 10) == (first.api + 1, 0)


async def test_the_first_node_creates_the_cluster_and_the_others_join(tmp_path: Path) -> None:
    children = create_dev_nodes(tmp_path, 4, api_port=BASE)
    development = DevCluster(children, 1, ["--slots", "1"], verbose=False)
    lines = [development._command(child) for child in children]
    assert "--join" not in lines[0]
    assert lines[1][lines[1].index("--join") + 1] == children[0].cluster
    assert lines[3][lines[3].index("--join") + 1] == ",".join(child.cluster for child in children[:3])
    assert ["--role" in line for line in lines] == [False, False, False, True]
    assert all("--token" not in line for line in lines)
    assert _command_text(lines[0]).startswith(
        f"thaiyyal-node start --data-dir {tmp_path}/n1 --api 127.0.0.1:"
    )


async def test_a_node_exit_is_reported_with_the_restart_command(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    children = create_dev_nodes(tmp_path, 2, api_port=BASE)
    development = DevCluster(children, 0, [], verbose=False)
    children[0].process = await asyncio.create_subprocess_exec("sleep", "60")
    children[1].process = await asyncio.create_subprocess_exec("sleep", "60")
    children[1].process.kill()
    await development._watch(children[1])
    err = capsys.readouterr().err
    assert err == transcribed("n2", "SIGKILL", "2", "--data-dir")
    children[0].watch_task = asyncio.create_task(development._watch(children[0]))
    await development._stop_all()
    assert children[0].process.returncode == -15
    assert "n1" not in capsys.readouterr().err  # it was stopped on purpose


def test_json_log_lines_are_formatted_as_text(tmp_path: Path) -> None:
    line = b'{"time":"T","level":"info","event":"node.ready","msg":"the node is ready","api":"http://h:1"}'
    assert log_line(line) == transcribed("T  info", "api=http://h:1")
    assert log_line(b"Traceback") == "Traceback"
    assert log_line(b"\xff[1]") == "\ufffd[1]"
    assert log_tail(tmp_path / "none") == transcribed()


async def test_secret_store_and_private_network_options_are_passed_to_the_nodes(
    tmp_path: Path, command: Command, monkeypatch: pytest.MonkeyPatch
) -> None:
    lines: list[list[str]] = []

    async def run(self: DevCluster) -> int:
        lines.extend(map(self._command, self._children))
        return 0

    monkeypatch.setattr(DevCluster, "run", run)
    monkeypatch.setattr("cli.server.commands.dev.fork_if_pid_1", lambda: None)
    stores = tmp_path / "stores.json"
    stores.write_text("{}")
    await command("dev", "--api-port", str(BASE), "--secret-stores", str(stores), "--allow-private")
    assert [{"--secret-stores", str(stores), "--allow-private"} <= set(line) for line in lines] == [True] * 3


async def test_at_least_one_voter_is_required(command: Command) -> None:
    status, _, err = await command("dev", "--nodes", "2", "--workers", "2")
    assert (status, err) == (2, transcribed())
