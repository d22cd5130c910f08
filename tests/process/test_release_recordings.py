"""Recordings beside the last release that makes none, and those that later releases have made."""

from __future__ import annotations

import pytest

from node.coordinator.state.levels import RECORDING_LEVEL
from tests.cluster_load import check_engines
from tests.cluster_process import Cluster
from tests.node_process import NodeProcess, run_cli
from tests.planted import FAULTS, plant, see_through, serving
from tests.process.test_upgrade import (
    LONG_RUN,
    OPTIONS,
    VERSIONS,
    WHEELS,
    first_and_newest,
    hand_over,
    level,
    upgrade,
    version,
)
from tests.process.test_upgrade import release as release
from tests.waiting import eventually
from thaiyyal import NotRecorded

pytestmark = pytest.mark.timeout(180)

WITHOUT = WHEELS[VERSIONS.index("0.16.0")]
WAITS = {
    "language": 2,
    "nodes": [
        {"id": "go", "type": "wait_signal", "data": {"name": "go"}},
        {"id": "sum", "type": "expression", "data": {"expression": "1 + 1"}},
    ],
    "edges": [{"source": "go", "target": "sum"}],
}


def check_commands_say_what_to_do(node, id):
    for line in (("debug", id, "--at", "3"), ("fork", id, "--at", "3"), ("fork", id, "go", "--dry-run")):
        done = run_cli(*line, node=node, timeout_s=20)
        assert done.returncode == 4, (line, done.stdout, done.stderr)
        assert f"feature level {RECORDING_LEVEL}" in done.stderr, line


@LONG_RUN
@pytest.mark.parametrize("release", [WITHOUT], ids=version, indirect=True)
def test_under_an_earlier_leader_no_new_option_of_a_fork_is_passed_over(tmp_path, release):
    cluster = Cluster(tmp_path, options=OPTIONS)
    try:
        for name, with_code in (("v0", release.run), ("w0", upgrade)):
            with_code(cluster.add(name, start=False)).start()
            cluster.note(name)
        cluster.wait_formed(voters=1, up=2)
        with cluster.nodes["w0"].client() as client:
            id = client.start(WAITS).id
            check_commands_say_what_to_do(cluster.nodes["w0"], id)
            assert client.fork(id, "go").raw["origin"] == id
            assert len(client.list().executions) == 2
    finally:
        cluster.close()


@LONG_RUN
@pytest.mark.parametrize("release", [WITHOUT], ids=version, indirect=True)
def test_what_began_before_the_last_node_was_upgraded_goes_on_unrecorded(tmp_path, release):
    cluster = Cluster(tmp_path, options=OPTIONS)
    try:
        for name, with_code in (("v0", release.run), ("v1", upgrade), ("v2", upgrade)):
            with_code(cluster.add(name, start=False)).start()
            cluster.note(name)
        cluster.wait_formed(voters=3, up=3)
        last, _, new = cluster.nodes.values()
        hand_over(cluster, "v1")
        with new.client() as client:
            before = client.start(WAITS).id
            for line in (("debug", before, "--at", "3"), ("fork", before, "--at", "3")):
                assert f"feature level {RECORDING_LEVEL}" in run_cli(*line, node=new).stderr
            assert last.stop() == 0
            upgrade(last).start()
            eventually(lambda: level(new)[0] >= RECORDING_LEVEL, what="the level")
            hand_over(cluster, "v0")
            after = client.start(WAITS).id
            for id in (before, after):
                client.signal(id, "go")
                assert client.wait(id, timeout_s=30).final_output == 2
            assert client.evaluate(after, "node.sum").value == 2
            with pytest.raises(NotRecorded) as refusal:
                client.at(before, 3)
            assert refusal.value.last_event == 0
            fork = client.fork(before, "go").id
            client.signal(fork, "go")
            assert client.wait(fork, timeout_s=30).final_output == 2
            assert client.evaluate(fork, "node.sum").value == 2
        check_engines(cluster)
    finally:
        cluster.close()


@pytest.mark.parametrize(
    "release", first_and_newest(WHEELS[WHEELS.index(WITHOUT) + 1 :]), ids=version, indirect=True
)
def test_recordings_are_exact_to_their_ends_and_a_paused_fork_goes_on(tmp_path, release):
    with serving(tmp_path) as (_, options):
        node = release.run(NodeProcess(tmp_path / "data", *options)).start()
        try:
            eventually(lambda: level(node)[0] >= RECORDING_LEVEL, what="the level")
            with node.client() as client:
                ids = plant(client)
                middle = client.evaluate(ids["loop"], FAULTS["loop"].shows, first=True).at
                fork = client.fork(ids["loop"], at=middle, paused=True).id
            node.kill()
            upgrade(node).start()
            with node.client() as client:
                client.resume(fork)
                assert see_through(client, fork).final_output == client.get(ids["loop"]).final_output
                for id in (*ids.values(), fork):
                    moment = client.at(id).raw
                    assert (moment["exact_until"], moment["last_event"]) == (None, moment["events"])
                for name, fault in FAULTS.items():
                    at = client.evaluate(ids[name], fault.shows, first=True).at
                    assert client.evaluate(ids[name], fault.expression, at=at).value == fault.value
        finally:
            node.kill()
