"""The last release and the current code work in one cluster, which is upgraded node by node under load.

The code of the release comes from git history, and runs on an older Python with its own locked libraries.
"""

from __future__ import annotations

import gzip
import itertools
import json
import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from benchmarks.history import LAST_RELEASE, PACKAGES, python_of, source_of
from cli.common import exits
from node.coordinator.state.feature_levels import LEVEL
from tests.process.upgrade import released_project
from tests.stored_data import checks, contents
from tests.support.nodes.cluster_load import Load, check_engines, check_logs
from tests.support.nodes.cluster_process import Cluster
from tests.support.nodes.node_process import ROOT, NodeProcess
from tests.support.rigs.classified_data import flow, step
from tests.support.rigs.releases_rig import workflow_returning
from tests.support.samples.package_descriptions import one_step
from tests.support.samples.wheels import make_wheel
from tests.transcripts import transcribed
from tests.waiting import eventually
from thaiyyal.client import Start

OPTIONS = ("--slots", "1")
RATE_PAUSE_S = 0.05  # The pause between a client's batches, for a moderate load.
LONG_RUN = pytest.mark.slow
LENIENT = flow(
    step("check", "condition", condition="1 > 2"),
    step("end", "expression", {"retries": 3}, expression="1"),
    edges="check>end",
)
"""The last release registers this workflow. The current code refuses its unknown key and its edge without a port."""
WAITING_WORK = ("sagas_and_races", "code_workflows")
"""The executions of these functions in `contents` start on the last release, and end after the upgrade."""
pytestmark = pytest.mark.timeout(180)


@dataclass(frozen=True)
class Release:
    """The unpacked code of a release. `used` collects the bytecode of the files that its nodes import."""

    code: Path
    empty: Path
    used: Path
    python: str | Path = sys.executable

    def run(self, node: NodeProcess) -> NodeProcess:
        """Make the node run this release from its next start, with the checkout off its import path."""
        node.program, node.cwd = (self.python, "-m", "cli.main"), self.empty
        node.env = {
            **os.environ,
            "PYTHONPATH": str(self.code),
            "PYTHONPYCACHEPREFIX": str(self.used),
            "PYTHONDONTWRITEBYTECODE": "",
        }
        return node

    def check_used(self) -> None:
        """Assert that the nodes and runners imported files from the release, and none from the checkout."""
        of_release = {path.name for path in (self.used / self.code.relative_to("/")).iterdir()}
        assert of_release >= set(PACKAGES)
        for package in PACKAGES:
            assert not (self.used / ROOT.relative_to("/") / package).exists(), f"{package} of the checkout"


def upgrade(node: NodeProcess) -> NodeProcess:
    """Make the node run the checkout from its next start."""
    node.program, node.cwd = (sys.executable, "-m", "cli.main"), ROOT
    node.env = dict(os.environ)
    return node


@pytest.fixture(scope="module")
def release(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Release]:
    """Provide the code of the last release."""
    used = (
        tmp_path_factory.getbasetemp() / "used"
    )  # Test files share this folder, so the code is compiled once.
    release = Release(
        source_of(LAST_RELEASE), tmp_path_factory.mktemp("empty"), used, python_of(LAST_RELEASE)
    )
    yield release
    release.check_used()


def order(number: int) -> Start:
    return Start(workflow=contents.LOOP, inputs={"n": number}, idempotency_key=f"order-{number}")


def level(node: NodeProcess) -> Any:
    view = node.request("GET", "/v1/cluster")
    return view["feature_level"], view["feature_level_max"], view["feature_level_held_by"]


def hand_over(cluster: Cluster, name: str) -> None:
    """Transfer leadership to the named node."""

    def leads() -> bool:
        if cluster.name_of(cluster.view()["leader_id"]) == name:
            return True
        cluster.alive()[0].request("POST", "/v1/cluster/leadership", {"to": cluster.ids[name]}, timeout_s=10)
        return False

    eventually(leads, what=f"{name} leads", every_s=0.3)


def check_workflows_run(node: NodeProcess, *workflow_ids: str) -> None:
    for id in workflow_ids:
        assert node.request("POST", "/v1/executions", {"workflow_id": id, "wait_s": 20})["final_output"] == 1


@pytest.mark.timeout(480)
def test_a_cluster_of_two_versions_works_and_is_upgraded_node_by_node_under_load(
    tmp_path: Path, release: Release
) -> None:
    cluster = Cluster(tmp_path, options=OPTIONS)
    try:
        for name in ("v0", "v1", "v2"):
            node = cluster.add(name, start=False)  # v2 runs the current code and joins the release.
            (upgrade if name == "v2" else release.run)(node).start()
            cluster.note(name)
        cluster.wait_formed(voters=3, up=3)
        old, new = cluster.nodes["v0"], cluster.nodes["v2"]
        hand_over(cluster, "v0")
        with old.client() as client:
            client.register_workflow(LENIENT, workflow_id="lenient")
            waiting = {name: getattr(contents, name)(old, client) for name in WAITING_WORK}
        released_project.apply(old, tmp_path / "project")
        of_project = [released_project.start(old) for _ in range(4)]
        with Load(cluster, order, executions=1_000_000, clients=2, pause_s=RATE_PAUSE_S) as load:
            for leader in ("v0", "v2", "v1"):  # each version leads the other
                hand_over(cluster, leader)
                new.request("POST", "/v1/workflows", {"id": leader, "workflow": workflow_returning(1)})
                check_workflows_run(new, leader, "lenient")
                check_special_values(cluster)
                released_project.register_copy(new, f"copy-{leader}")
                of_project[0] += released_project.start(new, "graph", "code", f"copy-{leader}")
                released_project.finish(new, of_project.pop())
                load.wait_started(len(load.acknowledged) + 60)
            for name in ("v1", "v0"):
                node = cluster.nodes[name]
                assert node.stop() == 0
                upgrade(node).start()
                cluster.wait_formed(voters=3, up=3)
                load.wait_started(len(load.acknowledged) + 40)
            load.stop()
            views = load.finish()
            load.check_ended_once()
        assert len(views) >= 260
        failed = {number: view for number, view in views.items() if view.status != "completed"}
        assert not failed, next(iter(failed.values()))
        wrong = {number: view for number, view in views.items() if view.final_output != 2 * number + 1}
        assert not wrong, next(iter(wrong.values()))
        eventually(lambda: level(new)[0] == LEVEL, what="the level rises")
        check_workflows_run(new, "v0", "v2", "lenient")
        with new.client() as client:
            for name, stored in waiting.items():
                checks.CHECKS[name](new, client, stored)
        released_project.apply(new, tmp_path / "project")
        released_project.finish(new, of_project.pop() + released_project.start(new))
        check_one_chain(cluster, {view.id for view in views.values()})
        check_engines(cluster)
        check_packages_work(cluster.nodes["v0"], tmp_path)
        check_logs(cluster)
        for node in cluster.alive():
            found, highest, behind = level(node)
            assert (found, behind) == (highest, [])
    finally:
        cluster.close()


DESK = """
import asyncio
from thaiyyal import Connection, Event, step_type, trigger

class Desk(Connection):
    word: str

@step_type("desk.say", effect="read")
async def say(*, connection: Desk) -> str:
    return connection.word

@trigger("desk.calls")
async def calls(*, position: str | None):
    if position is None:
        yield Event({}, position="1")
    await asyncio.Event().wait()
"""
OF_DESK = (
    ("PUT", "/v1/connections/desk", {"type": "desk", "fields": {"word": "hello"}}),
    ("PUT", "/v1/schedules/calls", {"workflow": "v0", "when": {"desk.calls": {}}}),
)


def check_special_values(cluster: Cluster) -> None:
    """Files and large integers that one node accepts can be read on every node."""
    for value, node in itertools.product(contents.SPECIAL_VALUES, cluster.alive()):
        with node.client() as client:
            id = client.run(contents.ECHO, inputs={"value": value}, timeout_s=30).id
        for reader in cluster.alive():
            with reader.client() as client:
                assert client.get(id).final_output == value


def check_packages_work(node: NodeProcess, folder: Path) -> None:
    with node.client() as client:
        assert not client.packages.add([make_wheel(folder, "desk", DESK)]).lacking
        client.register_workflow(one_step("desk.say", connection="desk"), workflow_id="desk")
        connection, (*route, schedule) = OF_DESK
        node.request(*connection)
        node.request(*route, {**schedule, "workflow": "desk"})
        [started] = eventually(
            lambda: node.request("GET", "/v1/executions?workflow=desk")["executions"], what="a start"
        )
        assert client.wait(started["id"], timeout_s=30).final_output == "hello"


def check_one_chain(cluster: Cluster, started: set[str]) -> None:
    """Assert that all voters build identical audit segments from their own rows, whichever version wrote them."""

    def packed() -> list[list[bytes]] | None:
        found = [sorted((node.data_dir / "audit").glob("*.jsonl.gz")) for node in cluster.alive()]
        return (
            [[gzip.decompress(file.read_bytes()) for file in files] for files in found]
            if min(map(len, found)) >= count
            else None
        )

    with cluster.client() as client:
        count = client.audit.finalize()["number"]
    first, *others = (b"".join(each[:count]) for each in eventually(packed, what="all have packed"))
    assert others == [first, first]
    records = [json.loads(line) for line in first.splitlines()]
    assert [record["number"] for record in records] == list(range(1, len(records) + 1))
    assert started <= {record.get("target") for record in records}
    assert not any("audit.changed_on_disk" in node.log_text() for node in cluster.alive())


def test_the_commands_of_the_release_work_and_an_upgrade_can_be_undone_at_the_same_feature_level(
    tmp_path: Path, release: Release
) -> None:
    node = release.run(NodeProcess(tmp_path / "data", *OPTIONS)).start()
    environment = node.env

    def old_command(*arguments: str) -> str:
        command = [release.python, "-m", "cli.main", *arguments, "--node", node.address]
        return subprocess.check_output(command, cwd=release.empty, env=environment, text=True, timeout=60)

    try:
        released_level = level(node)[1]
        eventually(lambda: level(node)[0] == released_level, what="the feature level of the release")
        with node.client() as client:
            stored = contents.executions(node, client)
        node.kill()
        with upgrade(node).start().client() as client:
            checks.executions(node, client, stored)
            client.register_workflow(contents.SIZED, workflow_id="sized")
        assert "completed" in old_command("run", "--id", "sized")
        assert "sized" in old_command("usage")
        assert len(old_command("members").splitlines()) == 1
        if released_level < LEVEL:
            return  # The level has risen, so the release would reject this data directory.
        assert node.stop() == 0
        with release.run(node).start().client() as client:
            assert client.get(stored["waiting"][0]).final_output == 10
            assert client.start(contents.LOOP, inputs={"n": 3}, wait_s=20).final_output == 7
        assert node.stop() == 0
    finally:
        node.kill()


@pytest.fixture
def future(tmp_path: Path) -> Release:
    """Return a copy of the current code with a feature level that is one higher."""
    future = Release(tmp_path / "future", tmp_path / "empty", tmp_path / "used")
    future.empty.mkdir()
    for package in PACKAGES:
        shutil.copytree(ROOT / package, future.code / package, ignore=shutil.ignore_patterns("__pycache__"))
    levels = future.code / "node/coordinator/state/feature_levels.py"
    text = levels.read_text()
    ours = f"LEVEL: Final = {LEVEL}\n"
    assert ours in text
    levels.write_text(text.replace(ours, f"LEVEL: Final = {LEVEL + 1}\n"))
    return future


def start_failure(node: NodeProcess) -> tuple[int, str]:
    """Wait until the node exits. Return its exit status and its output without the JSON log lines."""
    status = node.wait()
    return status, "\n".join(line for line in node.log_text().splitlines() if not line.startswith("{"))


def test_after_the_feature_level_rises_an_older_version_refuses_to_start_or_join(
    tmp_path: Path, future: Release
) -> None:
    cluster = Cluster(tmp_path, options=OPTIONS)
    try:
        first = future.run(cluster.add("v0", start=False)).start()
        cluster.note("v0")
        eventually(lambda: level(first) == (LEVEL + 1, LEVEL + 1, []), what="the level rises")
        old = cluster.add("w0", start=False)
        old.launch()
        assert start_failure(old) == (exits.USAGE, transcribed(LEVEL, LEVEL + 1))
        worker = future.run(cluster.add("w1", start=False)).start()
        cluster.note("w1")

        assert worker.stop() == 0
        # A downgrade. The worker has no log, so it learns the level from the leader.
        upgrade(worker).launch()
        assert start_failure(worker) == (exits.DATA_UNUSABLE, transcribed(LEVEL, LEVEL + 1))

        assert first.stop() == 0
        upgrade(first).launch()
        assert start_failure(first) == (exits.DATA_UNUSABLE, transcribed(LEVEL, LEVEL + 1))
        future.run(first).start()
        with first.client() as client:
            assert client.start(order(1).workflow, inputs={"n": 1}, wait_s=20).final_output == 3
    finally:
        cluster.close()
