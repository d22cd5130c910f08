"""Import coverage statistics for Amazon States Language."""

from __future__ import annotations

from node.features.importers.converters.pipeline import import_source
from tests.importers.numbers import ImportCoverage, Row
from tests.importers.states_cases import CANNOT_RUN, CORRECT_RESULTS, PUBLIC, cases, public
from tests.importers.states_extra_cases import OWN

_TABLE = [
    Row("Pass, Succeed, Fail, Wait", "same", "`expression`, `fail`, `delay`"),
    Row("Choice", "same", "A `switch`; `jq.run` for timestamps and for patterns with several `*`"),
    Row(
        "Parallel, Map, the state machine's `TimeoutSeconds`",
        "same",
        "Edges, `for_each`, the workflow's `deadline`",
    ),
    Row("Backward transitions in any graph", "same", "A `while_loop` of up to 25,000 iterations"),
    Row("Retry, Catch", "same", "A `switch` on the error name, and a loop with a counter for each retrier"),
    Row(
        "`InputPath`, `Parameters`, `ItemSelector`, `ResultSelector`, `ResultPath`, `OutputPath`, "
        "`Assign`, intrinsic functions",
        "same",
        "Expressions; `jsonata.run` for `States.UUID` and `States.MathRandom`",
    ),
    Row(
        "Paths with `*`, `[0,2]` or a filter that compares a field with a constant",
        "same",
        "`jq.run`; filters follow RFC 9535",
    ),
    Row("JSONata", "same", "`jsonata.run`, with `$partition`, `$range` and `$uuid`"),
    Row("`http:invoke`", "different", "`http` with a connection; no `StatusText` in the result"),
    Row(
        "`states:startExecution`",
        "different",
        "`sub_workflow`, with `wait: false` unless it is `.sync`; fewer result fields",
    ),
    Row("The context object", "different", "Thaiyyal Node IDs instead of ARNs"),
    Row(
        "Distributed Map, tolerated failures, batching by bytes, jitter, random seeds",
        "different",
        "See the report",
    ),
    Row(
        "Lambda, activities, other services, `ItemReader`, `ResultWriter`, task tokens",
        "not_carried_over",
        "A `fail` step for you to replace, with the arguments, paths, Retry and Catch in place",
    ),
    Row(
        "`..`, scripts and patterns in paths; hashes other than SHA-256; `$hash`, `$parse`",
        "not_carried_over",
        "Implementations disagree, or there is no equivalent",
    ),
]


def numbers() -> ImportCoverage:
    paths = sorted(PUBLIC.glob("valid-*.json"))
    if not public():
        raise FileNotFoundError(PUBLIC)
    runs = sum(len(case.inputs) for case in cases())
    not_run = "; ".join(f"`valid-{name}` ({why})" for name, why in CANNOT_RUN.items())
    return ImportCoverage(
        engine="states",
        title="Amazon States Language",
        files="the valid definitions in the tests of `asl-validator`",
        imports=[import_source(path.read_bytes(), path.name) for path in paths],
        compared=runs - len(CORRECT_RESULTS),
        compared_with="The interpreter in `moto`",
        table=_TABLE,
        notes=[
            "An imported state machine receives the execution's inputs as one object. To pass another type, such as "
            "an array, give a single input named `$`: `-i '$=[1, 2]'`.",
            "In an imported state machine, a Choice rule is false if the value has the wrong type. If the rule's "
            "`Variable` is missing, the state fails. An error in a path or intrinsic function raises "
            "`States.Runtime`, which Retry and Catch do not handle.",
            "Imported state machines are not subject to Step Functions quotas, and their built-in errors have "
            "different `Cause` messages. Like Step Functions, the importer rejects a definition with an unreachable "
            "state.",
        ],
        method=[
            "The Step Functions importer is tested against the AWS emulator `moto`, not AWS itself. The tests "
            f"compare {runs} runs of {len(paths) - len(CANNOT_RUN)} public and {len(OWN)} custom state machines. In "
            "these runs, `moto` and Thaiyyal Node call the same mock for all services. `moto` lacks JSONata, so the "
            "tests add npm's `jsonata` to it.",
            f"In {len(CORRECT_RESULTS)} test runs, the emulator `moto` contradicts the Amazon States Language "
            "specification or the Step Functions manual. For these runs, the tests take the correct results from "
            "`MOTO_DIFFERS` in `tests/importers/states_cases.py`. `http:invoke`, nested state machines and time "
            "limits are tested without `moto`.",
            f"The tests skip these state machines from `asl-validator`, which use unsupported features: {not_run}.",
        ],
    )
