"""Tests the insights routes on a real node with real executions."""

from __future__ import annotations

import json
from datetime import datetime
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import jsonschema
import pytest

from node.api.openapi.type_schemas import SchemaBuilder
from node.api.responses.json_types import render
from node.features.analytics.insights.anomalies import Anomaly, AnomalyReport
from node.features.analytics.insights.outlier_detection import OutlierHour, SuspectedRelease
from tests.support.nodes.node_process import node
from tests.transcripts import transcribed
from tests.waiting import eventually

pytestmark = [pytest.mark.shard("analytics"), pytest.mark.smoke, pytest.mark.timeout(120)]

ORDER = {
    "language": 2,
    "nodes": [
        {"id": "check", "type": "expression", "data": {"expression": "1 / inputs.items.length()"}},
        {"id": "long", "type": "delay", "data": {"duration": "400ms"}},
        {"id": "short", "type": "delay", "data": {"duration": "10ms"}},
        {"id": "each", "type": "for_each", "data": {"items": "{{ inputs.items }}"}},
        {"id": "item", "type": "delay", "data": {"duration": "1ms"}},
    ],
    "edges": [
        *({"source": "check", "target": target} for target in ("long", "short", "each")),
        {"source": "each", "sourceHandle": "item", "target": "item"},
    ],
}


class ValidatingClient:
    """An API client that validates each response against the OpenAPI document."""

    def __init__(self, served, role):
        self._served = served
        self._document = served.request("GET", "/v1/openapi.json")
        self._token = served.request("POST", "/v1/access/tokens", {"name": role, "role": role})["text"]

    def __call__(self, what):
        headers = {"Authorization": f"Bearer {self._token}"}
        try:
            answer = urlopen(
                Request(f"{self._served.address}/v1/analytics/{what}", headers=headers), timeout=60
            )
        except HTTPError as error:
            answer = error
        with answer:
            found = json.load(answer)
        responses = self._document["paths"][f"/v1/analytics/{what.partition('?')[0]}"]["get"]["responses"]
        [content] = responses[str(answer.status)]["content"].values()
        jsonschema.validate(found, {**content["schema"], "components": self._document["components"]})
        return found


@pytest.fixture(scope="module")
def served(tmp_path_factory):
    with node(tmp_path_factory.mktemp("insights") / "n", "--slots", "1") as running:
        for id, runs in (("order", ([1, 2], [1, 2, 3], [])), ("wages", ([1],))):
            running.request("POST", "/v1/workflows", {"id": id, "workflow": ORDER})
            for items in runs:
                start = {"workflow_id": id, "inputs": {"items": items}, "wait_s": 30}
                running.request("POST", "/v1/executions", start)
        yield running


@pytest.fixture(scope="module")
def get(served):
    ask = ValidatingClient(served, "author")
    eventually(lambda: ask("time?workflow=wages")["executions"] == 1, what="all are taken over")
    return ask


def test_parallel_steps_do_not_count_twice(get):
    found = get("time?workflow=order&last=1h")
    steps = {step["step"]: step for step in found["steps"]}
    assert (found["executions"], found["failed"], found["sampled"]) == (3, 1, None)
    assert (steps["long"]["critical_share"], steps["check"]["failures"]) == (1, 1)
    assert steps["long"]["waited_s"] >= 0.39 * 2 / 3
    assert (steps["short"]["attempts"], steps["short"]["mean_s"]) == (2, 0)
    mean_s = pytest.approx(sum(each["duration_s"] for each in found["slowest"]) / 3, abs=1e-4)
    assert sum(each["mean_s"] for each in found["kinds"]) == mean_s
    assert sum(each["mean_s"] for each in [*steps.values(), found["outside_steps"]]) == mean_s
    assert sum(part["executions"] for part in found["series"]) == 3
    assert get("time?workflow=order&version=2")["executions"] == 0


def test_paths_fold_the_loop_and_have_a_pair_for_each_edge(get):
    found = get("paths?workflow=order&limit=1")
    [variant] = found["variants"]
    assert (variant["loops"], variant["share"]) == ([{"step": "item", "min": 2, "max": 3}], 0.666667)
    assert (found["rare"]["variants"], found["rare"]["failed"]) == (1, 1)
    assert found["versions"] == [{"version": 1, "executions": 3}]
    both = {frozenset((pair["a"], pair["b"])): pair["executions"] for pair in found["pairs"]}
    assert [both[frozenset((edge["source"], edge["target"]))] for edge in ORDER["edges"]] == [2] * 4


def test_a_comparison_defaults_to_the_last_week_and_the_one_before(get):
    found = get("comparison?workflow=order")
    ends = [
        datetime.fromisoformat(found[side][end]).timestamp() for side in "ab" for end in ("since", "until")
    ]
    assert [at - ends[0] for at in ends] == pytest.approx([0, 604_800, 604_800, 1_209_600], abs=1)
    assert (found["a"]["executions"], found["b"]["executions"], found["split"]) == (0, 3, None)
    assert found["mean_s"]["text"] == transcribed()
    found = get("comparison?workflow=order&versions=1,2")
    assert (found["a"]["executions"], found["a"]["since"], found["b"]["version"]) == (3, None, 2)
    found = get("comparison?workflow=order&periods=0001-01..2000-01,2000-02..9999-11")
    assert (found["a"]["until"], found["b"]["executions"]) == ("2000-02-01T00:00:00.000Z", 3)


def test_anomalies_report_that_no_hours_could_be_evaluated(get):
    found = get("anomalies?last=31d")
    assert (found["workflow"], found["anomalies"], found["hours_judged"]) == (None, [], 0)


def test_an_anomaly_names_its_numbers_and_its_release():
    worst = OutlierHour(
        500_000, 1200, 2.5, 0.5, 0.02, [(499_496, 0.48, 990), (499_664, 0.5, 1100), (499_832, 0.6, 1010)]
    )
    slow = Anomaly(
        "order", "pay", "time", 1.8e9, 1.8e9 + 3600, worst, [("x", 9.0)], SuspectedRelease(4, 3, 1.8e9)
    )
    found = render(AnomalyReport([slow], 1, 168, 0))["anomalies"]
    jsonschema.validate(found, SchemaBuilder().schema(AnomalyReport)["properties"]["anomalies"])
    assert found[0]["text"] == transcribed("1,200", "2.5 s", "0.5 s", "0.02 s", 3, 4)


@pytest.mark.parametrize(
    ("what", "said"),
    [
        ("time", transcribed()),
        ("time?workflow=order&version=0", transcribed(1)),
        ("paths?workflow=order&limit=10001", transcribed(1, 10000)),
        ("comparison?workflow=order&versions=3,3", transcribed()),
        ("comparison?workflow=order&versions=3", transcribed()),
        ("comparison?workflow=order&versions=3,4&version=3", transcribed()),
        ("comparison?workflow=order&periods=2026-11,2026-12&last=1d", transcribed()),
        ("comparison?workflow=order&periods=2026-11", transcribed()),
        ("comparison?workflow=order&periods=2026-11,2026-W48", transcribed()),
        ("comparison?workflow=order&since=9999-01-01", transcribed()),
        ("comparison?workflow=order&since=0001-01-02", transcribed()),
        ("comparison?workflow=log/bank", transcribed()),
        ("anomalies?last=32d", transcribed("period_s_max")),
        ("anomalies?version=1", transcribed()),
    ],
)
def test_an_invalid_request_is_rejected_with_the_reason(get, what, said):
    found = get(what)
    assert found.get("status") == 400
    assert found["detail"] == said


@pytest.mark.parametrize(
    "more", ["workflow=%27%00%24%31", "workflow=log/none", "workflow=a&since=0001-01-01&until=9999-12-31"]
)
def test_odd_names_and_far_times_have_no_executions(get, more):
    assert [get(f"{route}?{more}")["executions"] for route in ("time", "paths")] == [0, 0]


def test_a_workflow_that_a_policy_hides_looks_like_one_without_executions(served, get):
    def answers(workflow):
        found = [get(f"{route}?workflow={workflow}") for route in ("time", "paths")]
        found.append(get(f"comparison?workflow={workflow}&versions=1,2"))
        return [each | {"workflow": "", "complete_until": "", "since": ""} for each in found]

    assert all(seen != none for seen, none in zip(answers("wages"), answers("none"), strict=True))
    rule = '@id("wages") forbid (principal, action, resource == Workflow::"wages");'
    served.request("PUT", "/v1/access/rules", {"text": rule})
    assert answers("wages") == answers("none")
    assert get("time?workflow=order")["executions"] == 3
