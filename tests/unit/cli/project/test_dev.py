"""Tests `dev` in a project without starting a node: its options, its key, its address and its file watcher."""

from __future__ import annotations

import json
import os
import socket
from pathlib import Path
from typing import Any, cast

import click
import pytest

from cli.common.options import node_option
from cli.project.dev_lock import dev_lock
from cli.project.layout import Project
from cli.project.master_key import create_state_folder
from cli.project.sync import CODE_NOT_DEPLOYED, ProblemLine
from cli.server import dev_project
from cli.server.commands import dev
from cli.server.dev_cluster import DevCluster, create_dev_nodes
from cli.server.dev_options import EXCLUDED
from cli.server.dev_project import ProjectWatcher
from cli.server.start_options import start_settings
from tests.transcripts import transcribed
from tests.unit.cli.conftest import Command
from thaiyyal.client import Client, Unreachable

BASE = 15000 + os.getpid() % 8000  # Avoids port conflicts between parallel tests.
DEV = ("dev", "--api-port", str(BASE))


@pytest.fixture
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Project:
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("THAIYYAL_NODE", raising=False)
    project = Project(tmp_path)
    project.config.touch()
    project.workflows.mkdir()
    return project


@pytest.fixture
def nodes(monkeypatch: pytest.MonkeyPatch) -> list[dict[str, Any]]:
    """Capture the parsed `start` options of each node that `dev` would start."""
    found = []

    async def run(self: DevCluster) -> int:
        for child in self._children:
            words = self._command(child)
            arguments = ["--config", os.devnull, *words[words.index("start") + 1 :]]
            found.append(start_settings.make_context("start", arguments).params)
        return 0

    monkeypatch.setattr(DevCluster, "run", run)
    monkeypatch.setattr(dev, "fork_if_pid_1", lambda: None)
    return found


def test_every_option_of_start_is_an_option_of_dev_and_only_these_are_refused() -> None:
    def flags(command: click.Command) -> set[str]:
        return {flag for each in command.params for flag in (*each.opts, *each.secondary_opts)}

    assert flags(start_settings) <= flags(dev.command)
    assert EXCLUDED.keys() == {
        *("cluster", "advertise", "join", "token", "token_file", "role", "region"),
        *("tls_cert", "tls_key", "tls_ca"),
    }


@pytest.mark.parametrize("key", sorted(EXCLUDED))
async def test_an_excluded_option_is_refused_with_the_reason(
    command: Command, project: Project, nodes: list[Any], key: str
) -> None:
    result = await command(*DEV, "--" + key.replace("_", "-"), "x")
    assert (result.status, EXCLUDED[key] in result.err, nodes) == (2, True, [])


async def test_a_project_gets_one_node_with_http_and_a_new_key(
    command: Command, project: Project, nodes: list[Any]
) -> None:
    assert (await command(*DEV)).status == 0
    [node] = nodes
    assert [node[name] for name in ("allow_http", "allow_localhost", "allow_private")] == [True] * 3
    assert (node["master_key_file"], node["data_dir"]) == (project.master_key, project.dev_data / "n1")
    assert project.master_key.is_file()


async def test_outside_a_project_the_defaults_are_three_nodes_without_http(
    command: Command, project: Project, nodes: list[Any]
) -> None:
    project.config.unlink()
    assert (await command(*DEV)).status == 0
    assert [(node["allow_http"], node["master_key_file"], node["slots"]) for node in nodes] == [
        (False, None, 1)
    ] * 3


async def test_flags_override_the_dev_table_which_overrides_the_defaults(
    command: Command, project: Project, nodes: list[Any]
) -> None:
    project.config.write_text(
        f'name = "x"\n[dev]\napi = "0.0.0.0:{BASE}"\nallow_private = false\nlog_level = "error"\nslots_max = 3\n'
        'master_key_command = "cat key"\n[dev.setting]\nmax_variables = 7\n[connections.db]\ntype = "sqlite"\n'
    )
    result = await command("dev", "--log-level", "debug", "--no-allow-localhost", "--encrypt-payloads")
    assert result.status == 0, result.err
    [node] = nodes
    assert (node["allow_http"], node["allow_localhost"], node["allow_private"]) == (True, False, False)
    assert (node["log_level"], node["language"], node["encrypt_payloads"]) == (
        "debug",
        {"max_variables": 7},
        True,
    )
    assert (node["slots"], node["slots_max"], node["master_key_file"]) == (None, 3, None)
    assert (node["api"][0], (node["api"][1] - BASE) % 10) == ("0.0.0.0", 0)


@pytest.mark.parametrize("line", ["slots = 0", "slotz = 1", 'join = ["a:1"]', "allow_http = 1"])
async def test_an_error_in_the_dev_table_names_its_line(
    command: Command, project: Project, nodes: list[Any], line: str
) -> None:
    project.config.write_text(f'[connections.a]\n{line}\n\n[dev]\nlog_level = "info"\n{line}\n')
    result = await command(*DEV)
    assert (result.status, "thaiyyal.toml:6: " in result.err, nodes) == (2, True, [])


async def test_data_without_its_key_stops_dev_and_is_left_alone(
    command: Command, project: Project, nodes: list[Any]
) -> None:
    identity = project.dev_data / "n1" / "security" / "cluster.json"
    identity.parent.mkdir(parents=True)
    identity.write_text("{}")
    result = await command(*DEV)
    assert (result.status, ".thaiyyal/master.key" in result.err, nodes) == (6, True, [])
    assert (identity.exists(), project.master_key.exists()) == (True, False)


def test_a_project_moves_to_free_ports_and_back_but_members_retain_their_cluster_ports(
    tmp_path: Path,
) -> None:
    def ports() -> list[tuple[int, int]]:
        return [
            (each.ports.api, each.ports.cluster) for each in create_dev_nodes(tmp_path, 2, BASE, movable=True)
        ]

    before = ports()
    with socket.create_server(("127.0.0.1", before[0][0])):
        moved = ports()
    assert before[0][0] not in [api for api, _ in moved]
    assert [cluster for _, cluster in moved] == [cluster for _, cluster in before]
    assert ports() == before


async def test_commands_in_a_project_use_only_its_running_node(command: Command, project: Project) -> None:
    probe = click.command()(node_option(lambda addresses: list(addresses)))

    def addresses(*arguments: str) -> Any:
        return probe.main(arguments, standalone_mode=False)

    create_state_folder(project)
    with dev_lock(project) as file:
        print("127.0.0.1:7420", file=file)
        assert addresses() == ["http://127.0.0.1:7420"]
        assert addresses("--node", "127.0.0.1:9") == ["http://127.0.0.1:9"]
        assert (await command(*DEV)).status == 5
        assert addresses() == ["http://127.0.0.1:7420"]
    with pytest.raises(Unreachable):
        addresses()
    result = await command("status")
    assert (result.status, "thaiyyal-node dev" in result.err) == (3, True)


async def test_commands_that_need_no_node_work_while_dev_is_stopped(
    command: Command, project: Project
) -> None:
    Path("a.json").write_text(
        '{"language": 2, "nodes": [{"id": "a", "type": "number", "data": {"value": 1}}]}'
    )
    for arguments in (("validate", "a.json"), ("run", "a.json", "--local")):
        result = await command(*arguments)
        assert result.status == 0, result.err


class Watched:
    """A watcher whose syncs return `result`."""

    def __init__(self, project: Project, monkeypatch: pytest.MonkeyPatch) -> None:
        self.result: list[str] | Exception = []
        self.syncs = 0
        self.printed: list[str] = []
        monkeypatch.setattr(dev_project, "sync_project", self._sync)
        monkeypatch.setattr(dev_project, "RETRY_S", 0.0)
        self.watcher = ProjectWatcher(project, cast(Client, None), {}, self.printed.append)

    async def _sync(self, client: Client, project: Project, registered: object) -> list[str]:
        self.syncs += 1
        if isinstance(self.result, Exception):
            raise self.result
        return self.result

    async def settle(self) -> None:
        for _ in range(3):
            await self.watcher.poll()


@pytest.fixture
def watched(project: Project, monkeypatch: pytest.MonkeyPatch) -> Watched:
    (project.workflows / "a.json").write_text("1")
    return Watched(project, monkeypatch)


async def test_an_atomic_save_is_one_change_and_editor_files_are_none(
    project: Project, watched: Watched
) -> None:
    for name in (".a.json.swp", "a.json~", "#a.json#", "4913", "a.json.tmp"):
        (project.workflows / name).write_text("2")
    await watched.settle()
    assert watched.syncs == 0
    (project.workflows / "a.json").rename(project.workflows / "a.json~")
    await watched.watcher.poll()
    (project.workflows / "a.json.tmp").rename(project.workflows / "a.json")
    await watched.settle()
    assert (watched.syncs, watched.printed) == (1, [])


async def test_new_and_deleted_files_are_noticed(project: Project, watched: Watched) -> None:
    project.steps.mkdir()
    (project.steps / "new.py").touch()
    await watched.settle()
    (project.workflows / "a.json").unlink()
    await watched.settle()
    assert watched.syncs == 2
    assert [line.split()[0] for line in watched.printed] == ["workflows/a.json"]


async def test_deleting_a_workflow_is_advised_only_if_its_id_has_no_file(
    project: Project, watched: Watched
) -> None:
    old, new = project.workflows / "a.json", project.workflows / "b.json"
    old.write_text('{"workflow_id": "order"}')
    await watched.settle()
    old.rename(new)
    await watched.settle()
    new.write_text("{")
    await watched.settle()
    assert watched.printed == []
    new.unlink()
    await watched.settle()
    assert [line.rpartition(": ")[2] for line in watched.printed] == ["thaiyyal-node workflows delete order"]


@pytest.mark.parametrize("is_broken", [False, True])
async def test_deleting_a_workflow_is_not_advised_if_a_function_declares_its_id(
    project: Project, watched: Watched, is_broken: bool
) -> None:
    code = "from thaiyyal import workflow\n@workflow('a')\nasync def a(ctx) -> int:\n    return 1\n"
    (project.workflows / "b.json").write_text("1")
    (project.workflows / "flow.py").write_text(code + "(" * is_broken)
    await watched.settle()
    for name in ("a.json", "b.json"):
        (project.workflows / name).unlink()
    await watched.settle()
    (project.workflows / "flow.py").write_text(code)
    await watched.settle()
    assert [line.rpartition(": ")[2] for line in watched.printed] == ["thaiyyal-node workflows delete b"]


async def test_many_new_versions_are_reported_in_one_line(watched: Watched) -> None:
    few = ["steps p==1: added", "a@2 is live", "b@2 is live"]
    watched.result = few
    await watched.watcher.sync()
    watched.result = [few[0], *(f"w{n}@2 is live" for n in range(100)), ProblemLine("x.json: wrong")]
    await watched.watcher.sync()
    assert watched.printed == [*few, few[0], transcribed("100 "), "x.json: wrong"]


async def test_an_error_in_the_code_is_repeated_when_another_python_file_is_saved(
    project: Project, watched: Watched
) -> None:
    problems: list[str] = [ProblemLine("steps/a.py:1: SyntaxError"), ProblemLine(CODE_NOT_DEPLOYED)]
    watched.result = problems
    await watched.watcher.sync()
    (project.workflows / "a.json").write_text("22")
    await watched.settle()
    assert watched.printed == problems
    project.steps.mkdir()
    (project.steps / "b.py").touch()
    await watched.settle()
    assert watched.printed == problems * 2


@pytest.mark.parametrize("other", ["", "is-set-0123"])
async def test_a_local_run_names_the_variable_of_a_missing_secret(
    command: Command, project: Project, monkeypatch: pytest.MonkeyPatch, other: str
) -> None:
    monkeypatch.setenv("THAIYYAL_SECRET_OTHER", other)
    data = {"url": "http://127.0.0.1/{{ secrets.ABSENT }}/{{ secrets.OTHER }}"}
    Path("a.json").write_text(
        json.dumps({"language": 2, "nodes": [{"id": "a", "type": "http", "data": data}]})
    )
    result = await command("run", "a.json", "--local", "--json")
    assert "THAIYYAL_SECRET_ABSENT" in json.loads(result.out)["error"]["message"]


async def test_a_problem_is_retried_and_repeated_only_when_its_file_is_saved(
    project: Project, watched: Watched
) -> None:
    watched.result = [problem := ProblemLine("workflows/a.json:1: no secret")]
    await watched.watcher.sync()
    (project.workflows / "b.json").touch()
    await watched.settle()
    assert (watched.syncs > 2, watched.printed) == (True, [problem])
    (project.workflows / "a.json").write_text("22")
    await watched.settle()
    watched.result = ["registered a"]
    await watched.settle()
    assert watched.printed == [problem, problem, "registered a"]


@pytest.mark.parametrize("error", [Unreachable("down"), ValueError("unexpected")])
async def test_a_failed_sync_is_reported_once_and_retried(watched: Watched, error: Exception) -> None:
    watched.result = error
    await watched.watcher.sync()
    await watched.settle()
    watched.result = ["registered a"]
    await watched.settle()
    assert (len(watched.printed), watched.printed[-1]) == (2, "registered a")


async def test_only_a_change_of_the_dev_table_asks_for_a_restart(project: Project, watched: Watched) -> None:
    for text in ("not TOML, which the sync reports", 'name = "x"\n'):
        project.config.write_text(text)
        await watched.settle()
    assert watched.printed == []
    project.config.write_text("[dev]\nslots = 2\n")
    await watched.settle()
    project.config.write_text("[dev]\nslots = 0\n")
    await watched.settle()
    assert [line.split()[0] for line in watched.printed] == ["thaiyyal.toml:", "thaiyyal.toml:2:"]
