"""What comes along from Amazon States Language."""

from __future__ import annotations

from tests.importing.numbers import Numbers, Row
from tests.importing.states_cases import CANNOT_RUN, MOTO_DIFFERS, PUBLIC, RIGHT, cases, public
from tests.importing.states_own import OWN
from workflow.importing.reading import read

_TABLE = [
    Row("Pass, Succeed, Fail, Wait", "same", "`expression`, `fail`, `delay`"),
    Row(
        "Choice",
        "same",
        "a `switch`. Another type is no match, a missing `Variable` fails. Timestamps and patterns with "
        "several `*` use `jq.run`",
    ),
    Row(
        "Parallel, Map, `TimeoutSeconds` of the machine",
        "same",
        "edges, `for_each`, a `for_each` over one item with a time limit",
    ),
    Row("a jump back", "same", "a `while_loop` of up to 25,000 rounds, for any graph"),
    Row(
        "Retry, Catch",
        "same",
        "a `switch` on the error's name, and a jump back with a count for each retrier",
    ),
    Row(
        "`InputPath`, `Parameters`, `ItemSelector`, `ResultSelector`, `ResultPath`, `OutputPath`, "
        "`Assign`, intrinsic functions",
        "same",
        "expressions. `States.UUID` and `States.MathRandom` use `jsonata.run`",
    ),
    Row(
        "paths with `*`, `[0,2]` or a filter that compares a field with a constant",
        "same",
        "`jq.run`; filters compare as RFC 9535 says",
    ),
    Row("JSONata", "same", "`jsonata.run`, with `$partition`, `$range` and `$uuid`"),
    Row("`http:invoke`", "different", "`http` with a connection; the result has no `StatusText`"),
    Row(
        "`states:startExecution`",
        "different",
        "`sub_workflow`, which always waits; the result has fewer fields",
    ),
    Row("the context object", "different", "it has our ids in the place of ARNs"),
    Row(
        "distributed Map, tolerated failures, batches by bytes, jitter, a seed",
        "different",
        "the report says how",
    ),
    Row(
        "Lambda, activities, other services, `ItemReader`, `ResultWriter`, task tokens",
        "not_carried_over",
        "a `fail` step that gets the arguments, and has paths, Retry and Catch around it: put your step there",
    ),
    Row(
        "`..`, scripts and patterns in paths; hashes other than SHA-256; `$hash`, `$parse`",
        "not_carried_over",
        "implementations disagree, or there is none here",
    ),
]


def numbers() -> Numbers:
    paths = sorted(PUBLIC.glob("valid-*.json"))
    if not public():
        raise FileNotFoundError(PUBLIC)
    runs = sum(len(case.inputs) for case in cases())
    differences = "\n".join(
        f"- It {how} ({', '.join(dict.fromkeys(f'`{name}`' for name, _ in each))})."
        for how, each in MOTO_DIFFERS.items()
    )
    return Numbers(
        engine="states",
        title="Amazon States Language",
        files="the valid definitions among the tests of `asl-validator`",
        imports=[read(path.read_bytes(), path.name) for path in paths],
        compared=runs - len(RIGHT),
        compared_with="the interpreter in `moto`",
        table=_TABLE,
        notes=[
            "The input of the state machine is the inputs of the execution. Give one that is no object as "
            "the only input "
            "`$`: `-i '$=[1, 2]'`. A path or function that fails is `States.Runtime`, which no Retry or Catch takes. A "
            "`Cause` that the engine writes has our words, and the quotas of Step Functions do not hold. "
            "A definition with "
            "a state that cannot be reached is refused, as it is there.",
            f"{len(paths) - len(CANNOT_RUN)} of these files and {len(OWN)} definitions written for the test run {runs} "
            "times. On both sides one rule answers in the place of all services, and `moto` gets npm's "
            "`jsonata`, since "
            "it evaluates none. `http:invoke`, nested state machines and time limits are tested without "
            "`moto`. Not run: "
            + "; ".join(f"`valid-{name}` ({why})" for name, why in CANNOT_RUN.items())
            + ".",
            f"In {len(RIGHT)} runs `moto` parts from the specification or the manual of Step Functions, and the test "
            f"states the result; nothing is compared with AWS itself.\n\n{differences}",
        ],
    )
