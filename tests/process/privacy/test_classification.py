"""Tests masking, audit records and storage of classified data on three voters and a worker that receives
all requests.
"""

from __future__ import annotations

import json
import os
import re
import sqlite3
import threading
from contextlib import closing, suppress

import pytest

from node.features.privacy.protection.key_rows import execution_of
from node.values.key_row_format import decode_row
from tests.process.privacy.test_encryption import found_in_files, found_in_memory
from tests.support.nodes.cluster_process import running_cluster
from tests.support.rigs.classified_data import Person, Refused, flow, node_options, step
from tests.transcripts import transcribed
from tests.waiting import eventually

pytestmark = pytest.mark.timeout(300)

IS_SOAK = bool(os.environ.get("THAIYYAL_SOAK"))
ANN = "xyzzy-änn-73915@example.org"
BOB = "xyzzy-bob-11873@example.org"
IBAN = "DE89370400440532013000"
CLASSIFICATION = {
    "subject": ["inputs.email", "inputs.customer"],
    "inputs": {
        "email": {"type": "string", "class": "personal"},
        "customer": {"type": "string"},
        "iban": {"type": "string", "class": "payment"},
        "big": {"class": "personal"},
        "amount": {"type": "number", "default": 40},
    },
}
REFUND = flow(
    step("greet", "expression", expression='"hello " + inputs.email'),
    step("pay", "expression", expression="[input, inputs.iban]"),
    step("count", "expression", {"class": "none"}, expression="length(input)"),
    step("fee", "expression", expression="inputs.amount / input"),
    edges="greet>pay pay>count count>fee",
    **CLASSIFICATION,
)
OF_ANN = {"email": ANN, "iban": IBAN}
UNMASKED = {"greet": f"hello {ANN}", "pay": [f"hello {ANN}", IBAN], "count": 2, "fee": 20}
MASKED = UNMASKED | {"greet": "[personal]", "pay": "[payment, personal]"}


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    options = node_options(tmp_path_factory.mktemp("keys"))
    with running_cluster(tmp_path_factory.mktemp("marked"), voters=3, workers=1, options=options) as formed:
        Person(formed.nodes["w0"], X_Thaiyyal_Tenant="sealed").post("/v1/encryption/data-keys")
        yield formed


@pytest.fixture(scope="module", params=["default", "sealed"])
def admin(cluster, request):
    """Return an admin of each of two tenants: one that encrypts only classified values, and one that encrypts all."""
    found = Person(cluster.nodes["w0"], X_Thaiyyal_Tenant=request.param)
    found.register("refund", REFUND)
    return found


@pytest.fixture(scope="module")
def support(cluster, admin):
    return admin.at(cluster.leader()).with_role("operator", "support").at(admin.node)


def reads_of(admin, execution):
    records = admin.get("/v1/audit?action=readData&limit=500")["records"]
    return [each["about"] for each in records if each["target"] == execution["id"]]


def test_a_result_has_the_classes_of_what_its_step_reads(admin, support):
    started = support.run("refund", OF_ANN | {"customer": "c-17"})
    assert started["node_results"] == MASKED
    assert support.inputs(started) == {
        "email": "[personal]",
        "customer": "[personal]",
        "iban": "[payment]",
        "amount": 40,
    }
    assert admin.ended(started)["node_results"] == UNMASKED
    assert admin.but(X_Thaiyyal_Masks="all").ended(started)["node_results"] == MASKED


def test_a_policy_reveals_one_data_class_and_a_value_with_two_needs_both(cluster, admin, support):
    rules = admin.at(cluster.leader())
    started = admin.run("refund", OF_ANN)
    rule = '@id("b") permit (principal, action == Action::"data:read", resource == Class::"payment");'
    rules.send("PUT", "/v1/access/rules", {"text": rule})
    try:
        assert support.inputs(started) == {"email": "[personal]", "iban": IBAN, "amount": 40}
        assert support.ended(started)["node_results"] == MASKED
    finally:
        rules.send("PUT", "/v1/access/rules", {"text": "", "remove_all": True})
    assert reads_of(admin, started) == ["payment"]


def test_each_read_is_audited_once_but_starts_and_masked_reads_are_not(admin, support):
    started = admin.run("refund", OF_ANN, idempotency_key="once")
    assert started["node_results"] == UNMASKED
    support.ended(started)
    assert reads_of(admin, started) == []
    admin.but(X_Thaiyyal_Reason="Pr%C3%BCfung 7").ended(started)
    assert reads_of(admin, started) == ["payment, personal: Prüfung 7"]
    assert admin.run("refund", OF_ANN, idempotency_key="once")["id"] == started["id"]
    assert len(reads_of(admin, started)) == 2, "who repeats a start may be somebody else"


def test_a_new_version_is_encrypted_according_to_its_own_classification(admin, support):
    for marked, shown in ("health", "[health]"), ("none", "x"), ("payment", "[payment]"):
        admin.register(
            "changes", flow(step("a", "expression", expression="inputs.a"), inputs={"a": {"class": marked}})
        )
        assert support.run("changes", {"a": "x"})["final_output"] == shown


def test_a_class_is_refused_until_the_tenant_defines_it(cluster, admin, support):
    drawn = flow(step("a", "expression", {"class": "wide"}, expression="1"))
    with pytest.raises(Refused, match="class_unknown"):
        admin.register("drawn", drawn)
    admin.at(cluster.leader()).send("PUT", "/v1/data/classes/wide", {})
    admin.register("drawn", drawn)
    assert support.run("drawn", {})["final_output"] == "[wide]"


def test_invalid_classification_is_rejected_with_a_reason(admin):
    with pytest.raises(Refused, check=transcribed("class_unknown", "privacy classes set persnal")):
        admin.register("typo", flow(step("a", "now", {"class": "persnal"}), subject="inputs.who"))
    with pytest.raises(Refused, check=transcribed("iban")):
        admin.start("refund", {"iban": "[payment]"})
    several = flow(step("a", "now"), subject="inputs.who")
    with pytest.raises(Refused, check=transcribed(17, 16)):
        admin.start(several, {"who": list(range(17))})
    with pytest.raises(Refused, check=transcribed()):
        admin.start(several, {"who": {}})


def test_data_classes_propagate_into_and_out_of_a_sub_workflow(admin, support):
    fields = step("a", "expression", expression="inputs.who"), step("b", "expression", expression="inputs.n")
    admin.register("plain", flow(*fields, edges="a>b"))
    given = {"who": "{{ inputs.email }}", "n": "{{ inputs.amount }}"}
    parent = admin.run(
        flow(step("s", "sub_workflow", workflow_id="plain", inputs=given), **CLASSIFICATION), OF_ANN
    )
    child = {"id": parent["final_output"]["execution_id"]}
    assert support.ended(child)["node_results"] == {"a": "[personal]", "b": 40}

    admin.register("doctor", flow(step("a", "expression", {"class": "health"}, expression="6 * 7")))
    admin.register("between", flow(step("s", "sub_workflow", workflow_id="doctor")))
    asks = step("s", "sub_workflow", workflow_id="between")
    top = admin.run(flow(asks, step("t", "expression", expression="input.value.value"), edges="s>t"), {})
    assert top["final_output"] == 42
    assert support.ended(top)["node_results"] == {"s": "[health]", "t": "[health]"}


def test_a_large_upload_is_encrypted_and_a_classified_payload_cannot_be_reused_as_input(admin, support):
    text = "x" * 9_000_000
    admin.register("scan", flow(step("a", "expression", expression="inputs.big"), **CLASSIFICATION))
    upload = {"$payload": admin.send("PUT", "/v1/payloads", text)["payload"]}

    result = {"$payload": admin.run("scan", OF_ANN | {"big": upload})["final_output"]["$payload"]}

    assert admin.get(f"/v1/payloads/{result['$payload']}") == text
    assert support.get(f"/v1/payloads/{result['$payload']}") == "[personal]"
    with pytest.raises(Refused, check=transcribed()):
        admin.run("scan", OF_ANN | {"big": result})


def test_a_cached_value_is_found_only_for_the_same_person(admin, support):
    keeps = (
        step("a", "expression", expression="inputs.iban"),
        step("b", "cache", cache_op="set", cache_key="k", scope="tenant"),
    )
    admin.run(flow(*keeps, edges="a>b", **CLASSIFICATION), OF_ANN)
    looks = step("a", "cache", cache_op="get", cache_key="k", scope="tenant")
    found = admin.run(flow(looks, subject="inputs.email"), {"email": ANN.upper()})
    assert found["final_output"]["value"] == IBAN
    assert support.ended(found)["final_output"] == "[payment]"
    assert not admin.run(flow(looks, subject="inputs.email"), {"email": BOB})["final_output"]["found"]
    assert not admin.run(flow(looks), {})["final_output"]["found"]


def test_the_list_of_a_batch_is_not_shared_before_its_data_subjects_are_known(admin):
    batch = flow(
        step("a", "expression", expression="inputs.all"),
        step("b", "cache", cache_op="set", cache_key="list", scope="tenant"),
        step("c", "approval", title="go?"),
        step("d", "for_each", items="{{ inputs.all }}", subject="item"),
        step("e", "expression", expression="item"),
        edges="a>b b>c c.approved>d d.item>e",
        inputs={"all": {"class": "personal"}},
    )
    path = f"/v1/executions/{admin.start(batch, {'all': [ANN, BOB]})['id']}"
    admin.soon(f"{path}/questions/c", "title")
    looks = flow(step("a", "cache", cache_op="get", cache_key="list", scope="tenant"), **CLASSIFICATION)
    assert not admin.run(looks, OF_ANN)["final_output"]["found"]
    admin.post(f"{path}/terminate")


def test_a_fork_takes_nothing_that_an_erasure_would_miss(cluster, admin):
    two = flow(step("a", "now"), step("b", "now"), edges="a>b", **CLASSIFICATION)
    path = f"/v1/executions/{admin.run(two, OF_ANN)['id']}/fork"
    with pytest.raises(Refused, check=transcribed()):
        admin.post(path, from_step="b", inputs={"email": BOB}, results={"a": BOB})
    admin.register("later", flow(step("a", "expression", expression="inputs.email")))
    older = admin.run("later", {"email": "nobody"})
    admin.at(cluster.leader()).send("PUT", "/v1/data/marks/later", {"subjects": ["inputs.email"]})
    with pytest.raises(Refused, match="privacy reclassify"):
        admin.post(f"/v1/executions/{older['id']}/fork", from_step="a", inputs={"email": "somebody"})


def test_concurrency_keys_can_use_classified_inputs(admin):
    policy = {"concurrency": {"key": "inputs.email", "max": 1, "on_full": "reject"}}
    admin.register("alone", flow(step("a", "wait_signal", name="go"), policy=policy, **CLASSIFICATION))
    waiting = [admin.start("alone", {"email": who}) for who in (ANN, BOB)]
    with pytest.raises(Refused, match="429"):
        admin.start("alone", OF_ANN)
    asks = step("s", "sub_workflow", workflow_id="alone", inputs={"email": "{{ inputs.email }}"})
    assert admin.run(flow(asks, **CLASSIFICATION), OF_ANN)["error"]["code"] == "limit_exceeded"
    for each in waiting:
        admin.post(f"/v1/executions/{each['id']}/terminate")


def run_with_every_value_kind(admin, who):
    """Run executions that contain the name in every kind of value.

    The name is in upper case in two places where a node sees plaintext: approval decisions, which the leader reads, and
    output that bypasses Python.
    """
    big = who + "." * 100_000
    admin.register("echo", flow(step("a", "expression", expression="[inputs.who, inputs.big]")))
    given = {"who": "{{ inputs.email }}", "big": "{{ inputs.big }}"}
    everything = flow(
        step("hello", "set", values=given),
        step("signal", "wait_signal", {"class": "health"}, name="go"),
        step("ask", "approval", {"class": "personal"}, title="{{ inputs.email }}?", show=given),
        step("each", "for_each", items="{{ [inputs.email, inputs.big] }}"),
        step("body", "expression", expression='item + "!"'),
        step("note", "variable", var_op="set", var_name="kept"),
        step("keep", "cache", cache_op="set", cache_key="{{ inputs.email }}", scope="tenant"),
        step("child", "sub_workflow", workflow_id="echo", inputs=given),
        step("talk", "log", message="{{ inputs.email }}", fields={"f": "{{ inputs.email }}"}),
        step("below", "writes_below", text="{{ upper(inputs.email) }}"),
        step("wrong", "always_fails", message="it said {{ inputs.email }}"),
        step("caught", "expression", expression="input.error.message"),
        step("dead", "always_fails", {"policy": {"on_exhausted": "dead_letter"}}, message="{{ input }}"),
        step("no", "fail", message="no {{ input }}"),
        edges="hello>signal signal>ask ask.approved>each each.item>body each>note note>keep keep>child child>talk "
        "talk>below below>wrong wrong.error>caught caught>dead dead>no",
        **CLASSIFICATION,
    )
    started = admin.start(everything, {"email": who, "big": big}, idempotency_key=str(hash(who)))
    path = f"/v1/executions/{started['id']}"
    admin.post(f"{path}/signals/go", payload={"said": big})
    assert admin.soon(f"{path}/questions/ask", "title") == f"{who}?"
    admin.post(f"{path}/signals/approval:ask", payload={"approved": True, "comment": who.upper()})
    [letter] = admin.soon("/v1/dead-letters", "dead_letters")
    assert letter["error"]["message"] == f"it said {who}"
    admin.post(f"/v1/dead-letters/{letter['id']}/resolve", value=who)
    view = admin.ended(started)
    assert view["error"]["message"] == f"no {who}"
    assert view["node_results"]["child"]["value"] == [who, big]
    assert view["node_results"]["ask"]["comment"] == who.upper()
    assert who in [line["text"] for line in admin.soon(f"{path}/logs", "lines")]
    fork = admin.post(f"{path}/fork", from_step="no", results={"dead": f"more of {who}"}, repeat_writes=True)
    assert admin.ended(fork)["error"]["message"] == f"no more of {who}"
    admin.post(f"{path}/steps/no/skip", value=who)
    assert admin.ended(started)["final_output"] == who
    other = admin.run("refund", {"email": "somebody@example.org"})
    again = admin.post(
        f"/v1/executions/{other['id']}/fork", from_step="greet", inputs={"email": who}, repeat_writes=True
    )
    assert admin.ended(again)["node_results"]["greet"] == f"hello {who}"
    return [started, fork, again, {"id": view["node_results"]["child"]["execution_id"]}]


def erase(admin, who, **more):
    """Erase a data subject, and wait until every voter has confirmed it."""
    path = f"/v1/data/erasures/{admin.post('/v1/data/erasures', subject=who, why='asked', now=True, **more)['id']}"
    eventually(lambda: admin.get(path)["status"] == "done", what="the erasure")


def secrets_of(node, executions):
    """Return the seeds and subjects in the executions' key rows on disk, or `None` until all rows are stored."""
    [file] = node.data_dir.rglob("live.db")
    with closing(sqlite3.connect(f"file:{file}?mode=ro", uri=True)) as store:
        rows = [(id, decode_row(row)) for id, row in store.execute("SELECT id, row FROM key_rows")]
    own = [row for id, row in rows if execution_of(id, row) in [each["id"] for each in executions]]
    return {part for row in own for part in (row.seed, row.subjects)} if len(own) == len(executions) else None


def written(path):
    """Return the file's content without the zeros that preallocate a log file."""
    zeros = bytes(1 << 20)
    with path.open("rb") as file:
        return b"".join([piece for piece in iter(lambda: file.read(len(zeros)), b"") if piece != zeros])


def files_with(directory, parts):
    found = []
    for path in directory.rglob("*"):
        with suppress(OSError):  # A directory, or a deleted file.
            data = written(path)
            found += [path.name for part in parts if part in data]
    return found


def all_of(person, executions):
    parts = ("?steps=1", "/definition", "/history", "/logs", "/why")
    return json.dumps(
        [person.get(f"/v1/executions/{each['id']}{part}") for each in executions for part in parts]
    )


def test_every_kind_of_value_is_masked_and_cannot_be_decrypted_after_erasure(cluster, admin, support):
    who = "plugh-çem-55102@example.org"
    executions, other = run_with_every_value_kind(admin, who), admin.run("refund", OF_ANN)
    assert "plugh" not in all_of(support, executions).lower()
    assert files_with(cluster.directory, [b"plugh", b"PLUGH", b"xyzzy"]) == []
    if admin.headers["X-Thaiyyal-Tenant"] == "sealed" and not IS_SOAK:
        return
    secrets = eventually(lambda: secrets_of(cluster.leader(), executions), what="a flush")

    erase(admin, who)
    assert "plugh" not in all_of(admin, executions).lower()
    assert re.fullmatch(r"\[personal, erased \d{4}-\d\d-\d\d\]", admin.inputs(executions[0])["big"])
    assert admin.ended(other)["node_results"] == UNMASKED
    with pytest.raises(Refused, check=transcribed()):
        admin.post(f"/v1/executions/{executions[1]['id']}/retry")
    looks = flow(
        step("a", "cache", cache_op="get", cache_key="{{ inputs.email }}", scope="tenant"), **CLASSIFICATION
    )
    assert files_with(cluster.directory, secrets) == []
    assert files_with(cluster.directory, secrets_of(cluster.leader(), [other])), "the search works"
    assert not IS_SOAK or found_in_files(cluster.directory, who) == [], "nor in a disguise"
    assert not admin.run(looks, {"email": who})["final_output"]["found"]
    if os.geteuid() == 0:  # Only root can read the memory of a node that has a master key.
        assert [name for name, node in cluster.nodes.items() if found_in_memory(node.pid, who)] == ["w0"]


def test_erasing_one_subject_of_a_batch_erases_copies_of_the_list_and_keeps_the_others(admin):
    admin.register("same", flow(step("a", "expression", expression="inputs.it")))
    batch = flow(
        step("whole", "sub_workflow", workflow_id="same", inputs={"it": "{{ inputs.all }}"}),
        step("each", "for_each", items="{{ inputs.all }}", subject="item"),
        step("one", "sub_workflow", workflow_id="same", inputs={"it": "{{ item }}"}),
        step("again", "for_each", items="{{ inputs.all }}", subject="item"),
        step("nosy", "expression", expression="[item, inputs.all]"),
        edges="whole>each each.item>one each>again again.item>nosy",
        inputs={"all": {"class": "personal"}},
    )
    started = admin.run(batch, {"all": ["dora@example.org", "emil@example.org"]})
    results = started["node_results"]
    children = [{"id": each["execution_id"]} for each in (results["whole"], *results["each"]["results"])]
    fork = admin.ended(admin.post(f"/v1/executions/{started['id']}/fork", from_step="again"))
    with pytest.raises(Refused, match="data_shared"):
        erase(admin, "dora@example.org")
    erase(admin, "dora@example.org", shared=True)
    assert "dora" not in all_of(admin, [started, fork, *children])
    assert admin.ended(started)["node_results"]["each"]["results"][1]["value"] == "emil@example.org"
    assert admin.ended(children[2])["final_output"] == "emil@example.org"
    erase(admin, "emil@example.org")
    assert "emil" not in all_of(admin, [started, fork, *children])


def test_no_value_is_revealed_without_an_audit_record_during_a_failover(cluster):
    admin = Person(cluster.nodes["w0"])
    started, seen, is_over = admin.run(REFUND, OF_ANN), [], threading.Event()

    def look(name):
        for number in range(100):
            with suppress(Refused):
                if admin.but(X_Thaiyyal_Reason=f"{name}{number}").ended(started)["node_results"] == UNMASKED:
                    seen.append(f"payment, personal: {name}{number}")
            if is_over.wait(0.02):
                return

    readers = [threading.Thread(target=look, args=(name,)) for name in "abcd"]
    leader = cluster.leader()
    for each in readers:
        each.start()
    try:
        eventually(lambda: len(seen) > 8, what="answers")
        leader.kill()
        before = len(seen)
        eventually(lambda: len(seen) > before + 8, what="answers under the next leader")
    finally:
        is_over.set()
        for each in readers:
            each.join()
        leader.start()
    assert set(seen) <= set(reads_of(admin, started))
