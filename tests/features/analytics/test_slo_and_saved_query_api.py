"""Tests the routes for SLOs, saved queries and dashboards on a real node with payload encryption.

Each test has its own tenant.
"""

from __future__ import annotations

import json
import os
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import pytest

from node.identity.master_keys import new_key_text
from tests.support.nodes.node_process import node
from tests.transcripts import transcribed
from tests.waiting import eventually

pytestmark = [pytest.mark.shard("analytics"), pytest.mark.timeout(120)]

SLOS, QUERIES, DASHBOARDS = (f"/v1/analytics/{what}" for what in ("goals", "queries", "dashboards"))


def workflow(expression="1", **more):
    step = {"id": "a", "type": "expression", "data": {"expression": expression}}
    return {"language": 2, "nodes": [step], "edges": [], **more}


DIVIDES = workflow("1 / inputs.by", inputs={"by": {"type": "number", "required": True}})
WAITS = {"language": 2, "nodes": [{"id": "a", "type": "delay", "data": {"duration": "1h"}}], "edges": []}
LANGUAGE_1_WORKFLOW = {"nodes": [{"id": "n", "type": "number", "data": {"value": 1}}], "edges": []}


@pytest.fixture(scope="module")
def served(tmp_path_factory):
    folder = tmp_path_factory.mktemp("goals")
    (folder / "key").write_text(new_key_text(os.urandom(32)))
    options = ("--slots", "1", "--encrypt-payloads", "--master-key-file", str(folder / "key"))
    with node(folder / "n", *options) as running:
        yield running


class Person:
    """An API user with a new token."""

    def __init__(self, served, tenant, role="author", name="ann"):
        self._served = served
        made = served.request("POST", "/v1/access/tokens", {"name": name, "role": role, "tenant": tenant})
        self._token = made["text"]

    def ask(self, method, path, body=None):
        data = None if body is None else json.dumps(body).encode()
        headers = {"Authorization": f"Bearer {self._token}", "Content-Type": "application/json"}
        try:
            answer = urlopen(Request(self._served.address + path, data, headers, method=method), timeout=30)
        except HTTPError as error:
            answer = error
        with answer:
            return answer.status, json.loads(answer.read() or b"null")

    def do(self, method, path, body=None):
        status, answer = self.ask(method, path, body)
        assert status < 300, answer
        return answer

    def refused(self, method, path, body=None):
        status, answer = self.ask(method, path, body)
        assert status >= 400, answer
        return f"{status} {answer['detail']}"

    def register(self, **workflows):
        for id, each in workflows.items():
            self.do("POST", "/v1/workflows", {"id": id, "workflow": each})

    def divide(self, *numbers, id="order"):
        for by in numbers:
            self.do("POST", "/v1/executions", {"workflow_id": id, "wait_s": 20, "inputs": {"by": by}})

    def names(self, path):
        return [each["name"] for each in self.do("GET", path)["items"]]


def test_a_burn_starts_alert_workflows_with_any_inputs_and_appears_in_the_metrics(served):
    ann = Person(served, "burns")
    other = workflow("inputs.to + ': ' + inputs.text", inputs={"to": {"type": "string", "default": "team"}})
    ann.register(order=DIVIDES, plain=LANGUAGE_1_WORKFLOW, other=other)
    ann.divide(1, 0, 0, 0)
    for name in ("plain", "other"):
        put = ann.do("PUT", f"{SLOS}/{name}", {"workflow": "order", "share": 0.9, "notify": name})
        assert (put["burning"], put["standing"]["budget_left"]) == (True, -6.5)

    def started():
        ids = [each["breach"]["execution_id"] for each in ann.do("GET", SLOS)["items"]]
        return all(ids) and [ann.do("GET", f"/v1/executions/{id}?wait_s=20") for id in ids]

    told, plain = eventually(started, every_s=1.0, what="both starts")
    assert (told["status"], plain["status"]) == ("completed", "completed")
    assert told["final_output"] == transcribed("team: ", "other", 3, 4, "order", "1h")

    def metrics():
        with urlopen(served.address + "/metrics", timeout=30) as answer:
            return [line for line in answer.read().decode().splitlines() if 'goal="plain"' in line]

    lines = eventually(lambda: len(found := metrics()) == 6 and found, what="its metrics")
    assert 'thaiyyal_goal_burning{goal="plain",tenant="burns"} 1.0' in lines
    assert 'thaiyyal_goal_budget_left_ratio{goal="plain",tenant="burns"} -6.5' in lines
    assert 'thaiyyal_goal_burn_rate{goal="plain",tenant="burns",window="5m"} 7.5' in lines


def test_a_late_execution_counts_as_one_miss_before_and_after_it_ends(served):
    ann = Person(served, "late")
    ann.register(order=WAITS)
    id = ann.do("POST", "/v1/executions", {"workflow_id": "order"})["id"]
    ann.do("PUT", f"{SLOS}/order", {"share": 0.99, "within_s": 0.001})

    def missed():
        found = ann.do("GET", f"{SLOS}/order")
        return [found["burning"], *(found["standing"][each] for each in ("missed", "late", "slow"))]

    assert missed() == [False, 1, 1, 0]
    ann.do("POST", f"/v1/executions/{id}/cancel", {})
    ann.do("GET", f"/v1/executions/{id}?wait_s=20")
    assert missed() == [False, 1, 0, 1]
    ann.do("DELETE", f"{SLOS}/order")
    assert ann.refused("GET", f"{SLOS}/order") == ann.refused("DELETE", f"{SLOS}/order")


@pytest.mark.parametrize(
    ("body", "words"),
    [
        ({"share": 99}, transcribed("0.99")),
        ({"share": 1}, transcribed()),
        ({"over_s": 60}, transcribed("over_s")),
        ({"within_s": 0}, transcribed("within_s")),
        ({"workflow": "odrer"}, transcribed("404", "odrer")),
        ({"notify": "nobody"}, transcribed("404", "nobody")),
        ({"notify": "order@7"}, transcribed(7)),
        ({"notify": "@7"}, transcribed()),
        ({"notify": "order"}, transcribed("'by'")),
    ],
)
def test_an_invalid_slo_is_rejected(served, body, words):
    ann = Person(served, "wrong")
    ann.register(order=DIVIDES)
    assert ann.refused("PUT", f"{SLOS}/order", {"share": 0.99, **body}) == words
    assert ann.names(SLOS) == []


def test_policies_hide_slos_of_hidden_workflows_and_deny_alerts_the_caller_cannot_start(served):
    admin, ann = Person(served, "rules", "admin", "root"), Person(served, "rules")
    admin.register(order=DIVIDES, wages=DIVIDES, pager=workflow())
    for name in ("order", "wages"):
        admin.do("PUT", f"{SLOS}/{name}", {"share": 0.99})
    admin.divide(1)
    rules = """
    @id("wages") forbid (principal, action, resource == Workflow::"wages");
    @id("pager") forbid (principal, action == Action::"executions:start", resource == Workflow::"pager");
    """
    admin.do("PUT", "/v1/access/rules", {"text": rules})
    assert ann.names(SLOS) == ["order"]
    for method, body in (("GET", None), ("DELETE", None), ("PUT", {"workflow": "order", "share": 0.5})):
        assert ann.refused(method, f"{SLOS}/wages", body) == transcribed(404)
    assert ann.refused("PUT", f"{SLOS}/mine", {"workflow": "wages", "share": 0.5}).startswith("404")
    assert ann.refused("PUT", f"{SLOS}/order", {"share": 0.5, "notify": "pager"}).startswith("403")
    assert ann.do("PUT", f"{SLOS}/order", {"share": 0.5})["standing"]["met"] == 1


def test_a_change_request_shows_what_it_replaces_and_is_applied_after_approval(served):
    admin, ann = Person(served, "agree", "admin", "root"), Person(served, "agree")
    admin.register(order=DIVIDES)
    changes = {
        f"{SLOS}/order": ({"share": 0.99}, {"share": 0.5}),
        f"{QUERIES}/q": ({"sql": "select 1"}, {"sql": "select 2"}),
    }
    for path, (before, _) in changes.items():
        ann.do("PUT", path, before)
    rule = """@id("two") @agree("1 of role:admin") forbid (principal, action == Action::"workflows:write", resource)
    unless { principal in Role::"admin" };"""
    admin.do("PUT", "/v1/access/rules", {"text": rule})
    for path, (before, after) in changes.items():
        status, held = ann.ask("PUT", path, after)
        assert status == 202, held
        assert before.items() <= ann.do("GET", path).items()
        request = f"/v1/decisions/{held['request']}"
        assert before.items() <= admin.do("GET", request)["before"].items()
        admin.do("POST", f"{request}/agree", {})
        eventually(lambda: after.items() <= ann.do("GET", path).items(), what=path)  # noqa: B023


def test_slos_of_all_tenants_are_paged_for_cluster_wide_callers_and_counted_separately(served):
    for tenant, numbers in (("page-a", [1]), ("page-b", [1, 1])):
        ann = Person(served, tenant)
        ann.register(order=DIVIDES)
        ann.divide(*numbers)
        ann.do("PUT", f"{SLOS}/order", {"share": 0.99})
    assert ann.refused("GET", f"{SLOS}?all_tenants=1").startswith("403")
    assert Person(served, "page-b", "operator").refused("DELETE", f"{SLOS}/order").startswith("403")
    assert [each["tenant"] for each in ann.do("GET", f"{SLOS}?cursor=page-a/")["items"]] == ["page-b"]
    met, cursor = {}, ""
    while cursor is not None:
        page = served.request("GET", f"{SLOS}?all_tenants=1&limit=1&cursor={cursor}")
        [goal], cursor = page["items"], page["cursor"]
        met[goal["tenant"]] = goal["standing"]["met"]
    assert (met["page-a"], met["page-b"]) == (1, 2)


def test_a_saved_query_belongs_to_its_tenant_and_cannot_be_deleted_while_in_use(served):
    ann, viewer = Person(served, "saved"), Person(served, "saved", "viewer")
    body = {"sql": "select count(*) n from executions", "about": "All of them"}
    kept = ann.do("PUT", f"{QUERIES}/all", body)
    assert kept == ann.do("PUT", f"{QUERIES}/all", body) == viewer.do("GET", f"{QUERIES}/all")
    assert viewer.do("POST", "/v1/analytics/sql", {"sql": kept["sql"]})["rows"] == [[0]]
    assert viewer.refused("PUT", f"{QUERIES}/all", body).startswith("403")
    assert Person(served, "elsewhere").refused("GET", f"{QUERIES}/all").startswith("404")
    ann.do("PUT", f"{QUERIES}/one", {"sql": "select 1"})
    assert (viewer.names(f"{QUERIES}?limit=1"), viewer.names(f"{QUERIES}?cursor=all")) == (["all"], ["one"])
    panels = [{"title": "All", "query": "all", "show": "number"}, {"title": "Steps", "sql": "from steps"}]
    board = ann.do("PUT", f"{DASHBOARDS}/week", {"panels": panels})
    assert viewer.do("GET", DASHBOARDS)["items"] == [board]
    assert ann.do("PUT", f"{DASHBOARDS}/week", {"panels": board["panels"]}) == board
    assert ann.refused("DELETE", f"{QUERIES}/all") == transcribed(409, "all", "week")
    ann.do("DELETE", f"{DASHBOARDS}/week")
    ann.do("DELETE", f"{QUERIES}/all")
    assert (ann.names(DASHBOARDS), ann.names(QUERIES)) == ([], ["one"])
    records = Person(served, "saved", "admin").do("GET", "/v1/audit")
    assert all(word in json.dumps(records) for word in ("putSavedQuery", "deleteSavedQuery", "putDashboard"))


@pytest.mark.parametrize(
    ("path", "body", "words"),
    [
        (f"{QUERIES}/q", {"sql": "select nothing from steps"}, transcribed(422, "sql", "Binder Error")),
        (f"{QUERIES}/q", {"sql": "select 1\0; drop view steps"}, transcribed(422, "sql")),
        (f"{QUERIES}/a%20b", {"sql": "select 1"}, transcribed("name")),
        (f"{DASHBOARDS}/d", {"panels": [{"title": "", "query": "q"}]}, transcribed("panels[0].query")),
        (f"{DASHBOARDS}/d", {"panels": [{"title": ""}]}, transcribed()),
        (
            f"{DASHBOARDS}/d",
            {"panels": [{"title": "", "sql": "select 1", "show": "pie"}]},
            transcribed("pie"),
        ),
        (f"{DASHBOARDS}/d", {"panels": [{"title": "", "sql": "select 1"}] * 25}, transcribed("24")),
        (
            f"{DASHBOARDS}/d",
            {"panels": [{"title": "", "sql": s} for s in ("from steps", "x")]},
            transcribed("panels[1].sql"),
        ),
    ],
)
def test_invalid_queries_and_dashboards_are_not_saved(served, path, body, words):
    ann = Person(served, "unsaved")
    assert ann.refused("PUT", path, body).splitlines()[0] == words
    assert ann.names(QUERIES) == ann.names(DASHBOARDS) == []
