"""Descriptions of the control flow steps: branches, loops and failure handling."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from node.language.catalogue.entry import UNUSED, FieldDoc, StepExample, StepTypeDoc, Version1Overrides

_ERROR_OBJECT: Final = "an object with the key `error`"

FLOW: Final[Mapping[str, StepTypeDoc]] = {
    "condition": StepTypeDoc(
        "Goes one of two ways, by whether a condition is true.",
        "if, else, branch, check, compare, decide, test, when, yes or no",
        StepExample(
            {"condition": "input > 100"}, (120,), has={"value": 120, "condition_met": True, "path": "true"}
        ),
        {
            "condition": FieldDoc("What must be true for the port `true`.", example="input.total > 100"),
            "true_path": UNUSED,
            "false_path": UNUSED,
        },
        begins={"condition": "input != null"},
        level1=Version1Overrides(
            "Goes one of two ways, by whether a condition is true; one that cannot be evaluated is false.",
            begins={"condition": "> 0"},
        ),
    ),
    "switch": StepTypeDoc(
        "Goes one of several ways: that of the first case that is true.",
        "case, route, router, branch, else if, choose, match, dispatch",
        StepExample(
            {"cases": [{"when": "input >= 100", "output_path": "big"}, {"is_default": True}]},
            (120,),
            has={"value": 120, "matched": True, "output_path": "big"},
        ),
        {
            "cases": FieldDoc(
                "Tried from the top. Each has a port; the last may be the default, for all the rest."
            )
        },
        begins={
            "cases": [
                {"when": "input != null", "output_path": "given"},
                {"is_default": True, "output_path": "default"},
            ]
        },
        level1=Version1Overrides(
            "Goes one of several ways: that of the first case that is true, or the default, which it must have.",
            begins={
                "cases": [
                    {"when": "> 0", "output_path": "positive"},
                    {"is_default": True, "output_path": "default"},
                ]
            },
        ),
    ),
    "for_each": StepTypeDoc(
        "Runs the steps behind `item` once for each element of an array, and goes on at `done` with their results.",
        "loop, iterate, each, every, repeat, items, rows, fan out, batch",
        StepExample(
            {"items": "{{ input.orders }}", "max_concurrency": 5},
            ({"orders": [1, 2, 3]},),
            has={"results": [2, 4, 6], "failed": 0},
            when="The step behind `item` doubles its input.",
        ),
        {
            "items": FieldDoc("The array to go through. Without it: the input.", example="{{ input.rows }}"),
            "null_items": FieldDoc(
                "Whether null in place of the array is an error, or empty.", "error", rare=True
            ),
            "max_concurrency": FieldDoc("How many elements are worked on at the same time.", 10),
            "tolerated_failures": FieldDoc("How many elements may fail without failing the loop.", 0),
            "max_iterations": FieldDoc("With more elements than this the loop fails.", 100_000, rare=True),
        },
        begins={},
        level1=Version1Overrides(
            "Only counts the elements of an array: at level 1 it runs no step for them.",
            StepExample({}, ([1, 2, 3],), has={"iterations": 3}),
            {"max_iterations": FieldDoc("With more elements than this the step fails.", 1000)},
        ),
    ),
    "while_loop": StepTypeDoc(
        "Runs the steps behind `body` again and again while a condition is true, and then goes on at `done`.",
        "loop, repeat, until, poll, again, pages, paginate",
        StepExample(
            {"condition": "input < 10", "max_iterations": 100},
            (3,),
            has={"final_value": 12, "iterations": 2},
            when="The step behind `body` doubles its input.",
        ),
        {
            "condition": FieldDoc(
                "Asked before each round. `input` is the step's input, then the result of the last round.",
                example="input.next != null",
            ),
            "max_iterations": FieldDoc("With more rounds than this the loop fails.", 100),
        },
        begins={"condition": "index < 3", "max_iterations": 100},
        level1=Version1Overrides(
            "Fails when a condition is true of its input, and else passes that on: at level 1 it repeats nothing.",
            StepExample({"condition": "< 0"}, (3,), has={"final_value": 3, "iterations": 0}),
            {
                "condition": FieldDoc("A comparison of the input with a number.", example="< 0"),
                "max_iterations": FieldDoc("Only stands in the text of the error.", 100, rare=True),
            },
        ),
    ),
    "join": StepTypeDoc(
        "Brings branches together, and gives their results as one array.",
        "merge, combine, collect, gather, wait for all, fan in",
        StepExample(
            {"join_strategy": "all"}, ("paid", "packed"), has={"values": ["paid", "packed"], "count": 2}
        ),
        {
            "join_strategy": FieldDoc(
                "`all` gives every result; `any` and `first` that of the first edge. It waits for all either way.",
                "all",
                choices=("all", "any", "first"),
            ),
            "timeout": UNUSED,
        },
    ),
    "parallel": StepTypeDoc(
        "Gives its inputs as one array. Branches run at the same time without it.",
        "concurrent, at once, simultaneous, collect",
        StepExample({}, ("paid", "packed"), has={"results": ["paid", "packed"], "count": 2}),
        {
            "max_concurrency": FieldDoc("Limits nothing, and is repeated in the result.", 10, rare=True),
            "timeout": UNUSED,
        },
        level1=Version1Overrides("Gives its inputs as one array. At level 1 nothing runs at the same time."),
    ),
    "split": StepTypeDoc(
        "Repeats its input under several names. To branch, draw several edges from any step.",
        "copy, duplicate, fork",
        StepExample({"paths": ["mail", "books"]}, (7,), has={"value": 7, "outputs": {"mail": 7, "books": 7}}),
        {"paths": FieldDoc("The names in `outputs`. They are no ports.")},
    ),
}

FAILURES: Final[Mapping[str, StepTypeDoc]] = {
    "retry": StepTypeDoc(
        "Runs the step before it again when that fails, with growing waits in between.",
        "again, attempts, backoff, flaky, repeat, error, failure",
        StepExample(
            {"max_attempts": 5, "initial_delay": "2s"},
            ("sent",),
            has={"value": "sent", "success": True},
            when="One of five attempts of the step before it succeeds.",
        ),
        {
            "max_attempts": FieldDoc("How often the step is tried in all.", 3),
            "backoff_strategy": FieldDoc(
                "How the waits grow: by `multiplier`, by the first wait, or not at all.",
                "exponential",
                choices=("exponential", "linear", "constant"),
                rare=True,
            ),
            "initial_delay": FieldDoc("The wait before the second attempt.", "1s"),
            "max_delay": FieldDoc("The longest delay, unless a service requests more.", "30s", rare=True),
            "multiplier": FieldDoc("Each exponential wait is so many times the one before.", 2, rare=True),
            "retry_on_errors": FieldDoc(
                "Only errors whose code or text has one of these are retried.", rare=True
            ),
        },
        begins={"max_attempts": 3},
        outside="What the step before it does there may happen once for each attempt.",
        level1=Version1Overrides(
            f"Waits and then fails when its input is {_ERROR_OBJECT}: at level 1 it runs nothing again.",
            StepExample({"max_attempts": 3}, ("sent",), has={"value": "sent", "success": True}),
            {"max_attempts": FieldDoc("It waits as if it tried so often.", 3)},
            outside="Nothing: it only waits.",
        ),
    ),
    "timeout": StepTypeDoc(
        "Stops the step before it when that takes too long.",
        "time limit, deadline, slow, abort, hang",
        StepExample({"timeout": "30s"}, ("sent",), has={"value": "sent", "timed_out": False}),
        {
            "timeout": FieldDoc("How long one attempt may take.", example="30s"),
            "timeout_action": FieldDoc(
                "`error` fails; `continue`, as any other text, goes on with `timed_out` true.",
                "error",
                choices=("error", "continue"),
            ),
        },
        level1=Version1Overrides(
            "Compares the `execution_time` that its input claims with a limit: at level 1 it stops nothing.",
            fields={"timeout": FieldDoc("The limit.", example="30s")},
        ),
    ),
    "try_catch": StepTypeDoc(
        "Goes on with a fallback value when the step before it has failed.",
        "catch, error, exception, fallback, on error, ignore, handle, failure, default",
        StepExample(
            {"fallback_value": 0},
            has={"value": 0, "error_caught": True, "error_message": "out of paper"},
            when="The step before it fails: out of paper.",
        ),
        {
            "fallback_value": FieldDoc(
                "What goes on in place of the result that is missing. Without it: null."
            ),
            "continue_on_error": FieldDoc("With false the failure is not caught after all.", True, rare=True),
            "error_output_path": FieldDoc(
                "The name of a port that is taken when something was caught.", rare=True
            ),
        },
        begins={},
        level1=Version1Overrides(
            f"Gives a fallback value when its input is {_ERROR_OBJECT}: at level 1 it catches no step that fails.",
            StepExample(
                {"fallback_value": 0}, ({"error": "out of paper"},), has={"value": 0, "error_caught": True}
            ),
            {"error_output_path": FieldDoc("A text that is repeated in the result.", rare=True)},
            begins={},
        ),
    ),
    "fail": StepTypeDoc(
        "Fails on purpose, with a message of your own. That ends the execution, unless an edge leaves at `error`.",
        "stop, throw, raise, error, abort, reject, end",
        StepExample(
            {"message": "Only {{ input }} left", "code": "out_of_stock"},
            (2,),
            has={"error": {"code": "out_of_stock", "message": "Only 2 left"}},
            when="The port `error` takes the failure.",
        ),
        {
            "message": FieldDoc("What went wrong, for people.", "the workflow failed here"),
            "code": FieldDoc("A short name of the failure, for programs and for rules of retries.", "failed"),
        },
        begins={},
    ),
}
