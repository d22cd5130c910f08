"""Tests forks from events with node failures, Python steps, and data that is later encrypted or erased."""

import json

import pytest

from tests.process.privacy.test_encryption import found_in_files
from tests.process.single_node.test_package_workflows import SOURCE
from tests.support.nodes.cluster_process import running_cluster
from tests.support.nodes.node_process import node, run_cli
from tests.support.rigs.classified_data import Person, Refused, flow, node_options, step
from tests.support.samples.wheels import make_wheel
from tests.waiting import eventually

pytestmark = [
    pytest.mark.shard("debugging"),
    pytest.mark.timeout(300),
    pytest.mark.slow,
]


@pytest.fixture(scope="module")
def admin(tmp_path_factory):
    folder = tmp_path_factory.mktemp("forks")
    with node(folder / "n", *node_options(folder)) as running:
        yield Person(running)


def at(execution, more=""):
    return f"/v1/executions/{execution['id']}{more}"


def events(who, execution):
    return who.get(at(execution, "/history"))["events"]


def fork_in_iteration(who, execution, index, **more):
    """Fork the execution just after the write of iteration `index`."""
    body = {"from_step": "echo", "path": [index], "repeat_writes": True}
    return who.send("POST", at(execution, "/fork"), body | more)


def counted(folder, **more):
    """Return a loop workflow in which each iteration has a counted write, followed by a second step."""
    return flow(
        step("each", "for_each", items="{{ inputs.all }}", max_concurrency=1),
        step("write", "fails_at_first", file=f"{folder}/{{{{ index }}}}", times=0, value="{{ item }}"),
        step("echo", "expression", {"policy": {"priority": 5}}, expression="[input]"),
        edges="each.item>write write>echo",
        **more,
    )


def written(folder):
    return [len((folder / str(index)).read_bytes()) for index in range(3)]


def test_a_fork_survives_the_loss_of_its_leader_and_a_full_restart(tmp_path):
    with running_cluster(tmp_path / "nodes", options=node_options(tmp_path)) as cluster:
        leader = cluster.leader()
        admin = Person(next(each for each in cluster.alive() if each is not leader))
        origin = admin.run(counted(tmp_path), {"all": ["a" * 100_000, "b", "c"]})
        once = written(tmp_path)[0]
        fork = fork_in_iteration(admin, origin, 1, paused=True, key="once")
        leader.kill()
        cluster.leader()
        assert fork_in_iteration(admin, origin, 1, paused=True, key="once")["id"] == fork["id"]
        for each in cluster.alive():
            each.stop()
        for each in cluster.nodes.values():
            each.launch()
        cluster.wait_formed(voters=3, up=3)
        admin.post(at(fork, "/resume"))
        assert admin.ended(fork)["final_output"] == origin["final_output"]
        assert written(tmp_path) == [once, once, once]
        again = fork_in_iteration(admin, fork, 0, paused=True)  # The kill must not leave a write in doubt.
        cluster.leader().kill()
        admin = admin.at(cluster.leader())
        admin.post(at(again, "/resume"))
        assert admin.ended(again)["status"] == "completed"
        assert written(tmp_path)[0] == once


def test_results_of_package_steps_are_reused_if_the_version_is_the_same(admin, tmp_path):
    with admin.node.client() as client:
        for version in "12":
            source = SOURCE.replace("NAME", "acme").replace("VERSION", version)
            client.packages.add([make_wheel(tmp_path, "acme", source, version=version)])
    steps = (
        step("net", "expression", expression="100"),
        step("tax", "add_tax", rate=1),
        step("ask", "acme.query"),
        step("say", "acme.echo", text="{{ node.tax }} {{ input.version }}"),
        step("all", "expression", expression="input"),
    )
    old, new = [flow(*steps, edges="net>tax tax>ask ask>say say>all", packages={"acme": v}) for v in "12"]
    origin = admin.run(old, {})
    for event in events(admin, origin):
        assert admin.ended(admin.post(at(origin, "/fork"), at=event["seq"]))["final_output"] == "200 1"
    body = {"at": event["seq"], "workflow": new}
    kept = admin.post(at(origin, "/fork"), **body, dry_run=True)["kept"]
    assert [each["step"] for each in kept] == ["net", "tax"]
    assert admin.ended(admin.post(at(origin, "/fork"), **body))["final_output"] == "200 2"


def test_a_fork_is_reencrypted_with_its_origin_and_leaves_no_plaintext(admin, tmp_path):
    who = "xyzzy-reseal@example.org"
    admin.register("plain", counted(tmp_path))
    origin = admin.run("plain", {"all": [who, who, who]})
    once = written(tmp_path)[0]
    done = admin.ended(fork_in_iteration(admin, origin, 2))
    held = fork_in_iteration(admin, origin, 2, paused=True)
    admin.post(at(held, "/terminate"))
    with admin.node.client() as client:
        client.classification.put("plain", inputs={"all": "health"})
        with pytest.raises(Refused, match=r"409.*reclassify"):
            admin.post(at(origin, "/fork"), at=5, inputs={"all": [who]})
    assert run_cli("privacy", "reclassify", "plain", node=admin.node).stdout == "3 executions re-encrypted\n"
    assert found_in_files(admin.node.data_dir, who) == []
    assert admin.ended(done)["final_output"] == origin["final_output"]
    with pytest.raises(Refused, match="409 not_recorded"):
        admin.post(at(done, "/fork"), at=5)
    assert written(tmp_path) == [once] * 3


def test_erasure_covers_forks_with_iterations_of_the_subject_and_prevents_new_ones(admin, tmp_path):
    who, classified_inputs = (
        "xyzzy-erase@example.org",
        {"email": {"class": "personal"}, "all": {"class": "personal"}},
    )
    admin.register("marked", counted(tmp_path, subject="inputs.email", inputs=classified_inputs))
    origin = admin.run("marked", {"email": who, "all": [who, who, who]})
    other = {"email": "other@example.org", "all": ["x"]}
    done = admin.ended(fork_in_iteration(admin, origin, 2, inputs=other))
    held = fork_in_iteration(admin, origin, 1, inputs=other, paused=True)
    assert who in json.dumps(admin.get(at(done, "/at/last?path=0")))
    assert found_in_files(admin.node.data_dir, who) == []
    admin.post("/v1/data/erasures", subject=who, why="asked", now=True, shared=True)

    def shown(path):
        try:
            return json.dumps(admin.get(path))
        except Refused:
            return ""

    paths = [at(each, more) for each in (origin, done, held) for more in ("?steps=1", "/at/last?path=0")]
    eventually(lambda: not any(who in shown(path) for path in paths), what="erased")
    assert admin.ended(held)["status"] == "terminated"
    for each in (origin, done):
        for dry_run in (False, True):
            with pytest.raises(Refused, match="409"):
                admin.post(at(each, "/fork"), at=8, dry_run=dry_run)
            with pytest.raises(Refused, match="409"):
                admin.post(at(each, "/fork"), from_step="each", dry_run=dry_run)


def test_a_loop_of_3000_iterations_is_forked_in_the_middle(admin):
    steps = (
        step("each", "for_each", items="{{ inputs.all }}", max_concurrency=8),
        step("twice", "expression", expression="item * 2"),
        step("total", "expression", expression="sum(input.results)"),
    )
    origin = admin.run(flow(*steps, edges="each.item>twice each>total"), {"all": [*range(3000)]})
    middle = admin.get(at(origin, "/at/last"))["at"] // 2
    kept = admin.post(at(origin, "/fork"), at=middle, dry_run=True)["counts"]["kept"]
    assert 1000 < kept < 2000
    assert admin.ended(admin.post(at(origin, "/fork"), at=middle))["final_output"] == origin["final_output"]
