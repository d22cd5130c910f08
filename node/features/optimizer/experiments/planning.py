"""Plans an experiment: validates its settings, estimates its duration, and lists warnings."""

from __future__ import annotations

import math
from collections.abc import Iterable, Sequence
from typing import Final

from node.authorization.tenants import name_of
from node.coordinator.state.resources.releases import SHARE_SCALE, ReleaseTerms
from node.coordinator.state.state import State
from node.errors import Problem, RequestInvalid
from node.features.cost.budgets.table import BUDGETS, applicable_budget_keys, budget_id
from node.features.optimizer.experiments.evaluation import SAMPLE_SIZE_MIN, required_executions
from node.features.optimizer.rows import EXPERIMENT_TIMEOUT_S, Suggestion
from node.features.optimizer.suggestion import HISTORY_DAYS

DEFAULT_TERMS: Final = ReleaseTerms((500, 2500, SHARE_SCALE), 900.0, 30)
"""The release settings for auto mode, and for requests that give none."""


def check_terms(terms: ReleaseTerms) -> None:
    """Raise `RequestInvalid` if the release settings do not suit an experiment."""
    field = text = ""
    if len(terms.shares) < 2:
        field, text = (
            "steps",
            "a prediction can only be verified while both versions receive starts: include a share below 100",
        )
    elif len(terms.shares) * terms.every_s >= EXPERIMENT_TIMEOUT_S:
        field, text = (
            "every_s",
            f"{len(terms.shares)} steps of this length do not finish within the {HISTORY_DAYS} days allowed "
            "for an experiment",
        )
    if text:
        raise RequestInvalid(f"{field}: {text}", code="invalid_value", problems=[Problem(field, text)])


def estimate_duration_s(suggestions: Iterable[Suggestion], terms: ReleaseTerms, rate: float) -> float:
    """Return the minimum duration of one release, at `rate` starts per second."""
    if rate <= 0:
        return math.inf
    required = max(required_executions(each.found.promise, terms.judged_min) for each in suggestions)
    *shares, last = [each / SHARE_SCALE for each in terms.shares[:-1]]
    total = new = 0.0
    for share in shares:
        old_s = min(SAMPLE_SIZE_MIN, terms.judged_min) / (rate * (1 - share))
        step_s = max(terms.every_s, (terms.judged_min - new) / (rate * share), old_s)
        total, new = total + step_s, new + step_s * rate * share
    # The old version gets (1 - last) / last times as many comparable executions.
    required_new = required * max(1.0, last / (1 - last))
    return total + max(terms.every_s, (required_new - new) / (rate * last)) + terms.every_s


def budget_objection(
    state: State, key: str, suggestions: Sequence[Suggestion], now: float, *, or_warned: bool
) -> str:
    """Return why a budget blocks a suggestion that increases spending, or an empty string."""
    spending = next((each for each in suggestions if each.found.spends_more), None)
    if spending is None or BUDGETS.name not in state.more:
        return ""
    for name in applicable_budget_keys(*name_of(key)):
        if (budget := BUDGETS.of(state).get(name)) is None or (status := budget.status_at(now)) == "free":
            continue
        if or_warned or (status == "used_up" and budget.terms.then != "nothing"):
            how = "used up" if status == "used_up" else "nearly used up"
            return (
                f"suggestion {spending.number} increases spending, and the budget {budget_id(name)} is {how}"
            )
    return ""


def warnings_of(
    state: State, key: str, rounds: Sequence[Sequence[Suggestion]], times_s: Sequence[float]
) -> list[str]:
    """Return the warnings for an experiment. None of them prevents a user from starting it."""
    id, found = name_of(key)[1], []
    for suggestions, each_s in zip(rounds, times_s, strict=True):
        numbers = ", ".join([str(each.number) for each in suggestions])
        if each_s == math.inf:
            found.append(
                f"nothing has started {id} through `live` for a week, so {numbers} cannot be verified"
            )
        elif each_s > EXPERIMENT_TIMEOUT_S:
            found.append(
                f"at this rate, {numbers} would take {each_s / 86_400:,.0f} days, but is rolled back after "
                f"{HISTORY_DAYS}: larger shares, such as --steps 50%,100%, verify it sooner"
            )
    everything = [each for suggestions in rounds for each in suggestions]
    if why := budget_objection(state, key, everything, state.now, or_warned=True):
        found.append(why)
    found += [
        f"possible difference with suggestion {each.number}: {text}"
        for each in everything
        for text in each.found.could_differ
    ]
    if state.workflows[key].applied:
        found.append(
            f"{id} is applied from a folder: once a change is adopted, `apply` stops at this workflow until "
            f"its file contains the change too (`thaiyyal-node workflows optimizations show {id} "
            f"{everything[0].number} --patch`)"
        )
    return found
