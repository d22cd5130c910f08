"""A cluster of a release before the last one is upgraded by stopping all of its nodes."""

from __future__ import annotations

from pathlib import Path

import pytest

from benchmarks.history import python_of, source_of, versions
from node.coordinator.state.feature_levels import LEVEL
from node.schema.feature_levels import LEVEL_0_1, LEVEL_0_22, SERVED_LEVEL_MIN
from tests.process.upgrade.test_rolling_upgrade import OPTIONS, Release, level, upgrade
from tests.stored_data.contents import WAITS
from tests.support.nodes.cluster_process import Cluster
from tests.waiting import eventually

pytestmark = [pytest.mark.timeout(300), pytest.mark.slow]


@pytest.mark.parametrize("old_level", [LEVEL_0_1, LEVEL_0_22])
def test_an_old_peer_is_named_and_a_majority_continues_the_executions(tmp_path: Path, old_level: int) -> None:
    number, commit = versions()[old_level]
    (tmp_path / "empty").mkdir()
    release = Release(source_of(commit), tmp_path / "empty", tmp_path / "used", python_of(commit))
    cluster = Cluster(tmp_path, options=OPTIONS)
    try:
        for name in ("v0", "v1", "v2"):
            release.run(cluster.add(name, start=False)).start()
            cluster.note(name)
        cluster.wait_formed(voters=3, up=3)
        first, second, last = cluster.nodes.values()
        id = first.request("POST", "/v1/executions", {"workflow": WAITS, "inputs": {"n": 1}})["id"]

        last.kill()
        upgrade(last).launch()
        reason = last.wait_event("links.refused_by")["reason"]
        assert (
            f"runs version {number}, and a rolling upgrade works only from 0.23.0: stop all nodes" in reason
        )
        assert first.request("GET", f"/v1/executions/{id}")["status"] == "waiting"

        first.kill()
        second.kill()
        upgrade(second).start()
        eventually(
            lambda: level(second) == (SERVED_LEVEL_MIN, LEVEL, [cluster.ids["v0"]]), what="one member behind"
        )
        with second.client() as client:
            client.signal(id, "approval")
            assert client.wait(id).final_output == 20

        upgrade(first).start()
        eventually(lambda: level(first) == (LEVEL, LEVEL, []), what="the current level")
    finally:
        cluster.close()
