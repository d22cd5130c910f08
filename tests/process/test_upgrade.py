"""Version N works with N-1: nodes of the last release and of this code in one cluster, and an upgrade one node at a
time under load. Data of every release are opened by this code.

A release is a wheel in tests/data/releases (its README says how one is added); its code runs in the present
environment, from a directory that holds nothing else.
"""

from __future__ import annotations

import contextlib
import gzip
import itertools
import json
import os
import shutil
import sqlite3
import subprocess
import sys
import urllib.error
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from node.coordinator.state.levels import LEVEL
from node.coordinator.state.packages import PACKAGES_LEVEL
from node.coordinator.state.workflows import LABELS_LEVEL
from node.features.audit.state import LEVEL as SEGMENTS_LEVEL
from tests.cluster_load import Load, check_engines, check_logs
from tests.cluster_process import Cluster
from tests.described_packages import one_step
from tests.node_process import ROOT, NodeProcess, run_cli
from tests.releases_rig import FAILS, calling, giving
from tests.waiting import eventually
from tests.wheels import make_wheel
from thaiyyal.answers import Step
from thaiyyal.client import Start, SyncClient
from thaiyyal.errors import ApiError
from thaiyyal.files import File

PACKAGES = ("cli", "node", "raft", "gossip", "workflow", "thaiyyal")
RELEASES = ROOT / "tests" / "data" / "releases"
OPTIONS = ("--slots", "1")
RATE_PAUSE_S = 0.05  # between two batches of one client: load, not a benchmark
LONG_RUN = pytest.mark.skipif(os.environ.get("THAIYYAL_SOAK") != "1", reason="make soak")
pytestmark = pytest.mark.timeout(180)


def version(wheel: Path) -> str:
    return wheel.name.split("-")[1]


WHEELS = sorted(
    RELEASES.glob("thaiyyal_node-*.whl"), key=lambda wheel: [int(part) for part in version(wheel).split(".")]
)
"""Of all releases, the newest one last."""
VERSIONS = [version(wheel) for wheel in WHEELS]


@dataclass(frozen=True)
class Release:
    """The code of a release, unpacked. `used` collects what Python compiles of the files that its nodes import."""

    code: Path
    empty: Path
    used: Path

    def run(self, node: NodeProcess) -> NodeProcess:
        """From its next start on the node runs this code, and finds the checkout nowhere."""
        node.cwd = self.empty
        node.env = {
            **os.environ,
            "PYTHONPATH": str(self.code),
            "PYTHONPYCACHEPREFIX": str(self.used),
            "PYTHONDONTWRITEBYTECODE": "",
        }
        return node

    def check_used(self) -> None:
        """Node and runners were of the release, file by file."""
        of_release = {path.name for path in (self.used / self.code.relative_to("/")).iterdir()}
        assert of_release >= set(PACKAGES)
        for package in PACKAGES:
            assert not (self.used / ROOT.relative_to("/") / package).exists(), f"{package} of the checkout"


def upgrade(node: NodeProcess) -> NodeProcess:
    """From its next start on the node runs the checkout."""
    node.cwd = ROOT
    node.env = dict(os.environ)
    return node


@pytest.fixture(scope="module")
def release(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Release]:
    """The newest one, unless a test names its wheel."""
    directory = tmp_path_factory.mktemp("release")
    used = tmp_path_factory.getbasetemp() / "used"  # one for all: Python's own modules are compiled once
    release = Release(directory / "code", directory / "empty", used)
    release.empty.mkdir()
    pip = [sys.executable, "-m", "pip", "install", "--quiet", "--disable-pip-version-check"]
    offline = ["--no-index", "--no-deps", "--no-compile", "--target", str(release.code)]
    subprocess.run([*pip, *offline, str(getattr(request, "param", WHEELS[-1]))], check=True, timeout=60)
    yield release
    release.check_used()


def first_and_newest(wheels: Sequence[Path]) -> list[Any]:
    """Of the releases that store what one feature has. Those between them are for `make soak`."""
    ends = (*wheels[:1], *wheels[-1:])
    return [pytest.param(wheel, marks=() if wheel in ends else LONG_RUN) for wheel in wheels]


def order(number: int) -> Start:
    """A loop of two rounds with a timer in each, and a result that is known."""
    workflow = {
        "language": 2,
        "nodes": [
            {"id": "double", "type": "expression", "data": {"expression": "inputs.n * 2 - 1"}},
            {"id": "loop", "type": "while_loop", "data": {"condition": "input <= inputs.n * 2"}},
            {"id": "pause", "type": "delay", "data": {"duration": "150ms"}},
            {"id": "more", "type": "expression", "data": {"expression": "item + 1"}},
            {"id": "end", "type": "expression", "data": {"expression": "input.final_value"}},
        ],
        "edges": [
            {"source": "double", "target": "loop"},
            {"source": "loop", "sourceHandle": "body", "target": "pause"},
            {"source": "pause", "target": "more"},
            {"source": "loop", "sourceHandle": "done", "target": "end"},
        ],
    }
    return Start(workflow=workflow, inputs={"n": number}, idempotency_key=f"order-{number}")


def steps_of(client: SyncClient, id: str) -> Sequence[Step]:
    """As far as they are known."""
    return client.get(id, steps=True).steps or ()


def level(node: NodeProcess) -> Any:
    view = node.request("GET", "/v1/cluster")
    return view["feature_level"], view["feature_level_max"], view["feature_level_held_by"]


def hand_over(cluster: Cluster, name: str) -> None:
    """Another node leads."""

    def leads() -> bool:
        if cluster.name_of(cluster.view()["leader_id"]) == name:
            return True
        cluster.alive()[0].request("POST", "/v1/cluster/leadership", {"to": cluster.ids[name]}, timeout_s=10)
        return False

    eventually(leads, what=f"{name} leads", every_s=0.3)


def drawn(name: str, last: str) -> dict[str, Any]:
    """With keys of an editor that look like marks."""
    nodes = [
        {"id": each, "type": "expression", "class": each, "data": {"expression": "1"}}
        for each in ("wide", "Health", last)
    ]
    edges = [{"source": "wide", "target": "Health"}, {"source": "Health", "target": last}]
    return {"language": 2, "name": name, "subject": "Weekly report", "nodes": nodes, "edges": edges}


def check_drawn_runs(node: NodeProcess, *starts: dict[str, Any]) -> None:
    for start in starts:
        assert node.request("POST", "/v1/executions", {**start, "wait_s": 20})["final_output"] == 1


@pytest.mark.parametrize(
    ("release", "key"),
    [
        pytest.param(WHEELS[VERSIONS.index("0.9.0")], "payment", id="0.9.0", marks=LONG_RUN),
        pytest.param(WHEELS[VERSIONS.index("0.12.0")], "narrow", id="0.12.0", marks=LONG_RUN),
        pytest.param(WHEELS[-1], "narrow", id="newest"),
    ],
    indirect=["release"],
)
def test_a_cluster_of_two_versions_works_and_is_upgraded_node_by_node_under_load(
    tmp_path: Path, release: Release, key: str
) -> None:
    """0.9.0 is the last release in which `"class": "payment"` is an editor's key."""
    cluster = Cluster(tmp_path, options=OPTIONS)
    try:
        for name in ("v0", "v1", "v2"):
            node = cluster.add(name, start=False)  # v2, of this code, joins nodes of the release
            (upgrade if name == "v2" else release.run)(node).start()
            cluster.note(name)
        cluster.wait_formed(voters=3, up=3)
        new = cluster.nodes["v2"]
        with Load(cluster, order, executions=1_000_000, clients=2, pause_s=RATE_PAUSE_S) as load:
            for leader in ("v0", "v2", "v1"):  # each version leads the other
                hand_over(cluster, leader)
                new.request("POST", "/v1/workflows", {"id": leader, "workflow": drawn(leader, key)})
                check_drawn_runs(new, {"workflow_id": "v0"}, {"workflow": drawn("inline", key)})
                if key == "narrow" and level(new)[0] < PACKAGES_LEVEL:
                    check_packages_wait(new, cluster.nodes["v0"])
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
        check_drawn_runs(new, {"workflow_id": "v0"}, {"workflow_id": "v2"})
        check_one_chain(cluster, {view.id for view in views.values()})
        check_engines(cluster)
        if key == "narrow":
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


def check_packages_wait(new: NodeProcess, old: NodeProcess) -> None:
    for request in (("PUT", "/v1/wheels/desk-1-py3-none-any.whl", "PK"), *OF_DESK):
        with pytest.raises(urllib.error.HTTPError) as refused:
            new.request(*request)
        assert (refused.value.code, b"upgrade" in refused.value.read()) == (409, True), request
    assert "upgrade it first" in run_cli("packages", "list", node=old).stderr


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
    """Each voter packs from its own rows, which its version has made, the segments that the leader has cut."""

    def packed() -> list[list[bytes]] | None:
        found = [sorted((node.data_dir / "audit").glob("*.jsonl.gz")) for node in cluster.alive()]
        return (
            [[gzip.decompress(file.read_bytes()) for file in files] for files in found]
            if min(map(len, found)) >= count
            else None
        )

    with cluster.client() as client:
        count = client.audit.seal()["number"]
    first, *others = (b"".join(each[:count]) for each in eventually(packed, what="all have packed"))
    assert others == [first, first]
    records = [json.loads(line) for line in first.splitlines()]
    assert [record["number"] for record in records] == list(range(1, len(records) + 1))
    assert started <= {record.get("target") for record in records}
    assert not any("audit.changed_on_disk" in node.log_text() for node in cluster.alive())


ASKS_TWO = {"language": 2, "nodes": [{"id": "boss", "type": "approval", "data": {"needed": 2}}], "edges": []}


@pytest.mark.parametrize("release", [WHEELS[VERSIONS.index("0.4.0")]], ids=version, indirect=True)
def test_schedules_and_approvals_of_several_wait_until_the_last_node_is_upgraded(
    tmp_path: Path, release: Release
) -> None:
    schedule = {"workflow": "w", "when": {"cron": "0 0 1 1 *"}}
    cluster = Cluster(tmp_path, options=OPTIONS)
    try:
        for name in ("v0", "v1", "v2"):
            (upgrade if name == "v2" else release.run)(cluster.add(name, start=False)).start()
            cluster.note(name)
        cluster.wait_formed(voters=3, up=3)
        new = cluster.nodes["v2"]
        workflow = {"language": 2, "nodes": [{"id": "a", "type": "expression", "data": {"expression": "1"}}]}
        new.request("POST", "/v1/workflows", {"id": "w", "workflow": {**workflow, "edges": []}})
        for leader in ("v0", "v2"):
            hand_over(cluster, leader)
            with pytest.raises(urllib.error.HTTPError) as refused:
                new.request("PUT", "/v1/schedules/s", schedule)
            assert refused.value.code == 409
            assert b"upgrade" in refused.value.read()
            with pytest.raises(urllib.error.HTTPError) as refused:
                new.request("POST", "/v1/executions", {"workflow": ASKS_TWO})
            told = (
                b"unknown field 'needed'"
                if leader == "v0"
                else b"needs feature level 5 of the cluster: upgrade"
            )
            assert told in refused.value.read()
        for name in ("v0", "v1"):
            assert cluster.nodes[name].stop() == 0
            upgrade(cluster.nodes[name]).start()
        eventually(lambda: level(new)[0] == LEVEL, what="the level rises")
        assert new.request("PUT", "/v1/schedules/s", schedule)["next"]
        assert new.request("POST", "/v1/executions", {"workflow": ASKS_TWO})["id"]
    finally:
        cluster.close()


@pytest.mark.parametrize("release", [WHEELS[VERSIONS.index("0.11.0")]], ids=version, indirect=True)
def test_labels_wait_for_the_last_node_and_then_know_the_versions_and_executions_from_before(
    tmp_path: Path, release: Release
) -> None:
    def register(node: NodeProcess, number: int, *options: str, **more: Any) -> str:
        (tmp_path / "order.json").write_text(json.dumps(giving(number, **more)))
        done = run_cli("workflows", "register", str(tmp_path / "order.json"), *options, node=node)
        return str(done.stdout + done.stderr)

    cluster = Cluster(tmp_path, options=OPTIONS)
    try:
        for name in ("v0", "v1", "v2"):
            (release.run if name == "v0" else upgrade)(cluster.add(name, start=False)).start()
            cluster.note(name)
        cluster.wait_formed(voters=3, up=3)
        old, new = cluster.nodes["v0"], cluster.nodes["v2"]
        with new.client() as client:
            client.register_workflow(calling("order"), workflow_id="shop")
            for leader, number in (("v0", 1), ("v2", 3)):
                hand_over(cluster, leader)
                assert f"order version {number}" in register(old, number)
                assert f"order version {number + 1}" in register(new, number + 1)
                assert "feature level 10" in register(new, 9, "--hold")
                assert "held" not in register(new, 1)
                assert client.run(workflow_id="shop").final_output["value"] == number + 1
                for node in (old, new):
                    assert len(node.request("GET", "/v1/workflows/order/versions")["versions"]) == number + 1
                    assert run_cli("workflows", "show", "order@1", node=node).returncode == 0
            assert old.stop() == 0
            upgrade(old).start()
            eventually(lambda: level(new)[0] == LEVEL, what="the level rises")
            hand_over(cluster, "v0")
            assert client.releases.rollback("order").labels["live"].version == 3
            assert "order version 2" in register(new, 2, viewport={"zoom": 2})
            assert client.releases.release("order@4").release.old.earlier == 1
    finally:
        cluster.close()


@pytest.mark.parametrize("release", [WHEELS[VERSIONS.index("0.5.0")]], ids=version, indirect=True)
def test_nodes_that_know_rules_serve_under_a_leader_that_does_not(tmp_path: Path, release: Release) -> None:
    cluster = Cluster(tmp_path, options=OPTIONS)
    try:
        for name in ("v0", "v1", "w0"):
            (release.run if name == "v0" else upgrade)(cluster.add(name, start=False)).start()
            cluster.note(name)
        for name in ("v1", "w0"):
            assert cluster.nodes[name].request("GET", "/v1/executions")["executions"] == []
        for method, path, body in (
            ("PUT", "/v1/access/rules", {"text": "permit (principal, action, resource);"}),
            ("POST", "/v1/access/grants", {"role": "viewer", "reason": "to see"}),
        ):
            with pytest.raises(urllib.error.HTTPError) as refused:
                cluster.nodes["v1"].request(method, path, body)
            assert (refused.value.code, b"upgrade" in refused.value.read()) == (409, True)
    finally:
        cluster.close()


def approval(**data: Any) -> dict[str, Any]:
    return {"language": 2, "nodes": [{"id": "boss", "type": "approval", "data": data}], "edges": []}


def check_plain_approvals_are_answered(node: NodeProcess) -> None:
    """As the command does it, and as the page of the console."""
    with node.client() as client:
        typed, clicked, twice = (client.start(approval(**data)).id for data in ({}, {}, {"needed": 2}))
        waiting = {typed, clicked, twice}
        eventually(
            lambda: waiting <= {each.execution_id for each in client.decisions.list()[1]},
            what="they are listed",
        )
        for said, *words in (
            ("answer with", "show", f"{typed}/boss"),
            ("rejected", "refuse", f"{typed}/boss"),
            ("waits for more", "agree", f"{twice}/boss"),
        ):
            done = run_cli("decisions", *words, node=node)
            assert (done.returncode, said in done.stdout + done.stderr) == (0, True), done.stderr
        client.decisions.answer(client.decisions.question(f"{clicked}/boss"), "approved")
        ends = [client.wait(id, timeout_s=20).final_output["approved"] for id in (typed, clicked)]
        assert ends == [False, True]


def check_what_is_new_is_refused(node: NodeProcess) -> None:
    for method, path, body in (
        ("POST", "/v1/executions", {"workflow": approval(form={"limit": {"type": "number"}})}),
        ("POST", "/v1/trials", {"workflow": approval(), "step": "boss"}),
        ("PUT", "/v1/drafts/mine", {"workflow": approval()}),
    ):
        with pytest.raises(urllib.error.HTTPError) as refused:
            node.request(method, path, body)
        assert b"needs feature level" in refused.value.read(), path


@pytest.mark.parametrize("release", [WHEELS[VERSIONS.index("0.6.0")]], ids=version, indirect=True)
def test_files_long_numbers_and_plain_approvals_pass_older_nodes_and_what_is_new_is_refused(
    tmp_path: Path, release: Release
) -> None:
    workflow = {
        "language": 2,
        "nodes": [
            {"id": "a", "type": "set", "data": {"values": {"value": "{{ inputs.value }}"}}},
            {"id": "b", "type": "delay", "data": {"duration": "10ms"}},
            {"id": "c", "type": "expression", "data": {"expression": "node.a.value"}},
        ],
        "edges": [{"source": "a", "target": "b"}, {"source": "b", "target": "c"}],
    }
    cluster = Cluster(tmp_path, options=OPTIONS)
    try:
        for name in ("v0", "v1", "v2"):
            (upgrade if name == "v2" else release.run)(cluster.add(name, start=False)).start()
            cluster.note(name)
        cluster.wait_formed(voters=3, up=3)
        for leader in ("v2", "v0"):
            hand_over(cluster, leader)
            check_what_is_new_is_refused(cluster.nodes["v2"])
            if leader == "v0":
                check_plain_approvals_are_answered(cluster.nodes["v2"])
            for size, node in itertools.product((4, 50_000), cluster.alive()):
                value = {"file": File(b"\x89" * size, "image/png"), "n": 2**70}
                with node.client() as client:
                    id = client.run(workflow, inputs={"value": value}, timeout_s=30).id
                for reader in cluster.alive():
                    with reader.client() as client:
                        assert client.get(id).final_output == value
    finally:
        cluster.close()


def rows_up_to(node: NodeProcess, number: int) -> int:
    with contextlib.closing(sqlite3.connect(node.data_dir / "history.db")) as connection:
        return connection.execute("SELECT count(*) FROM audit WHERE number <= ?", (number,)).fetchone()[0]


def store_a_release_and_a_migration(client: SyncClient, waits: dict[str, Any]) -> str:
    """The id of an execution that has moved, and waits."""
    client.register_workflow(giving(1), workflow_id="gone")
    client.delete_workflow("gone")
    client.register_workflow(giving(1), workflow_id="tax")
    client.register_workflow(FAILS, workflow_id="tax", hold=True)
    client.releases.set_label("tax@2", "staging")
    for _ in range(10):
        client.run(workflow_id="tax")
    client.releases.release("tax@2", reason="new rates")
    for _ in range(2):  # one less than turns it back
        client.start(workflow_id="tax", wait_s=20)
    client.register_workflow(waits, workflow_id="moved")
    id = client.start(workflow_id="moved", inputs={"n": 1}).id
    client.register_workflow(json.loads(json.dumps(waits).replace("* 10", "* 100")), workflow_id="moved")
    client.migrations.wait("moved", client.migrations.start("moved", from_version=1, to=2).id)
    return id


def check_the_release_and_the_migration(client: SyncClient, moved: str) -> None:
    assert client.register_workflow(giving(2), workflow_id="gone").version == 2
    found = client.releases.labels("tax")
    assert {name: label.version for name, label in found.labels.items()} == {"live": 1, "staging": 2}
    assert (found.release.status, found.release.new.failed) == ("running", 2)
    assert "new rates" in [move.reason for move in found.moves]
    client.start(workflow_id="tax")
    eventually(lambda: client.releases.labels("tax").release.status == "turned_back", what="turned back")
    assert [(each.status, each.moved) for each in client.migrations.list("moved")] == [("completed", 1)]
    client.signal(moved, "approval")
    assert client.wait(moved, timeout_s=20).final_output == 200


@pytest.mark.parametrize("release", WHEELS, ids=version, indirect=True)
def test_the_data_of_a_release_are_opened_what_was_under_way_goes_on_and_there_is_a_way_back(
    tmp_path: Path, release: Release
) -> None:
    waits = {
        "language": 2,
        "nodes": [
            {"id": "first", "type": "expression", "data": {"expression": "inputs.n + 1"}},
            {"id": "approval", "type": "wait_signal", "data": {"name": "approval"}},
            {"id": "end", "type": "expression", "data": {"expression": "node.first * 10"}},
        ],
        "edges": [{"source": "first", "target": "approval"}, {"source": "approval", "target": "end"}],
    }
    asks = {
        "language": 2,
        "nodes": [
            {"id": "first", "type": "wait_signal", "data": {"name": "go"}},
            {"id": "boss", "type": "approval", "data": {"approvers": ["{{ inputs.boss }}"]}},
            {"id": "end", "type": "expression", "data": {"expression": "'approved by ' + input.by"}},
        ],
        "edges": [{"source": "first", "target": "boss"}, {"source": "boss", "target": "end"}],
    }
    node = release.run(NodeProcess(tmp_path / "data", *OPTIONS)).start()
    try:
        login = node.request("GET", "/v1/whoami")["subject"]
        boss = "ann" if level(node)[0] == 1 else login  # level 1 has no approvers that are computed
        with node.client() as client:
            asked = [client.start(asks, inputs={"boss": boss}) for _ in range(2)]
            client.signal(asked[0].id, "go")  # waits for its decision
            with contextlib.suppress(ApiError):  # 0.1.0 keeps it, and it decides nothing; others refuse it
                client.signal(asked[1].id, "approval:boss", "yes")
            eventually(
                lambda: "signal approval:boss" in [each.waits_for for each in steps_of(client, asked[0].id)],
                what="an approval that waits",
            )
            workflow = client.register_workflow(waits, workflow_id="orders")
            done = client.start(order(1).workflow, inputs={"n": 1}, wait_s=20)
            waiting = [client.start(workflow_id="orders", inputs={"n": n}) for n in range(5)]
            keyed = client.start(order(2).workflow, inputs={"n": 2}, idempotency_key="once", wait_s=20)
            moved = store_a_release_and_a_migration(client, waits) if level(node)[0] >= LABELS_LEVEL else None
        before = node.request("GET", "/v1/cluster")
        audited = node.request("GET", "/v1/audit?limit=500")["records"]
        if before["feature_level"] >= SEGMENTS_LEVEL:
            node.request("POST", "/v1/audit:seal")
            eventually(lambda: rows_up_to(node, audited[0]["number"]) == 0, what="rows have gone")
        node.kill()
        upgrade(node).start()
        assert node.request("GET", "/v1/audit?limit=500")["records"][-len(audited) :] == audited
        with node.client() as client:
            assert client.get(done.id).final_output == done.final_output == 3
            assert client.start(order(2).workflow, inputs={"n": 2}, idempotency_key="once").id == keyed.id
            for number, execution in enumerate(waiting):
                client.signal(execution.id, "approval", {"by": "the new version"})
                assert client.wait(execution.id, timeout_s=20).final_output == (number + 1) * 10
            assert client.get_workflow("orders").version == workflow.version
            client.signal(asked[0].id, "approval:boss", {"approved": True, "by": "ann"})
            assert client.wait(asked[0].id, timeout_s=20).final_output == f"approved by {login}"
            client.signal(asked[1].id, "go")
            eventually(
                lambda: "signal approval:boss" in [each.waits_for for each in steps_of(client, asked[1].id)],
                what="an approval that waits on",
            )
            client.terminate(asked[1].id)
            if moved is not None:
                check_the_release_and_the_migration(client, moved)
        assert node.request("GET", "/v1/cluster")["cluster_id"] == before["cluster_id"]
        if level(node) != (before["feature_level"], before["feature_level_max"], []):
            sealed = node.request("POST", "/v1/audit:seal")
            lines = b"".join(
                gzip.decompress(file.read_bytes()) for file in sorted(node.data_dir.glob("audit/*.gz"))
            )
            assert [json.loads(line) for line in lines.splitlines()[: len(audited)]] == audited[::-1]
            assert sealed["last"] > len(audited) > 5
            return  # the upgrade is complete: the release would refuse these data now
        assert node.stop() == 0
        release.run(node).start()
        with node.client() as client:
            assert client.get(waiting[0].id).final_output == 10
            assert client.start(order(3).workflow, inputs={"n": 3}, wait_s=20).final_output == 7
        assert node.stop() == 0
    finally:
        if node.process is not None and node.process.poll() is None:
            node.kill()


@pytest.fixture
def future(tmp_path: Path) -> Release:
    """This code, but that it speaks one feature level more."""
    future = Release(tmp_path / "future", tmp_path / "empty", tmp_path / "used")
    future.empty.mkdir()
    for package in PACKAGES:
        shutil.copytree(ROOT / package, future.code / package, ignore=shutil.ignore_patterns("__pycache__"))
    levels = future.code / "node" / "coordinator" / "state" / "levels.py"
    text = levels.read_text()
    ours = f"LEVEL: Final = {LEVEL}\n"
    assert ours in text
    levels.write_text(text.replace(ours, f"LEVEL: Final = {LEVEL + 1}\n"))
    return future


def test_once_the_level_has_risen_a_version_before_neither_starts_nor_joins_and_says_why(
    tmp_path: Path, future: Release
) -> None:
    cluster = Cluster(tmp_path, options=OPTIONS)
    try:
        first = future.run(cluster.add("v0", start=False)).start()
        cluster.note("v0")
        eventually(lambda: level(first) == (LEVEL + 1, LEVEL + 1, []), what="the level rises")
        old = cluster.add("w0", start=False)
        old.launch()
        assert old.wait() != 0
        assert f"speaks feature levels up to {LEVEL}, the cluster has level {LEVEL + 1}" in old.log_text()
        worker = future.run(cluster.add("w1", start=False)).start()
        cluster.note("w1")

        assert worker.stop() == 0
        upgrade(worker).launch()  # back to the version before: it has no log, and hears it from the leader
        assert worker.wait() != 0
        assert f"this version speaks levels up to {LEVEL}" in worker.log_text()

        assert first.stop() == 0
        upgrade(first).launch()
        assert first.wait() != 0
        assert f"the cluster has feature level {LEVEL + 1}" in first.log_text()
        assert "nothing in it was changed" in first.log_text()
        future.run(first).start()
        with first.client() as client:
            assert client.start(order(1).workflow, inputs={"n": 1}, wait_s=20).final_output == 3
    finally:
        cluster.close()
