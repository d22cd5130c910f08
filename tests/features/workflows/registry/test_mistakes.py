"""A node refuses a new definition with a mistake on every route, except those of the original engine."""

import json
from urllib.error import HTTPError

import pytest

from tests.unit.language.test_mistakes import CHECK, MONEY, A, B, flow, step, version_1
from thaiyyal.client import ApiError

PAID = step("pay", "set", values={"paid": True})
WITHOUT_PORT = flow([CHECK, PAID], "check pay")


@pytest.fixture
def client(tenant):
    with tenant.client() as client:
        yield client


def refusal(call, *arguments, **options):
    with pytest.raises(ApiError) as refused:
        call(*arguments, **options)
    return refused.value.code, [each["path"] for each in refused.value.problems]


def test_a_mistake_is_refused_by_a_registration_a_start_and_a_fork(client):
    expected = ("workflow_invalid", ["edges[0]"])
    assert refusal(client.register_workflow, WITHOUT_PORT, workflow_id="refund") == expected
    assert refusal(client.run, WITHOUT_PORT) == expected
    right = client.run(flow([CHECK, PAID], "check:true pay"))
    assert refusal(client.fork, right.id, "pay", workflow=WITHOUT_PORT) == expected


def test_a_test_run_is_refused_only_for_the_mistakes_of_the_steps_that_it_uses(tenant):
    workflow = flow([A, CHECK, PAID], "check pay")
    tested = tenant.request("POST", "/v1/trials", {"workflow": workflow, "step": "a", "wait_s": 10})
    assert tested["status"] == "completed"
    with pytest.raises(HTTPError) as refused:
        tenant.request("POST", "/v1/trials", {"workflow": workflow, "step": "pay", "up_to": True})
    assert [each["path"] for each in json.load(refused.value)["problems"]] == ["edges[0]"]


@pytest.mark.parametrize("condition", ["1 > 2", "2 > 1"])
def test_an_edge_from_always_is_followed_for_every_choice(client, condition):
    workflow = flow([step("check", "condition", condition=condition), PAID], "check:always pay")
    assert client.run(workflow).final_output == {"paid": True}


def test_an_edge_from_always_is_not_followed_after_a_failure(client):
    failing = step("check", "condition", condition="inputs.missing > 1")
    assert client.run(flow([failing, PAID, A], "check:always pay", "check:error a")).final_output == 100


def test_a_total_is_shared_on_request(client):
    more = step("more", "accumulator", accum_op="sum", shared=True)
    assert client.run(flow([A, MONEY, B, more], "a money", "money b", "b more")).final_output["value"] == 119


def test_an_unknown_data_class_is_refused(tenant, client):
    workflow = flow([A | {"class": "helth"}])
    expected = ("class_unknown", ["nodes[0].class"])
    assert refusal(client.register_workflow, workflow, workflow_id="patient") == expected
    assert refusal(client.run, workflow) == expected
    report = tenant.request("POST", "/v1/workflows:validate", {"workflow": workflow, "cluster": True})
    assert (report["valid"], [each["path"] for each in report["problems"]]) == (False, expected[1])


def test_the_original_routes_accept_a_mistake_and_the_stored_version_runs(tenant, client):
    workflow = version_1([step("a", "number", value=1, unit="kg")])
    assert refusal(client.run, workflow) == ("workflow_invalid", ["nodes[0].data.unit"])
    assert tenant.request("POST", "/api/v1/workflow/execute", workflow)["results"]["final_output"] == 1
    saved = tenant.request("POST", "/api/v1/workflow/save", {"name": "weight", "data": workflow})
    assert client.run(workflow_id=saved["id"]).final_output == 1
