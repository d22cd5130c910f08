"""Tests the Amazon States Language importer against moto's interpreter, and covers further cases."""

from __future__ import annotations

import copy
import functools
import json
import random
import re
import threading
import time
from collections import Counter
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

import pytest

from node.features.importers.converters import states
from node.features.importers.converters.pipeline import import_source
from node.features.importers.converters.report import ImportResult, NotImportable, Tree
from node.features.importers.converters.states.failures import ERROR_NAMES
from node.language.definition import LoadError
from node.language.steps.base import StepType
from tests.importers import states_cases
from tests.importers.runner import RunResult, run
from tests.importers.states_cases import CANNOT_RUN, CORRECT_RESULTS, Case, cases, mock_task, public, recorded
from tests.importers.states_extra_cases import LAMBDA, OWN, choice, expression_case, jsonata, machine
from tests.transcripts import transcribed

needs_files = pytest.mark.skipif(not public(), reason="the files of asl-validator are not there")
MOCK_TASK = StepType("stand_in", (), "pure", lambda step, inputs, *_: mock_task(inputs[0]), needs_data=False)
CATCH_ALL = {"Catch": [{"ErrorEquals": ["States.ALL"], "Next": "caught"}]}


def imported(definition: Tree, name: str = "test") -> ImportResult:
    return import_source(json.dumps(definition).encode(), f"{name}.asl.json")


@functools.cache
def aws_call_reason() -> re.Pattern[str]:
    """Return a pattern for the reasons that the importer gives for a call to AWS, in their current wording."""
    reasons = []
    for resource in (
        "arn:aws:lambda:us-east-1:123456789012:function:f",
        "arn:aws:states:us-east-1:123456789012:activity:a",
        "arn:aws:states:::anyservice:anyaction",
    ):
        made = imported(
            {"StartAt": "s", "States": {"s": {"Type": "Task", "Resource": resource, "End": True}}}
        )
        (reason,) = [each.how for each in made.constructs if each.verdict == "not_carried_over"]
        reasons.append(re.escape(reason).replace("anyservice:anyaction", r"\S+"))
    return re.compile("|".join(reasons))


def run_machine(made: ImportResult, given: Any) -> RunResult:
    inputs = given if isinstance(given, dict) else {"$": given}
    return run(made, inputs, step_types={"stand_in": MOCK_TASK})


def outcome_of(ran: RunResult) -> Tree:
    if ran.error is None:
        return {"output": ran.output}
    return {"error": None if ran.error.code == "failed" else ERROR_NAMES.get(ran.error.code, ran.error.code)}


def comparable(answer: Tree) -> str:
    """Normalize IDs and times. An uncaught JSONata error counts as `States.Runtime`, like any expression error."""
    text = json.dumps({name: value for name, value in answer.items() if name != "waited_s"}, sort_keys=True)
    text = re.sub(r"[0-9a-f]{8}-[0-9a-f]{4}-4[0-9a-f]{3}-[89ab][0-9a-f]{3}-[0-9a-f]{12}", "UUID", text)
    text = re.sub(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{3}Z", "TIME", text)
    return re.sub(r"(?<=\d)\.0\b", "", text).replace(
        '{"error": "States.QueryEvaluationError"}', '{"error": "States.Runtime"}'
    )


def states_in(tree: Any) -> Iterator[tuple[str, str]]:
    for name, state in tree["States"].items():
        yield name, state["Type"]
        for inner in (*state.get("Branches", ()), state.get("Iterator"), state.get("ItemProcessor")):
            yield from states_in(inner) if inner else ()


@pytest.mark.parametrize("case", cases(), ids=lambda case: case.name)
def test_a_state_machine_gives_what_moto_gives(case: Case) -> None:
    made, theirs = imported(case.definition), recorded()[case.name]
    assert theirs["digest"] == case.digest, "record anew: python -m tests.importers.states_cases"
    for step in made.workflows["test"]["nodes"]:
        if step["type"] == "fail" and aws_call_reason().search(step["data"].get("message", "")):
            step.update(type="stand_in", data={})
    is_in_turn = not {"Map", "Parallel"} & {kind for _, kind in states_in(case.definition)}
    for at, (given, answer) in enumerate(zip(case.inputs, theirs["answers"], strict=True)):
        ran, right = run_machine(made, given), CORRECT_RESULTS.get((case.name, at))
        assert comparable(outcome_of(ran)) == comparable(right or answer), (given, ran.error)
        if right is not None:
            assert comparable(right) != comparable(answer), "moto agrees: take it out of MOTO_DIFFERS"
        elif "waited_s" in answer:  # moto sums all waits, including concurrent ones
            assert answer["waited_s"] * is_in_turn - 2 <= ran.waited_s <= answer["waited_s"] + 2, given


@pytest.mark.slow
def test_moto_itself_gives_what_is_recorded() -> None:
    for name, now in states_cases.run_in_moto(cases()).items():
        assert list(map(comparable, now["answers"])) == list(map(comparable, recorded()[name]["answers"])), (
            name
        )


@needs_files
def test_every_state_of_every_valid_file_is_in_the_report_with_its_steps() -> None:
    assert len(public()) == 62
    for name, definition in public().items():
        made = imported(definition)
        found = [each for each in made.constructs if each.kind != "setting"]
        assert Counter((each.name, each.kind) for each in found) == Counter(states_in(definition)), name
        steps = {step["id"] for step in made.workflows["test"]["nodes"]}
        assert all(each.steps and steps.issuperset(each.steps) for each in found), name
        assert all(bool(each.how) == (each.verdict != "same") for each in found), name
        messages = [step["data"]["message"] for step in made.workflows["test"]["nodes"] if "_source" in step]
        assert any(not aws_call_reason().search(each) for each in messages) == (name in CANNOT_RUN), name


def is_unforeseen(error: NotImportable) -> bool:
    """Return whether the importer crashed, or made a workflow that does not load."""
    return error.__cause__ is not None or isinstance(error.__context__, LoadError)


@needs_files
def test_an_invalid_file_is_refused_with_a_reason_or_gives_a_workflow_that_loads() -> None:
    refused = {}
    for path in sorted(states_cases.PUBLIC.glob("invalid-*.json")):
        try:
            import_source(path.read_bytes(), path.name)
        except NotImportable as error:
            refused[path.stem] = error
    assert not [error for error in refused.values() if is_unforeseen(error)]
    assert str(refused["invalid-unreachable-state"]) == transcribed()
    assert str(refused["invalid-parallel-ob-link"]) == transcribed()
    assert str(refused["invalid-next-with-end"]) == transcribed()


def test_any_value_in_any_field_is_imported_or_refused_with_a_reason() -> None:
    chance = random.Random(1)
    odd = [
        None,
        True,
        -1,
        1.5,
        10**30,
        "",
        "$",
        "$.",
        "$$",
        "$[",
        "{% %}",
        "{{ x }}",
        "States.Array(",
        [],
        [1],
        [{}],
        {},
        {"a.$": 1},
    ]
    definitions = [definition for name, (definition, _) in OWN.items() if name != "big-result"]
    reasons = []
    for _ in range(600):
        definition = copy.deepcopy(chance.choice(definitions))
        places = [(definition, key) for key in definition]
        for owner, key in places:
            if isinstance(inner := owner[key], (dict, list)):
                places += [
                    (inner, each) for each in (inner if isinstance(inner, dict) else range(len(inner)))
                ]
        owner, key = chance.choice(places)
        owner[key] = chance.choice(odd)
        try:
            imported(definition)
        except NotImportable as error:
            reasons.append(error)
    assert reasons
    assert not [error for error in reasons if is_unforeseen(error)]


@pytest.mark.parametrize(
    "state",
    [
        {"Type": "Task", "Resource": LAMBDA, "Retry": [{"ErrorEquals": ["States.ALL"]}]},
        {"Type": "Parallel", "Branches": [machine({"Type": "Task", "Resource": LAMBDA})]},
        {"Type": "Map", "ItemProcessor": machine({"InputPath": "$..a"}), "ToleratedFailureCount": 9},
    ],
    ids=lambda state: state["Type"],
)
def test_nothing_retries_catches_or_tolerates_what_is_not_carried_over(state: Tree) -> None:
    made = imported(machine(state | CATCH_ALL, caught={}))
    ran = run_machine(made, [1])
    assert (made.is_complete, outcome_of(ran), ran.waited_s) == (False, {"error": "not_carried_over"}, 0)


@pytest.mark.parametrize(
    "text",
    [
        "$..a",
        "$[(@.length-1)]",
        "$['a','b']",
        "$.a[?(@.b =~ /x/)]",
        "$$.Task.Token",
        "States.Hash($.a, 'MD5')",
        "a",
    ],
)
def test_a_path_or_call_without_an_exact_counterpart_is_not_guessed(text: str) -> None:
    made = imported(expression_case(text)[0])
    assert [each.verdict for each in made.constructs] == ["not_carried_over"]
    assert outcome_of(run_machine(made, {"a": "x"})) == {"error": "not_carried_over"}


def test_paths_with_only_names_and_indexes_need_no_package() -> None:
    made = imported(expression_case("States.Format('{}', States.ArrayLength($.a[0]['b'][1:]))")[0])
    assert (made.to_make, made.constructs[0].verdict, len(made.constructs[0].steps)) == ([], "same", 1)


def test_the_role_of_a_task_is_not_imported() -> None:
    made = imported(machine({"Type": "Task", "Resource": LAMBDA, "Credentials": {"RoleArn": "the-role"}}))
    assert LAMBDA in json.dumps(made.workflows)
    assert "the-role" not in json.dumps(made.workflows)


def test_a_map_tolerates_the_configured_share_of_failures() -> None:
    picky = machine(choice({"Variable": "$", "NumericEquals": 1, "Next": "one"}), one={})
    made = imported(machine({"Type": "Map", "ItemProcessor": picky, "ToleratedFailurePercentage": 50}))
    assert run_machine(made, [1, 2]).output == [1, None]
    assert outcome_of(run_machine(made, [1, 2, 3])) == {"error": "States.NoChoiceMatched"}


def test_the_time_limit_of_the_machine_is_not_caught() -> None:
    waiting = {"Type": "Parallel", "Branches": [machine({"Type": "Wait", "SecondsPath": "$"})], **CATCH_ALL}
    made = imported(machine(waiting, caught={}) | {"TimeoutSeconds": 60})
    assert [outcome_of(run_machine(made, each)) for each in (30, 90)] == [
        {"output": [30]},
        {"error": "States.Timeout"},
    ]


def test_the_functions_that_are_added_to_jsonata_are_there() -> None:
    output = [
        "{% $partition([1, 2, 3], 2) %}",
        "{% $partition([1], 2) %}",
        "{% $range(1, 9, 4) %}",
        "{% $uuid() %}",
    ]
    ran = run_machine(imported(jsonata(machine({"Output": output}))), {})
    assert comparable({"": ran.output}) == comparable({"": [[[1, 2], [3]], [[1]], [1, 5, 9], "UUID"]})


def test_a_random_number_stays_within_its_bounds() -> None:
    each = machine({"Parameters": {"n.$": "States.MathRandom(3, 5)"}, "OutputPath": "$.n"})
    assert set(run_machine(imported(machine({"Type": "Map", "ItemProcessor": each})), [0] * 30).output) == {
        3,
        4,
    }


def test_a_nested_state_machine_is_a_sub_workflow() -> None:
    call = {
        "Type": "Task",
        "Resource": "arn:aws:states:::states:startExecution.sync:2",
        "Parameters": {"StateMachineArn": "arn:aws:states:eu-west-1:1:stateMachine:SlowOne", "Input.$": "$"},
        "TimeoutSeconds": 60,
        "OutputPath": "$.Output",
    }
    made = imported(machine(call | CATCH_ALL, caught={"OutputPath": "$.Error"}))
    assert [(each.kind, each.name) for each in made.to_make] == [("workflow", "slow-one")]
    made.workflows |= imported(machine({"Type": "Wait", "SecondsPath": "$"}), "SlowOne").workflows
    assert [run_machine(made, each).output for each in (5, 90, {})] == [
        5,
        "States.Timeout",
        "States.TaskFailed",
    ]


def test_a_state_machine_that_is_started_without_sync_is_not_waited_for() -> None:
    arn = "arn:aws:states:eu-west-1:1:stateMachine:SlowOne"
    call = {
        "Type": "Task",
        "Resource": "arn:aws:states:::states:startExecution",
        "Parameters": {"StateMachineArn": arn},
    }
    made = imported(machine(call))
    made.workflows |= imported(machine({"Type": "Wait", "Seconds": 600}), "SlowOne").workflows
    ran = run_machine(made, {})
    assert (list(ran.output), ran.waited_s) == (["ExecutionArn", "StartDate"], 0)


class _Service(BaseHTTPRequestHandler):
    """Echoes the request, with the status code given in its path."""

    def do_POST(self) -> None:
        sent = self.rfile.read(int(self.headers["Content-Length"])).decode()
        body = json.dumps([self.path, self.headers["X-Shop"], sent]).encode()
        if self.path.startswith("/202"):
            time.sleep(1.5)
        self.send_response_only(int(self.path[1:4]))
        self.send_header("Content-Type", "application/json")
        self.end_headers()
        self.wfile.write(body)


def test_a_request_is_sent_and_its_failures_have_their_names() -> None:
    request = {
        "Type": "Task",
        "Resource": "arn:aws:states:::http:invoke",
        "Parameters": {
            "ApiEndpoint.$": "$.url",
            "Method": "POST",
            "Headers": {"X-Shop": "{{ 7 }}"},
            "QueryParameters": {"by.$": "$.by"},
            "RequestBody": {"n": 1},
        },
        "TimeoutSeconds": 1,
        "Retry": [{"ErrorEquals": ["States.Http.StatusCode.404"], "IntervalSeconds": 100, "MaxAttempts": 1}],
        "ResultSelector": {"status.$": "$.StatusCode", "body.$": "$.ResponseBody"},
    }
    made = imported(machine(request | CATCH_ALL, caught={"OutputPath": "$.Error"}))
    with ThreadingHTTPServer(("127.0.0.1", 0), _Service) as server:
        threading.Thread(target=server.serve_forever, args=[0.01]).start()
        try:
            url = f"http://127.0.0.1:{server.server_port}"
            good, gone, slow = (
                run_machine(made, {"url": f"{url}/{status}", "by": "a b"}) for status in (200, 404, 202)
            )
        finally:
            server.shutdown()
    assert good.output == {"status": 200, "body": ["/200?by=a+b", "{{ 7 }}", '{"n":1}']}
    assert (gone.output, round(gone.waited_s, -1), slow.output) == (
        "States.Http.StatusCode.404",
        100,
        "States.Timeout",
    )


def test_a_request_names_its_connection_and_its_secret() -> None:
    arguments = {
        "ApiEndpoint": "https://shop.example/orders",
        "Method": "GET",
        "Headers": {"X-Api-Key": "k3y-0f-th3-sh0p-123456"},
        "Authentication": {"ConnectionArn": "arn:aws:events:eu-west-1:1:connection/Shop/1234"},
    }
    made = imported(
        machine({"Type": "Task", "Resource": "arn:aws:states:::http:invoke", "Parameters": arguments})
    )
    assert [each.kind for each in made.to_make] == ["connection", "secret"]
    assert made.to_make[0].name == "shop"
    assert made.is_complete
    assert "k3y" not in json.dumps(made.workflows)


def test_oversized_definitions_are_rejected_or_reported() -> None:
    nested = machine({})
    for _ in range(17):
        nested = machine({"Type": "Map", "ItemProcessor": nested})
    with pytest.raises(NotImportable, check=transcribed("16")):
        imported(nested)
    with pytest.raises(NotImportable, check=transcribed("10,000")):
        states.imported(machine(*[{}] * 10_001), "test")
    rule = {"Or": [{"Variable": "$.a", "NumericEquals": n} for n in range(900)], "Next": "one"}
    assert imported(machine(choice(rule), one={})).constructs[0].how == transcribed()


@pytest.mark.parametrize(
    ("call", "result"),
    [
        ("States.Format('{}{}', $.text, $.n)", "52"),
        ("States.ArrayContains(States.Array($.text), 5)", False),
        ("States.ArrayUnique(States.Array($.text, 5, 5))", ["5", 5]),
    ],
)
def test_intrinsic_functions_accept_numeric_strings(call: str, result: Any) -> None:
    definition, _ = expression_case(call)
    assert run_machine(imported(definition), {"text": "5", "n": 2}).output == {"it": result}


@pytest.mark.parametrize(
    ("comparison", "value", "matches"),
    [
        ({"NumericEquals": 5}, "5", False),
        ({"StringEquals": "5"}, 5, False),
        ({"StringMatches": "5"}, 5, False),
        ({"StringLessThan": "9"}, "10", True),
    ],
)
def test_a_choice_treats_a_numeric_string_as_text(comparison: Any, value: Any, matches: bool) -> None:
    states = {
        "test": {
            "Type": "Choice",
            "Choices": [{"Variable": "$.v", **comparison, "Next": "yes"}],
            "Default": "no",
        },
        "yes": {"Type": "Pass", "Result": True, "End": True},
        "no": {"Type": "Pass", "Result": False, "End": True},
    }
    assert run_machine(imported({"StartAt": "test", "States": states}), {"v": value}).output is matches
