"""Tests that imported flows give the same results as in Node-RED, and that unsupported nodes are reported."""

from __future__ import annotations

import json
import re
import shutil
from collections import Counter

import msgspec
import pytest

from node.features.importers.converters import node_red
from node.features.importers.converters.node_red import graph
from node.features.importers.converters.report import NotImportable
from node.features.triggers.definition import ScheduleBody
from tests.importers import node_red_itself
from tests.importers.node_red import cases
from tests.importers.node_red.cases import id_of, imported_of, workflow_of
from tests.importers.node_red.node_red_flows import FLOWS, debug, delay, function, inject, node, row, rule
from tests.importers.runner import run
from tests.transcripts import transcribed

RECORDED = json.loads(cases.RECORDED.read_text(encoding="utf-8"))

with_examples = pytest.mark.skipif(
    not cases.EXAMPLES.is_dir(), reason="Node-RED's examples: `make soak` unpacks them"
)


@pytest.fixture(scope="module")
def address():
    with cases.echo_server() as address:
        yield address


def run_imported(case, address):
    """Run the imported case, and return its result in the format of `run_in_node_red`."""
    debugs = {f"debug_{at}_": each["id"] for at, each in enumerate(case.nodes) if each["type"] == "debug"}
    names = {id: name for name, id in debugs.items()}
    imported = imported_of(
        [each | {"name": names[each["id"]]} if each["id"] in names else each for each in case.nodes]
    )
    (start, *more), found = case.starts, {"debug": {}, "errors": 0}
    inputs = {
        "env": cases.ENV,
        "request": case.request(start) if case.node(start)["type"] == "http in" else {},
    }
    if more:  # use one execution, so that they share a cache
        ids = [workflow_of(imported, id) for id in case.starts]
        steps = [
            {"id": f"s{at}", "type": "sub_workflow", "data": {"workflow_id": id}} for at, id in enumerate(ids)
        ]
        edges = [{"source": f"s{at - 1}", "target": f"s{at}"} for at in range(1, len(ids))]
        imported.workflows["all"] = {"language": 2, "nodes": steps, "edges": edges}
    ran = run(imported, inputs, workflow="all" if more else workflow_of(imported, start))
    assert ran.status == "completed", ran.error
    if inputs["request"]:
        return {
            "answer": ran.output
            if isinstance(ran.output, str)
            else json.dumps(ran.output, separators=(",", ":"))
        }
    for result in [ran.results[f"s{at}"]["value"] for at in range(len(ids))] if more else [ran.output]:
        found["errors"] += len(result["errors"])
        for step, values in result["debug"].items():
            if values:
                found["debug"].setdefault(debugs[f"{step}_"], []).extend(values)
    return cases.normalize(found, address)


def comparable(answers):
    """Normalize results. Where timing determines the grouping, only the messages and their order are compared."""
    return {
        name: re.findall(r"\w+", json.dumps([*each["debug"].values()]).replace(".0", ""))
        if name in cases.TIMING_DEPENDENT
        else each
        for name, each in answers.items()
    }


def how(imported, id):
    return next(each.how for each in imported.constructs if id_of(each.name) == id)


@with_examples
def test_every_node_of_every_example_is_in_its_report():
    texts = cases.examples()
    assert len(texts) == 113
    for name, text in texts.items():
        nodes, imported = json.loads(text), imported_of(json.loads(text))
        assert node_red.recognises(nodes)
        reported = Counter((id_of(each.name), each.kind) for each in imported.constructs)
        assert reported == Counter((each["id"], each["type"]) for each in nodes), name
        for each in imported.constructs:
            steps = (
                {step["id"] for step in imported.workflows[each.workflow]["nodes"]}
                if each.workflow
                else set()
            )
            assert set(each.steps) <= steps
            assert bool(each.how) == (each.verdict != "same")


@with_examples
@pytest.mark.slow
def test_each_fully_imported_entry_point_matches_node_red(address):
    every = list(cases.example_cases(address))
    assert [each.name for each in every] == [name for name in RECORDED if name not in FLOWS]
    assert comparable({each.name: run_imported(each, address) for each in every}) == comparable(
        {each.name: RECORDED[each.name] for each in every}
    )


@pytest.mark.parametrize("name", FLOWS)
def test_a_flow_of_ours_gives_what_node_red_gave(name, address):
    (case,) = (each for each in cases.own_cases(address) if each.name == name)
    assert run_imported(case, address) == RECORDED[name]


@with_examples
@pytest.mark.slow
@pytest.mark.skipif(not shutil.which("npm"), reason="needs Node.js")
@pytest.mark.timeout(900)
def test_node_red_itself_gives_what_is_recorded():
    assert comparable(node_red_itself.run_in_node_red()) == comparable(RECORDED)


def test_an_unsupported_node_fails_when_reached_and_cannot_be_caught():
    nodes = [
        inject("small", "which", 1),
        inject("big", "which", 9),
        node(
            "which", "switch", "run", "out", property="payload", rules=[{"t": "gt", "v": "5"}, {"t": "else"}]
        ),
        node("run", "exec", "out", command="true", credentials={"word": "sesame"}),
        node("all", "catch", "out", scope=None),
        debug("out"),
    ]
    imported = imported_of(nodes)
    assert run(imported).output == {"debug": {"debug": [1]}, "errors": []}
    failed = run(imported, workflow=workflow_of(imported, "big"))
    assert (failed.status, failed.error.code) == ("failed", "not_carried_over")
    (step,) = (
        each for each in imported.workflows[workflow_of(imported, "run")]["nodes"] if "_source" in each
    )
    assert step["type"] == "fail"
    assert step["_source"] == {name: each for name, each in nodes[3].items() if name != "credentials"}
    assert not imported.is_complete


@pytest.mark.parametrize(
    ("nodes", "why"),
    [
        ([function("x", "return msg", "x")], transcribed()),
        ([function("x", "throw 1"), node("c", "catch", "x", scope=["x"])], transcribed()),
        ([function("x", "msg.payload = Buffer.from('a')")], transcribed("Buffer")),
        ([function("x", "", libs=[{"var": "os", "module": "os"}])], transcribed()),
        ([node("x", "change", rules=[rule("a", "$moment()", "jsonata")])], transcribed()),
        ([node("x", "change", rules=[rule("a", "{", "json")])], transcribed()),
        ([node("x", "range", minin="low")], transcribed()),
        ([node("x", "http request", url="${SHOP}")], transcribed("SHOP")),
        ([node("x", "link call", linkType="dynamic")], transcribed()),
        ([node("x", "subflow:gone")], transcribed()),
        ([node("x", "ui_gauge")], transcribed("ui_gauge")),
    ],
)
def test_unsupported_features_are_reported_and_fail(nodes, why):
    imported = imported_of([inject("in", "x", 1), *nodes])
    assert "\n".join(each.how for each in imported.constructs if each.verdict == "not_carried_over") == why
    assert run(imported).error.code == "not_carried_over"


def test_nodes_that_nothing_reaches_are_in_the_report_and_in_no_workflow():
    off = {"id": "off", "type": "tab", "disabled": True}
    imported = imported_of(
        [*row(payload=1), function("alone", "return msg"), off, inject("never", "", 1) | {"z": "off"}]
    )
    assert len(imported.workflows) == 1
    assert how(imported, "alone") == transcribed()
    assert "disabled" in how(imported, "never")
    assert imported.is_complete


@pytest.mark.parametrize(
    "nodes",
    [
        [node("x", "junction", "gone out")],
        [node("x", "link out", links=["gone"])],
        [node("x", "soil-probe", "gone")],
        [{"id": "x", "type": "subflow", "in": [{"wires": [{"id": "gone"}]}]}, node("use", "subflow:x")],
    ],
)
def test_a_wire_to_a_node_that_is_not_in_the_file_is_reported(nodes):
    imported = imported_of([inject("in", nodes[-1]["id"], 1), *nodes, debug("out")])
    (construct,) = (each for each in imported.constructs if each.name == "x")
    assert construct.verdict != "same"
    assert "gone" in construct.how


def test_nodes_that_are_left_out_or_behave_differently_are_not_reported_as_the_same():
    nodes = [
        *({"id": id, "type": "tab"} for id in ("tab", "idle")),
        {"id": "unused", "type": "subflow"},
        debug("in idle", z="idle"),
        debug("in unused", z="unused"),
        inject("in", "limited", 1),
        node("never", "catch", "command", scope=["in"]),
        node("command", "exec"),
        function("limited", "msg.parts = {id: 1, index: 0, count: 2}; return msg", "pair", timeout=5),
        node("pair", "join", "", mode="auto"),
    ]
    assert [each.name for each in imported_of(nodes).constructs if each.verdict == "same"] == ["tab", "in"]


def test_what_has_a_counterpart_needs_no_script_and_a_delay_waits():
    imported = imported_of(
        row(
            ("change", {"rules": [rule("topic", "payload", "msg")]}),
            ("delay", delay(90_000)),
            payload=1,
            complete="topic",
        )
    )
    ran = run(imported)
    assert (ran.output["debug"], imported.to_make) == ({"debug": [1]}, [])
    assert 80 < ran.waited_s <= 90


def test_requests_keep_to_a_rate(address):
    nodes = [
        inject("in", "parts", [1, 2, 3]),
        node("parts", "split", "slowly"),
        node("slowly", "delay", "ask", pauseType="rate", rate="1", rateUnits="hour"),
        node("ask", "http request", "out", url=address),
        debug("out", "statusCode"),
    ]
    ran = run(imported_of(nodes))
    assert ran.output["debug"] == {"debug": [200] * 3}
    assert 7100 < ran.waited_s <= 7200


def test_keys_become_secrets_that_only_the_request_gets(address):
    key, token = "k3y0123456789abcdef", "t0ken0123456789abcdef"
    ask = {"url": f"{address}/json?api_key={key}", "ret": "obj", "name": "shop"}
    sign = {"rules": [rule("headers.Authorization", f"Bearer {token}")], "name": "sign"}
    imported = imported_of(row(("change", sign), ("http request", ask), payload=1))
    assert not re.search(f"{key}|{token}", msgspec.json.encode(imported).decode())
    assert {each.name for each in imported.to_make if each.kind == "secret"} == {
        "SHOP_API_KEY",
        "SIGN_AUTHORIZATION",
    }
    ran = run(imported, secrets={"SHOP_API_KEY": "first-value", "SIGN_AUTHORIZATION": "second-value"})
    (asked,) = ran.output["debug"]["debug"]
    assert (asked["path"], asked["authorization"]) == ("/json?api_key=first-value", "Bearer second-value")
    assert imported.is_complete


def test_starts_bring_their_schedules_and_their_connection():
    imported = imported_of(
        [
            {"id": "tab", "type": "tab", "label": "Plant"},
            {
                "id": "b",
                "type": "mqtt-broker",
                "name": "Hall 1",
                "broker": "mqtt.example.com",
                "port": "1883",
            },
            inject("a", "", 1) | {"name": "often", "repeat": "300"},
            inject("c", "", 1) | {"name": "early", "crontab": "00 06 * * 1,2"},
            node("h", "http in", "", url="/order", method="post"),
            node("m", "mqtt in", "out", topic="tank/+", broker="b", datatype="json"),
            debug("out"),
        ]
    )
    schedules = [msgspec.json.decode(text, type=ScheduleBody) for text in imported.files.values()]
    assert {each.workflow: each.when for each in schedules} == {
        "plant-often": {"every": "5m"},
        "plant-early": {"cron": "00 06 * * 1,2"},
        "plant-order": {"hook": True, "answer": True},
        "plant-tank": {"mqtt.messages": {"connection": "hall-1", "topic": "tank/+", "format": "json"}},
    }
    assert [(each.name, each.type) for each in imported.to_make if each.kind == "connection"] == [
        ("hall-1", "mqtt")
    ]
    assert run(imported, {"payload": {"level": 3}}, workflow="plant-tank").output["debug"] == {
        "debug": [{"level": 3}]
    }


def _doubling(levels):
    """Return a flow in which each subflow contains the next one twice."""
    nodes = [inject("in", "first", 1), node("first", "subflow:s0")]
    for at in range(levels):
        nodes.append(
            {"id": f"s{at}", "type": "subflow", "in": [{"wires": [{"id": f"a{at}"}, {"id": f"b{at}"}]}]}
        )
        nodes += [node(f"{name}{at}", f"subflow:s{at + 1}", z=f"s{at}") for name in "ab"]
    return nodes


@pytest.mark.parametrize(
    ("nodes", "text"),
    [
        ([debug("out")], transcribed()),
        ([debug("out"), debug("out")], transcribed()),
        ([{"id": "a", "type": "inject", "wires": ["b"]}], transcribed("1")),
        (_doubling(19), transcribed()),
    ],
)
def test_a_file_that_cannot_be_imported_is_refused_with_the_reason(nodes, text, monkeypatch):
    monkeypatch.setattr(graph, "WIRES_MAX", 1000)
    with pytest.raises(NotImportable, check=text):
        imported_of(nodes)
