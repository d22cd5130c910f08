"""Descriptions of the control flow steps: branches, loops and failure handling."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from node.language.catalogue.entry import UNUSED, FieldDoc, StepExample, StepTypeDoc, Version1Overrides

_ERROR_OBJECT: Final = "an object with the key `error`"

FLOW: Final[Mapping[str, StepTypeDoc]] = {
    "condition": StepTypeDoc(
        "Takes the `true` or the `false` branch, depending on a condition.",
        "if, else, branch, check, compare, decide, test, when, yes or no",
        StepExample(
            {"condition": "input > 100"}, (120,), has={"value": 120, "condition_met": True, "path": "true"}
        ),
        {
            "condition": FieldDoc(
                "The condition. If it is true, the execution continues at the `true` port.",
                example="input.total > 100",
            ),
            "true_path": UNUSED,
            "false_path": UNUSED,
        },
        begins={"condition": "input != null"},
        v1=Version1Overrides(
            "Takes the `true` or the `false` branch, depending on a condition. A condition that cannot be evaluated "
            "is false.",
            begins={"condition": "> 0"},
        ),
    ),
    "switch": StepTypeDoc(
        "Takes the branch of the first case whose condition is true.",
        "case, route, router, branch, else if, choose, match, dispatch",
        StepExample(
            {"cases": [{"when": "input >= 100", "output_path": "big"}, {"is_default": True}]},
            (120,),
            has={"value": 120, "matched": True, "output_path": "big"},
        ),
        {
            "cases": FieldDoc(
                "The cases, checked in order. Each has its own port. The last one can be the default case."
            )
        },
        begins={
            "cases": [
                {"when": "input != null", "output_path": "given"},
                {"is_default": True, "output_path": "default"},
            ]
        },
        v1=Version1Overrides(
            "Takes the branch of the first case whose condition is true, or else the default case, which is required.",
            begins={
                "cases": [
                    {"when": "> 0", "output_path": "positive"},
                    {"is_default": True, "output_path": "default"},
                ]
            },
        ),
    ),
    "for_each": StepTypeDoc(
        "Runs the steps connected to `item` once for each element of an array, then continues at `done` with their "
        "results.",
        "loop, iterate, each, every, repeat, items, rows, fan out, batch",
        StepExample(
            {"items": "{{ input.orders }}", "max_concurrency": 5},
            ({"orders": [1, 2, 3]},),
            has={"results": [2, 4, 6], "failed": 0},
            when="The step connected to `item` doubles its input.",
        ),
        {
            "items": FieldDoc(
                "The array to iterate over. Defaults to the input.", example="{{ input.rows }}"
            ),
            "null_items": FieldDoc(
                "Whether null is an error or is treated as an empty array.", "error", rare=True
            ),
            "max_concurrency": FieldDoc("The maximum number of elements to process at the same time.", 10),
            "tolerated_failures": FieldDoc(
                "The number of elements that may fail without failing the loop.", 0
            ),
            "max_iterations": FieldDoc(
                "The maximum number of elements. The loop fails if the array is longer.", 100_000, rare=True
            ),
        },
        begins={},
        v1=Version1Overrides(
            "Counts the elements of an array. In language version 1, it does not run any steps for them.",
            StepExample({}, ([1, 2, 3],), has={"iterations": 3}),
            {
                "max_iterations": FieldDoc(
                    "The maximum number of elements. The step fails if the array is longer.", 1000
                )
            },
        ),
    ),
    "while_loop": StepTypeDoc(
        "Repeats the steps connected to `body` while a condition is true, then continues at `done`.",
        "loop, repeat, until, poll, again, pages, paginate",
        StepExample(
            {"condition": "input < 10", "max_iterations": 100},
            (3,),
            has={"final_value": 12, "iterations": 2},
            when="The step connected to `body` doubles its input.",
        ),
        {
            "condition": FieldDoc(
                "Evaluated before each iteration. `input` is the step's input at first, and then the previous "
                "iteration's result.",
                example="input.next != null",
            ),
            "max_iterations": FieldDoc(
                "The maximum number of iterations. The loop fails if it needs more.", 100
            ),
        },
        begins={"condition": "index < 3", "max_iterations": 100},
        v1=Version1Overrides(
            "Fails if a condition is true for its input, and otherwise returns the input. In language version 1, it "
            "does not loop.",
            StepExample({"condition": "< 0"}, (3,), has={"final_value": 3, "iterations": 0}),
            {
                "condition": FieldDoc("A comparison of the input with a number.", example="< 0"),
                "max_iterations": FieldDoc("Used only in the error message.", 100, rare=True),
            },
        ),
    ),
    "join": StepTypeDoc(
        "Merges branches, and returns their results as one array.",
        "merge, combine, collect, gather, wait for all, fan in",
        StepExample(
            {"join_strategy": "all"}, ("paid", "packed"), has={"values": ["paid", "packed"], "count": 2}
        ),
        {
            "join_strategy": FieldDoc(
                "`all` returns every result. `any` and `first` return the result of the branch that ran, and are "
                "refused on parallel branches.",
                "all",
                choices=("all", "any", "first"),
            ),
            "timeout": UNUSED,
        },
    ),
    "parallel": StepTypeDoc(
        "Returns its inputs as one array. Branches run in parallel even without this step.",
        "concurrent, at once, simultaneous, collect",
        StepExample({}, ("paid", "packed"), has={"results": ["paid", "packed"], "count": 2}),
        {
            "max_concurrency": FieldDoc("Has no effect, but is copied to the result.", 10, rare=True),
            "timeout": UNUSED,
        },
        v1=Version1Overrides(
            "Returns its inputs as one array. In language version 1, steps never run in parallel."
        ),
    ),
    "split": StepTypeDoc(
        "Copies its input under several names. To branch, draw several edges from any step instead.",
        "copy, duplicate, fork",
        StepExample({"paths": ["mail", "books"]}, (7,), has={"value": 7, "outputs": {"mail": 7, "books": 7}}),
        {"paths": FieldDoc("The keys to create in `outputs`. They are not ports.")},
    ),
}

FAILURES: Final[Mapping[str, StepTypeDoc]] = {
    "retry": StepTypeDoc(
        "Retries the previous step when it fails, with increasing delays between attempts.",
        "again, attempts, backoff, flaky, repeat, error, failure",
        StepExample(
            {"max_attempts": 5, "initial_delay": "2s"},
            ("sent",),
            has={"value": "sent", "success": True},
            when="The previous step succeeds within five attempts.",
        ),
        {
            "max_attempts": FieldDoc("The maximum number of attempts, including the first.", 3),
            "backoff_strategy": FieldDoc(
                "How the delay grows after each attempt: multiplied by `multiplier`, increased by `initial_delay`, or "
                "not at all.",
                "exponential",
                choices=("exponential", "linear", "constant"),
                rare=True,
            ),
            "initial_delay": FieldDoc("The delay before the second attempt.", "1s"),
            "max_delay": FieldDoc("The longest delay, unless a service requests more.", "30s", rare=True),
            "multiplier": FieldDoc(
                "The factor by which the delay grows with exponential backoff.", 2, rare=True
            ),
            "retry_on_errors": FieldDoc(
                "Retry only errors whose code or message contains one of these strings.", rare=True
            ),
        },
        begins={"max_attempts": 3},
        outside="The side effects of the previous step may happen once per attempt.",
        v1=Version1Overrides(
            f"Waits and then fails if its input is {_ERROR_OBJECT}. In language version 1, it does not retry anything.",
            StepExample({"max_attempts": 3}, ("sent",), has={"value": "sent", "success": True}),
            {"max_attempts": FieldDoc("The step waits as long as this number of attempts would.", 3)},
            outside="Nothing. It only waits.",
        ),
    ),
    "timeout": StepTypeDoc(
        "Stops the previous step if it takes too long.",
        "time limit, deadline, slow, abort, hang",
        StepExample({"timeout": "30s"}, ("sent",), has={"value": "sent", "timed_out": False}),
        {
            "timeout": FieldDoc("The time limit for one attempt.", example="30s"),
            "timeout_action": FieldDoc(
                "`error` fails on a timeout. `continue`, or any other value, continues with `timed_out` set to true.",
                "error",
                choices=("error", "continue"),
            ),
        },
        v1=Version1Overrides(
            "Compares the `execution_time` field of its input with a limit. In language version 1, it does not stop "
            "any step.",
            fields={"timeout": FieldDoc("The limit.", example="30s")},
        ),
    ),
    "try_catch": StepTypeDoc(
        "Continues with a fallback value if the previous step fails.",
        "catch, error, exception, fallback, on error, ignore, handle, failure, default",
        StepExample(
            {"fallback_value": 0},
            has={"value": 0, "error_caught": True, "error_message": "out of paper"},
            when='The previous step fails with the message "out of paper".',
        ),
        {
            "fallback_value": FieldDoc(
                "The value to use instead of the failed step's result. Defaults to null."
            ),
            "continue_on_error": FieldDoc("If false, the error is not caught.", True, rare=True),
            "error_output_path": FieldDoc("The name of the port to take when an error is caught.", rare=True),
        },
        begins={},
        v1=Version1Overrides(
            f"Returns a fallback value if its input is {_ERROR_OBJECT}. In language version 1, it does not catch "
            "failed steps.",
            StepExample(
                {"fallback_value": 0}, ({"error": "out of paper"},), has={"value": 0, "error_caught": True}
            ),
            {"error_output_path": FieldDoc("A string that is copied to the result.", rare=True)},
            begins={},
        ),
    ),
    "fail": StepTypeDoc(
        "Fails with a custom error message. This ends the execution, unless an edge is connected to the `error` port.",
        "stop, throw, raise, error, abort, reject, end",
        StepExample(
            {"message": "Only {{ input }} left", "code": "out_of_stock"},
            (2,),
            has={"error": {"code": "out_of_stock", "message": "Only 2 left"}},
            when="An edge from the `error` port handles the failure.",
        ),
        {
            "message": FieldDoc("The human-readable error message.", "the workflow failed here"),
            "code": FieldDoc("A short error code, for programs and retry policies.", "failed"),
        },
        begins={},
    ),
}
