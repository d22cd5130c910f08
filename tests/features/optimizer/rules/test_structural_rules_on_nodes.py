"""Tests the rules that change a workflow's structure or placement, on real nodes.

Each rule must make a suggestion whose patch preserves the results and improves the predicted measure. Run with `-s` to
print the predicted and measured values.
"""

from __future__ import annotations

import json

import pytest

from tests.features.analytics.node_helpers import rows, wait_fresh
from tests.features.optimizer.patch_rig import STEPS, formula
from tests.features.optimizer.rig import flow, step
from tests.support.nodes.cluster_process import Cluster
from thaiyyal.client import Start

pytestmark = [
    pytest.mark.shard("optimizer-rules"),
    pytest.mark.slow,
    pytest.mark.timeout(600),
]

PLANTED = {
    "order": flow(*(step(id, "rate_of", of="{{ inputs.n }}", ms=100) for id in "abc")),
    "cache": flow(
        step("quote", "price_of", sku="{{ inputs.n % 4 }}", ms=150), formula("use", "[input, inputs.n]")
    ),
    "cache-big": flow(
        step("quote", "price_of", sku="{{ inputs.n % 4 }}", ms=400, kib=100),
        formula("use", "sha256(toJson(input))"),
    ),
    "batch": flow(
        step("each", "for_each", items="{{ range(200) }}"),
        formula("one", "item * inputs.n"),
        edges=[("each", "one", "item")],
    ),
    "batch-steps": flow(
        *(formula(f"s{at}", "input + 1" if at else "inputs.n + 1", {"timeout_s": 9}) for at in range(40))
    ),
    "placement": flow(step("render", "grind")),
    "sizes": flow(step("train", "grind", {"resources": {"cpu": 1, "memory": "1GiB"}}, mib=30)),
}
COUNTS, AT_ONCE = {"sizes": 100, "placement": 60}, {"sizes": 2, "placement": 2}
MEASURES = {
    "mean_s": "ran_s + queued_s + limited_s + waited_s + retried_s",
    "attempts": "1",
    "memory_gib_s": "occupied['memory']",
    "cpu_s": "occupied['cpu']",
}


@pytest.fixture(scope="module")
def served(tmp_path_factory):
    cluster = Cluster(tmp_path_factory.mktemp("shapes"), options=("--slots", "2", "--load", STEPS))
    try:
        cluster.add(
            "v0", options=("--labels", "class=slow", "--load", "tests.features.optimizer.slow_machine")
        )
        cluster.add("w0", options=("--labels", "class=fast"))
        cluster.wait_formed(voters=1, up=2)
        prices = [
            {"labels": {"class": "slow"}, "per_hour": "1"},
            {"labels": {"class": "fast"}, "per_hour": "2"},
        ]
        cluster.nodes["v0"].request("PUT", "/v1/cost/prices", {"currency": "EUR", "nodes": prices})
        yield cluster.nodes["v0"]
    finally:
        cluster.close()


def run(served, id, definition, *, in_turns=False):
    """Run executions of the definition, and return their outputs.

    `in_turns` pauses the two nodes alternately, because an idle cluster sends all work to one of them.
    """
    count, at_once, results = COUNTS.get(id, 50), AT_ONCE.get(id, 1), []
    with served.client() as client:
        client.register_workflow(definition, workflow_id=id)
        members = [each["id"] for each in served.request("GET", "/v1/cluster/members")["members"]]
        for first in range(0, count, at_once):
            for at, member in enumerate(members if in_turns and first % 10 == 0 else ()):
                client.cluster.pause(member, on=first // 10 % 2 == at)
            started = client.batch([Start(workflow_id=id, inputs={"n": first + at}) for at in range(at_once)])
            results += [client.wait(each.id).final_output for each in started]
        for member in members if in_turns else ():
            client.cluster.pause(member, on=False)
    wait_fresh(served)
    return results


def measured(served, id, promise):
    where = f"WHERE workflow = '{id}' AND version = 2"
    if not promise["step"]:
        return rows(served, f"SELECT avg(duration_s) FROM executions {where}")[0][0]
    total = f"SELECT sum({MEASURES[promise['measure']]}) FROM steps {where} AND step = '{promise['step']}'"
    return rows(served, f"SELECT ({total}) / count(*) FROM executions {where}")[0][0]


@pytest.mark.parametrize("id", PLANTED)
def test_a_seeded_fault_is_found_and_its_patch_improves_the_measure(served, id):
    results = run(served, id, json.loads(PLANTED[id]), in_turns=id == "placement")
    path = f"/v1/workflows/{id}/suggestions"
    looked = served.request("POST", f"{path}/look", timeout_s=120)
    assert not looked["problems"]
    [found] = [each for each in looked["suggestions"] if each["kind"] == id.partition("-")[0]]
    assert rows(served, found["evidence"]["sql"]) == found["evidence"]["rows"]
    assert run(served, id, served.request("GET", f"{path}/{found['number']}")["after"]) == results
    promise = found["promise"]
    came = measured(served, id, promise)
    print(f"\n{found['title']} | {promise['text']} | {found['evidence']['text']}")
    print("{measure}: {before:.4f}, promised {low:.4f} to {high:.4f}, came".format(**promise), round(came, 4))
    assert came < promise["before"]
    again = served.request("POST", f"{path}/look", timeout_s=120)["suggestions"]
    assert found["kind"] not in [each["kind"] for each in again]
