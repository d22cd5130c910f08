"""Tests policies, temporary grants and change requests on three voters and a worker."""

from __future__ import annotations

import json
import time
from collections.abc import Iterator
from typing import Any
from urllib.error import HTTPError
from urllib.request import Request

import pytest

from tests.support.http_requests import urlopen
from tests.support.nodes.cluster_process import Cluster, running_cluster
from tests.support.nodes.node_process import NodeProcess
from tests.support.servers.oidc_issuer import Issuer, running_issuer
from thaiyyal.client import ApiError

pytestmark = pytest.mark.timeout(300)

RULES = """
@id("support") permit (principal in Group::"support",
  action in [Action::"executions:read", Action::"executions:operate"], resource == Workflow::"refund");
@id("payouts") @agree("1 of finance")
forbid (principal, action == Action::"workflows:write", resource == Workflow::"payout");
@id("wages") @agree("1 of finance") @urgent("30m")
forbid (principal, action == Action::"workflows:write", resource == Workflow::"wages");
@id("uploads") @agree("1 of finance")
forbid (principal in Group::"partners", action == Action::"executions:start", resource);
"""


def workflow(expression: str) -> dict[str, Any]:
    step = {"id": "a", "type": "expression", "data": {"expression": expression}}
    return {"language": 2, "nodes": [step], "edges": []}


class Person:
    """A user who is logged in through SSO."""

    def __init__(self, issuer: Issuer, name: str, *groups: str) -> None:
        self.token = issuer.token(name, *groups)

    def ask(
        self, node: NodeProcess, method: str, path: str, body: Any = None, **headers: str
    ) -> tuple[int, Any]:
        """Send a request, and return the status and JSON body of the response."""
        data = None if body is None else json.dumps(body).encode()
        sent = {"Authorization": f"Bearer {self.token}", "Content-Type": "application/json", **headers}
        request = Request(node.address + path, data=data, method=method, headers=sent)
        try:
            with urlopen(request, timeout=30) as answer:
                text = answer.read()
                return answer.status, json.loads(text) if text else None
        except HTTPError as error:
            return error.code, json.loads(error.read())


@pytest.fixture(scope="module")
def issuer() -> Iterator[Issuer]:
    with running_issuer() as issuer:
        yield issuer


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory, issuer: Issuer) -> Iterator[Cluster]:
    options = issuer.options(
        "authors=author", "finance=viewer", "support=guest", "admins=admin", "partners=operator"
    )
    with running_cluster(tmp_path_factory.mktemp("rules"), voters=3, workers=1, options=options) as cluster:
        for id in ("refund", "payout", "payroll"):
            cluster.leader().request("POST", "/v1/workflows", {"id": id, "workflow": workflow("1")})
        cluster.leader().request("PUT", "/v1/access/rules", {"text": RULES})
        yield cluster


def test_support_sees_refunds_and_nothing_else_on_every_node(cluster: Cluster, issuer: Issuer) -> None:
    support, author = Person(issuer, "sue", "support"), Person(issuer, "art", "authors")
    leader = cluster.leader()
    ids = {}
    for name in ("refund", "payroll"):
        status, execution = author.ask(leader, "POST", "/v1/executions", {"workflow_id": name, "wait_s": 5})
        assert status == 200
        ids[name] = execution["id"]
    for node in cluster.alive():
        status, page = support.ask(node, "GET", "/v1/executions")
        assert {each["workflow_id"] for each in page["executions"]} == {"refund"}, node.name
        assert support.ask(node, "GET", f"/v1/executions/{ids['refund']}")[0] == 200
        assert support.ask(node, "GET", f"/v1/executions/{ids['payroll']}")[0] == 404
        assert support.ask(node, "POST", "/v1/executions", {"workflow_id": "refund"})[0] == 403
        assert support.ask(node, "GET", "/v1/workflows/payroll")[0] == 403
        permissions = support.ask(node, "GET", "/v1/whoami")[1]["permissions"]
        assert permissions == ["open", "look", "executions:read", "executions:operate"]


def test_a_change_request_waits_for_approval_and_is_executed_once(cluster: Cluster, issuer: Issuer) -> None:
    author, finance = Person(issuer, "art", "authors"), Person(issuer, "fay", "finance")
    others = [node for node in cluster.alive() if node is not cluster.leader()]
    body = {"id": "payout", "workflow": workflow("2")}
    status, waits = author.ask(others[0], "POST", "/v1/workflows", body, **{"Idempotency-Key": "k1"})
    assert (status, waits["waits_for"]) == (202, ["1 of finance"])
    again = author.ask(others[1], "POST", "/v1/workflows", body, **{"Idempotency-Key": "k1"})
    assert again[1]["request"] == waits["request"]
    path = f"/v1/decisions/{waits['request']}"
    assert author.ask(others[0], "POST", f"{path}/agree")[0] == 403
    [mine] = finance.ask(others[0], "GET", "/v1/decisions")[1]["decisions"]
    assert (mine["id"], mine["may_agree"], mine["by"]) == (waits["request"], True, "jwt:art")
    assert finance.ask(others[0], "GET", path)[1]["before"] == workflow("1")
    cluster.leader().kill()
    status, done = finance.ask(others[1], "POST", f"{path}/agree", {"comment": "as discussed"})
    assert (status, done["status"]) == (200, "done"), done
    assert author.ask(others[0], "GET", "/v1/workflows/payout")[1]["version"] == 2
    assert finance.ask(others[0], "POST", f"{path}/agree")[0] == 409
    time.sleep(6)
    assert author.ask(others[0], "GET", "/v1/workflows/payout")[1]["version"] == 2


def test_an_upload_that_waits_for_approval_is_stored_unchanged(cluster: Cluster, issuer: Issuer) -> None:
    partner, finance = Person(issuer, "pat", "partners"), Person(issuer, "fay", "finance")
    worker, value = cluster.nodes["w0"], "x" * 900_000
    status, waits = partner.ask(worker, "PUT", "/v1/payloads", value)
    assert status == 202, waits
    done = finance.ask(worker, "POST", f"/v1/decisions/{waits['request']}/agree")[1]
    assert done["status"] == "done", done["outcome"]
    [record] = cluster.leader().request("GET", "/v1/audit?action=putPayload")["records"]
    assert partner.ask(worker, "GET", f"/v1/payloads/{record['target']}") == (200, value)


def test_an_urgent_change_runs_first_and_needs_approval_afterwards(cluster: Cluster, issuer: Issuer) -> None:
    author, finance = Person(issuer, "art", "authors"), Person(issuer, "fay", "finance")
    node = cluster.leader()
    waits = author.ask(node, "POST", "/v1/workflows", {"id": "wages", "workflow": workflow("1")})[1]
    path = f"/v1/decisions/{waits['request']}"
    assert finance.ask(node, "POST", f"{path}/urgent", {"reason": "mine"})[0] == 403
    status, done = author.ask(node, "POST", f"{path}/urgent", {"reason": "INC-812"})
    assert (status, done["status"], done["urgent"]) == (200, "waiting", "INC-812")
    assert author.ask(node, "GET", "/v1/workflows/wages")[1]["version"] == 1
    another = author.ask(node, "POST", "/v1/workflows", {"id": "wages", "workflow": workflow("2")})
    assert another[0] == 201, "it may go on for so long as the rule says"
    assert finance.ask(node, "POST", f"{path}/agree")[1]["status"] == "done"


def test_a_temporary_grant_is_requested_approved_by_an_admin_and_expires_on_all_nodes(
    cluster: Cluster, issuer: Issuer
) -> None:
    support, admin = Person(issuer, "sue", "support"), Person(issuer, "ada", "admins")
    nodes = cluster.alive()
    body = {"role": "operator", "reason": "INC-812", "for_s": 12, "workflows": ["refund"]}
    status, waits = support.ask(nodes[0], "POST", "/v1/access/grants", body)
    assert (status, waits["waits_for"]) == (202, ["1 of role:admin"])
    agreed = admin.ask(nodes[0], "POST", f"/v1/decisions/{waits['request']}/agree")
    assert agreed[1]["status"] == "done", agreed
    begun = time.monotonic()
    start = {"workflow_id": "refund"}
    time.sleep(5.5)
    assert {support.ask(node, "POST", "/v1/executions", start)[0] for node in nodes} == {202}
    assert support.ask(nodes[0], "POST", "/v1/executions", {"workflow_id": "payroll"})[0] == 403
    time.sleep(max(12.5 - (time.monotonic() - begun), 0))
    voters = [node for node in nodes if node is not cluster.nodes["w0"]]
    assert {support.ask(node, "POST", "/v1/executions", start)[0] for node in voters} == {403}
    time.sleep(5)
    assert {support.ask(node, "POST", "/v1/executions", start)[0] for node in nodes} == {403}


def test_an_admin_cannot_remove_an_approval_policy_alone(cluster: Cluster, issuer: Issuer) -> None:
    admin = Person(issuer, "ada", "admins")
    node = cluster.leader()
    status, waits = admin.ask(node, "PUT", "/v1/access/rules", {"text": "", "remove_all": True})
    assert (status, waits["waits_for"]) == (202, ["1 of finance"])
    made = admin.ask(node, "POST", "/v1/access/tokens", {"name": "fay", "role": "admin"})[1]
    other = Person(issuer, "ada")
    other.token = made["text"]
    status, refused = other.ask(node, "POST", f"/v1/decisions/{waits['request']}/agree")
    assert status == 403, refused
    assert admin.ask(node, "GET", "/v1/access/rules")[1]["text"] == RULES


def test_a_plan_shows_which_decisions_new_policies_would_change(cluster: Cluster, issuer: Issuer) -> None:
    author, admin = Person(issuer, "art", "authors"), Person(issuer, "ada", "admins")
    node = cluster.leader()
    for _ in range(3):
        assert author.ask(node, "POST", "/v1/executions", {"workflow_id": "payroll"})[0] == 202
    forbid = (
        '@id("wages only") forbid (principal in Group::"authors", action, resource == Workflow::"payroll");'
    )
    status, plan = admin.ask(node, "POST", "/v1/access/rules:plan", {"text": RULES + forbid})
    assert status == 200, plan
    [change] = [each for each in plan["changes"] if each["who"] == "jwt:art" and each["after"] == "no"]
    assert (change["operation"], change["thing"], change["before"]) == (
        "startExecution",
        "workflow payroll",
        "yes",
    )
    assert change["rules"] == ["wages only"]
    assert change["count"] >= 3
    assert admin.ask(node, "GET", "/v1/access/rules")[1]["text"] == RULES, "a plan changes nothing"


def test_a_user_with_access_to_the_data_directory_can_recover_from_a_policy_lockout(
    cluster: Cluster, issuer: Issuer
) -> None:
    admin, node = Person(issuer, "ada", "admins"), cluster.leader()
    lockout_policy = '@id("wall") forbid (principal, action == Action::"access:manage", resource)'
    status, refused = admin.ask(node, "PUT", "/v1/access/rules", {"text": f"{RULES}{lockout_policy};"})
    assert (status, refused["code"]) == (422, "locked_out")
    text = f'{RULES}{lockout_policy} unless {{ principal == User::"ada" }};'
    assert admin.ask(node, "PUT", "/v1/access/rules", {"text": text})[0] == 200
    recovered = Person(issuer, "nobody")
    with cluster.client() as local:
        with pytest.raises(ApiError, match="wall"):
            local.access.put_rules(RULES)
        recovered.token = local.access.recover().text or ""
    assert admin.ask(node, "POST", "/v1/access/tokens:recover")[0] == 404
    assert recovered.ask(node, "PUT", "/v1/access/rules", {"text": RULES})[0] == 200
    [record] = recovered.ask(node, "GET", "/v1/audit?action=putRules&limit=1")[1]["records"]
    assert record["how"] == "recovery"
    assert recovered.ask(node, "PUT", "/v1/access/rules", {"text": "", "remove_all": True})[0] == 200, (
        "no rule binds it"
    )
    assert recovered.ask(node, "PUT", "/v1/access/rules", {"text": RULES})[0] == 200
