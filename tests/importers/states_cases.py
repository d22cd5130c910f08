"""The state machines that are compared with moto, their inputs, and moto's recorded results.

Run `python -m tests.importers.states_cases` to install moto under build/tools and record the results again.
"""

from __future__ import annotations

import hashlib
import json
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from functools import cache
from pathlib import Path
from typing import Any, NamedTuple

from node.features.importers.converters.report import Tree
from node.language.errors import StepFailed
from tests.importers.states_extra_cases import OWN

ROOT = Path(__file__).parents[2]
PUBLIC = ROOT.parent / "shared/public/states-language/src/__tests__/definitions"
RECORDED = ROOT / "tests/data/importing/states/moto.json"
MOTO = ROOT / "build/tools/moto"
MOTO_PIN, JSONATA_PIN = "moto[stepfunctions]==5.2.7", "jsonata@2.3.4"

_PAST = "2020-01-01T00:00:00Z"
_ITEMS = [{"input": {"items": [1, 2], "delivery-partner": "UQS"}}, {"input": {"items": []}}, {"input": {}}]
_THREE, _A_AND_B = [[1, 2, 3]], [{"a": 1, "b": 2}, {"a": 1}]
_VALS = [{"vals": [0, 1, 2, 3, 4]}, {"vals": []}]
_ERRORS = [{}, {"errors": ["CustomError"]}, {"errors": ["Other"]}]
_PERSON = {"firstname": "Ann", "lastname": "Lee", "address": {"city": "Ubon"}}
_INTERESTS = [{"category": "home", "type": "own", "yearBuilt": 2004, "estimatedValue": 8}]
_INPUTS: dict[str, list[Any]] = {
    "assign.asl": [{"a": 1}, {"moreData": [1]}],
    "catch-failure": _ERRORS,
    "cfn-definition-substitutions": _VALS,
    "choice-state": [{"foo": 1}, {"foo": 2}, {"foo": 3}, {"foo": 4}, {"foo": "1"}, {}],
    "comments-are-not-parsed.asl": [{"data": {"items": [1, 2]}}, {"data": {"items": "x"}}],
    "fail-paths": [{"path": "why", "field1": "a"}],
    "job-status-poller": [{"answer": each, "wait_time": 60} for each in ("SUCCEEDED", "FAILED")] + [{}],
    "jsonata-syntax-function-call": [{"numbers": [1, 2.5]}, {"numbers": ["x"]}],
    "jsonata-syntax-path-expression": [{"data": {"items": [1, 2]}}, {"data": [{"items": 1}, {"items": [2]}]}],
    "jsonata.asl": [
        {"data": {**_PERSON, "interests": _INTERESTS, "identity": {"email": each, "ssn": "123-45-6789"}}}
        for each in ("ann@example.com", "ann")
    ],
    **dict.fromkeys(
        ("map", "map-tolerated", "map-with-catch", "map-with-parameters", "map-with-retry"), _ITEMS
    ),
    "map-nested": [[[1], [2, 3]], [], [1]],
    "map-resultSelector": [[1, 2], []],
    **dict.fromkeys(("map-with-item-batcher", "map-with-item-batcher-jsonata"), _THREE),
    "math-add": [{"machines": [1, 2, 3]}, {"machines": []}, {}],
    "null-result": [{"foo": 1}, {}],
    **dict.fromkeys(("parallel-with-result-path", "parallel-with-retry"), _A_AND_B),
    "parameters-issue104": [
        {"slackErrorChannel": "c", "slackMessage": {"title": "t", "errorMessage": "m"}},
        {},
    ],
    "pass-negativeIndex": [{"books": [1, 2, 3]}, {"books": [1]}],
    "pass-state": [{"answer": ["a", "b", "DONE"]}, {"answer": ["DONE"]}],
    "path-with-hypen": [{"input-foo-bar": {"output": 1}}, {"input-foo-bar": {}}],
    "retry-failure": _ERRORS,
    "succeed": [{"input": {"output": [1]}}, {"output": 1}],
    "task-batch": [{"batchjob": {"parameters": {"a": 1}}}, {}],
    "task-credentials": _VALS[:1],
    "task-parameters": _VALS,
    "task-timer": [{"trigger_date": _PAST}, {"trigger_date": "soon"}, {}],
    "wait-jsonata.asl": [{}],
    "wait-state": [{"expirydate": _PAST, "expiryseconds": 5}, {"expirydate": _PAST}],
}
CANNOT_RUN = {
    "intrinsic-functions.asl": "the algorithm of `States.Hash` comes from the data",
    "map-distributed.asl": "`ItemReader`",
    "map-noconfig.asl": "`ItemReader`",
    "path-array-context": "a script in a path",
}
"""Definitions with unsupported features other than service calls, and those features."""

_YES, _CAUGHT = {"output": "yes"}, {"output": "States.QueryEvaluationError"}
_RUNTIME = {"error": "States.Runtime"}
_BATCHES = {"output": [{"BatchInput": {"inputKey": "inputValue"}, "Items": each} for each in ([1, 2], [3])]}
_DETAILS = [{"execution_id": "imported", "timestamp": "TIME"}]
MOTO_DIFFERS: dict[str, dict[tuple[str, int], Tree]] = {
    "takes a missing `Variable` of a rule for no match": {
        ("valid-choice-state", 5): _RUNTIME,
        ("missing-variable", 1): _RUNTIME,
    },
    "takes a variable that was never assigned for null": {("valid-fail-paths", 0): _RUNTIME},
    "misreads `ItemBatcher`, a tolerated percentage of 0, an array as `Parameters`, and some constants in calls": {
        ("valid-map-tolerated", 0): {"output": _ITEMS[0] | {"result": [1, 2]}},
        ("valid-map-tolerated", 1): {"output": _ITEMS[1] | {"result": []}},
        ("valid-map-tolerated", 2): _RUNTIME,
        ("valid-map-with-item-batcher", 0): _BATCHES,
        ("valid-map-with-item-batcher-jsonata", 0): _BATCHES,
        ("valid-parameters-array", 0): {"output": {"execution_details": _DETAILS}},
        ("valid-parameters-array", 1): {"output": {"a": [1], "execution_details": _DETAILS}},
        ("valid-pass-array", 0): {"output": {"emptyState": ["abc"]}},
        ("valid-pass-array", 1): {"output": {"a": [1], "emptyState": ["abc"]}},
        ("array-null", 0): {"output": {"it": [None, -2.5, []]}},
        ("format-escapes", 0): {"output": {"it": "it's {{x}"}},
    },
    "catches `States.Runtime`": {
        ("valid-map-with-catch", 2): _RUNTIME,
        ("missing-path-is-not-caught", 1): _RUNTIME,
    },
    "gives an array for `$.books[-2]`": {("valid-pass-negativeIndex", 0): {"output": 2}},
    "fails at a slice or filter of an empty array, and not where the array before `[*]` is missing": {
        ("slice", 2): {"output": {"it": []}},
        ("filter", 2): {"output": {"it": []}},
        ("wildcard", 3): _RUNTIME,
    },
    "has no `States.ArrayRange` downwards, and lets `States.ArrayGetItem` count from the end": {
        ("range", 2): {"output": {"it": [3, 2, 1]}},
        ("item", 2): _RUNTIME,
    },
    "drops a result that `ResultPath` cannot place": {
        ("result-path", 3): _RUNTIME,
        ("result-path", 4): _RUNTIME,
    },
    "knows no offsets or fractions in timestamps, and no `\\*` in `StringMatches`": dict.fromkeys(
        (("time-path", 1), ("is-time", 1), ("matches-a-star", 0)), _YES
    ),
    "has other names for `States.NoChoiceMatched` and for JSONata that fails": {
        ("no-choice", 1): {"error": "States.NoChoiceMatched"},
        **dict.fromkeys((("jsonata-task", 2), ("jsonata-map", 1)), _CAUGHT),
    },
    "passes over the `Assign` of a rule": {("variables-of-a-rule", 0): {"output": {"by": "rule"}}},
}
"""moto's deviations from the specification or the Step Functions manual, with the correct result by (case, input
index).
"""
CORRECT_RESULTS = {run: answer for each in MOTO_DIFFERS.values() for run, answer in each.items()}


class Case(NamedTuple):
    name: str
    definition: Tree
    inputs: list[Any]

    @property
    def digest(self) -> str:
        return hashlib.sha256(json.dumps([self.definition, self.inputs]).encode()).hexdigest()[:12]


@cache
def public(pattern: str = "valid-*.json") -> dict[str, Tree]:
    """Return asl-validator's definitions by name, or nothing if the files are missing."""
    paths = sorted(PUBLIC.glob(pattern))
    return {path.stem.partition("-")[2]: json.loads(path.read_text(encoding="utf-8")) for path in paths}


def cases() -> list[Case]:
    """Return all cases. Those from asl-validator are named `valid-NAME`."""
    theirs = [
        Case(f"valid-{name}", definition, _INPUTS.get(name, [{}, {"a": [1]}]))
        for name, definition in public().items()
        if name not in CANNOT_RUN
    ]
    return [*theirs, *(Case(name, *each) for name, each in OWN.items())]


def mock_task(given: Any) -> Any:
    """Mock any service: fail with `errors[attempt]` if it exists, or else return `answer` or the whole input."""
    if not isinstance(given, dict):
        return given
    if (attempt := int(given.get("attempt", 0))) < len(given.get("errors", ())):
        raise StepFailed("as asked", code=given["errors"][attempt], retryable=False)
    return given.get("answer", given)


def recorded() -> dict[str, Tree]:
    """Return moto's recorded `answers` and the `digest` of each case, by case name."""
    return dict(json.loads(RECORDED.read_text(encoding="utf-8")))


def run_in_moto(asked: Sequence[Case]) -> dict[str, Tree]:
    """Return results in the format of `recorded` from moto itself, installing it if needed."""
    if not (MOTO / "node_modules/jsonata").is_dir():
        subprocess.run([sys.executable, "-m", "venv", MOTO], check=True)
        subprocess.run([MOTO / "bin/pip", "install", "-q", MOTO_PIN], check=True)
        quietly = ["--silent", "--no-audit", "--no-fund", "--ignore-scripts"]
        subprocess.run(["npm", "install", *quietly, "--prefix", MOTO, JSONATA_PIN], check=True)
    runs = [(case.definition, given) for case in asked for given in case.inputs]
    with tempfile.NamedTemporaryFile() as file:
        command = [MOTO / "bin/python", "-I", Path(__file__).with_name("moto_itself.py"), file.name]
        subprocess.run(command, input=json.dumps(runs), text=True, check=True, timeout=900)
        answers = iter(json.load(file))
    return {
        case.name: {"digest": case.digest, "answers": [next(answers) for _ in case.inputs]} for case in asked
    }


if __name__ == "__main__":
    lines = [f"{json.dumps(name)}: {json.dumps(each)}" for name, each in run_in_moto(cases()).items()]
    RECORDED.parent.mkdir(parents=True, exist_ok=True)
    RECORDED.write_text("{\n" + ",\n".join(lines) + "\n}\n", encoding="utf-8")
