"""Tests access control and masking in the time travel routes, through a non-voting node of a real cluster."""

from __future__ import annotations

import json
import os
import re
from urllib.error import HTTPError
from urllib.request import urlopen

import jsonschema
import pytest

from tests.support.nodes.cluster_process import running_cluster
from tests.support.nodes.embedded_cluster import embedded_cluster
from tests.support.rigs.classified_data import Person, Refused, flow, node_options, step
from tests.transcripts import transcribed
from tests.waiting import eventually

pytestmark = [pytest.mark.shard("debugging"), pytest.mark.timeout(240)]

IS_SOAK = bool(os.environ.get("THAIYYAL_SOAK"))
ANN, IBAN = "xyzzy-73915@example.org", "DE89370400440532013000"
ORDER = flow(
    step("each", "for_each", items="{{ inputs.totals }}", max_concurrency=1),
    step("discount", "expression", expression="item - inputs.voucher"),
    step("fee", "sub_workflow", workflow_id="fee", inputs={"of": "{{ inputs.voucher }}"}),
    edges="each.item>discount each>fee",
)
REFUND = flow(
    step("greet", "expression", expression='"hello " + inputs.email'),
    step("keep", "variable", var_op="set", var_name="greeting"),
    step("wrong", "always_fails", message="it said {{ inputs.iban }}"),
    edges="greet>keep keep>wrong",
    subject="inputs.email",
    inputs={
        "email": {"class": "personal"},
        "iban": {"class": "payment"},
        "big": {"class": "personal"},
        "n": {},
    },
)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    options = node_options(tmp_path_factory.mktemp("keys"))
    start = running_cluster if IS_SOAK else embedded_cluster
    with start(tmp_path_factory.mktemp("moments"), workers=1, options=options) as formed:
        Person(formed.nodes["w0"], X_Thaiyyal_Tenant="sealed").post("/v1/encryption/data-keys")
        yield formed


@pytest.fixture(scope="module")
def order(cluster):
    """The API path of a finished execution."""
    admin = Person(cluster.nodes["w0"])
    admin.register("fee", flow(step("a", "expression", expression="inputs.of * 2")))
    admin.register("order", ORDER)
    return f"/v1/executions/{admin.run('order', {'totals': [20, 12], 'voucher': 15})['id']}"


def viewer_of(cluster, admin):
    return admin.at(cluster.leader()).with_role("viewer").at(admin.node)


def problem(node, method, path, body=None):
    with pytest.raises(HTTPError) as raised:
        node.request(method, path, body)
    return json.loads(raised.value.read())


def lines_of(line):
    return [line, *(below for each in line["from"] for below in lines_of(each))]


def test_a_viewer_gets_an_event_its_state_and_value_lineage_in_the_documented_schemas(cluster, order):
    viewer = viewer_of(cluster, Person(cluster.nodes["w0"]))
    first = viewer.post(f"{order}/evaluate", expression="node.discount < 0", first=True)
    assert (first["path"], first["event"]["type"], first["value"]) == ([1], "step_completed", True)
    moment = viewer.get(f"/v1/executions/{order[-12:]}/at/{first['at']}?step=discount")
    assert (moment["status"], moment["item"], moment["node_results"]["discount"]) == ("running", 12, -3)
    assert {each["name"]: each["value"] for each in moment["step_values"]["got"]}["inputs.voucher"] == 15
    assert viewer.get(f"{order}/at/{first['at']}?path=0")["node_results"]["discount"] == 5
    assert "discount" not in viewer.get(f"{order}/at/{first['at']}?path=")["node_results"]
    origin = viewer.post(f"{order}/origin", expression="node.discount", at=first["at"])
    assert ("inputs.voucher", 15) in [(each["name"], each["value"]) for each in lines_of(origin["origin"])]

    last, stored = viewer.get(f"{order}/at/last"), viewer.get(f"{order}?steps=1&inputs=1")
    children = [each.pop("child") for each in last["steps"] if "child" in each]
    assert children == [stored["node_results"]["fee"]["execution_id"]]
    assert {name: last[name] for name in stored} == stored

    components = viewer.get("/v1/openapi.json")["components"]
    for name, answer in ("MomentValue", first), ("Moment", moment), ("ValueOrigin", origin):
        jsonschema.validate(answer, {"$ref": f"#/components/schemas/{name}", "components": components})


def test_the_results_of_all_iterations_are_listed_on_request(cluster, order):
    admin = Person(cluster.nodes["w0"])
    results = [{"step": "discount", "path": [at], "result": each} for at, each in enumerate([5, -3])]
    assert admin.get(f"{order}/at/last?iterations=true")["iterations"] == {"results": results, "total": 2}
    assert admin.get(f"{order}/at/1?iterations=true")["iterations"] == {"results": [], "total": 0}
    assert "iterations" not in admin.get(f"{order}/at/last")


def test_the_results_of_iterations_are_masked(cluster):
    admin = Person(cluster.nodes["w0"])
    each, greet = step("each", "for_each", items=[1]), step("greet", "expression", expression="inputs.iban")
    admin.register("ibans", flow(each, greet, edges="each.item>greet", inputs={"iban": {"class": "payment"}}))
    id = admin.run("ibans", {"iban": IBAN})["id"]
    found = viewer_of(cluster, admin).get(f"/v1/executions/{id}/at/last?iterations=true")
    assert [each["result"] for each in found["iterations"]["results"]] == ["[payment]"]


def test_every_node_gives_the_same_bytes_and_the_leader_counts_them(cluster, order):
    def read(node, path):
        with urlopen(node.address + path, timeout=30) as answer:
            return answer.read()

    for seq in ("1", "7", "last"):
        assert len({read(node, f"{order}/at/{seq}") for node in cluster.alive()}) == 1
    counted = re.search(
        rb"^thaiyyal_moments_jobs_total (\S+)", read(cluster.leader(), "/metrics"), re.MULTILINE
    )
    assert float(counted[1]) >= 6


def test_a_forwarded_error_includes_its_position(cluster, order):
    worker = cluster.nodes["w0"]
    beyond = problem(worker, "GET", f"{order}/at/999")
    assert (beyond["status"], beyond["last_event"]) == (404, worker.request("GET", f"{order}/at/last")["at"])
    for route in ("evaluate", "origin"):
        wrong = problem(worker, "POST", f"{order}/{route}", {"expression": "1 + * 2"})
        assert (wrong["status"], wrong["position"]) == (422, 4)
        assert problem(worker, "POST", f"{order}/{route}", {"expression": "secrets.a"})["status"] == 422
    for path in ("at/-1", "at/1.5", "at/1?path=a", "at/1?path=1..2"):
        assert problem(worker, "GET", f"{order}/{path}")["status"] == 400


def test_executions_of_other_tenants_or_hidden_by_a_policy_are_not_found_or_traversed(cluster, order):
    admin = Person(cluster.leader())
    viewer, asked = viewer_of(cluster, admin), {"expression": "node.fee.value"}
    assert (
        len({each["execution"] for each in lines_of(viewer.post(f"{order}/origin", **asked)["origin"])}) == 2
    )
    with pytest.raises(Refused, match="404"):
        admin.but(X_Thaiyyal_Tenant="sealed").get(f"{order}/at/1")

    child = admin.get(order)["node_results"]["fee"]["execution_id"]
    rule = '@id("a") forbid (principal in Role::"viewer", action, resource == Workflow::"fee");'
    admin.send("PUT", "/v1/access/rules", {"text": rule})
    try:
        for route in ("evaluate", "origin"):
            with pytest.raises(Refused, match="404"):
                viewer.post(f"/v1/executions/{child}/{route}", expression="inputs")
        assert "inputs.of * 2" not in json.dumps(viewer.post(f"{order}/origin", **asked))
    finally:
        admin.send("PUT", "/v1/access/rules", {"text": "", "remove_all": True})


@pytest.mark.parametrize("tenant", ["default", "sealed"])
def test_a_classified_value_is_shown_only_to_authorized_readers_and_never_after_erasure(cluster, tenant):
    admin = Person(cluster.nodes["w0"], X_Thaiyyal_Tenant=tenant)
    viewer = viewer_of(cluster, admin)
    id = admin.run(REFUND, {"email": ANN, "iban": IBAN, "big": ANN + "." * 100_000, "n": 4})["id"]
    path = f"/v1/executions/{id}"

    def reads():
        records = admin.get("/v1/audit?action=readData&limit=500")["records"]
        return [each["about"] for each in records if each["target"] == id]

    def everything(who):
        seen = [
            who.get(f"{path}/at/{seq}?step=wrong") for seq in range(1, who.get(f"{path}/at/last")["at"] + 1)
        ]
        for expression in ("upper(inputs.email)", "variables", "[inputs.iban, inputs.big]"):
            seen += [who.post(f"{path}/{route}", expression=expression) for route in ("evaluate", "origin")]
        with pytest.raises(Refused, match="422") as raised:
            who.post(f"{path}/evaluate", expression="number(inputs.iban)")
        return json.dumps([seen, str(raised.value)]).lower()

    def guess(who):
        return who.post(f"{path}/evaluate", expression=f'inputs.iban == "{IBAN}"', first=True)

    assert admin.post(f"{path}/evaluate", expression="[length(inputs.big), inputs.n]")["value"] == [
        100_023,
        4,
    ]
    assert len(reads()) == 1
    admin.get(f"{path}/at/last?step=greet")
    assert sorted(", ".join(reads()).split(", ")) == ["payment", "payment", "personal", "personal"], (
        "once a look"
    )
    assert (guess(admin)["at"], "masked" in guess(admin)) == (1, False)
    assert (ANN in (seen := everything(admin)), IBAN.lower() in seen) == (True, True)

    before = reads()
    for who in (viewer, admin.but(X_Thaiyyal_Masks="all")):
        assert not re.search("xyzzy|de8937", everything(who))
        assert (guess(who)["at"], "[payment]" in guess(who)["masked"]) == (None, True)
    with pytest.raises(Refused, check=transcribed("[payment]")):
        viewer.post(f"{path}/evaluate", expression="inputs.iban.country")
    assert viewer.post(f"{path}/evaluate", expression="inputs.n + 1")["value"] == 5
    assert reads() == before

    admin.post("/v1/data/erasures", subject=ANN, why="asked", now=True)
    eventually(lambda: "erased" in admin.inputs({"id": id})["email"], what="the erasure")
    assert "erased" in admin.post(f"{path}/evaluate", expression="inputs.email")["value"]
    assert not re.search("xyzzy|de8937", everything(admin))


@pytest.mark.slow
def test_a_value_that_is_encrypted_later_is_not_served_from_the_process_cache(cluster):
    admin = Person(cluster.leader())
    viewer = viewer_of(cluster, admin)
    admin.register("late", flow(step("echo", "expression", expression="inputs.who")))
    path = f"/v1/executions/{admin.run('late', {'who': ANN})['id']}/at/last"
    assert viewer.get(path)["final_output"] == ANN
    with cluster.leader().client() as client:
        client.classification.put("late", subjects=["inputs.who"])
        assert client.classification.reclassify("late").encrypted == 1
    with pytest.raises(Refused, match="409 not_recorded"):
        viewer.get(path)
