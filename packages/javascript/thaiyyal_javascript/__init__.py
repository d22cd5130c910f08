"""The step `javascript.run`. Scripts run in `engine.py`, and `engines.py` manages a pool of those processes."""

from __future__ import annotations

import base64
import json
import re
import secrets
from datetime import date
from typing import Any, Final

from thaiyyal import Code, StepFailed, step_type
from thaiyyal_javascript.engines import answer_to
from thaiyyal_kit.bounds import invalid, result_bytes_max

time_limit_s_max: Final = 300

_OF_THE_STEP: Final[Any] = object()
_MANY_DIGITS: Final = re.compile(r"[0-9]{16}")


@step_type("javascript.run", effect="pure")
async def run(value: Any = None, *, code: Code, input: Any = _OF_THE_STEP, time_limit: float = 10) -> Any:
    """Runs JavaScript code without file or network access, and returns its result.

    Args:
        value: The value of `input` in the code, unless the `input` field is set.
        code: The body of a function of `input`, such as `return input.price * 2`.
        input: The value of `input` in the code. Defaults to the step's input.
        time_limit: The time limit in seconds, up to 300.
    """
    if not 0 < time_limit <= time_limit_s_max:
        raise invalid(f"time_limit is {time_limit}: give seconds above 0, up to {time_limit_s_max}")
    mark = secrets.token_hex(8)  # This key tags encoded bytes. It is random, so that no input contains it.

    def written(each: Any) -> Any:
        return each.isoformat() if isinstance(each, date) else {mark: base64.b64encode(each).decode()}

    try:
        given = json.dumps(value if input is _OF_THE_STEP else input, default=written, allow_nan=False)
    except ValueError as error:
        raise invalid("the input has a number that is not finite: put null in its place") from error
    if _has_long_integer(given):
        raise invalid(
            "the input has an integer that is too long for JavaScript, which would round it: pass it as a string, "
            "as in {{ text(input.id) }}, or leave it out of the `input` field"
        )
    question = {"code": code, "input": given, "mark": mark, "result_bytes_max": result_bytes_max}
    answer = await answer_to(question, time_limit)
    for line in answer.get("lines", ()):
        print(line)
    if "error" in answer:
        raise StepFailed(answer["error"], code=answer["code"], retryable=False)
    try:
        if _has_long_integer(answer["result"]):
            text = (
                "the result has an integer above 2^53, which JavaScript may have rounded: keep it as a string"
            )
            raise StepFailed(text, code="script_failed", retryable=False)
        return json.loads(
            answer["result"], object_hook=lambda each: base64.b64decode(each[mark]) if mark in each else each
        )
    except RecursionError as error:
        raise StepFailed(
            "the result is nested too deeply: return a flatter value",
            code="result_too_large",
            retryable=False,
        ) from error


def _has_long_integer(document: str) -> bool:
    """Return whether a JSON document has an integer with more significant digits than a float64 is sure to hold."""
    integers: list[str] = []
    if _MANY_DIGITS.search(document):
        json.loads(document, parse_int=integers.append)
    return any(len(each.strip("-0")) > 15 and abs(int(each)) >= 2**53 for each in integers)
