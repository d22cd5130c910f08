"""Features are rejected until the cluster has their feature level. The tests cap the level of the current code."""

from __future__ import annotations

import json
import re
from contextlib import contextmanager
from urllib.error import HTTPError

import pytest

from node.coordinator.state.feature_levels import LEVEL
from node.schema.feature_levels import (
    COST_LEVEL,
    GRAPHQL_LEVEL,
    RECORDING_LEVEL,
    REGIONS_LEVEL,
    TEMPLATES_LEVEL,
)
from tests.features.templates.example_templates import greeting, put
from tests.stored_data.contents import SIZED, WAITS, level_of
from tests.support.nodes.node_process import ROOT, NodeProcess, PatchedNode, run_cli
from tests.support.rigs.classified_data import flow, node_options, step
from tests.support.rigs.releases_rig import workflow_returning
from tests.waiting import eventually
from thaiyyal.errors import ApiError

pytestmark = [pytest.mark.smoke, pytest.mark.slow, pytest.mark.timeout(180)]

STEP_POLICY = 'permit (principal in Workflow::"w", action == Action::"secret", resource == Secret::"db");'
REQUESTS = {
    4: [("PUT", "/v1/schedules/s", {"workflow": "w", "when": {"cron": "0 0 1 1 *"}})],
    5: [
        ("POST", "/v1/executions", {"workflow": flow(step("a", "approval", needed=2))}),
        ("PUT", "/v1/access/rules", {"text": "permit (principal, action, resource);"}),
        ("POST", "/v1/access/grants", {"role": "viewer", "reason": "to see"}),
    ],
    6: [
        ("POST", "/v1/executions", {"workflow": flow(step("a", "approval", form={"n": {"type": "number"}}))}),
        ("POST", "/v1/trials", {"workflow": workflow_returning(1), "step": "a"}),
        ("PUT", "/v1/drafts/mine", {"workflow": workflow_returning(1)}),
    ],
    7: [
        ("PUT", "/v1/secrets/db/link", {"place": "file:db"}),
        ("DELETE", "/v1/secrets/db/link"),
        ("GET", "/.well-known/jwks.json"),
        ("PUT", "/v1/access/rules", {"text": STEP_POLICY}),
    ],
    11: [
        ("PUT", "/v1/wheels/desk-1-py3-none-any.whl", "PK"),
        ("PUT", "/v1/connections/desk", {"type": "desk", "fields": {"word": "hello"}}),
        ("PUT", "/v1/schedules/calls", {"workflow": "w", "when": {"desk.calls": {}}}),
    ],
    13: [("PUT", "/v1/analytics/goals/w", {"workflow": "w", "share": 0.9})],
    14: [
        ("POST", "/v1/executions", {"workflow": SIZED}),
        ("POST", "/v1/workflows", {"id": "sized", "workflow": SIZED}),
    ],
}


@contextmanager
def node_below(level, folder, *options):
    node = PatchedNode(folder / "data", *node_options(folder), *options)
    node.patch = (
        "if __name__ == '__main__':\n"
        "    from node.coordinator.state.schema import Schema\n"
        f"    Schema.level = property(lambda self: {level - 1})"
    )
    try:
        node.start()
        eventually(lambda: level_of(node) == level - 1, what="the feature level")
        yield node
    finally:
        node.kill()


def assert_commands_need(level, node, *commands):
    for command in commands:
        done = run_cli(*command, node=node)
        assert (done.returncode, f"feature level {level}" in done.stderr) == (4, True), (command, done.stderr)


@pytest.mark.parametrize("level", REQUESTS)
def test_requests_are_rejected_below_their_level(tmp_path, level):
    with node_below(level, tmp_path) as node:
        node.request("POST", "/v1/workflows", {"id": "w", "workflow": workflow_returning(1)})
        for request in REQUESTS[level]:
            with pytest.raises(HTTPError) as refused:
                node.request(*request)
            detail = json.load(refused.value)["detail"]
            assert (refused.value.code, "upgrade" in detail) == (409, True), (request, detail)
        assert node.request("POST", "/v1/executions", {"workflow_id": "w", "wait_s": 60})["final_output"] == 1


def test_graphql_queries_work_but_changes_and_documents_need_their_level(tmp_path):
    page = "query($after: String) { executions(first: 2, after: $after) { edges { cursor node { id steps { id } } } } }"
    with node_below(GRAPHQL_LEVEL, tmp_path) as node, node.client() as client:
        client.register_workflow(workflow_returning(1), workflow_id="w")
        start = 'mutation { startExecution(workflowId: "w", waitS: 20) { id } }'
        ids = [client.graphql(start).data_or_raise()["startExecution"]["id"] for _ in range(3)][::-1]
        cursor = client.graphql(page).data_or_raise()["executions"]["edges"][0]["cursor"]
        rest = client.graphql(page, {"after": cursor}).data_or_raise()["executions"]["edges"]
        assert [each["node"] for each in rest] == [{"id": id, "steps": [{"id": "a"}]} for id in ids[1:]]
        for call in (
            lambda: client.graphql("{ changesCursor }"),
            lambda: next(client.subscribe("subscription { changes { cursor } }")),
            lambda: client.access.put_document("{ __typename }"),
            lambda: client.access.create_token("display", documents_only=True),
        ):
            with pytest.raises(ApiError, match=f"feature level {GRAPHQL_LEVEL}"):
                call()


def test_cost_commands_need_their_level(tmp_path):
    with node_below(COST_LEVEL, tmp_path) as node:
        assert_commands_need(
            COST_LEVEL,
            node,
            (
                "cost",
                "report",
            ),
            ("cost", "prices", "set", str(ROOT / "examples/prices.toml")),
            ("cost", "export"),
            ("cost", "sizes"),
            ("cost", "sizes", "--nodes"),
            ("cost", "budgets", "set", "default", "--month", "1"),
            ("access", "quotas", "set", "default", "--cpu", "4"),
        )


def test_a_plain_fork_works_but_time_travel_needs_its_level(tmp_path):
    with node_below(RECORDING_LEVEL, tmp_path) as node, node.client() as client:
        id = client.start(WAITS, inputs={"n": 1}).id
        commands = (
            ("debug", id, "--at", "3"),
            ("executions", "fork", id, "--at", "3"),
            ("executions", "fork", id, "first", "--dry-run"),
        )
        assert_commands_need(RECORDING_LEVEL, node, *commands)
        assert client.fork(id, "first").raw["origin"] == id
        assert len(client.list().executions) == 2


def test_built_in_templates_work_but_catalogues_and_sample_data_need_their_level(tmp_path):
    files = tmp_path / "flows" / "greeting"
    put(files.parent, files.name, greeting())
    with node_below(TEMPLATES_LEVEL, tmp_path) as node, node.client() as client:
        assert_commands_need(
            TEMPLATES_LEVEL,
            node,
            ("templates", "catalogues", "create", "team", str(files.parent)),
            ("run", str(files / "workflow.json"), "--samples", str(files / "samples" / "ann.json")),
            ("templates", "test", "order"),
        )
        assert "orders-to-sheet" in run_cli("templates", "list", "rows spreadsheet", node=node).stdout
        assert run_cli("templates", "use", "order", "--id", "made", node=node).returncode == 0
        assert [each.name for each in client.catalogues.list()] == ["built-in"]
        assert client.templates.origin("made")["state"] == "current"
        assert client.run(workflow_id="made").status == "completed"


def test_a_witness_is_rejected_below_its_level_and_its_token_stays_valid(tmp_path):
    with node_below(REGIONS_LEVEL, tmp_path, "--region", "eu") as node:
        token = node.request("POST", "/v1/cluster/tokens", {"role": "any", "ttl_s": 600, "uses": 1})["text"]
        join = ("--join", node.wait_event("node.ready")["cluster"], "--token", token)
        witness = NodeProcess(tmp_path / "witness", *join, "--region", "ap", "--role", "witness")
        witness.launch()
        try:
            assert witness.wait() == 2
        finally:
            witness.kill()
        assert "0.21" in witness.log_text()
        assert [each["uses_left"] for each in node.request("GET", "/v1/cluster/tokens")["tokens"]] == [1]


LATE_LEVEL = """
if __name__ == '__main__':
    import asyncio, sys
    from node.cluster.membership.controller import MembershipController
    from node.process import peer

    raise_level, why_not_ready = MembershipController._raise_level, peer.why_not_ready
    was_checked = asyncio.Event()

    def check(node):
        if node.voter.coordinator.is_leading:
            was_checked.set()
        reason = why_not_ready(node)
        print('' if reason else f'ready at level {node.voter.coordinator.state.level}.', file=sys.stderr, flush=True)
        return reason

    async def raise_level_late(self):
        await was_checked.wait()
        await raise_level(self)

    MembershipController._raise_level, peer.why_not_ready = raise_level_late, check
"""
"""The level is raised only after the node has checked whether it is ready, as can happen on a busy machine."""


def test_a_new_cluster_is_ready_only_when_it_has_its_feature_level(tmp_path):
    node = PatchedNode(tmp_path / "data", "--slots", "1")
    node.patch = LATE_LEVEL
    try:
        assert set(re.findall(r"ready at level (\d+)", node.start().log_text())) == {str(LEVEL)}
    finally:
        node.kill()
