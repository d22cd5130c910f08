"""Business keys, conflict rules, start times, debouncing and batching, through the API of a node."""

import json
from datetime import UTC, datetime, timedelta
from urllib.error import HTTPError

import pytest

from tests.support.rigs.classified_data import flow, step
from thaiyyal.client import ApiError, Start

WAITS = flow(step("go", "wait_signal", name="go"))
ORDER = WAITS | {"policy": {"key": "inputs.order"}}
ECHO = flow(step("echo", "expression", expression="inputs"))
DEBOUNCED = ECHO | {"policy": {"key": "inputs.order", "debounce": {"wait": "1h", "max_wait": "2h"}}}
PAIRS = ECHO | {"policy": {"key": "inputs.order", "batch": {"size": 2, "wait": "1h"}}}


@pytest.fixture
def client(tenant):
    with tenant.client() as client:
        for id, workflow in {"waits": WAITS, "order": ORDER, "debounced": DEBOUNCED, "pairs": PAIRS}.items():
            client.register_workflow(workflow, workflow_id=id)
        yield client


def order(client, workflow="order", number=1, **options):
    return client.start(workflow_id=workflow, inputs={"order": number}, **options)


def refusal(function, *arguments, **options):
    with pytest.raises(ApiError) as raised:
        function(*arguments, **options)
    return raised.value


def test_each_conflict_rule(client):
    holder = order(client)
    error = refusal(client.start, workflow_id="order", business_key="1")
    assert (error.status, error.code) == (409, "key_in_use")
    assert all(word in str(error) for word in (holder.id, "use_existing", "queue", "replace"))
    assert order(client, on_conflict="use_existing").id == holder.id
    queued = order(client, on_conflict="queue")
    assert (queued.status, queued.business_key) == ("queued", "1")
    order(client, on_conflict="replace")
    listed = [(each.status, each.business_key, each.tags) for each in client.list().executions]
    assert listed[1:] == [("cancelled", "1", {})] * 2


@pytest.mark.parametrize(
    ("options", "text"),
    [
        ({"business_key": "a\nb"}, "printable"),
        ({"business_key": "a" * 201}, "200"),
        ({"on_conflict": "queue"}, "needs a key"),
        ({"business_key": "a", "on_conflict": "ignore"}, "on_conflict"),
        ({"start_at": "soon"}, "timestamp"),
        ({"start_at": "2999-01-01"}, "366 days"),
        ({"workflow_id": "order", "inputs": {"order": ""}}, "policy.key"),
    ],
)
def test_invalid_options_are_refused(client, options, text):
    error = refusal(client.start, **{"workflow_id": "waits"} | options)
    assert error.status in (400, 422)
    assert text in str(error)


def test_a_start_waits_for_its_time(client):
    at = datetime.now(UTC) + timedelta(seconds=1)
    started = client.start(ECHO, start_at=at)
    assert abs(datetime.fromisoformat(started.starts_at) - at) < timedelta(seconds=0.2)
    ended = client.wait(started.id)
    assert (ended.starts_at, ended.started_at >= started.starts_at) == (None, True)


def test_the_idempotency_key_covers_the_options_and_outlives_the_execution(client):
    first, second = (order(client, "pairs", idempotency_key=key) for key in "ab")
    assert client.wait(first.id).id == second.id
    for key in "ab":
        again = order(client, "pairs", idempotency_key=key)
        assert (again.id, again.status, again.deduplicated) == (first.id, "completed", True)
    assert refusal(order, client, "pairs", idempotency_key="b", on_conflict="replace").code == "conflict"


def test_every_start_of_a_batch_can_wait_for_its_result(client):
    starts = [Start(workflow_id="pairs", inputs={"n": n}, business_key="k") for n in (1, 2)]
    first, second = client.start_batch(starts, wait_s=30)
    assert first.final_output == second.final_output == {"n": 2, "batch": [{"n": 1}, {"n": 2}]}


def test_a_test_run_takes_no_key_and_gets_a_batch_of_one(client):
    ended = client.start(PAIRS, inputs={"n": 1}, tags={"trial": "*"}, wait_s=30)
    assert (ended.business_key, ended.final_output) == (None, {"n": 1, "batch": [{"n": 1}]})
    assert order(client, tags={"trial": "*"}).business_key == "1"


def test_the_cli(tenant, client, tmp_path):
    words = "run --id waits --business-key k --on-conflict queue --start-at 10m --no-wait --json"
    started = json.loads(tenant.cli(*words.split()).stdout)
    assert started["business_key"] == "k"
    assert datetime.fromisoformat(started["starts_at"]) > datetime.now(UTC) + timedelta(minutes=9)
    (tmp_path / "pairs.json").write_text(json.dumps(PAIRS))
    local = json.loads(tenant.cli("run", str(tmp_path / "pairs.json"), "--local", "--json").stdout)
    assert local["final_output"] == {"batch": [{}]}


def test_graphql(client):
    document = 'mutation { startExecution(workflowId: "waits", businessKey: "k", onConflict: QUEUE) { businessKey } }'
    assert client.graphql(document).data == {"startExecution": {"businessKey": "k"}}


def forbid(tenant, action, annotation=""):
    rule = f'{annotation} forbid (principal, action == Action::"executions:{action}", resource);'
    revision = tenant.request("GET", "/v1/access/rules")["revision"]
    tenant.request("PUT", "/v1/access/rules", {"text": rule, "if_revision": revision})


def test_replace_needs_the_permission_to_cancel(tenant, client):
    holder = order(client)
    forbid(tenant, "operate")
    assert refusal(order, client, on_conflict="replace").status == 403
    forbid(tenant, "operate", '@agree("1 of role:admin")')
    [refused] = client.start_batch([Start(workflow_id="order", business_key="1", on_conflict="replace")])
    assert refused.code == "agreement_needed"
    body = {"workflow_id": "order", "business_key": "1", "on_conflict": "replace"}
    with pytest.raises(HTTPError) as held:
        tenant.request("POST", "/v1/executions", body)
    assert json.load(held.value)["code"] == "nobody_could_agree"
    assert client.get(holder.id).status != "cancelled"


def test_a_caller_who_may_not_read_learns_nothing_about_other_starts(tenant, client):
    holder = order(client)
    order(client, "pairs")
    forbid(tenant, "read")
    assert holder.id not in str(refusal(order, client))
    assert refusal(order, client, on_conflict="use_existing").status == 403
    joined = order(client, "pairs", wait_s=30)
    assert (joined.status, joined.final_output, joined.node_results) == ("completed", None, {})
