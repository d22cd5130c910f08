"""Tests the validation of facts, and their extraction from real execution records."""

import json

import pytest

from node.coordinator.compiler import language_compiler
from node.coordinator.payload_validation import check_payload
from node.coordinator.state.executions.execution import decode_execution, encode_execution
from node.errors import RequestInvalid
from node.features.analytics.row_builders.facts import EvaluatedFacts, fact_reader
from node.language import codec
from node.language.analysis.renamer import with_inputs_renamed, with_steps_renamed
from node.language.v2.facts import looks_like_facts
from node.language.versions.fingerprint import definition_fingerprint
from node.language.versions.three_way_merge import merge_definitions
from node.values.encryption import DataKey, TenantKeys
from node.values.references import PayloadReference, fields_of, object_of
from tests.support.rigs.classification_rig import step
from tests.support.rigs.language_v2_rig import v2
from tests.transcripts import transcribed

NODES = [
    step("double", "expression", expression="(inputs.amount ?? 0) * 2"),
    step("big", "condition", condition="input > 100"),
    step("stop", "fail", message="too much"),
    step("each", "for_each", items=[1, 2]),
    step("inner", "expression", expression="item"),
    step("bill", "set", values={"total": "{{ node.double + 1 }}"}),
]
EDGES = [
    dict(zip(("source", "target", "sourceHandle"), each.split(">"), strict=False))
    for each in ["double>big", "big>stop>true", "big>each>false", "each>inner>item", "each>bill>done"]
]


def workflow(facts, **more):
    return {"language": 2, "facts": facts, "nodes": NODES, "edges": EDGES, **more}


def reader_of(payload):
    compiled = language_compiler()(json.dumps(payload).encode())
    return fact_reader(compiled.payload, compiled.control)


async def record_of(payload, **inputs):
    async with v2() as node:
        view = await node.start(payload, inputs)
        x = node.engine.state.executions.get(view.id)
        await node.end(view.id)
    assert x.status
    return decode_execution(encode_execution(x))


async def facts_of(facts, **inputs):
    return reader_of(workflow(facts))(await record_of(workflow(facts), **inputs))


def validation_messages(payload):
    report = check_payload(json.dumps(payload))
    return [f"{each.path}: {each.message}" for each in report.problems], [
        f"{each.path}: {each.message}" for each in report.warnings if each.path.startswith("facts")
    ]


@pytest.mark.parametrize("padding", [0, 5000])
async def test_facts_read_inputs_steps_and_output_and_numeric_ones_are_also_figures(padding):
    facts = {
        "land": "inputs.land",
        "twice": "node.double",
        "total": "output.total",
        "ok": "inputs.amount < 9",
    }
    found = await facts_of(facts, land="ไทย", amount=1.25, other="x" * padding)
    texts = {"land": "ไทย", "twice": "2.5", "total": "3.5", "ok": "true"}
    assert found == EvaluatedFacts(texts, {"twice": 2.5, "total": 3.5})


async def test_a_fact_missing_from_a_failed_execution_has_no_value_unless_it_has_a_default():
    facts = {
        "a": "output.total",
        "b": "node.bill.total",
        "c": "node.bill.total ?? -1",
        "d": "output ?? 'none'",
    }
    assert await facts_of(facts, amount=60) == EvaluatedFacts({"c": "-1", "d": "none"}, {"c": -1.0})


async def test_null_container_failing_and_expensive_facts_have_no_value_and_affect_no_others():
    facts = {
        "null": "inputs.nothing",
        "array": "inputs.all",
        "object": "output",
        "file": "bytes(inputs.word)",
        "error": "inputs.word * 2",
        "work": "length(inputs.all.map(a => inputs.all.map(b => a + b)))",
        "count": "length(inputs.all)",
    }
    found = await facts_of(facts, nothing=None, all=list(range(1000)), word="w")
    assert found == EvaluatedFacts({"count": "1000"}, {"count": 1000.0})


async def test_a_text_has_200_bytes_at_most_and_shows_where_it_is_cut():
    facts = {name: f"inputs.{name}" for name in ("at", "above", "thai", "huge")}
    found = await facts_of(facts, at="a" * 200, above="a" * 201, thai="ก" * 67, huge=10**400)
    cut = {"above": "a" * 197 + "…", "thai": "ก" * 65 + "…", "huge": "1" + "0" * 196 + "…"}
    assert found == EvaluatedFacts({"at": "a" * 200, **cut}, {})


async def test_an_offloaded_or_corrupt_value_is_not_treated_as_missing():
    facts = {"big": "inputs.big ?? 'none'", "small": "inputs.small", "twice": "node.double ?? 7"}
    x = await record_of(workflow(facts))
    apart = PayloadReference(bytes(32), 100_000, 0xDB).encoded()
    x.context = object_of([(codec.encode("big"), apart), (codec.encode("small"), codec.encode("s"))])
    x.outputs = dict.fromkeys(x.outputs, b"\xc1")
    assert reader_of(workflow(facts))(x) == EvaluatedFacts({"small": "s"}, {})


async def test_a_fully_encrypted_record_does_not_reveal_which_values_are_missing():
    payload = workflow(
        {"amount": "inputs.amount", "absent": "inputs.absent ?? 1", "skipped": "node.stop ?? 1"}
    )
    x, key = await record_of(payload, amount=1), DataKey(b"key1", bytes(32))
    sealer = TenantKeys("default", [key], key.id).encryptor(bytes(12))
    x.context = sealer.encrypt_fields(fields_of(x.context))
    x.outputs = {at: sealer.encrypt(value) for at, value in x.outputs.items()}
    assert reader_of(payload)(x) == EvaluatedFacts({}, {}, ("amount", "absent", "skipped"))


async def test_a_classified_input_is_reported_as_encrypted_even_if_it_was_not_given():
    facts = {"mail": "inputs.mail ?? 'none'", "all": "length(inputs)", "amount": "inputs.amount"}
    classified = workflow(facts, inputs={"mail": {"class": "personal"}, "amount": {}})
    found = reader_of(classified)(await record_of(workflow(facts), amount=1))
    assert found == EvaluatedFacts({"amount": "1"}, {"amount": 1.0}, ("mail", "all"))


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        ("secrets.KEY", transcribed("secrets.KEY")),
        ("connections.db.password", transcribed("connections")),
        ("node.doubel", transcribed("node.double")),
        ("node.inner", transcribed("each", "node.each")),
        ("inputs.amout", transcribed("inputs.amout", "inputs.amount")),
        ("inputs.amount + price", transcribed("price")),
        ("{{ inputs.amount }}", transcribed()),
        ("inputs.amount +", transcribed()),
        ("text(now()) + inputs.amount", transcribed()),
    ],
)
def test_an_invalid_fact_is_rejected_with_its_path(text, problem):
    [found], _ = validation_messages(workflow({"it": text}, inputs={"amount": {"type": "number"}}))
    assert found.startswith("facts.it: ")
    assert found == problem


def test_a_workflow_has_twenty_facts_at_most_with_plain_names():
    many = {f"f{at}": "inputs.amount" for at in range(21)}
    assert validation_messages(workflow(many))[0][0].startswith("facts: has 21 facts (limit: 20)")
    assert validation_messages(workflow(dict(list(many.items())[:20]))) == ([], [])
    assert validation_messages(workflow({"a b": "inputs.amount"}))[0][0] == transcribed("facts.a b")


def test_a_fact_that_reads_classified_data_gets_a_warning_unless_a_step_declassifies_it():
    inputs = {"amount": {"class": "payment"}, "land": {}}
    facts = {"a": "inputs.amount", "b": "node.double", "c": "output.total", "d": "inputs.land"}
    problems, warnings = validation_messages(workflow(facts, inputs=inputs))
    assert (problems, [each.partition(",")[0] for each in warnings]) == (
        [],
        [f"facts.{n}: reads data classified as payment" for n in "abc"],
    )
    free = workflow({"b": "node.double"}, inputs=inputs, nodes=[NODES[0] | {"class": "none"}], edges=[])
    assert validation_messages(free) == ([], [])


@pytest.mark.parametrize(
    "payload",
    [
        workflow({"author": "Ann", "runs on": "node.js", "see": "https://wiki/inputs.html"}),
        workflow(["inputs.amount"]),
        workflow("none known"),
        {"facts": {"key": "secrets.KEY"}, "nodes": [step("one", "number", value=1)]},
    ],
)
def test_facts_without_effect_are_refused_and_define_no_facts_in_a_stored_version(payload):
    problems, warnings = validation_messages(payload)
    assert (problems, warnings, reader_of(payload)) == ([transcribed()], [], None)


async def test_invalid_facts_are_rejected_on_submission_but_a_stored_version_still_runs(monkeypatch):
    payload = workflow({"key": "secrets.KEY", "twice": "node.double"})
    async with v2() as node:
        with pytest.raises(RequestInvalid, match=r"facts\.key"):
            await node.start(payload)
        with pytest.raises(RequestInvalid, match=r"facts\.key"):
            await node.register("old", payload)
        with monkeypatch.context() as earlier_release:
            earlier_release.setattr(
                "node.features.privacy.protection.guard.ClassificationGuard.check_definition",
                lambda *_: None,
            )
            await node.register("old", payload)
        with pytest.raises(RequestInvalid, match=r"facts\.key"):
            await node.register("old", payload)
        [view] = await node.engine.starts.start(
            [node.rig.request("", workflow=None, workflow_id="old")], wait_s=20
        )
    assert view.status == "completed"
    assert reader_of(payload)(await record_of(workflow(None), amount=2)).texts == {"twice": "4"}


def test_facts_follow_a_step_or_an_input_that_is_renamed():
    payload = workflow({"it": "node.double + inputs.amount"})
    payload = with_inputs_renamed(
        with_steps_renamed(payload, {"double": "x-2"}).workflow, {"amount": "sum"}
    ).workflow
    assert payload["facts"] == {"it": 'node["x-2"] + inputs.sum'}


def test_changed_facts_make_a_new_version_and_are_merged_individually():
    base = workflow({"a": "inputs.a"})
    ours, theirs = (workflow({"a": "inputs.a", name: "node.bill"}) for name in "bc")
    assert definition_fingerprint(json.dumps(base)) != definition_fingerprint(json.dumps(ours))
    both = merge_definitions(base, ours, theirs)
    assert (both.conflicts, sorted(both.tree["facts"])) == ([], ["a", "b", "c"])
    [conflict] = merge_definitions(base, ours, base | {"nodes": NODES[:-1], "edges": EDGES[:-1]}).conflicts
    assert (conflict.field, conflict.why) == ("facts.b", transcribed("bill"))


@pytest.mark.parametrize(
    ("text", "is_meant"),
    [
        ("writes output.csv", False),
        ("see inputs.json first", False),
        ("inputs.a +", True),
        ("2 * inputs.a", True),
    ],
)
def test_free_text_from_an_editor_under_the_facts_key_is_not_a_fact(text, is_meant):
    assert looks_like_facts({"note": text}) == is_meant
