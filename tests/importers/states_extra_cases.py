"""State machines and inputs that cover features missing from asl-validator's files."""

from __future__ import annotations

from itertools import zip_longest
from typing import Any

Tree = dict[str, Any]
LAMBDA = "arn:aws:lambda:us-east-1:123456789012:function:work"


def machine(*states: Tree, **named: Tree) -> Tree:
    """Build a state machine. Unnamed states run in sequence and the last one ends it, unless they specify
    otherwise.
    """
    names = [f"{state.get('Type', 'Pass')} {at}" for at, state in enumerate(states, 1)]
    found = {}
    for name, state, after in zip_longest([*names, *named], [*states, *named.values()], names[1:]):
        goes_on = state.get("Type") not in ("Choice", "Fail", "Succeed") and "Next" not in state
        found[name] = {
            "Type": "Pass",
            **state,
            **(({"Next": after} if after else {"End": True}) if goes_on else {}),
        }
    return {"StartAt": next(iter(found)), "States": found}


def choice(*rules: Tree, **more: Any) -> Tree:
    return {"Type": "Choice", "Choices": list(rules), **more}


def expression_case(text: str, *inputs: Any) -> tuple[Tree, list[Any]]:
    return machine({"Parameters": {"it.$": text}}), list(inputs)


def choice_case(rule: Tree, *values: Any, **beside: Any) -> tuple[Tree, list[Any]]:
    variable = {} if rule.keys() & {"And", "Or", "Not"} else {"Variable": "$.it"}
    state = choice({**variable, **rule, "Next": "yes"}, Default="no")
    inputs = [{"it": each, **beside} for each in values]
    return machine(state, yes={"Result": "yes"}, no={"Result": "no"}), inputs


def jsonata(tree: Tree) -> Tree:
    return {"QueryLanguage": "JSONata", **tree}


def _add(name: str, by: int = 1, **more: Any) -> Tree:
    names = ("a", "b", "sum")
    parameters = {
        f"{each}.$": f"States.MathAdd($.{each}, {by if each in (name, 'sum') else 0})" for each in names
    }
    return {"Parameters": parameters, **more}


def _below(name: str, limit: int, then: str, otherwise: str) -> Tree:
    return choice({"Variable": f"$.{name}", "NumericLessThan": limit, "Next": then}, Default=otherwise)


_ROWS = {"rows": [{"n": 1, "t": "a"}, {"n": 5, "t": "b", "x": None}, {"t": "c"}, {"n": 9, "t": "b"}]}
_TIME, _LATER = "2026-01-31T12:00:00Z", "2026-01-31T12:30:00-01:00"
_FLAKY = {
    "Type": "Task",
    "Resource": LAMBDA,
    "Parameters": {"errors.$": "$.errors", "attempt.$": "$$.State.RetryCount"},
}
_PICKY = machine(
    choice({"Variable": "$", "NumericLessThan": 0, "Next": "negative"}, Default="fine"),
    negative={"Type": "Fail", "Error": "Negative", "Cause": "below zero"},
    fine={"Parameters": {"next.$": "States.MathAdd($, 1)"}},
)
_COUNTING = machine(
    more=choice({"Variable": "$.n", "NumericLessThan": 3, "Next": "add"}, Default="counted"),
    add={"Parameters": {"n.$": "States.MathAdd($.n, 1)"}, "Next": "more"},
    counted={"Type": "Succeed"},
)
_ZEROS = {"a": 0, "b": 0, "sum": 0}

OWN: dict[str, tuple[Tree, list[Any]]] = {
    "names": expression_case(
        "$.a['b c'].length", {"a": {"b c": {"length": None}}}, {"a": {"b c": [1]}}, {"a": 1}, {}
    ),
    "place": expression_case("$.a[1]", {"a": [1, 2]}, {"a": [1]}, {"a": "text"}),
    "slice": expression_case("$.a[1:-1]", {"a": [1, 2, 3, 4]}, {"a": [1, 2, 3]}, {"a": []}, {}),
    "wildcard": expression_case("$.rows[*].n", _ROWS, {"rows": [{"n": 1}]}, {"rows": []}, {}),
    "members": expression_case("$.a.*", {"a": {"x": 1, "b": [2]}}),
    "places": expression_case("$.rows[0,3].t", _ROWS),
    "slice-names": expression_case("$.rows[1:].t", _ROWS),
    "filter": expression_case("$.rows[?(@.n > 1)].t", _ROWS, {"rows": [{"n": 2, "t": "x"}]}, {"rows": []}),
    "filter-text": expression_case("$.rows[?(@.t == 'b')].n", _ROWS),
    "filter-present": expression_case("$.rows[?(@.n)].t", _ROWS),
    "filter-and": expression_case("$.rows[?(@.n < 9 && @.t != 'a')].t", _ROWS),
    "format": expression_case(
        "States.Format('{}, and {} {}', $.a, $.b, $.c)", {"a": "x", "b": 1.5, "c": 7}, {"a": "x"}
    ),
    "format-escapes": expression_case("States.Format('it\\'s \\{\\{{}\\}', $.a)", {"a": "x"}),
    "format-constants": expression_case("States.Format('{} {}', $.a, $.b)", {"a": True, "b": None}),
    "format-of-data": expression_case(
        "States.Format($.t, $.a)", {"t": "<{}>", "a": 1}, {"t": "{}{}", "a": 1}
    ),
    "to-json": expression_case("States.JsonToString($.a)", {"a": {"z": [1, 2.5], "b": None}}),
    "from-json": expression_case("States.StringToJson($.a)", {"a": '{"n": [1]}'}, {"a": "{"}),
    "array": expression_case("States.Array(1, -2, 'x, y)', true, $.a, States.Array(2))", {"a": [1]}),
    "array-null": expression_case("States.Array(null, -2.5, States.Array())", {}),
    "partition": expression_case(
        "States.ArrayPartition($.a, $.n)", {"a": [1, 2, 3], "n": 2}, {"a": [1], "n": 0}
    ),
    "contains": expression_case(
        "States.ArrayContains($.a, $.b)", {"a": [[1]], "b": [1]}, {"a": [1], "b": "1"}, {"a": "x", "b": "x"}
    ),
    "range": expression_case(
        "States.ArrayRange($.a, $.b, $.c)",
        {"a": 1, "b": 9, "c": 4},
        {"a": 1, "b": 8, "c": 4},
        {"a": 3, "b": 1, "c": -1},
    ),
    "item": expression_case(
        "States.ArrayGetItem($.a, $.n)", {"a": [1, 2], "n": 1}, {"a": [1], "n": 1}, {"a": [1], "n": -1}
    ),
    "length": expression_case("States.ArrayLength($.a)", {"a": [1, 2]}, {"a": "text"}),
    "unique": expression_case("States.ArrayUnique($.a)", {"a": [1, 2, 2, 1, 3]}),
    "base64": expression_case(
        "States.Array(States.Base64Encode($.a), States.Base64Decode($.b))", {"a": "Data", "b": "aGk="}
    ),
    "hash": expression_case("States.Hash($.a, 'SHA-256')", {"a": "input data"}),
    "merge": expression_case(
        "States.JsonMerge($.a, $.b, false)",
        {"a": {"x": {"p": 1}, "y": 1}, "b": {"x": {"q": 2}}},
        {"a": 1, "b": {}},
    ),
    "add": expression_case("States.MathAdd($.a, -1)", {"a": 5}, {"a": "5"}),
    "split": expression_case("States.StringSplit($.a, '.+,')", {"a": "a.b+c,d"}, {"a": ",a,,b"}),
    "context": expression_case(
        "States.Array($$.State.Name, $$.StateMachine.Name, $$.Execution.Input.a)", {"a": 1}
    ),
    "braces": (machine({"Parameters": {"{{ a }}": "{{ inputs.a }} }}", "b.$": "$.a"}}), [{"a": "{{ 1 }}"}]),
    "big-result": (
        machine(
            {"Result": [{"n": n, "t": "{{ x }}", "no": None} for n in range(900)], "OutputPath": "$[899]"}
        ),
        [{}],
    ),
    "result-path": (
        machine({"Result": 1, "ResultPath": "$.a.b.c"}),
        [{}, {"a": {"x": 2}}, {"a": {"b": {"c": 0}}}, {"a": 3}, [1]],
    ),
    "result-place": (machine({"Result": 1, "ResultPath": "$.a[1]"}), [{"a": [7, 8, 9]}]),
    "null-paths": (
        machine({"InputPath": None, "ResultPath": "$.in"}, {"Result": 2, "ResultPath": None}),
        [{"a": 1}],
    ),
    "null-output": (machine({"OutputPath": None}), [{"a": 1}]),
    "dropped": (machine({"Parameters": {"b.$": "$.a"}, "ResultPath": None}), [{"a": 1}, {}]),
    "false-results": (
        machine({"Result": False, "ResultPath": "$.a"}, {"Result": 0, "ResultPath": "$.b"}),
        [{}],
    ),
    "any-input": (machine({}), [[1], "text", 0, {"path": "error"}, {"$": 1, "b": 2}]),
    "string-equals": choice_case({"StringEquals": "1"}, "1", "2", 1, None),
    "string-less": choice_case({"StringLessThan": "b"}, "a", "b", "B", 1),
    "string-path": choice_case({"StringGreaterThanEqualsPath": "$.b"}, "a", "m", 1, b="m"),
    "number-equals": choice_case({"NumericEquals": 1}, 1, 1.0, "1", True),
    "number-greater": choice_case({"NumericGreaterThan": -1.5}, -1, -2, "5", None),
    "number-path": choice_case({"NumericLessThanEqualsPath": "$.b"}, 2, 3, "2", b=2),
    "boolean": choice_case({"BooleanEquals": False}, False, True, 0, None),
    "time-less": choice_case({"TimestampLessThan": "2026-01-31T13:00:00Z"}, _TIME, _LATER, "soon", 5),
    "time-path": choice_case(
        {"TimestampEqualsPath": "$.b"}, _TIME, "2026-01-31T13:00:00+01:00", "2027-01-31T12:00:00Z", b=_TIME
    ),
    "is-time": choice_case(
        {"IsTimestamp": True}, _TIME, "2024-02-29T00:00:00.5Z", "2026-02-29T00:00:00Z", "2026-01-31", 1
    ),
    "missing-variable": choice_case({"Variable": "$.it.a", "IsNull": False}, {"a": 1}, {}),
    "is-null": choice_case({"IsNull": True}, None, 0),
    "is-number": choice_case({"IsNumeric": True}, 1, "1", True),
    "is-no-text": choice_case({"IsString": False}, "", 1),
    "is-boolean": choice_case({"IsBoolean": True}, False, 0),
    "is-present": choice_case(
        {"Variable": "$.it.a[1]", "IsPresent": True}, {"a": [0, None]}, {"a": [0]}, {"a": 1}, None
    ),
    "matches": choice_case({"StringMatches": "log-*g"}, "log-g", "log-1.log", "log-", "xlog-g", 1),
    "matches-many": choice_case({"StringMatches": "*a.*b"}, "a.b", "xa.yb", "a-b", "a.bc"),
    "matches-a-star": choice_case({"StringMatches": "*a\\*"}, "xa*", "xab"),
    "and-or-not": choice_case(
        {
            "And": [
                {"Variable": "$.it", "IsPresent": True},
                {
                    "Or": [
                        {"Variable": "$.it", "NumericEquals": 1},
                        {"Not": {"Variable": "$.it", "NumericLessThan": 5}},
                    ]
                },
            ]
        },
        *(1, 2, 5),
    ),
    "asked-in-turn": choice_case(
        {"And": [{"Variable": "$.it.a", "IsPresent": True}, {"Variable": "$.it.a", "IsTimestamp": True}]},
        {},
        {"a": _TIME},
    ),
    "no-choice": (
        machine(
            choice(
                {"Variable": "$.a", "NumericEquals": 1, "Next": "one"}, InputPath="$.in", OutputPath="$.b"
            ),
            one={},
        ),
        [{"in": {"a": 1, "b": 2}}, {"in": {"a": 2, "b": 2}}],
    ),
    "fail-paths": (
        machine({"Type": "Fail", "ErrorPath": "States.Format('E{}', $.a)", "CausePath": "$.b"}),
        [{"a": 1, "b": "why"}, {}],
    ),
    "waits": (
        machine({"Type": "Wait", "Seconds": 0}, {"Type": "Wait", "InputPath": "$.a", "SecondsPath": "$.s"}),
        [{"a": {"s": 90}}, {"a": {"s": "x"}}],
    ),
    "loop": (_COUNTING, [{"n": 0}, {"n": 7}, {"n": -120}]),
    "loops-in-each-other": (
        machine(
            inner=_add("b", Next="inner?"),
            **{"inner?": _below("b", 3, "inner", "outer"), "outer?": _below("a", 3, "reset", "over")},
            outer=_add("a", Next="outer?"),
            reset={"Result": 0, "ResultPath": "$.b", "Next": "inner"},
            over={"Type": "Succeed"},
        ),
        [_ZEROS, {"a": 9, "b": 9, "sum": 0}],
    ),
    "two-ways-in-and-out": (
        machine(
            way=_below("a", 1, "left", "right"),
            left=_add("a", Next="left?"),
            right=_add("b", 2, Next="right?"),
            **{"left?": _below("a", 4, "right", "by left"), "right?": _below("b", 7, "left", "by right")},
            **{"by left": {"OutputPath": "$.sum"}, "by right": {"Type": "Fail", "Error": "Right"}},
        ),
        [_ZEROS, {"a": 2, "b": 0, "sum": 0}, {"a": 1, "b": 6, "sum": 0}],
    ),
    "retriers": (
        machine(
            _FLAKY
            | {
                "Retry": [
                    {"ErrorEquals": ["A", "B"], "IntervalSeconds": 10, "MaxAttempts": 2, "BackoffRate": 3},
                    {"ErrorEquals": ["Never"], "MaxAttempts": 0},
                    {"ErrorEquals": ["States.ALL"], "IntervalSeconds": 100, "MaxDelaySeconds": 250},
                ],
                "Catch": [{"ErrorEquals": ["B", "Never"], "ResultPath": "$.why", "Next": "caught"}],
                "ResultSelector": {"attempts.$": "$.attempt"},
            },
            caught={},
        ),
        [
            {"errors": each}
            for each in (
                [],
                ["A"],
                ["A", "C", "B"],
                ["A", "B", "B"],
                ["A"] * 3,
                ["Never"],
                ["C"] * 3,
                ["AB"] * 4,
            )
        ]
        + [{}],
    ),
    "catchers": (
        machine(
            _FLAKY
            | {
                "Catch": [
                    {"ErrorEquals": ["A"], "Next": "a", "ResultPath": None},
                    {"ErrorEquals": ["States.TaskFailed"], "Next": "b"},
                ]
            },
            a={"Result": "a", "ResultPath": "$.by"},
            b={"Result": "b", "ResultPath": "$.by"},
        ),
        [{"errors": each} for each in ([], ["A"], ["AA"])],
    ),
    "catch-jumps-back": (
        machine(
            work=_FLAKY | {"Catch": [{"ErrorEquals": ["States.ALL"], "Next": "mend", "ResultPath": None}]},
            mend={"Parameters": {"errors": []}, "Next": "work"},
        ),
        [{"errors": ["A"]}],
    ),
    "parallel": (
        machine(
            {
                "Type": "Parallel",
                "InputPath": "$.in",
                "Branches": [_COUNTING, machine({"OutputPath": "$.n"})],
                "ResultPath": "$.out",
            }
        ),
        [{"in": {"n": 1}}, {"in": {"n": 4}}],
    ),
    "parallel-caught": (
        machine(
            {
                "Type": "Parallel",
                "Branches": [_PICKY, machine({"Result": "other"})],
                "Retry": [{"ErrorEquals": ["Negative"], "MaxAttempts": 2, "IntervalSeconds": 20}],
                "Catch": [{"ErrorEquals": ["States.ALL"], "Next": "caught"}],
            },
            caught={},
        ),
        [1, -1],
    ),
    "map": (
        machine(
            {
                "Type": "Map",
                "ItemsPath": "$.all",
                "ItemSelector": {"n.$": "$$.Map.Item.Value", "at.$": "$$.Map.Item.Index", "of.$": "$.name"},
                "ItemProcessor": machine(
                    {"Parameters": {"row.$": "States.Format('{} {} {}', $.of, $.at, $.n)"}}
                ),
                "MaxConcurrencyPath": "$.most",
                "ResultSelector": {"rows.$": "$[*].row"},
                "ResultPath": "$.all",
            }
        ),
        [{"all": [5, 6], "name": "x", "most": 0}, {"all": [], "most": 1}, {"all": {"items": [1]}, "most": 1}],
    ),
    "map-caught": (
        machine(
            {
                "Type": "Map",
                "ItemProcessor": _PICKY,
                "Catch": [{"ErrorEquals": ["Negative"], "Next": "caught"}],
            },
            caught={},
        ),
        [[1, 2], [1, -1]],
    ),
    "map-of-loops": (machine({"Type": "Map", "ItemProcessor": _COUNTING}), [[{"n": 0}, {"n": 5}]]),
    "missing-path-is-not-caught": (
        machine(
            {
                "Type": "Map",
                "ItemProcessor": machine({"InputPath": "$.a"}),
                "Catch": [{"ErrorEquals": ["States.ALL"], "Next": "caught"}],
            },
            caught={},
        ),
        [[{"a": 1}], [{}]],
    ),
    "variables": (
        machine(
            {"Assign": {"a.$": "$.a", "b": 2}},
            {"Parameters": {"old.$": "$a"}, "Assign": {"a.$": "$b", "b.$": "$a", "c.$": "$.old"}},
            {
                "Type": "Parallel",
                "Branches": [machine({"Assign": {"own.$": "$b"}}, {"Parameters": {"it.$": "$own"}})],
            },
            {"Parameters": {"all.$": "States.Array($a, $b, $c, $)"}},
        ),
        [{"a": 1}, {}],
    ),
    "variables-in-a-loop": (
        machine(
            first={"Assign": {"n.$": "$.n", "rounds": 0}, "Next": "more"},
            more=choice(
                {"Variable": "$n", "NumericLessThan": 3, "Next": "round"},
                Default="last",
                Assign={"by": "default"},
            ),
            round={
                "Assign": {"n.$": "States.MathAdd($n, 1)", "rounds.$": "States.MathAdd($rounds, 1)"},
                "Next": "more",
            },
            last={"Parameters": {"rounds.$": "$rounds", "by.$": "$by"}},
        ),
        [{"n": 0}, {"n": 3}],
    ),
    "variables-of-a-rule": (
        machine(
            first={"Assign": {"by": "nobody"}, "Next": "ask"},
            ask=choice(
                {"Variable": "$.n", "NumericEquals": 1, "Assign": {"by": "rule"}, "Next": "last"},
                Default="other",
                Assign={"by": "default"},
            ),
            other={"Next": "last"},
            last={"Parameters": {"by.$": "$by"}},
        ),
        [{"n": 1}, {"n": 2}],
    ),
    "variables-of-a-task": (
        machine(
            work=_FLAKY
            | {
                "Assign": {"it.$": "$.attempt"},
                "ResultSelector": {"attempt": "other"},
                "Catch": [{"ErrorEquals": ["A"], "Assign": {"it.$": "$.Error"}, "Next": "last"}],
                "Next": "last",
            },
            last={"Parameters": {"it.$": "$it"}},
        ),
        [{"errors": []}, {"errors": ["A"]}],
    ),
    "jsonata-values": (
        jsonata(
            machine(
                {
                    "Output": {
                        "a": ["{% $states.input.a %}", "{% 1 + 1 %}"],
                        "b.$": "$.a",
                        "c": " {% 1 %}",
                        "name": "{% $states.context.State.Name %}",
                    }
                }
            )
        ),
        [{"a": [1]}, {"a": None}, {"a": {"b": None}}, {"a": []}, {}],
    ),
    "jsonata-loop": (
        jsonata(
            machine(
                first={"Assign": {"n": "{% $states.input.n %}", "seen": []}, "Next": "more"},
                more=choice(
                    {"Condition": "{% $n = 1 %}", "Output": "{% $seen %}", "Next": "last"},
                    {"Condition": "{% $n % 2 = 0 %}", "Next": "even"},
                    Default="odd",
                ),
                even={"Assign": {"n": "{% $n / 2 %}"}, "Next": "note"},
                odd={"Assign": {"n": "{% 3 * $n + 1 %}"}, "Next": "note"},
                note={"Assign": {"seen": "{% $append($seen, $n) %}"}, "Next": "more"},
                last={"Type": "Succeed", "Output": {"seen": "{% $states.input %}"}},
            )
        ),
        [{"n": 5}, {"n": 1}, {"n": "x"}],
    ),
    "jsonata-task": (
        jsonata(
            machine(
                {
                    "Type": "Task",
                    "Resource": LAMBDA,
                    "Arguments": {
                        "errors": "{% $states.input.errors %}",
                        "answer": "{% $states.input.n + 1 %}",
                    },
                    "Output": "{% $states.result * $states.input.n %}",
                    "Catch": [
                        {
                            "ErrorEquals": ["A", "States.QueryEvaluationError"],
                            "Output": "{% $states.errorOutput.Error %}",
                            "Next": "caught",
                        }
                    ],
                },
                caught={},
            )
        ),
        [{"errors": [], "n": 3}, {"errors": ["A"], "n": 3}, {"errors": [], "n": "x"}],
    ),
    "jsonata-map": (
        jsonata(
            machine(
                {
                    "Type": "Map",
                    "Items": [1, "{% $states.input.n %}"],
                    "ItemSelector": {
                        "at": "{% $states.context.Map.Item.Index %}",
                        "n": "{% $states.context.Map.Item.Value %}",
                    },
                    "ItemProcessor": machine({"Output": "{% $states.input.n * 10 + $states.input.at %}"}),
                    "Output": "{% $sum($states.result) %}",
                    "Catch": [
                        {
                            "ErrorEquals": ["States.ALL"],
                            "Output": "{% $states.errorOutput.Error %}",
                            "Next": "caught",
                        }
                    ],
                },
                caught={},
            )
        ),
        [{"n": 2}, {"n": "x"}],
    ),
    "jsonata-fail": (
        jsonata(
            machine(
                {"Type": "Wait", "Seconds": "{% $states.input.s %}"},
                {"Type": "Fail", "Error": "{% 'E' & $states.input.s %}"},
            )
        ),
        [{"s": 30}],
    ),
}
