"""Tests unattended experiments from analysis to outcome, with real nodes, rules and tables."""

from __future__ import annotations

import json
import time
from collections import Counter

import pytest

from tests.features.optimizer.rig import flow, step
from tests.support.nodes.cluster_process import running_cluster
from tests.support.nodes.embedded_node import embedded_node, run_cli
from tests.waiting import eventually
from thaiyyal.client import Start

pytestmark = [pytest.mark.shard("optimizer"), pytest.mark.timeout(600)]

OPTIONS = ("--slots", "1", "--load", "tests.features.optimizer.tried_steps")
RETRY = {"max_attempts": 3, "initial_interval_s": 0.001, "max_interval_s": 0.001}
ORDER = flow(step("quote", "quote_as_told", {"retry": RETRY, "timeout_s": 5}, mood="{{ inputs.mood }}"))
TERMS = {"steps": [10, 50], "every_s": 1, "min": 10, "by_key": "inputs.customer"}
USUAL = ["broken", "well"] * 30
"""Each pair belongs to one customer, so exactly half of each version's executions fail.

With a random split, the canary analysis would occasionally roll back a version that is just as good.
"""


@pytest.fixture(scope="module")
def served(tmp_path_factory):
    with embedded_node(tmp_path_factory.mktemp("trying") / "n", *OPTIONS) as running:
        yield running


def run(client, id, moods):
    """Run one execution per mood, and return the number of executions by version."""
    inputs = [{"mood": mood, "customer": number // 2} for number, mood in enumerate(moods)]
    ended = client.batch([Start(workflow_id=id, inputs=each) for each in inputs], wait_s=60)
    return Counter(x.workflow_version for x in ended)


def suggested(client, id, title):
    def look():
        return next(
            (s["number"] for s in client.optimizer.analyze(id)["suggestions"] if title in s["title"]), None
        )

    return eventually(look, what=title)


def planted(client, id):
    client.register_workflow(ORDER, workflow_id=id)
    run(client, id, USUAL)
    return suggested(client, id, "do not retry `bad_json`")


def under_load(client, id, moods, until=lambda view: view["outcomes"]):
    """Run executions until `until` holds. Return the last view and the number of executions by version."""
    versions, deadline = Counter(), time.monotonic() + 240
    while not until(view := client.optimizer.suggestions(id)):
        assert time.monotonic() < deadline, view["trying"]
        versions += run(client, id, moods)
        time.sleep(0.5)  # Canary analysis runs once a second.
    return view, versions


def story(client, id):
    moves = reversed(client.releases.labels(id).moves)
    return [(each.action, each.share) for each in moves if each.action not in ("register", "apply")]


def test_a_good_change_reaches_100_percent_and_a_bad_one_is_rolled_back_in_the_first_stage(served):
    with served.client() as client:
        numbers = {id: planted(client, id) for id in ("good", "bad")}
        for id, number in numbers.items():
            client.optimizer.start_experiment(id, [number], **TERMS)
        # The service has changed since the analysis: a retry now fixes the error.
        view, versions = under_load(client, "bad", ["hiccup"] * 60)
        assert view["outcomes"][0]["outcome"] == "turned_back"
        assert story(client, "bad") == [("release", 10), ("turn_back", 100)]
        assert versions[2] < 0.3 * versions.total()
        assert run(client, "bad", ["hiccup"] * 10) == {1: 10}

        view, _ = under_load(client, "good", USUAL)
        assert (view["outcomes"][0]["outcome"], view["version"]) == ("kept", 2)
        assert story(client, "good") == [("release", 10), ("grow", 50), ("grow", 100), ("complete", 100)]
        assert run(client, "good", USUAL[:10]) == {2: 10}
        print(view["outcomes"][0]["text"], versions)
    lines = [each["action"] for each in reversed(served.request("GET", "/v1/audit?target=good")["records"])]
    assert [each for each in lines if each != "lookForSuggestions"] == [
        *("registerWorkflow", "registerWorkflow", "trySuggestions", "releaseWorkflow"),
        *("judgeRelease", "judgeRelease", "judgeRelease", "judgeSuggestions"),
    ]


@pytest.mark.slow
def test_a_change_that_is_only_slower_is_rolled_back_in_the_first_stage(served):
    with served.client() as client:
        client.register_workflow(ORDER, workflow_id="slower")
        for _ in range(10):
            run(client, "slower", ["well"] * 12)
        run(client, "slower", ["hangs"] * 10)
        client.optimizer.start_experiment(
            "slower", [suggested(client, "slower", "timeout 5s -> 1s")], **TERMS
        )
        view, versions = under_load(client, "slower", ["slow"] * 40)
        print(view["outcomes"][0]["text"], versions)
        assert view["outcomes"][0]["outcome"] == "worse"
        assert story(client, "slower") == [("release", 10), ("turn_back", 100)]
        assert client.releases.labels("slower").release.new.bad == 0, "the judge of releases has seen nothing"


@pytest.mark.slow
def test_auto_mode_starts_a_release_for_a_new_suggestion(served):
    with served.client() as client:
        client.register_workflow(ORDER, workflow_id="alone")
        for _ in range(4):
            run(client, "alone", ["well"] * 15 + ["hangs"] + ["well"] * 15)
        client.optimizer.set_auto("alone", True)
        suggested(client, "alone", "timeout 5s -> ")
        release = eventually(lambda: client.releases.labels("alone").running, what="a release")
        assert (release.share, release.reason.startswith("auto: suggestion 1")) == (5, True)


@pytest.mark.slow
def test_a_pipeline_applies_its_folder_while_a_suggestion_is_tried(served, tmp_path):
    def cli(*words):
        done = run_cli(*words, str(tmp_path), node=served)
        assert done.returncode == 0, done.stdout + done.stderr

    file = tmp_path / "kept.json"
    file.write_bytes(ORDER)
    cli("apply")
    with served.client() as client:
        run(client, "kept", USUAL)
        client.optimizer.start_experiment("kept", [suggested(client, "kept", "do not retry")])
        cli("plan", "--check")
        cli("apply")
        assert client.optimizer.suggestions("kept")["trying"] is not None
        file.write_text(json.dumps(json.loads(ORDER) | {"facts": {"mood": "inputs.mood"}}))
        cli("apply")
        view, _ = under_load(client, "kept", USUAL[:2])
        assert (view["version"], view["outcomes"][0]["outcome"]) == (3, "stopped")
        cli("plan", "--check")


@pytest.mark.slow
def test_an_experiment_survives_a_killed_leader_in_every_stage(tmp_path):
    with running_cluster(tmp_path, options=OPTIONS) as cluster, cluster.client() as client:

        def kill_the_leader():
            leader = cluster.leader()
            leader.kill()
            cluster.leader(timeout_s=60)
            leader.start()
            cluster.wait_formed(voters=3, up=3)

        numbers = {id: planted(client, id) for id in ("good", "bad")}
        for id, number in numbers.items():
            client.optimizer.start_experiment(id, [number], **TERMS | {"every_s": 3})
        kill_the_leader()
        view, _ = under_load(client, "bad", ["hiccup"] * 60)
        assert (view["outcomes"][0]["outcome"], view["version"]) == ("turned_back", 1)
        assert story(client, "bad") == [("release", 10), ("turn_back", 100)]
        for share in (50, 100):
            under_load(client, "good", USUAL, lambda view, share=share: view["trying"]["share"] >= share)
            kill_the_leader()
        view, _ = under_load(client, "good", USUAL)
        assert ([each["outcome"] for each in view["outcomes"]], view["version"]) == (["kept"], 2)
        assert view["kinds"] == [{"kind": "retries", "tried": 2, "kept": 1, "is_hidden": False}]
        assert run(client, "good", USUAL[:10]) == {2: 10}
