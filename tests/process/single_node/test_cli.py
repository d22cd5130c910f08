"""The installed command against a real node, on a pipe and on a terminal."""

from __future__ import annotations

import json
import os
import re
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.nodes.node_process import ROOT, NodeProcess, node, run_cli
from tests.support.system import terminal
from tests.transcripts import transcribed
from tests.waiting import eventually

ORDER = "examples/order.json"
DELAY = {"nodes": [{"id": "a", "type": "delay", "data": {"duration": "1h"}}]}
COMMAND = str(Path(sys.executable).with_name("thaiyyal-node"))


@pytest.fixture(scope="module")
def running(tmp_path_factory: pytest.TempPathFactory) -> Iterator[NodeProcess]:
    with node(tmp_path_factory.mktemp("cli") / "data", "--slots", "1") as process:
        yield process


def on_terminal(*arguments: str, node: NodeProcess, columns: int = 120) -> tuple[int, str]:
    """Run the command on a pseudo-terminal, and return its exit status and screen output."""
    environment = {"THAIYYAL_NODE": node.address}
    return terminal.on_terminal([COMMAND, *arguments], cwd=ROOT, env=environment, columns=columns)


@pytest.mark.smoke
def test_run_on_a_terminal_shows_steps_as_they_go_and_the_result(running: NodeProcess) -> None:
    status, screen = on_terminal("run", ORDER, node=running)
    assert status == 0
    plain = re.sub(r"\x1b\[[0-9;?]*[A-Za-z]", "", screen)
    assert "\x1b[" in screen
    assert re.search(r"◷ +reserve_stock +delay +waiting +\S+ s .*\b0\.4 s", plain)
    assert re.search(r"✓ +receipt +join +completed", plain)
    assert re.search(r"– +full_price +expression +skipped", plain)
    assert "14/14" in plain
    assert "566.1" in plain


FAILS = {"language": 2, "nodes": [{"id": "a", "type": "fail", "data": {"message": "no"}}], "edges": []}
DEAD = {**FAILS, "nodes": [{**FAILS["nodes"][0], "policy": {"on_exhausted": "dead_letter"}}]}


def test_suggested_commands_work_when_copied_from_an_80_column_terminal(
    running: NodeProcess, tmp_path: Path
) -> None:
    """The text is copied as a terminal copies it: only rows that the terminal wrapped are joined."""
    with running.client() as client:
        paused = client.pause(client.start(DELAY).id).id
        failed, dead = client.start(FAILS, wait_s=30).id, client.start(DEAD).id
        eventually(lambda: client.why(dead)["reasons"][0]["code"] == "dead_letter")
    folder = tmp_path / "a folder with a name that is longer than one would like it to be"
    folder.mkdir()
    shown = [
        (["workflows", "register", ORDER, "--id", "a-workflow-with-a-long-name-" * 3], "run --id a-workflow"),
        (["executions", "list", "--limit", "1"], " --cursor "),
        (["why", paused], f"executions resume {paused}"),
        (["why", dead], "dead-letters redrive"),
        (["why", failed], f"executions retry {failed}"),
        (["access", "tokens", "create", "a token for a program with a rather long name"], "access revoke"),
        (["cluster", "tokens", "create", "--note", "x" * 70], "cluster tokens delete"),
        (["cluster", "backup", str(folder / "the copy")], "cluster restore"),
    ]
    path = f"{Path(COMMAND).parent}:{os.environ['PATH']}"
    for arguments, expected in shown:
        # The address is passed as an option, not in the environment, so the printed command must include it.
        _, screen = terminal.on_terminal([COMMAND, *arguments, "--node", running.address], cwd=ROOT)
        lines = "\n".join(terminal.copied(screen))
        commands = re.findall(r"(?:THAIYYAL_NODE=\S+ )?thaiyyal-node (?!start).*$", lines, re.MULTILINE)
        [command] = [each for each in commands if not each.endswith("--value JSON")]  # It has a placeholder.
        assert expected in command
        command = command.replace("--data-dir DIR", f"--data-dir '{folder}/new'")
        environment = {**os.environ, "PATH": path}
        ran = subprocess.run(
            ["bash", "-c", command], cwd=ROOT, env=environment, capture_output=True, text=True
        )
        assert ran.returncode == 0, (command, ran.stderr)


def test_links_tokens_and_paths_are_not_broken_at_80_columns(running: NodeProcess) -> None:
    _, screen = on_terminal("console", node=running, columns=80)
    link = next(line for line in terminal.copied(screen) if line.startswith("http"))
    assert re.fullmatch(rf"{running.address}/#/login\?token=[\w-]{{40,}}", link)
    _, screen = on_terminal("cluster", "tokens", "create", node=running, columns=80)
    line = next(line for line in terminal.copied(screen) if line.startswith("thaiyyal-node start"))
    assert re.search(r" --join \S+ --token tnj1-[\w-]{40,}$", line)
    _, screen = on_terminal("status", node=running, columns=40)
    assert f"data_dir {running.data_dir}" in re.sub(" +", " ", "\n".join(terminal.copied(screen)))


def test_tables_drop_columns_to_fit_a_width_of_80(running: NodeProcess) -> None:
    with running.client() as client:
        client.start(DEAD | {"workflow_id": "shop"}, wait_s=30)
        client.access.create_token("billing export of the shop", role="operator")
        eventually(lambda: client.dead_letters.list()[0])
    tables = (
        "cost usage --workflow shop",
        "access tokens list",
        "dead-letters groups --workflow shop",
        "audit list --limit 1",
    )
    for arguments in tables:
        status, screen = on_terminal(*arguments.split(), node=running, columns=80)
        rows = [row.rstrip() for row in terminal.copied(screen)]
        table = [row for row in rows if "thaiyyal-node" not in row]
        assert (status, max(map(len, table)) <= 80) == (0, True), table


@pytest.mark.smoke
def test_run_on_a_pipe_prints_the_result_alone(running: NodeProcess) -> None:
    ran = run_cli("run", ORDER, node=running)
    assert (ran.returncode, ran.stderr) == (0, "")
    assert "\x1b[" not in ran.stdout
    assert "566.1" in ran.stdout


def test_watch_attaches_to_a_running_execution_and_shows_its_full_history(running: NodeProcess) -> None:
    started = run_cli("run", ORDER, "--no-wait", node=running).stdout.strip()
    ran = run_cli("executions", "watch", started, node=running)
    lines = ran.stdout.splitlines()
    assert ran.returncode == 0
    assert lines[0].endswith("execution_accepted")
    assert re.search(r"step_waiting  take_payment .*\b0\.6 s", ran.stdout)
    status, screen = on_terminal("executions", "watch", started, node=running)
    assert (status, "14/14" in screen) == (0, True)


@pytest.mark.smoke
def test_watch_continues_after_the_node_is_killed_and_restarted(tmp_path: Path) -> None:
    with node(tmp_path / "data", "--slots", "1") as process:
        workflow = tmp_path / "slow.json"
        waits = {"id": "a", "type": "wait_signal", "data": {"name": "go"}}
        workflow.write_text(json.dumps({"language": 2, "nodes": [waits]}))
        started = run_cli("run", str(workflow), "--no-wait", node=process).stdout.strip()
        environment = {**os.environ, "THAIYYAL_NODE": process.address}
        with subprocess.Popen(
            [COMMAND, "executions", "watch", started, "--json"],
            cwd=ROOT,
            env=environment,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        ) as watching:
            assert watching.stdout is not None
            assert watching.stderr is not None
            seen = [json.loads(watching.stdout.readline())]
            process.kill()
            told = watching.stderr.readline()
            assert told == transcribed(process.address, 60)
            process.launch(api=process.address.removeprefix("http://"))
            process.wait_event("node.ready")
            assert run_cli("executions", "signal", started, "go", node=process).returncode == 0
            seen += [json.loads(line) for line in watching.stdout]
            assert watching.wait(30) == 0
    assert [event["seq"] for event in seen] == list(range(1, len(seen) + 1))
    assert seen[-1]["type"] == "execution_completed"


@pytest.mark.smoke
def test_list_get_and_cancel(running: NodeProcess, tmp_path: Path) -> None:
    waits = tmp_path / "waits.json"
    waits.write_text(json.dumps(DELAY))
    started = run_cli("run", str(waits), "--no-wait", "--tag", "shop=eu", node=running).stdout.strip()
    cancelled = run_cli("executions", "cancel", started, "--reason", "changed their mind", node=running)
    assert cancelled.returncode == 0
    got = run_cli("executions", "show", started, "--wait", "10", "--json", node=running)
    assert json.loads(got.stdout)["status"] == "cancelled"
    listed = json.loads(run_cli("executions", "list", "--tag", "shop=eu", "--json", node=running).stdout)
    assert [item["id"] for item in listed["executions"]] == [started]
    assert run_cli("executions", "watch", started, node=running).returncode == 1
    assert "changed their mind" in run_cli("executions", "history", started, node=running).stdout


@pytest.mark.parametrize("size", [1000, 3_000_000])
def test_a_file_is_uploaded_and_downloaded(running: NodeProcess, tmp_path: Path, size: int) -> None:
    workflow, logo = tmp_path / "same.json", tmp_path / "logo.png"
    workflow.write_text(
        json.dumps(
            {
                "language": 2,
                "nodes": [{"id": "a", "type": "set", "data": {"values": {"logo": "{{ inputs.logo }}"}}}],
            }
        )
    )
    logo.write_bytes(os.urandom(size))
    ran = run_cli("run", str(workflow), "--file", f"logo={logo}", node=running)
    assert ran.returncode == 0
    assert len(ran.stdout) < 1000
    found = re.search(r"thaiyyal-node executions show (\S+) --output DIR", ran.stderr)
    assert found is not None
    saved = run_cli("executions", "show", found[1], "--output", f"{tmp_path}/out/", node=running)
    assert (saved.returncode, saved.stdout) == (0, "")
    assert (tmp_path / "out" / "logo.png").read_bytes() == logo.read_bytes()


@pytest.mark.smoke
def test_ctrl_c_on_run_leaves_the_execution_running_and_says_how_to_follow(running: NodeProcess) -> None:
    workflow = '{"nodes": [{"id": "a", "type": "delay", "data": {"duration": "1h"}}]}'
    environment = {**os.environ, "THAIYYAL_NODE": running.address}
    with subprocess.Popen(
        [COMMAND, "run", "-", "--tag", "ctrl=c"],
        cwd=ROOT,
        env=environment,
        stdin=subprocess.PIPE,
        stderr=subprocess.PIPE,
    ) as running_command:
        assert running_command.stdin is not None
        assert running_command.stderr is not None
        running_command.stdin.write(workflow.encode())
        running_command.stdin.close()
        listing = ("executions", "list", "--tag", "ctrl=c", "--json")
        items = eventually(lambda: json.loads(run_cli(*listing, node=running).stdout)["executions"])
        running_command.send_signal(2)
        error = running_command.stderr.read().decode()
        assert running_command.wait(10) == 130
    assert error == transcribed(f"thaiyyal-node executions watch {items[0]['id']}")
    run_cli("executions", "cancel", items[0]["id"], node=running)


def test_an_unreachable_node_is_one_line_and_status_3() -> None:
    began = time.monotonic()
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        address = f"127.0.0.1:{closed.getsockname()[1]}"
        ran = run_cli("executions", "list", "--node", address, timeout_s=60)
    assert ran.returncode == 3
    assert ran.stderr == transcribed(f"http://{address}")
    assert "Traceback" not in ran.stderr
    assert time.monotonic() - began < 20, "eight tries, with pauses of up to 11 s in all"


def test_a_closed_output_pipe_is_not_an_error(running: NodeProcess) -> None:
    line = f"{COMMAND} status --json --node {running.address} | true; echo ${{PIPESTATUS[0]}}"
    ran = subprocess.run(["bash", "-c", line], capture_output=True, text=True, cwd=ROOT)
    assert ran.stdout.strip() == "0"
    assert ran.stderr == ""


def test_python_m_cli_main_is_the_same_command() -> None:
    ran = subprocess.run(
        [sys.executable, "-m", "cli.main", "--help"],
        env={**os.environ, "COLUMNS": "160"},
        capture_output=True,
        text=True,
        cwd=ROOT,
        check=True,
    )
    assert ran.stdout == run_cli("--help").stdout


@pytest.mark.parametrize(
    ("typed", "found"),
    [
        ("wh", "plain,why"),
        ("executions wa", "plain,watch"),
        ("run exa", "file,exa"),
        ("validate a.json exa", "file,exa"),
    ],
)
def test_shell_completion_offers_commands_and_files(typed: str, found: str) -> None:
    environment = {**os.environ, "_THAIYYAL_NODE_COMPLETE": "bash_complete"}
    environment |= {"COMP_WORDS": f"thaiyyal-node {typed}", "COMP_CWORD": str(len(typed.split()))}
    ran = subprocess.run([COMMAND], env=environment, capture_output=True, text=True)
    assert ran.stdout.splitlines() == [found]


# --- make run ---------------------------------------------------------------------------------------------


def quickstart(data_dir: Path, *options: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-m", "examples.quickstart", "--once", "--data-dir", str(data_dir), *options]
    return subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=90)


@pytest.mark.smoke
def test_the_quickstart_runs_the_example_and_ends(tmp_path: Path) -> None:
    for _ in range(2):  # The second run reuses the data directory.
        ran = quickstart(tmp_path / "run" / "data", "--port", "0")
        assert ran.returncode == 0, ran.stderr
        assert "566.1" in ran.stdout
        assert ran.stderr == ""


def test_the_quickstart_says_so_when_the_port_is_taken(running: NodeProcess, tmp_path: Path) -> None:
    port = running.address.rpartition(":")[2]
    ran = quickstart(tmp_path / "data", "--port", port)
    assert ran.returncode == 0, ran.stderr
    assert re.sub(r"\b\d{4,5}\b", "<port>", ran.stdout.splitlines()[0]) == transcribed()
    assert port in ran.stdout.splitlines()[0]
    [cluster] = re.findall(r"\bcluster=(\S+)", (tmp_path / "node.log").read_text())
    assert cluster != "127.0.0.1:7411", "the other node may have that one, too"


def test_the_quickstart_says_so_when_its_data_is_in_use(running: NodeProcess) -> None:
    ran = quickstart(running.data_dir, "--port", "0")
    assert ran.returncode == 1
    assert re.search(rf"\bpid {running.pid}\b", ran.stderr)


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGHUP], ids=["Ctrl-C", "a closed terminal"])
def test_the_quickstart_stays_up_until_it_is_ended(tmp_path: Path, number: signal.Signals) -> None:
    command = [sys.executable, "-u", "-m", "examples.quickstart", "--port", "0"]
    command += ["--data-dir", str(tmp_path / "data")]
    with subprocess.Popen(command, cwd=ROOT, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout is not None
        assert any(re.search(r"curl .* http://127\.0\.0\.1:\d+/v1/status", line) for line in process.stdout)
        process.send_signal(number)
        assert process.stdout.read().splitlines()[-1] == transcribed()
        assert process.wait(30) == 0
