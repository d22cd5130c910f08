"""The views of the whole cluster and SSO logins, on a worker outside the region of a partition.

The tests share one cluster, and run in order.
"""

import time
from types import SimpleNamespace
from urllib.parse import urlsplit

import pytest

from node.identity.master_keys import VARIABLE, new_key_text
from tests.features.audit.streams.receivers import http_receiver
from tests.process.partitions.test_shared_data import PAYMENT
from tests.support.nodes.cluster_process import Cluster
from tests.support.nodes.node_process import run_cli
from tests.support.nodes.partitions import create_partition, move_tenant
from tests.support.nodes.partitions import request as send
from tests.support.servers.oidc_issuer import running_issuer
from tests.waiting import eventually

WORKFLOW = {
    "language": 2,
    "nodes": [{"id": "n", "type": "expression", "data": {"expression": "1 + 1"}}],
    "edges": [],
}
RULES = """
@id("starts") @agree("1 of finance")
forbid (principal in Group::"authors", action == Action::"executions:start", resource);
"""
TENANTS = ("home", "shop")


@pytest.fixture(scope="module")
def world(tmp_path_factory):
    with running_issuer() as issuer:
        grants = issuer.options("admins=admin", "authors=author", "finance=viewer")
        cluster = Cluster(
            tmp_path_factory.mktemp("views"),
            options=(*grants, "--slots", "1", "--voters", "1"),
            env={VARIABLE: new_key_text(b"k" * 32)},
        )
        try:
            us, eu, worker = (
                cluster.add(name, options=("--region", name[-2:])) for name in ("us", "eu", "w-us")
            )
            admin = issuer.token("ada", "admins")

            def call(method, path, body=None, *, node=worker, token=admin, status=(200, 201), **options):
                found = send(
                    node, method, path, body, headers={"Authorization": f"Bearer {token}"}, **options
                )
                assert found[0] in status, found
                return found[1]

            cluster.wait_formed(voters=1, up=3)
            create_partition(eu, "eu", voters=1, within=["eu"])
            move_tenant(eu, "shop", "eu")
            call("PUT", "/v1/cost/prices", {"currency": "EUR", "nodes": [{"per_hour": "3600"}]})
            for tenant in TENANTS:
                call("POST", "/v1/workflows", {"id": "sum", "workflow": WORKFLOW}, node=eu, tenant=tenant)
                call("POST", "/v1/executions", {"workflow_id": "sum", "wait_s": 20}, node=eu, tenant=tenant)
                call("PUT", "/v1/analytics/goals/sum", {"share": 0.9}, node=eu, tenant=tenant)
            yield SimpleNamespace(call=call, us=us, eu=eu, worker=worker, issuer=issuer)
        finally:
            cluster.close()


def missing(response):
    return [(gap["why"], gap["partition"]) for gap in response["gaps"] if "partition" in gap]


def test_cost_covers_the_partition_and_names_it_where_details_must_stay_there(world):
    assert {line.get("tenant") for line in world.call("GET", "/v1/cost?by=tenant")["lines"]} >= {*TENANTS}
    assert missing(world.call("GET", "/v1/cost?by=execution")["tables"]) == [("outside_region", "eu")]
    assert missing(world.call("GET", "/v1/cost?by=execution", node=world.eu)["tables"]) == []


def test_the_other_totals_cover_the_partition(world):
    assert [each["attempts"] for each in world.call("GET", "/v1/usage?by=tenant")["usage"]] == [1, 1]
    for path in ("/v1/queues", "/v1/autoscale", "/v1/autoscale/work"):
        assert "unavailable_partitions" not in world.call("GET", path)
    voters = world.call("GET", "/v1/analytics/status")["voters"]
    assert {each.get("partition") for each in voters if each["is_heard"]} == {None, "eu"}
    eventually(lambda: world.call("GET", "/v1/cost/sizes/nodes")["kinds"][0]["attempts"] == 2, timeout_s=60)


def test_the_slos_of_all_tenants_are_listed_page_by_page(world):
    def pages():
        first = world.call("GET", "/v1/analytics/goals?all_tenants=1&limit=1")
        second = world.call("GET", f"/v1/analytics/goals?all_tenants=1&limit=1&cursor={first['cursor']}")
        assert (second["cursor"], missing(first), missing(second)) == (None, [], [])
        return [(each["tenant"], each["standing"]["met"]) for each in first["items"] + second["items"]]

    eventually(lambda: pages() == [("home", 1), ("shop", 1)], timeout_s=60)


def test_the_streams_of_all_partitions_are_listed_without_the_errors_of_their_receivers(world):
    def streams():
        return {each["of"]: each for each in world.call("GET", "/v1/audit/streams")["streams"]}

    with http_receiver() as receiver:
        receiver.judge = lambda records: (503, {}, b"")
        for query in ("", "?of=shop"):
            body = {"to": f"http://127.0.0.1:{receiver.port}", "since": 0}
            world.call("PUT", f"/v1/audit/streams/siem{query}", body, node=world.eu)
        eventually(lambda: all(each["problem"] for each in streams().values()), timeout_s=30)
        assert {of: "503" in each["problem"] for of, each in streams().items()} == {None: True, "shop": False}
        assert "503" in world.call("GET", "/v1/audit/streams/siem")["problem"]
        for query in ("", "?of=shop"):
            world.call("DELETE", f"/v1/audit/streams/siem{query}", node=world.eu, status=(204,))


def test_the_access_review_names_the_tenants_that_have_rules_in_other_partitions(world):
    world.call("PUT", "/v1/access/rules", {"text": RULES}, node=world.eu, tenant="shop")
    assert world.call("GET", "/v1/access/review", node=world.us)["other_tenants"] == ["shop"]


def test_a_link_leads_to_the_region_of_its_execution(world):
    shop = {"node": world.eu, "tenant": "shop"}
    id = world.call("POST", "/v1/executions", {"workflow": PAYMENT}, status=(202,), **shop)["id"]
    results = eventually(
        lambda: world.call("GET", f"/v1/executions/{id}", **shop)["node_results"], timeout_s=30
    )
    assert send(world.worker, "POST", urlsplit(results["made"]["paid"]).path, {})[0] == 421


def test_a_partition_that_is_down_is_named_and_later_learns_of_a_lost_role(world):
    call, issuer, shop = world.call, world.issuer, {"node": world.eu, "tenant": "shop"}
    start, author = {"workflow_id": "sum"}, issuer.token("gus", "authors")
    number = call("POST", "/v1/executions", start, token=author, status=(202,), **shop)["request"]
    world.eu.kill()
    call("GET", "/v1/whoami", token=issuer.token("gus", iat=int(time.time()) + 5), status=(403,))
    slos = call("GET", "/v1/analytics/goals?all_tenants=1")
    assert [each["tenant"] for each in slos["items"]] == ["home"]
    assert missing(slos) == [("partition_unavailable", "eu")]
    listed = run_cli("cluster", "queues", "list", node=world.us, timeout_s=120)
    assert "eu;" in listed.stderr.split()
    [error] = call("POST", "/v1/graphql", {"query": "{ queues { name } }"})["errors"]
    assert (error["extensions"]["code"], error["message"].split()[-1]) == ("unavailable", "eu")
    world.eu.start()

    def has_access():
        review = call("GET", "/v1/access/review", status=(200, 503), **shop)
        return "entries" not in review or any(each["id"] == "jwt:gus" for each in review["entries"])

    eventually(lambda: not has_access(), timeout_s=60, every_s=0.2)
    approver = issuer.token("fay", "finance")
    assert call("POST", f"/v1/decisions/{number}/agree", token=approver, **shop)["status"] == "void"
