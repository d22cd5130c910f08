"""Retry and Catch. They choose by the exact name of an error, and each retrier counts for itself, which neither a
policy nor a guard does: so a retry is a jump back, to a step that is given the counts with the state's input.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from workflow.importing.jumps import Way
from workflow.importing.report import NOT_CARRIED_OVER, Tree
from workflow.importing.states.chain import GIVEN, Computed, Formula, literal
from workflow.importing.states.fields import check_language, field, invalid, objects
from workflow.importing.states.values import Values

TRIES: Final = f"{GIVEN}.tries"
TRIED: Final = f"{GIVEN}.given"
NAMES: Final = {
    "timeout": "States.Timeout",
    "no_case": "States.NoChoiceMatched",
    "expression": "States.Runtime",
    "invalid_data": "States.Runtime",
    "limit_exceeded": "States.Runtime",
    "output_too_large": "States.DataLimitExceeded",
    "http_failed": "States.Http.Socket",
}
"""Our codes, as the States Language calls them."""

_NEVER_CAUGHT: Final = [NOT_CARRIED_OVER, "States.Runtime", "States.DataLimitExceeded"]
_ARE_RUNTIME: Final = frozenset(
    {"States.ParameterPathFailure", "States.ResultPathMatchFailure", "States.IntrinsicFailure"}
)
_ERROR: Final = (
    '{Error: input.error.code == "failed" ? null : '
    + literal(NAMES)
    + "[input.error.code] ?? input.error.code, "
    'Cause: input.error.message == "the workflow failed here" ? null : input.error.message}'
)


def handle(values: Values, entries: Mapping[str, str]) -> list[Way]:
    """The ways from the failures of the state's risky steps; what nothing takes fails again."""
    chain = values.chain
    retriers, catchers = (objects(chain.where, chain.state, name) for name in ("Retry", "Catch"))
    if not chain.risky or not (retriers or catchers):
        return []
    first, *others = chain.risky
    chain.at = (first, "error")
    error = chain.hold("error", _ERROR)
    for step in others:
        chain.flow.edge(step, chain.at[0], "error")
    matches = [_matches(values, each) for each in retriers]
    cases: list[Tree] = [{"when": Formula(f"input.Error in {literal(_NEVER_CAUGHT)}"), "output_path": "fail"}]
    for at, retrier in enumerate(retriers):
        earlier = [f"not ({each})" for each in matches[:at]]
        is_left = f"{TRIES}[{at}] < {field(chain.where, retrier, 'MaxAttempts', int, 3)}"
        cases.append(
            {
                "when": Formula(" and ".join([*earlier, matches[at], is_left])),
                "output_path": f"retry_{at + 1}",
            }
        )
    cases += [
        {"when": Formula(_matches(values, catcher)), "output_path": f"catch_{at}"}
        for at, catcher in enumerate(catchers, 1)
    ]
    switch = chain.add("on_error", "switch", {"cases": [*cases, {"is_default": True}]})
    chain.fail("failed", (switch, "default"), Computed(f"{error}.Error"), Computed(f"{error}.Cause"))
    chain.flow.edge(switch, chain.steps[-1], "fail")
    ways = []
    for at, retrier in enumerate(retriers):
        chain.at = (switch, f"retry_{at + 1}")
        pause = chain.add("pause", "delay", {"duration": Computed(_pause(values, retrier, f"{TRIES}[{at}]"))})
        again = f"{{given: {TRIED}, tries: {TRIES}.map((count, at) => at == {at} ? count + 1 : count)}}"
        ways.append(Way(pause, chain.entry, value=chain.handed(again)))
    for at, catcher in enumerate(catchers, 1):
        check_language(chain.where, catcher, is_jsonata=values.is_jsonata)
        chain.at = (switch, f"catch_{at}")
        value = chain.handed(values.leaving(catcher, error, as_name="errorOutput"))
        ways.append(Way(chain.at[0], entries[catcher["Next"]], chain.at[1], value))
    return ways


def _matches(values: Values, handler: Tree) -> str:
    names = field(values.chain.where, handler, "ErrorEquals", list)
    if not names or not all(type(each) is str for each in names):
        raise invalid(values.chain.where, "ErrorEquals must be an array of the names of errors")
    if _ARE_RUNTIME.intersection(names):
        values.chain.differs(
            "A path or function that fails is States.Runtime, which is neither retried nor caught."
        )
    if "States.ALL" in names or {"States.TaskFailed", "States.Timeout"} <= set(names):
        return "true"
    return (
        'input.Error != "States.Timeout"'
        if "States.TaskFailed" in names
        else f"input.Error in {literal(names)}"
    )


def _pause(values: Values, retrier: Tree, count: str) -> str:
    where = values.chain.where
    if field(where, retrier, "JitterStrategy", str, "NONE") != "NONE":
        values.chain.differs("The waits between attempts have their full length, without jitter.")
    first, rate = (
        field(where, retrier, "IntervalSeconds", int, 1),
        field(where, retrier, "BackoffRate", float, 2),
    )
    longest = field(where, retrier, "MaxDelaySeconds", int, None)
    seconds = f"{first} * {literal(rate)} ** {count}"
    return seconds if longest is None else f"min({seconds}, {longest})"
