"""Tests `thaiyyal-node dev` with real processes: a killed node, shutdown with Ctrl-C, and a restart on the
same data.
"""

from __future__ import annotations

import contextlib
import json
import os
import re
import shlex
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from itertools import product
from pathlib import Path

import pytest

from cli.cluster.member_output import fault_tolerance_line
from tests.support.nodes.node_process import ROOT, run_cli
from tests.transcripts import transcribed
from tests.waiting import eventually, wait_for_process
from thaiyyal.client import SyncClient

COMMAND = str(Path(sys.executable).with_name("thaiyyal-node"))
BASE = str(15000 + os.getpid() % 8000)  # Avoids port clashes between parallel tests.


class Dev:
    """A `dev` process on a data directory, with its output captured in a file."""

    def __init__(self, directory: Path, *options: str) -> None:
        self.directory = directory
        self.printed = directory.with_suffix(".out")
        command = [COMMAND, "dev", "--data-dir", str(directory), "--api-port", BASE, *options]
        with self.printed.open("wb") as out:
            self.process = subprocess.Popen(
                command, cwd=ROOT, stdout=out, stderr=subprocess.STDOUT, start_new_session=True
            )

    def text(self) -> str:
        return self.printed.read_text()

    def wait_for(self, words: str) -> str:
        """Wait for a complete line that contains the words, and return it."""
        line = re.compile(rf"^.*{re.escape(words)}.*\n", re.MULTILINE)
        return wait_for_process(self.process, lambda: line.search(self.text()), log=self.text, what=words)[0]

    def addresses(self) -> list[str]:
        ports = json.loads((self.directory / "dev.json").read_text())
        return [f"127.0.0.1:{pair['api']}" for pair in ports.values()]

    def pids(self) -> list[int]:
        """Return the process IDs that the nodes report in their status."""
        found = []
        for address in self.addresses():
            answer = run_cli("status", "--json", "--node", address)
            assert answer.returncode == 0, answer.stderr
            found.append(json.loads(answer.stdout)["pid"])
        return found

    def end(self) -> int:
        self.process.send_signal(signal.SIGINT)
        return self.process.wait(60)


def lives(pid: int) -> bool:
    try:
        os.kill(pid, 0)
    except ProcessLookupError:
        return False
    return True


@contextmanager
def dev(directory: Path, *options: str) -> Iterator[Dev]:
    running = Dev(directory, *options)
    try:
        running.wait_for("kill -9")
        yield running
    finally:
        if running.process.poll() is None:
            try:
                running.end()
            except subprocess.TimeoutExpired:
                running.process.kill()


@pytest.mark.timeout(240)
def test_a_dev_cluster_survives_a_kill_stops_on_ctrl_c_and_resumes_on_the_next_run(
    tmp_path: Path,
) -> None:
    with dev(tmp_path / "d", "--nodes", "3") as cluster:
        addresses = cluster.addresses()
        ran = run_cli("run", "examples/order.json", "--json", "--node", addresses[1])
        assert ran.returncode == 0, ran.stderr
        execution_id = json.loads(ran.stdout)["id"]
        members = json.loads(run_cli("cluster", "members", "--json", "--node", addresses[2]).stdout)
        assert len(members) == 3
        pids = cluster.pids()
        assert re.search(rf"kill -9 {pids[2]} +# n3", cluster.text())
        with SyncClient(addresses) as client:
            fragile = replace(client.cluster.view(), losses_survived=0, next="")
        for live, voters in product((1, 2, 3), repeat=2):
            warning = fault_tolerance_line(replace(fragile, voters_live=live, voters=voters))
            assert warning not in cluster.text(), "nothing is wrong while the nodes come"
        os.kill(pids[2], signal.SIGKILL)
        assert cluster.wait_for("SIGKILL") == transcribed("n3", 2, 3)
        ran = run_cli("executions", "show", execution_id, "--json", "--node", ",".join(reversed(addresses)))
        assert json.loads(ran.stdout)["status"] == "completed"
        assert cluster.end() == 0
        assert not any(lives(pid) for pid in pids)
    with dev(tmp_path / "d", "--nodes", "3") as again:
        assert again.addresses() == addresses
        ran = run_cli("executions", "show", execution_id, "--json", "--node", addresses[2])
        assert (ran.returncode, json.loads(ran.stdout)["status"]) == (0, "completed")


@pytest.mark.timeout(120)
def test_a_temporary_cluster_leaves_nothing_behind(tmp_path: Path) -> None:
    environment = {**os.environ, "TMPDIR": str(tmp_path)}
    with (tmp_path / "out").open("wb") as out:
        process = subprocess.Popen(
            [COMMAND, "dev", "--nodes", "1", "--api-port", BASE], cwd=ROOT, stdout=out, stderr=out, env=environment,
            start_new_session=True,
        )  # fmt: skip
    try:
        eventually(lambda: "kill -9" in (tmp_path / "out").read_text())
        assert [path.name[:13] for path in tmp_path.iterdir() if path.is_dir()] == ["thaiyyal-dev-"]
    finally:
        process.terminate()
        assert process.wait(60) == 0
    assert [path.name for path in tmp_path.iterdir()] == ["out"]


@pytest.mark.timeout(240)
@pytest.mark.parametrize("ending", ["ctrl-c", "last node killed"])
def test_a_temporary_cluster_leaves_the_data_of_a_node_that_was_restarted_by_hand(tmp_path, ending) -> None:
    printed = tmp_path / "out"
    with printed.open("wb") as out:
        process = subprocess.Popen(
            [COMMAND, "dev", "--nodes", "2", "--api-port", BASE], cwd=ROOT, stdout=out, stderr=out,
            env={**os.environ, "TMPDIR": str(tmp_path)}, start_new_session=True,
        )  # fmt: skip
    restarted = None

    def wait_for(pattern):
        return wait_for_process(
            process, lambda: re.search(pattern, printed.read_text()), log=printed.read_text, what=pattern
        )[1]

    try:
        os.kill(int(wait_for(r"kill -9 (\d+) ")), signal.SIGKILL)
        arguments = shlex.split(wait_for(r"\n  thaiyyal-node (start .*)\n"))
        [data] = tmp_path.glob("thaiyyal-dev-*")
        restarted = subprocess.Popen([COMMAND, *arguments], cwd=ROOT, stderr=subprocess.DEVNULL)
        eventually(lambda: (data / "n2/lock").read_text().strip() == str(restarted.pid))
        if ending == "ctrl-c":
            process.send_signal(signal.SIGINT)
        else:
            os.kill(int((data / "n1/lock").read_text()), signal.SIGKILL)
        process.wait(60)
        assert restarted.poll() is None
        assert (data / "n1/lock").exists()
        assert (data / "n2/lock").exists()
        assert f"The data and logs are in {data}" in printed.read_text()
        assert (f"n2 (pid {restarted.pid})" in printed.read_text()) is (ending == "ctrl-c")
    finally:
        for each in filter(None, (process, restarted)):
            each.kill()
            each.wait(10)


@pytest.mark.timeout(180)
def test_the_nodes_end_with_dev_when_it_is_killed(tmp_path: Path) -> None:
    with dev(tmp_path / "d", "--nodes", "2") as cluster:
        pids = cluster.pids()
        cluster.process.kill()
        cluster.process.wait(10)
        with contextlib.suppress(AssertionError):  # Surviving nodes are killed before the test fails.
            eventually(lambda: not any(runs(pid) for pid in pids))
        left = [pid for pid in pids if runs(pid)]
        for pid in left:
            os.kill(pid, signal.SIGKILL)
        assert left == []


def runs(pid: int) -> bool:
    """Return whether the process is running. A zombie process counts as dead."""
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] != "Z"
    except FileNotFoundError:
        return False


@pytest.mark.timeout(120)
def test_a_node_that_cannot_start_ends_dev_with_the_end_of_its_log(tmp_path: Path) -> None:
    running = Dev(tmp_path / "d", "--nodes", "1", "--load", "no_such_module_of_steps")
    assert running.process.wait(90) == 5
    assert running.wait_for("Error: ") == transcribed("n1")
    assert "no_such_module_of_steps" in running.text()
