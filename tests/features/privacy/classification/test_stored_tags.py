"""Tests stored classification tags and the data flow report on a real node."""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import Any
from unittest.mock import ANY

import pytest

from node.coordinator.leader.versions import registry
from tests.support.nodes.embedded_node import EmbeddedNode, embedded_node, run_cli
from tests.support.nodes.node_process import ROOT
from tests.support.rigs.classification_rig import options, person, register, run, step
from tests.transcripts import Transcribed, transcribed
from thaiyyal.client import ApiError

pytestmark = pytest.mark.timeout(120)


@pytest.fixture(scope="module")
def served(tmp_path_factory: pytest.TempPathFactory) -> Iterator[EmbeddedNode]:
    folder = tmp_path_factory.mktemp("marks")
    with embedded_node(folder / "n", *options(folder)) as running:
        register(running, "notify", step("send", "http", url="https://mail.example.org/{{ inputs.to }}"))
        register(
            running,
            "refund",
            step("pay", "http", url="https://api.bank.example/{{ inputs.iban }}"),
            step("count", "expression", "none", expression="length(node.pay)"),
            step("tell", "sub_workflow", workflow_id="notify", inputs={"to": "{{ inputs.email }}"}),
            edges="pay>count count>tell",
            inputs={"email": {"type": "string"}, "iban": {"type": "string", "default": "DE02"}},
        )
        yield running


def test_a_misspelt_input_is_pointed_out_where_none_are_declared(served: EmbeddedNode) -> None:
    nodes = [{"id": "a", "type": "expression", "data": {"expression": "context.iban + context.email"}}]
    served.request("POST", "/v1/workflows", {"id": "original", "workflow": {"nodes": nodes, "edges": []}})
    with served.client() as client:
        marks = client.classification.put(
            "original", subjects=["context.customer"], inputs={"ibn": "payment", "email": "personal"}
        )
    assert list(marks.warnings) == [transcribed("ibn", "iban")]


def test_an_editor_class_is_not_treated_as_a_data_class_when_tags_are_stored(
    served: EmbeddedNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(registry, "check_no_mistakes", lambda *_: None)  # Like an older release.
    steps = (
        step("go", "wait_signal", "wide", name="go"),
        step("a", "expression", "wide", expression="input.payload"),
    )
    register(served, "drawn", *steps, edges="go>a")
    with served.client() as client:
        client.classification.put("drawn", subjects=["inputs.who"])
        id = client.start(workflow_id="drawn", inputs={"who": "ann"}).id
        client.signal(id, "go", 5)
        assert list(client.classification.data_flow("drawn").classes) == ["personal"]
    assert person(served, "operator")("GET", f"/v1/executions/{id}?wait_s=20")["final_output"] == 5


def test_a_class_in_a_stored_version_is_ignored_until_the_tenant_defines_it(
    served: EmbeddedNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(registry, "check_no_mistakes", lambda *_: None)  # Like an older release.
    register(served, "styled", step("a", "expression", "bold", expression="1"))
    operator = person(served, "operator")
    assert operator("GET", f"/v1/executions/{run(served, 'styled')['id']}")["final_output"] == 1
    served.request("PUT", "/v1/data/classes/bold", {})
    assert operator("GET", f"/v1/executions/{run(served, 'styled')['id']}")["final_output"] == "[bold]"


def test_the_data_flow_includes_stored_tags_and_follows_sub_workflows(served: EmbeddedNode) -> None:
    marked = run_cli(
        "privacy", "classify", "refund", "--subject", "inputs.email", "--class", "iban=payment", node=served
    )
    assert "input\temail\tpersonal" in marked.stdout, marked.stderr
    assert marked.stderr == transcribed("iban")
    assert run_cli("workflows", "show", "refund", "--data", node=served).stdout == transcribed(
        "inputs.email",
        "payment",
        "iban",
        "api.bank.example",
        "personal",
        "tell/send",
        "notify",
        "mail.example.org",
    )
    with served.client() as client:
        assert client.classification.data_flow("refund").hosts == {
            "api.bank.example": ["payment"],
            "mail.example.org": ["personal"],
        }
        assert client.classification.get("refund").inputs == {"email": ["personal"], "iban": ["payment"]}
        client.classification.remove("refund")
        client.classification.put("notify", steps={"send": "health"})
        assert [each.classes for each in client.classification.data_flow("refund").steps] == [
            [],
            [],
            ["health"],
        ]
        for gone in (client.classification.get, client.classification.remove):
            with pytest.raises(ApiError, check=transcribed()):
                gone("refund")


def test_a_workflow_that_starts_itself_is_followed_once(served: EmbeddedNode) -> None:
    register(served, "again", step("a", "sub_workflow", workflow_id="again", inputs={"x": "{{ inputs.x }}"}))
    with served.client() as client:
        assert client.classification.put("again", inputs={"x": "health"}).warnings[0] == transcribed()
        inner = client.classification.data_flow("again").sub_workflows["a"]
    assert inner is not None
    assert inner.sub_workflows == {"a": None}


@pytest.mark.parametrize(
    ("marks", "said"),
    [
        ({}, transcribed()),
        ({"inputs": {"iban": "money"}}, transcribed("money")),
        ({"inputs": {"iban": [f"c{n}" for n in range(9)]}}, transcribed("9")),
        ({"subjects": ["context.emial"]}, transcribed("emial", "email")),
        ({"subjects": ["node.pay"]}, transcribed()),
        ({"steps": {"pey": "health"}}, transcribed("pey", "pay")),
        ({"steps": {"pay": "none"}}, transcribed()),
        ({"steps": {f"{n:0200}": "health" for n in range(100)}}, transcribed("marks_bytes_max")),
    ],
)
def test_invalid_tags_are_rejected(served: EmbeddedNode, marks: dict[str, Any], said: Transcribed) -> None:
    with served.client() as client, pytest.raises(ApiError, check=said):
        client.classification.put("refund", **marks)


def originals() -> list[dict[str, Any]]:
    """Return the conformance cases that read `context`, with the original engine's results."""
    files = sorted((ROOT / "tests/data/conformance").glob("*.jsonl"))
    cases = [
        json.loads(line) for file in files for line in file.read_bytes().splitlines() if b"context." in line
    ]
    return [case for case in cases if case["expect"]["ok"] and "config" not in case]


def test_original_files_give_unchanged_results_to_admins_and_masked_results_to_others(
    served: EmbeddedNode,
) -> None:
    operator = person(served, "operator")
    cases = originals()
    assert len(cases) > 10
    with served.client() as client:
        for case in cases:
            id = served.request("POST", "/api/v1/workflow/save", {"name": "n", "data": case["workflow"]})[
                "id"
            ]
            path, results = f"/api/v1/workflow/execute/{id}", case["expect"]["node_results"]
            before, first = served.request("POST", path), next(iter(results))
            client.classification.put(id, steps={first: "health"})
            assert before["results"]["node_results"] == results
            before["results"]["execution_id"] = ANY
            assert served.request("POST", path) == before
            masks = {
                each.id: "[health]"
                for each in client.classification.data_flow(id).steps
                if each.classes and each.id in results
            }
            assert operator("POST", path)["results"]["node_results"] == results | masks != results
        done = client.classification.reclassify(id)
    assert (done.encrypted, done.unchanged) == (1, 2)


def test_stored_tags_apply_to_an_inline_workflow_with_the_same_id(served: EmbeddedNode) -> None:
    file = {**originals()[0]["workflow"], "workflow_id": "order"}
    start = {"workflow": file, "inputs": {"max": 5, "email": "ann@example.org"}, "wait_s": 20}
    before, author = served.request("POST", "/v1/executions", start), person(served, "author")
    with served.client() as client:
        client.classification.put("order", subjects=["context.email"], inputs={"max": "payment"})
        after = served.request("POST", "/v1/executions", start)
        assert client.classification.reclassify("order").encrypted == 1
        assert client.erasure.preview("ann@example.org").found.executions == 2
        client.classification.put("order", steps={"z": "health"})
    for each in (before, after):
        path = f"/v1/executions/{each['id']}"
        assert served.request("GET", path)["node_results"] == before["node_results"]
        assert author("GET", path)["node_results"] == {"z": 11, "zc": "[payment]"}
    assert author("POST", "/api/v1/workflow/execute", file)["results"]["final_output"] == "[health]"


def test_a_version_cannot_add_a_ninth_data_class_to_the_stored_ones(served: EmbeddedNode) -> None:
    names = [f"c{number}" for number in range(8)]
    with served.client() as client:
        for name in names:
            client.erasure.put_class(name)
        client.classification.put("nine", inputs={"who": names})

        def version(name: str) -> dict[str, Any]:
            nodes = [step("echo", "expression", name, expression="1")]
            return {"language": 2, "workflow_id": "nine", "nodes": nodes, "edges": []}

        with pytest.raises(ApiError, check=transcribed("9", "8")):
            client.register_workflow(version("health"))
        client.register_workflow(version("c7"))
    assert served.request("GET", "/v1/workflows/nine")["version"] == 1


def test_an_older_version_runs_with_its_own_data_class_and_eight_stored_ones(served: EmbeddedNode) -> None:
    names = [f"c{number}" for number in range(8)]
    old, new = (step("echo", "expression", *name, expression="inputs.who") for name in (["health"], []))
    register(served, "older", old)
    register(served, "older", new)
    with served.client() as client:
        for name in names:
            client.erasure.put_class(name)
        client.classification.put("older", inputs={"who": names})
    register(served, "older", old)
    start = {"workflow_id": "older", "version": 1, "inputs": {"who": "eve"}, "wait_s": 20}
    view = served.request("POST", "/v1/executions", start)
    seen = person(served, "viewer")("GET", f"/v1/executions/{view['id']}")
    assert (view["final_output"], seen["final_output"]) == ("eve", f"[{', '.join(names)}, health]")


def test_the_data_flow_follows_labels_and_both_versions_of_a_canary_release(served: EmbeddedNode) -> None:
    for name in ("old", "new"):
        send = step(name, "http", url=f"https://{name}.example/{{{{ inputs.to }}}}")
        drawn = {"language": 2, "nodes": [send]}
        served.request("POST", "/v1/workflows", {"id": "post", "workflow": drawn, "hold": name == "new"})
    for id, name in (("by-live", "post"), ("by-number", "post@2")):
        tell = step("tell", "sub_workflow", workflow_id=name, inputs={"to": "{{ inputs.email }}"})
        register(served, id, tell, inputs={"email": {"class": "personal"}})
    with served.client() as client:
        assert list(client.classification.data_flow("by-live").hosts) == ["old.example"]
        way = client.classification.data_flow("by-number@1")
        assert (list(way.hosts), way.exits[0].to) == (["new.example"], "post")
        client.classification.put(
            "post", steps={"new": "personal"}
        )  # before this version receives any starts
        served.request("POST", "/v1/workflows/post/release", {"version": 2, "steps": [5, 100]})
        assert list(client.classification.data_flow("by-live").hosts) == ["new.example", "old.example"]
