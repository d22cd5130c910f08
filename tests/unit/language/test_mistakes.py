"""Tests for the mistakes that refuse a new definition, and for similar definitions that are right."""

import json

import pytest

from node.coordinator import compiler
from node.coordinator.payload_validation import check_payload
from node.language.steps.base import StepParameters, StepType
from tests.conformance.cases import load_family, missing_reason
from tests.support.rigs.bundles_rig import step_types_of
from tests.transcripts import transcribed


def step(id, type, **data):
    return {"id": id, "type": type, "data": data}


def flow(nodes, *edges, language=2, **keys):
    """Build a workflow. An edge is written as "source:port target", or is a dict."""
    parsed = []
    for edge in edges:
        if isinstance(edge, str):
            source, target = edge.split()
            source, _, port = source.partition(":")
            edge = {"source": source, "target": target} | ({"sourceHandle": port} if port else {})
        parsed.append(edge)
    return ({"language": language} if language else {}) | {"nodes": nodes, "edges": parsed} | keys


def version_1(nodes, *edges, **keys):
    return flow(nodes, *edges, language=None, **keys)


LINE_TOTAL = StepType(
    "line_total",
    (),
    "pure",
    lambda *_: None,
    needs_data=False,
    parameters=StepParameters(
        "none", "", True, ("price", "discount"), False, schema={"properties": {"price": {"type": "number"}}}
    ),
)


def report_of(workflow):
    text = workflow if isinstance(workflow, str) else json.dumps(workflow)
    return check_payload(text, {"line_total": LINE_TOTAL})


A, B, C = (step(id, "number", value=value) for id, value in (("a", 100), ("b", 19), ("c", 5)))
PAY = step("pay", "http", method="POST", url="https://shop.example/refunds")
GET = step("get", "http", url="https://shop.example/order")
CHECK = step("check", "condition", condition="1 > 2")
FILTER = step("some", "filter", condition="item > 5")
BOTH = step("both", "expression", expression="node.get ?? 0")
BOSS = step("boss", "approval")
SIZE = step("size", "switch", cases=[{"when": "1 > 2", "output_path": "big"}, {"is_default": True}])
SUM = step("sum", "operation", op="add")
FIRST = step("first", "join", join_strategy="first")
MONEY, WEIGHT = (step(id, "accumulator", accum_op="sum") for id in ("money", "weight"))
UP, AGAIN = (step(id, "counter", counter_op="increment") for id in ("up", "again"))
ROWS = [step("text", "text_input", text="[]"), step("rows", "parse", input_type="JSON")]
SET, DELETE = (step(op, "cache", cache_op=op, cache_key="k") for op in ("set", "delete"))


def filtered(condition):
    return version_1([*ROWS, step("some", "filter", condition=condition)], "text rows", "rows some")


MISTAKES = {
    "approval without port": ("edges[0]", flow([BOSS, PAY], "boss pay")),
    "condition without port": ("edges[0]", flow([CHECK, PAY], "check pay")),
    "switch without port": ("edges[0]", flow([SIZE, PAY], "size pay")),
    "signal without port": (
        "edges[0]",
        flow([step("paid", "wait_signal", name="paid", timeout="1s"), A], "paid a"),
    ),
    "result chooses ports": ("edges[1]", flow([GET, A, PAY], "get:big a", "get pay")),
    "misspelled error port": ("edges[0].sourceHandle", flow([GET, A], "get:eror a")),
    "port of a set": ("edges[0].sourceHandle", flow([step("s", "set", values={"ok": True}), A], "s:true a")),
    "branch named always": (
        "nodes[0].data",
        flow([step("s", "switch", cases=[{"when": "true", "output_path": "always"}])]),
    ),
    "undo on the step": ("nodes[0].undo", flow([PAY | {"undo": "a"}, A])),
    "field on the step": ("nodes[0].method", flow([GET | {"method": "POST"}])),
    "name of a signal on the step": ("nodes[0].name", flow([BOSS | {"name": "ok"}])),
    "misspelled policy": ("nodes[0].polcy", flow([A | {"polcy": {}}])),
    "own key": ("owner", flow([A], owner="ann")),
    "concurrency on the workflow": ("concurrency", flow([A], concurrency={"max": 1})),
    "steps for nodes": ("steps", {"language": 2, "steps": [A]}),
    "port on the edge": ("edges[0].port", flow([GET, A], {"source": "get", "target": "a", "port": "error"})),
    "key of a context value": (
        "nodes[0].data.context_values[0].valeu",
        flow([step("v", "context_constant", context_values=[{"name": "n", "valeu": 1}])]),
    ),
    "repeated key": ("nodes", json.dumps(flow([A]))[:-1] + ', "nodes": []}'),
    "invalid class": ("nodes[0].class", flow([A | {"class": "Health"}])),
    "unknown argument": ("nodes[0].data.discont", flow([step("t", "line_total", price=10, discont=5)])),
    "policy as an argument": ("nodes[0].data.retry", flow([step("t", "line_total", price=10, retry={})])),
    "mistyped argument": ("nodes[0].data.price", flow([step("t", "line_total", price="12")])),
    "third operand": ("nodes[3]", flow([A, B, C, SUM], "a sum", "b sum", "c sum")),
    "third operand on a branch": (
        "nodes[4]",
        flow([CHECK, A, B, C, SUM], "check:true c", "a sum", "b sum", "c sum"),
    ),
    "first of parallel branches": ("nodes[2].data.join_strategy", flow([A, B, FIRST], "a first", "b first")),
    "two totals": ("nodes[3]", flow([A, MONEY, B, WEIGHT], "a money", "money b", "b weight")),
    "two counts": ("nodes[1]", flow([UP, AGAIN], "up again")),
    "cache race": ("nodes[2]", flow([A, DELETE, SET], "a set")),
    "duration without unit": ("nodes[0].data.duration", flow([step("d", "delay", duration="120")])),
    "time without zone": ("nodes[0].data.until", flow([step("d", "delay", until="2030-01-01T09:00:00")])),
    "input without edge": ("nodes[0].data", flow([step("e", "expression", expression="total ?? 0")])),
    "misspelled input": (
        "nodes[0].data",
        flow([step("e", "expression", expression="inputs.dryrun ?? false")], inputs={"dry_run": {}}),
    ),
    "edge around an approval": (
        "nodes[2]",
        flow([GET, BOSS, PAY], "get boss", "boss:approved pay", "get pay"),
    ),
    "approval without edge": ("nodes[0]", flow([BOSS, PAY])),
    "port named success": ("edges[0].sourceHandle", flow([GET, PAY], "get:success pay")),
    "expression on an edge": (
        "edges[0].sourceHandle",
        flow([GET, PAY], {"source": "get", "target": "pay", "condition": "input.total > 1000"}),
    ),
    "length of a result object": (
        "nodes[2].data",
        flow([GET, FILTER, step("n", "expression", expression="length(input)")], "get some", "some n"),
    ),
    "result of a condition as body": (
        "nodes[2].data",
        flow([GET, CHECK, step("p", "http", **PAY["data"], body="{{ input }}")], "get check", "check:true p"),
    ),
    "field behind a condition": (
        "nodes[2].data",
        flow([GET, CHECK, step("n", "expression", expression="input.id ?? 0")], "get check", "check:true n"),
    ),
    "constant key": ("nodes[1].data.key", flow([GET, step("u", "unique", key='"email"')], "get u")),
    "reduce without accumulator": (
        "nodes[1].data.expression",
        flow([GET, step("r", "reduce", expression="item")], "get r"),
    ),
    "date ordered as text": (
        "nodes[1].data",
        flow([GET, step("f", "filter", condition='item.due >= "01.01.2027"')], "get f"),
    ),
    "version 1 with a class": ("nodes[0].class", flow([A | {"class": "health"}], language=1)),
    "version 1 with a limit": (
        "policy.concurrency",
        flow([A], language=1, policy={"concurrency": {"max": 1}}),
    ),
}
MISTAKES |= {
    text: (
        "nodes[0].data.body.amount",
        flow([step("p", "http", **PAY["data"], body={"amount": text})], inputs={"amount": {}}),
    )
    for text in ("inputs.amount", "={{ inputs.amount }}", "${{ inputs.amount }}")
}
MISTAKES["parameter in a URL"] = (
    "nodes[0].data.url",
    flow([step("get", "http", url="https://shop.example/{id}")], inputs={"id": {}}),
)
WITHOUT_LANGUAGE = {
    "inputs": (
        "nodes[1].data.condition",
        version_1([A, step("c", "condition", condition="inputs.n > 1")], "a c"),
    ),
    "POST": ("nodes[0].data.method", version_1([PAY])),
    "loop": ("edges[0].sourceHandle", version_1([step("each", "for_each"), GET], "each:item get")),
    "error port": ("edges[0].sourceHandle", version_1([GET, A], "get:error a")),
    "template": ("nodes[0].data.text", version_1([step("t", "text_input", text="{{ node.a }}")])),
    "later step": ("nodes[0].data", version_1([step("a", "expression", expression="node.b + 1"), B])),
    "ignored field": ("nodes[0].data.unit", version_1([step("a", "number", value=1, unit="kg")])),
    "ignored key": ("concurrency", version_1([A], concurrency={"max": 1})),
    "ignored inputs": ("inputs", version_1([A], inputs={"n": {"default": 1, "title": "N"}})),
    "rate limit": ("nodes[0]", version_1([step("slow", "throttle", requests_per_second=1)])),
    "retry": ("nodes[1]", version_1([GET, step("r", "retry", max_attempts=3)], "get r")),
    "number of a response": (
        "nodes[1].data.condition",
        version_1([GET, step("c", "condition", condition="input.total > 1000")], "get c"),
    ),
    "chained array steps": (
        "nodes[3]",
        version_1([*ROWS, step("s", "sort"), step("u", "unique")], "text rows", "rows s", "s u"),
    ),
    "drawn with DELETE": (
        "nodes[0].data.method",
        version_1(
            [step("a", "http", url="https://shop.example", method="DELETE", label="A") | {"position": {}}]
        ),
    ),
    "drawn with a body": (
        "nodes[0].data.body",
        version_1([step("a", "http", url="https://shop.example", body={}) | {"position": {}}]),
    ),
} | {
    text: ("nodes[2].data.condition", filtered(text))
    for text in (
        'item.due < "2027-02-01"',
        "item.email != null",
        "(item.total ?? 0) > 5",
        'lower(item.name) == "ann"',
        "item.a - item.b > 5",
        'item.tag in ["a"]',
        "sum(item.lines) > 5",
        "item.rows.some(x => x)",
    )
}


@pytest.mark.parametrize("case", MISTAKES)
def test_a_mistake_is_refused_at_its_path_but_still_compiles(case):
    path, workflow = MISTAKES[case]
    report = report_of(workflow)
    assert [(each.path, each.message) for each in report.problems] == [(path, transcribed())]
    assert (report.valid, report.plan is None) == (False, False)


@pytest.mark.parametrize("case", WITHOUT_LANGUAGE)
def test_a_workflow_that_version_1_would_misread_must_declare_its_language(case):
    path, workflow = WITHOUT_LANGUAGE[case]
    found = [(each.path, each.message) for each in report_of(workflow).problems]
    assert found == [(path, transcribed('"language": 2'))]
    assert report_of(workflow | {"language": 1}).valid


def test_version_1_reads_its_own_keys_in_any_case_but_ignores_other_keys():
    one, two = ({"ID": id, "Type": "number", "Data": {"value": 1}} for id in "ab")
    workflow = {"Workflow_ID": "w", "Nodes": [one, two], "Edges": [{"Source": "a", "Target": "b"}]}
    assert report_of(workflow).valid
    ignored = report_of(workflow | {"Nodes": [one, two | {"undo": "a"}]}).problems
    assert [each.path for each in ignored] == ["nodes[1].undo"]


def test_a_python_step_without_an_edge_needs_its_first_argument_unless_null_is_expected():
    def needs(order: dict): ...
    def untyped(order): ...
    def allows_null(order: dict | None): ...
    def ignores(_): ...

    workflow = json.dumps(flow([step("a", "own")]))
    assert [
        check_payload(workflow, step_types_of(own=("pure", function))).valid
        for function in (needs, untyped, allows_null, ignores)
    ] == [False, False, True, True]


RIGHT = {
    "price in dollars": flow([step("l", "log", message="${{ inputs.amount }} for node.js")]),
    "always": flow([BOSS, PAY], "boss:always pay"),
    "both branches meet a parallel step": flow(
        [GET, CHECK, PAY, BOTH], "check:true pay", "pay both", "check:false both", "get both"
    ),
    "decision about the failure of a later step": flow(
        [BOSS, GET, CHECK, BOTH], "boss:approved get", "get:error check", "check:true both", "get both"
    ),
    "signal without timeout": flow([step("paid", "wait_signal", name="paid"), A], "paid a"),
    "error port and unnamed port": flow([GET, A, B], "get a", "get:error b"),
    "after a loop": flow([step("each", "for_each", items=[1]), A, B], "each:item a", "each b"),
    "editor keys": flow(
        [A | {"position": {"x": 0, "y": 0}, "label": "A", "_note": 1}, B],
        {"id": "e", "source": "a", "target": "b", "targetHandle": None, "_note": 1},
        name="Order",
        description="",
        _owner="ann",
    ),
    "operands of alternative branches": flow(
        [CHECK, A, B, C, SUM], "check:true b", "check:false c", "a sum", "b sum", "c sum"
    ),
    "first of alternative branches": flow(
        [SIZE, CHECK, A, B, C, FIRST],
        *(
            "size:big a",
            "size:default check",
            "check:true b",
            "check:false c",
            "a first",
            "b first",
            "c first",
        ),
    ),
    "first of result and error": flow([GET, A, FIRST], "get first", "get:error a", "a first"),
    "reading a count": flow([UP, step("read", "counter", counter_op="get")], "up read"),
    "cache on alternative branches": flow([CHECK, SET, DELETE], "check:true set", "check:false delete"),
    "index of a while loop": flow([step("w", "while_loop", condition="index < 3"), A], "w:body a"),
    "approval only above a limit": flow(
        [GET, CHECK, BOSS, PAY], "get check", "check:true boss", "boss:approved pay", "check:false pay"
    ),
    "approval after a failure": flow([GET, BOSS, PAY], "get:error boss", "boss:approved pay", "get pay"),
    "approval as the last step": flow([PAY, BOSS], "pay boss"),
    "length of the array in a result": flow(
        [GET, FILTER, step("n", "expression", expression="length(input.filtered)")], "get some", "some n"
    ),
    "plain version 1": version_1([A, B, SUM], "a sum", "b sum"),
    "version 1 condition": filtered('item.total * 2 > 5 && item.name.includes("a < b")'),
    "file of the original editor": version_1(
        [
            each | {"position": {"x": 0, "y": 0}}
            for each in (
                step("pay", "http", **PAY["data"], label="Pay"),
                step("p", "partition", condition="> 1"),
                A,
            )
        ],
        {"id": "e1", "source": "pay", "target": "p", "sourceHandle": None, "targetHandle": None},
        {"id": "e2", "source": "p", "target": "a", "sourceHandle": "true", "targetHandle": None},
    ),
}


@pytest.mark.parametrize("case", RIGHT)
def test_a_similar_workflow_without_a_mistake_is_valid(case):
    assert report_of(RIGHT[case]).problems == ()


def test_a_bug_in_a_check_does_not_prevent_compiling_a_stored_version(monkeypatch):
    monkeypatch.setattr(compiler, "find_mistakes", lambda plan: {}["bug"])
    compiled = compiler.language_compiler()(json.dumps(flow([A])).encode())
    assert (compiled.control.step_ids, len(compiled.mistakes)) == (("a",), 1)


@pytest.mark.skipif(bool(missing_reason("examples")), reason="the original engine's examples are not here")
def test_no_example_of_the_original_engine_has_a_mistake():
    reports = [check_payload(case.payload("http://127.0.0.1:1")) for case in load_family("examples")]
    assert [each.problems for each in reports if each.plan is not None and not each.valid] == []
