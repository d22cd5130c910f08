"""Checks that the current code reads the data that the functions of the same name in `contents` stored.

Each check receives a node, its client, and the expected values. The checks change the data, so they run in the order of
this file.
"""

from __future__ import annotations

import gzip
import json
import shutil
from collections.abc import Callable

import pytest

from tests.features.analytics.node_helpers import run_sql
from tests.features.templates.example_templates import values_of
from tests.stored_data.contents import (
    COUNT_STEPS,
    LENIENT,
    LOOP,
    NO_LANGUAGE,
    SPECIAL_VALUES,
    caller,
    catalogue_files,
    scheduled_outputs,
    wait_for_approval,
    wait_for_rows,
)
from tests.support.rigs.classified_data import Person
from tests.support.rigs.releases_rig import workflow_returning
from tests.support.samples.planted_faults import drive_to_completion
from tests.waiting import DEADLINE_S, eventually
from thaiyyal import NotRecorded, SyncClient
from thaiyyal.errors import ApiError

CHECKS: dict[str, Callable] = {}


def check(function):
    CHECKS[function.__name__] = function
    return function


def output_of(client, id):
    return client.wait(id, timeout_s=DEADLINE_S).final_output


def _without_new_fields(found, old):
    if isinstance(found, dict) and isinstance(old, dict):
        return {name: _without_new_fields(value, old[name]) for name, value in found.items() if name in old}
    if isinstance(found, list) and isinstance(old, list) and len(found) == len(old):
        return list(map(_without_new_fields, found, old, strict=False))
    return found


def _assert_same_responses(person, responses):
    for path, old in responses.items():
        assert _without_new_fields(person.get(path), old) == old, path


@check
def audit(node, client, records):
    assert node.request("GET", "/v1/audit?limit=500")["records"][-len(records) :] == records
    client.register_workflow(workflow_returning(0), workflow_id="audited")
    assert node.request("POST", "/v1/audit:seal")["last"] > len(records) > 5
    lines = b"".join(gzip.decompress(file.read_bytes()) for file in sorted(node.data_dir.glob("audit/*.gz")))
    # A record that moved to another partition with its tenant leaves a stub, which the API does not list.
    in_segments = [each for each in map(json.loads, lines.splitlines()) if "removed" not in each]
    assert in_segments[: len(records)] == records[::-1]


@check
def executions(node, client, stored):
    assert client.get(stored["completed"]).final_output == stored["output"] == 3
    assert client.start(LOOP, inputs={"n": 2}, idempotency_key="once").id == stored["idempotent"]
    for id in stored["waiting"]:
        client.signal(id, "approval", {"by": "the new version"})
    assert [output_of(client, id) for id in stored["waiting"]] == [10, 20, 30, 40, 50]
    assert client.get_workflow("orders").version == stored["version"]
    client.signal(stored["pending_approval"], "approval:boss", {"approved": True, "by": "ann"})
    assert output_of(client, stored["pending_approval"]) == f"approved by {stored['login']}"
    client.signal(stored["early_decision"], "go")
    wait_for_approval(client, stored["early_decision"])
    client.terminate(stored["early_decision"])


@check
def log_tail(node, client, id):
    assert output_of(client, id) == 7


@check
def special_values(node, client, ids):
    assert [client.get(id).final_output for id in ids] == SPECIAL_VALUES


@check
def failed_loop(node, client, id):
    assert output_of(client, client.retry(id).id)["results"] == [10, 20]


@check
def schedules(node, client, outputs):
    assert scheduled_outputs(client, "daily", 2) == [*outputs, 4]


@check
def four_eyes(node, client, stored):
    bob, id = caller(node, stored["bob"]), stored["execution"]
    assert bob.get("/v1/access/rules")["text"] == stored["policy"]
    bob.post(f"/v1/executions/{id}/signals/approval:boss", payload={"approved": True})
    assert [each["approved"] for each in bob.ended({"id": id})["final_output"]["decisions"]] == [True, True]
    bob.post(f"/v1/decisions/{stored['request']}/agree")
    assert bob.run("pay", {})["final_output"] == 5


@check
def forms_and_drafts(node, client, stored):
    _assert_same_responses(Person(node), stored["responses"])
    client.signal(stored["execution"], "approval:boss", {"approved": True, "limit": 6})
    assert output_of(client, stored["execution"])["limit"] == 6


@check
def secrets_and_signatures(node, client, stored):
    _assert_same_responses(Person(node), stored["responses"])
    _assert_same_responses(caller(node, stored["token"]), stored["tenant_responses"])


@check
def personal_data(node, client, stored):
    admin = caller(node, stored["token"])
    assert {id: admin.inputs({"id": id}) for id in stored["inputs"]} == stored["inputs"]
    _assert_same_responses(admin, stored["responses"])


@check
def access_review(node, client, entry):
    entries = node.request("GET", "/v1/access/review")["entries"]
    assert [each["review"] for each in entries if each["id"] == entry["id"]] == [entry["review"]]


@check
def versions_without_labels(node, client, id):
    assert client.get(id).final_output == 4
    assert client.releases.rollback("order").labels["live"].version == 3
    assert (
        client.register_workflow(workflow_returning(2, viewport={"zoom": 2}), workflow_id="order").version
        == 2
    )
    assert client.releases.release("order@4").release.old.earlier == 1


@check
def canary_and_migration(node, client, moved):
    assert client.register_workflow(workflow_returning(2), workflow_id="gone").version == 2
    found = client.releases.labels("tax")
    assert {name: label.version for name, label in found.labels.items()} == {"live": 1, "staging": 2}
    assert (found.release.status, found.release.new.failed) == ("running", 2)
    assert "new rates" in [move.reason for move in found.moves]
    client.start(workflow_id="tax")
    eventually(lambda: client.releases.labels("tax").release.status == "turned_back", what="a rollback")
    assert [(each.status, each.moved) for each in client.migrations.list("moved")] == [("completed", 1)]
    client.signal(moved, "approval")
    assert output_of(client, moved) == 200


@check
def trusted_documents(node, client, stored):
    with SyncClient(node.address, token=stored["token"]) as limited:
        assert limited.graphql(document_id=stored["document"]).data_or_raise() == {
            "whoAmI": {"role": "VIEWER"}
        }
        with pytest.raises(ApiError) as refused:
            limited.graphql("{ __typename }")
        assert refused.value.code == "forbidden"


@check
def history_without_analytics(node, client, ids):
    wait_for_rows(node, COUNT_STEPS, [[len(ids), 0]])
    client.analytics.put_query("q", "SELECT 1")
    client.run(workflow_id="quick")
    wait_for_rows(node, COUNT_STEPS, [[len(ids) + 1, 1]])
    assert run_sql(node, COUNT_STEPS)["gaps"] == []


@check
def analytics(node, client, stored):
    wait_for_rows(node, COUNT_STEPS, [[3, 3]])
    wait_for_rows(node, "SELECT step FROM steps WHERE workflow = 'log/packing'", [["pack"]])
    assert client.analytics.query("q")["sql"] == stored["sql"]
    assert client.analytics.slo("quick")["standing"]["met"] == 3
    _assert_same_responses(Person(node), stored["responses"])
    client.run(workflow_id="quick")
    occupied = "SELECT count(*) - count(lost), sum(occupied['slots']) > 0 FROM steps WHERE workflow = 'quick'"
    wait_for_rows(node, occupied, [[0, True]])


@check
def cost(node, client, stored):
    admin = caller(node, stored["token"])
    spent = float(admin.get("/v1/cost?workflow=sized")["total"]["amount"])
    assert spent == pytest.approx(stored["spent"], rel=0.01)
    assert stored["spent"] > 0
    assert "shop:month" in admin.get(f"/v1/executions/{stored['blocked']}/why")["text"]
    budget = node.request("GET", "/v1/cost/budgets/shop:month")
    assert (budget["state"], budget["held"]) == ("used_up", 1)
    node.request("DELETE", "/v1/cost/budgets/shop:month")
    assert admin.ended({"id": stored["blocked"]})["status"] == "completed"


@check
def unrecorded_execution(node, client, id):
    client.signal(id, "approval")
    assert output_of(client, id) == 20
    with pytest.raises(NotRecorded) as refused:
        client.at(id, 3)
    assert refused.value.last_event == 0
    fork = client.fork(id, "approval").id
    client.signal(fork, "approval")
    assert output_of(client, fork) == client.evaluate(fork, "node.end").value == 20


@check
def recordings(node, client, stored):
    ids, fork = stored["ids"], stored["fork"]
    client.resume(fork)
    assert drive_to_completion(client, fork).final_output == client.get(ids["loop"]).final_output
    for id in (*ids.values(), fork):
        state = client.at(id).raw
        assert (state["exact_until"], state["last_event"]) == (None, state["events"])
    for name, fault in stored["faults"].items():
        at = client.evaluate(ids[name], fault["shows"], first=True).at
        assert client.evaluate(ids[name], fault["expression"], at=at).value == fault["value"]


@check
def catalogue(node, client, stored):
    [card] = client.templates.search("greet", catalogue="team")["templates"]
    assert card["hash"] == stored["hash"]
    assert client.templates.get("team/greeting")["workflow"] == stored["workflow"]
    assert client.templates.test("team/greeting")["passed"]
    assert client.templates.origin("made")["state"] == "current"
    values_of(stored["template"]["workflow.json"], "line")["times"] = 2
    client.catalogues.refresh("team", files=catalogue_files(stored["template"]))
    assert client.templates.update("made")["registered"]["version"] == 3
    assert client.run(workflow_id="made").final_output == {"text": "Hi world!", "times": 2, "mine": True}


@check
def breakpoints(node, client, stored):
    assert client.breakpoints.get(stored["breakpoint"]).paused
    client.breakpoints.resume(stored["execution"])
    assert output_of(client, stored["execution"]) == 17


@check
def suggestions(node, client, stored):
    def summary(view):
        return [
            (each["number"], each["kind"], each["changes"], each["state"]) for each in view["suggestions"]
        ]

    assert summary(client.optimizer.suggestions("even")) == summary(stored) != []
    assert client.releases.labels("even").release.status == "running"


@check
def regions(node, client, stored):
    found = node.request("GET", "/v1/regions")
    assert [each["name"] for each in found["regions"]] == ["eu"]
    for field in ("region", "by", "asked_at", "outcome"):
        assert found["drills"][0][field] == stored["drills"][0][field]
    node.request(
        "POST", "/v1/regions/us/drain", {}
    )  # This region has no nodes, so only its stored drain is known.


@check
def sagas_and_races(node, client, stored):
    for id in stored.values():
        client.signal(id, "go")
    assert output_of(client, stored["race"]) == "go"
    saga = client.wait(stored["saga"], timeout_s=DEADLINE_S)
    steps = {each.id: each.status for each in client.get(saga.id, steps=True).steps}
    assert (saga.status, steps["cancel"], steps["close"]) == ("failed", "completed", "completed")


@check
def business_keys(node, client, stored):
    for id, output in ((stored["holder"], 20), (stored["queued"], 30)):
        eventually(lambda id=id: client.get("keyed/A").id == id, what="the holder of the business key")
        client.signal("keyed/A", "approval")
        assert output_of(client, id) == output
    assert client.start(workflow_id="digest", inputs={"n": 2}).id == stored["batch"]
    assert output_of(client, stored["batch"]) == [1, 2]
    assert output_of(client, stored["delayed"]) == 20


@check
def webhooks(node, client, path):
    assert Person(node).post(path, n=3) == {"got": 3}
    client.schedules.resume("echo")
    [started] = eventually(
        lambda: node.request("GET", "/v1/executions?workflow=echo")["executions"], what="the backlog"
    )
    assert output_of(client, started["id"]) == 2


@check
def code_workflows(node, client, id):
    client.signal(id, "go")
    assert output_of(client, id) == [20, 30]


@check
def lenient_versions(node, client, stored):
    """Running executions continue, and the stored versions start new ones, with the results of release 0.23.0."""
    outputs = {
        "approval_edge": "paid",
        "condition_edge": "followed",
        "unknown_keys": "ignored",
        "join_first": {"strategy": "first", "value": "a"},
    }
    for workflow in (*LENIENT.values(), NO_LANGUAGE):
        with pytest.raises(ApiError) as refused:
            client.register_workflow(workflow, workflow_id="again")
        assert refused.value.problems
    assert output_of(client, stored["no_language"]) == "version 1"
    assert client.start(workflow_id="no_language", inputs={"total": 5000}).status != "failed"
    for name, running in stored["waiting"].items():
        for id in (running, client.start(workflow_id=name).id):
            if name == "approval_edge":
                wait_for_approval(client, id)
                client.signal(id, "approval:boss", {"approved": True})
            else:
                client.signal(id, "go")
            assert output_of(client, id) == outputs[name], name


@check
def sleeping_execution(node, client, id):
    client.signal(id, "approval")
    assert output_of(client, id) == 200


@check
def partitions(node, client, stored):
    admin, id = caller(node, stored["token"]), stored["execution"]
    assert node.request("GET", "/v1/tenants/mover")["partition"] == "second"
    admin.post(f"/v1/executions/{id}/signals/approval")
    assert admin.ended({"id": id})["final_output"] == 30


@check
def packages(node, client, outputs):
    """Continue a trigger from its position, with the unpacked package and then from the stored wheel."""
    assert scheduled_outputs(client, "each", 1) == outputs == [10]
    node.data_dir.with_name("count").write_text("2")
    assert scheduled_outputs(client, "each", 2) == [10, 20]
    node.kill()
    shutil.rmtree(node.data_dir / "packages")
    node.data_dir.with_name("count").write_text("3")
    node.address = ""  # Another process may take the old port.
    with node.start().client() as restarted:
        assert scheduled_outputs(restarted, "each", 3) == [10, 20, 30]
