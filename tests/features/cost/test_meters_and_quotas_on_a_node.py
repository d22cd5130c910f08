"""Tests meters, resource warnings and quotas through the API and the commands of a real node."""

from __future__ import annotations

import asyncio
import json
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from urllib.error import HTTPError

import pytest

from node.coordinator.state.auth.access import QUOTA_ADMISSION_FIELDS, QUOTA_SCHEDULING_FIELDS
from node.language.policies.resources import GIB
from tests.support.nodes.embedded_node import EmbeddedNode, embedded_node, run_cli
from tests.transcripts import transcribed
from tests.waiting import until
from thaiyyal.models import ExecutionFailed

HUGE = {
    "language": 2,
    "nodes": [
        {"id": "show", "type": "visualization", "data": {"mode": "text"}, "policy": {"resources": {"memory": "9TiB"}}},
        {"id": "one", "type": "number", "data": {"value": 1}},
    ],
    "edges": [{"source": "one", "target": "show"}],
}  # fmt: skip


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[EmbeddedNode]:
    with embedded_node(
        tmp_path_factory.mktemp("asking") / "n", "--load", "tests.features.cost.metering_steps"
    ) as it:
        yield it


def flow(**steps: dict[str, Any]) -> dict[str, Any]:
    return {"language": 2, "nodes": [{"id": id, **step} for id, step in steps.items()]}


def test_meters_are_shown_by_execution_step_and_event_and_only_there(node: EmbeddedNode) -> None:
    steps = flow(
        plain={"type": "t.buy", "data": {"bought": {"llm_tokens": 1800, "pages": 0.25}, "times": 2}},
        awaits={"type": "t.buy_and_wait", "data": {"times": 3}},
        free={"type": "number", "data": {"value": 1}},
    )
    with node.client() as client:
        id = client.run(steps).id
        usage = client.get(id, steps=True).usage
        events = [each.detail["usage"] for each in client.events(id) if "usage" in each.detail]
    assert usage is not None
    assert usage.meters == {"llm_tokens": 3606, "pages": 0.5}
    shown = node.request("GET", f"/v1/executions/{id}?steps=true")
    assert {each["id"]: each["usage"].get("meters") for each in shown["steps"]} == {
        "plain": {"llm_tokens": 3600, "pages": 0.5},
        "awaits": {"llm_tokens": 6},
        "free": None,
    }
    assert sorted(each.get("meters", {}).get("llm_tokens", 0) for each in events) == [0, 6, 3600]
    assert "meters" not in json.dumps(node.request("GET", "/v1/usage"))


def test_failed_attempts_are_metered_too(node: EmbeddedNode) -> None:
    retry = {"max_attempts": 3, "initial_interval_s": 0}
    step = {"type": "t.buy", "data": {"bought": {"pages": 2}, "fails": True}, "policy": {"retry": retry}}
    with node.client() as client:
        with pytest.raises(ExecutionFailed) as raised:
            client.run(flow(a=step))
        usage = client.get(raised.value.execution.id, steps=True).usage
    assert usage is not None
    assert usage.meters == {"pages": 6}


async def test_a_step_too_large_for_every_node_is_registered_with_a_warning(
    node: EmbeddedNode, tmp_path: Path
) -> None:
    def check() -> Any:
        return node.request("POST", "/v1/workflows:validate", {"workflow": HUGE, "cluster": True})

    await until(lambda: check()["warnings"])  # The node has reported its capacity.
    assert [each["path"] for each in check()["warnings"]] == ["nodes[0].policy.resources.memory"]
    assert (check()["valid"], check()["obstacles"]) == (True, [])
    (tmp_path / "huge.json").write_text(json.dumps(HUGE))
    done = await asyncio.to_thread(run_cli, "workflows", "register", str(tmp_path / "huge.json"), node=node)
    assert done.returncode == 0
    assert re.search(r"'show'.*9 TiB", done.stderr)
    assert "warnings" not in node.request("GET", "/v1/workflows/huge")


def quota_after(node: EmbeddedNode, tenant: str, body: dict[str, Any]) -> dict[str, Any]:
    answer = node.request("PUT", f"/v1/access/quotas/{tenant}", body)
    listed = [each for each in node.request("GET", "/v1/access/quotas")["quotas"] if each["tenant"] == tenant]
    limits = {name: value for name, value in answer.items() if value is not None and name != "tenant"}
    assert listed == ([answer] if limits else [])
    return limits


def test_a_client_that_does_not_know_the_new_limits_leaves_them_alone(node: EmbeddedNode) -> None:
    runs = {"millicpu_max": 4000, "memory_bytes_max": GIB, "share": 2.0}
    assert quota_after(node, "a", {"tasks_queued_max": 5}) == {"tasks_queued_max": 5}
    assert quota_after(node, "a", runs) == {"tasks_queued_max": 5, **runs}
    assert quota_after(node, "a", {"executions_live_max": 7}) == {"executions_live_max": 7, **runs}
    assert quota_after(node, "a", dict.fromkeys(QUOTA_ADMISSION_FIELDS)) == runs
    assert quota_after(node, "a", {}) == runs
    assert quota_after(node, "a", {"share": None}) == {"millicpu_max": 4000, "memory_bytes_max": GIB}
    assert quota_after(node, "a", dict.fromkeys(QUOTA_SCHEDULING_FIELDS)) == {}


@pytest.mark.parametrize(
    "body", [{"share": 0}, {"share": 1001}, {"millicpu_max": 40}, {"memory_bytes_max": 200}]
)
def test_limits_out_of_bounds_are_refused(node: EmbeddedNode, body: dict[str, Any]) -> None:
    with pytest.raises(HTTPError) as raised:
        node.request("PUT", "/v1/access/quotas/b", body)
    with raised.value as problem:
        assert json.load(problem)["problems"][0]["path"] in body


def test_the_command_sets_shows_and_removes_quotas(node: EmbeddedNode) -> None:
    def row(*options: str) -> list[str]:
        done = run_cli("access", "quotas", "set", "shop", *options, node=node)
        assert done.returncode == 0, done.stderr
        return list(done.stdout.splitlines()[-1].split())

    assert row("--tasks", "9", "--cpu", "40", "--memory", "200GiB", "--share", "2") == [
        "shop",
        "9",
        "40",
        "200",
        "GiB",
        "2",
    ]
    assert row("--memory", "none", "--share", "0.5") == ["shop", "9", "40", "0.5"]
    assert row("--none") == ["shop"]
    refused = run_cli("access", "quotas", "set", "shop", "--memory", "200", node=node)
    assert (refused.returncode, refused.stderr) == (2, transcribed())
