"""Runs workflows on real nodes against a real service, then checks what the `optimize` command suggests."""

from __future__ import annotations

import json
import os
import re
import shlex
from concurrent.futures import ThreadPoolExecutor

import pytest

from cli.main import _run
from tests.features.analytics.node_helpers import wait_fresh
from tests.features.optimizer.seeded_faults import FAULTY, SOUND, STEPS, service
from tests.support.nodes.cluster_process import Cluster
from thaiyyal.models import WaitTimeout

IS_SOAK = bool(os.environ.get("THAIYYAL_SOAK"))

pytestmark = [pytest.mark.shard("optimizer-rules"), pytest.mark.timeout(1200 if IS_SOAK else 200)]


@pytest.fixture(scope="module")
def address():
    with service() as running:
        yield running


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    options = ("--slots", "2" if IS_SOAK else "1", "--load", STEPS, "--allow-http", "--allow-localhost")
    cluster = Cluster(tmp_path_factory.mktemp("planted"), options=options)
    try:
        for name in ("v0", "w0") if IS_SOAK else ("v0",):
            cluster.add(name)
        cluster.wait_formed(voters=1, up=len(cluster.nodes))
        yield cluster.nodes["v0"]
    finally:
        cluster.close()


@pytest.fixture
def typed(node, capsys):
    def run(*words):
        before = capsys.readouterr().out
        status = _run([*words, "--node", node.address])
        out, err = capsys.readouterr()
        print(before, end="")
        assert status == 0, err
        return out

    return run


def listed(node, address, typed, id, case):
    """Run the case's executions, cancel those that hang, and return the suggestions."""

    def one(number):
        started = client.start(workflow_id=id, inputs={"n": number, "service": f"{address}/{id}"})
        try:
            client.wait(started.id, timeout_s=15 if id == "no-timeout" else 120)
        except WaitTimeout:
            client.cancel(started.id)
            client.wait(started.id)

    with node.client() as client, ThreadPoolExecutor(case.at_once) as pool:
        client.register_workflow(case.payload, workflow_id=id)
        list(map(one, range(case.alone)))
        list(pool.map(one, range(case.alone, case.count)))
    wait_fresh(node)
    answer = json.loads(typed("workflows", "optimizations", "list", id, "--json"))
    assert (answer["executions"], answer["problems"]) == (case.count, [])
    for each in answer["suggestions"]:
        print(f"{id}: {each['title']} | {each['promise']['text']} | {each['evidence']['text']}")
    return answer["suggestions"]


@pytest.mark.parametrize("id", FAULTY if IS_SOAK else ["never-cured"])
def test_a_seeded_fault_is_listed_with_its_diff_predicted_range_and_evidence_query(node, address, typed, id):
    kind, changed = FAULTY[id].finds
    found = [
        each
        for each in listed(node, address, typed, id, FAULTY[id])
        if each["kind"] == kind and changed in json.dumps(each["changes"])
    ]
    assert len(found) == 1
    promise, evidence = found[0]["promise"], found[0]["evidence"]
    assert promise["low"] <= promise["high"] <= promise["before"]
    assert promise["text"] in typed("workflows", "optimizations", "list", id)
    shown = typed("workflows", "optimizations", "show", id, str(found[0]["number"]))
    assert re.search(rf"^ *[-+~] .*{changed}", shown, re.MULTILINE)
    pasted = next(shlex.shlex(shown.partition("thaiyyal-node analytics sql ")[2], posix=True))
    assert json.loads(typed("analytics", "sql", pasted, "--json"))["rows"] == evidence["rows"]


@pytest.mark.slow
def test_twelve_sound_workflows_get_at_most_one_suggestion(node, address, typed):
    made = [each["title"] for id, case in SOUND.items() for each in listed(node, address, typed, id, case)]
    assert len(SOUND) == 12
    assert len(made) <= 1, made
