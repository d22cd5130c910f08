"""Templates beside the last release that has none, and the catalogues and workflows that later releases have made."""

from __future__ import annotations

from pathlib import Path

import pytest

from node.coordinator.state.levels import TEMPLATES_LEVEL
from tests.cluster_load import check_engines
from tests.cluster_process import Cluster
from tests.features.templates.to_be_used import greeting, put, values_of
from tests.node_process import NodeProcess, run_cli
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

pytestmark = pytest.mark.timeout(300)

WITHOUT = WHEELS[VERSIONS.index("0.17.0")]
BUILT_IN = "order"


def done(node, *line):
    ran = run_cli(*line, node=node, timeout_s=60)
    assert ran.returncode == 0, (line, ran.stdout, ran.stderr)
    return ran.stdout


def needing_the_level(folder: Path) -> list[tuple[str, ...]]:
    put(folder, "greeting", greeting())
    files = folder / "greeting"
    return [
        ("catalogues", "add", "team", str(folder)),
        ("run", str(files / "workflow.json"), "--samples", str(files / "samples" / "ann.json")),
        ("templates", "try", BUILT_IN),
    ]


def check_the_built_in_gallery_alone_works(node, folder):
    for line in needing_the_level(folder):
        ran = run_cli(*line, node=node, timeout_s=60)
        assert ran.returncode == 4, (line, ran.stdout, ran.stderr)
        assert f"feature level {TEMPLATES_LEVEL}" in ran.stderr, line
    assert "orders-to-sheet" in done(node, "templates", "search", "rows spreadsheet")
    assert BUILT_IN in done(node, "templates", "show", BUILT_IN)
    used = run_cli("templates", "use", BUILT_IN, "--id", "made", node=node, timeout_s=60)
    assert (used.returncode, "it is not tried" in used.stderr) == (0, True), used.stderr
    assert "made" in done(node, "workflows", "list")
    with node.client() as client:
        assert [each.name for each in client.catalogues.list()] == ["built-in"]
        assert client.templates.origin("made")["state"] == "current"
        assert client.run(workflow_id="made").status == "completed"


@LONG_RUN
@pytest.mark.parametrize("release", [WITHOUT], ids=version, indirect=True)
def test_under_an_earlier_leader_the_built_in_gallery_works_and_the_rest_names_the_level(tmp_path, release):
    cluster = Cluster(tmp_path, options=OPTIONS)
    try:
        for name, with_code in (("v0", release.run), ("w0", upgrade)):
            with_code(cluster.add(name, start=False)).start()
            cluster.note(name)
        cluster.wait_formed(voters=1, up=2)
        worker = cluster.nodes["w0"]
        assert "orders-to-sheet" in done(worker, "templates", "search", "rows spreadsheet")
        assert f"feature level {TEMPLATES_LEVEL}" in run_cli("templates", "try", BUILT_IN, node=worker).stderr
        done(worker, "templates", "use", BUILT_IN, "--id", "made")
        assert "made" in done(worker, "workflows", "list")
        assert "made" in done(cluster.nodes["v0"], "workflows", "list")
        done(cluster.nodes["v0"], "workflows", "show", "made")
    finally:
        cluster.close()


@LONG_RUN
@pytest.mark.parametrize("release", [WITHOUT], ids=version, indirect=True)
def test_catalogues_and_trials_on_samples_come_with_the_upgrade_of_the_last_node(tmp_path, release):
    cluster, folder = Cluster(tmp_path, options=OPTIONS), tmp_path / "flows"
    try:
        for name, with_code in (("v0", release.run), ("v1", upgrade), ("v2", upgrade)):
            with_code(cluster.add(name, start=False)).start()
            cluster.note(name)
        cluster.wait_formed(voters=3, up=3)
        last, _, new = cluster.nodes.values()
        hand_over(cluster, "v0")
        check_the_built_in_gallery_alone_works(new, folder)
        done(new, "workflows", "delete", "made", "--yes")
        hand_over(cluster, "v1")
        check_the_built_in_gallery_alone_works(new, folder)
        assert last.stop() == 0
        upgrade(last).start()
        eventually(lambda: level(new)[0] >= TEMPLATES_LEVEL, what="the level")
        hand_over(cluster, "v0")
        for line in needing_the_level(folder):
            done(new, *line)
        with last.client() as client:
            assert client.templates.trial("team/greeting")["passed"]
            assert [(each["id"], each["state"]) for each in client.templates.origins()] == [
                ("made", "current")
            ]
        check_engines(cluster)
    finally:
        cluster.close()


@pytest.mark.parametrize(
    "release", first_and_newest(WHEELS[WHEELS.index(WITHOUT) + 1 :]), ids=version, indirect=True
)
def test_a_catalogue_opens_and_a_workflow_that_is_made_from_it_is_updated(tmp_path, release):
    folder, template = tmp_path / "flows", greeting()
    put(folder, "greeting", template)
    node = release.run(NodeProcess(tmp_path / "data", *OPTIONS)).start()
    try:
        eventually(lambda: level(node)[0] >= TEMPLATES_LEVEL, what="the level")
        done(node, "catalogues", "add", "team", str(folder))
        with node.client() as client:
            shown = client.templates.get("team/greeting")
            own = client.templates.use("team/greeting", workflow_id="made", answers={"word": "Hi"})[
                "workflow"
            ]
            values_of(own, "line")["mine"] = True
            client.register_workflow(own, workflow_id="made")
        node.kill()
        upgrade(node).start()
        with node.client() as client:
            [card] = client.templates.search("greet", catalogue="team")["templates"]
            assert card["hash"] == shown["hash"]
            assert client.templates.get("team/greeting")["workflow"] == shown["workflow"]
            assert client.templates.trial("team/greeting")["passed"]
            assert client.templates.origin("made")["state"] == "current"
            values_of(template["workflow.json"], "line")["times"] = 2
            put(folder, "greeting", template)
            done(node, "catalogues", "refresh", "team", str(folder))
            assert client.templates.update("made")["registered"]["version"] == 3
            assert client.run(workflow_id="made").final_output == {
                "text": "Hi world!",
                "times": 2,
                "mine": True,
            }
    finally:
        node.kill()
