"""Converts Retry and Catch.

Both match exact error names, and each retrier has its own counter. Neither retry policies nor guards work that way. So
a retry is a backward jump to a step that receives the counters along with the state's input.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from node.features.importers.converters.jumps import StateExit
from node.features.importers.converters.report import NOT_CARRIED_OVER, Tree
from node.features.importers.converters.states.chain import (
    STATE_INPUT,
    BareExpression,
    TemplatedExpression,
    literal,
)
from node.features.importers.converters.states.fields import check_language, field, invalid, objects
from node.features.importers.converters.states.values import StateDataFlow

RETRY_COUNTS: Final = f"{STATE_INPUT}.tries"
RETRIED_INPUT: Final = f"{STATE_INPUT}.given"
ERROR_NAMES: Final = {
    "timeout": "States.Timeout",
    "no_case": "States.NoChoiceMatched",
    "expression": "States.Runtime",
    "invalid_data": "States.Runtime",
    "limit_exceeded": "States.Runtime",
    "output_too_large": "States.DataLimitExceeded",
    "http_failed": "States.Http.Socket",
}
"""Maps Thaiyyal error codes to States Language error names."""

_NEVER_CAUGHT: Final = [NOT_CARRIED_OVER, "States.Runtime", "States.DataLimitExceeded"]
_ARE_RUNTIME: Final = frozenset(
    {"States.ParameterPathFailure", "States.ResultPathMatchFailure", "States.IntrinsicFailure"}
)
_ERROR: Final = (
    '{Error: input.error.code == "failed" ? null : '
    + literal(ERROR_NAMES)
    + "[input.error.code] ?? input.error.code, "
    'Cause: input.error.message == "the workflow failed here" ? null : input.error.message}'
)


def add_error_handlers(values: StateDataFlow, entries: Mapping[str, str]) -> list[StateExit]:
    """Route the failures of the state's catchable steps, and return the exits. Unhandled errors are raised again."""
    chain = values.chain
    retriers, catchers = (objects(chain.where, chain.state, name) for name in ("Retry", "Catch"))
    if not chain.catchable or not (retriers or catchers):
        return []
    first, *others = chain.catchable
    chain.tail = (first, "error")
    error = chain.materialize("error", _ERROR)
    for step in others:
        chain.flow.edge(step, chain.tail[0], "error")
    matches = [_matches(values, each) for each in retriers]
    cases: list[Tree] = [
        {"when": BareExpression(f"input.Error in {literal(_NEVER_CAUGHT)}"), "output_path": "fail"}
    ]
    for at, retrier in enumerate(retriers):
        earlier = [f"not ({each})" for each in matches[:at]]
        has_attempts_left = f"{RETRY_COUNTS}[{at}] < {field(chain.where, retrier, 'MaxAttempts', int, 3)}"
        cases.append(
            {
                "when": BareExpression(" and ".join([*earlier, matches[at], has_attempts_left])),
                "output_path": f"retry_{at + 1}",
            }
        )
    cases += [
        {"when": BareExpression(_matches(values, catcher)), "output_path": f"catch_{at}"}
        for at, catcher in enumerate(catchers, 1)
    ]
    switch = chain.add("on_error", "switch", {"cases": [*cases, {"is_default": True}]})
    chain.fail(
        "failed",
        (switch, "default"),
        TemplatedExpression(f"{error}.Error"),
        TemplatedExpression(f"{error}.Cause"),
    )
    chain.flow.edge(switch, chain.steps[-1], "fail")
    exits = []
    for at, retrier in enumerate(retriers):
        chain.tail = (switch, f"retry_{at + 1}")
        pause = chain.add(
            "pause",
            "delay",
            {"duration": TemplatedExpression(_backoff_expression(values, retrier, f"{RETRY_COUNTS}[{at}]"))},
        )
        again = f"{{given: {RETRIED_INPUT}, tries: {RETRY_COUNTS}.map((count, at) => at == {at} ? count + 1 : count)}}"
        exits.append(StateExit(pause, chain.entry, value=chain.exit_value(again)))
    for at, catcher in enumerate(catchers, 1):
        check_language(chain.where, catcher, is_jsonata=values.is_jsonata)
        chain.tail = (switch, f"catch_{at}")
        value = chain.exit_value(values.state_output(catcher, error, as_name="errorOutput"))
        exits.append(StateExit(chain.tail[0], entries[catcher["Next"]], chain.tail[1], value))
    return exits


def _matches(values: StateDataFlow, handler: Tree) -> str:
    names = field(values.chain.where, handler, "ErrorEquals", list)
    if not names or not all(type(each) is str for each in names):
        raise invalid(values.chain.where, "ErrorEquals must be an array of error names")
    if _ARE_RUNTIME.intersection(names):
        values.chain.report_difference(
            "A path or function that fails raises States.Runtime, which is neither retried nor caught."
        )
    if "States.ALL" in names or {"States.TaskFailed", "States.Timeout"} <= set(names):
        return "true"
    return (
        'input.Error != "States.Timeout"'
        if "States.TaskFailed" in names
        else f"input.Error in {literal(names)}"
    )


def _backoff_expression(values: StateDataFlow, retrier: Tree, count: str) -> str:
    where = values.chain.where
    if field(where, retrier, "JitterStrategy", str, "NONE") != "NONE":
        values.chain.report_difference("Retries wait for the full delay, without jitter.")
    first, rate = (
        field(where, retrier, "IntervalSeconds", int, 1),
        field(where, retrier, "BackoffRate", float, 2),
    )
    longest = field(where, retrier, "MaxDelaySeconds", int, None)
    seconds = f"{first} * {literal(rate)} ** {count}"
    return seconds if longest is None else f"min({seconds}, {longest})"
