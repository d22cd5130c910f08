"""The leader prices what budgets have spent, and commits what has changed about them; else nothing enters the log."""

from __future__ import annotations

import logging
import secrets
from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from node.caller import acting_as
from node.coordinator.leader.slowly import slowly
from node.coordinator.state.budgets import PERIODS, Budget, BudgetKey, Notice, budget_id
from node.coordinator.state.prices import price_list_of
from node.coordinator.state.usage import DAY_S
from node.features.cost.budgets.spending import days_of, spending, spent_in, status_of
from node.features.cost.budgets.state import JudgeBudgets, Verdict, judged
from node.features.cost.money import text_of

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

log: Final = logging.getLogger(__name__)

VERDICTS_AT_ONCE: Final = 200
"""Of one command: about a millisecond of `apply`."""
_LOGGED: Final = {
    "free": "a budget is free again",
    "warned": "a budget is near its end",
    "used_up": "a budget is used up",
}


async def judge(leader: Coordinator, keys: Sequence[BudgetKey]) -> None:
    """Of these budgets. Raises what a proposal does."""
    state, now = leader.state, leader.cluster_clock.now()
    as_of, prices = state.now, price_list_of(state)
    before = {key: state.budgets.get(key) for key in keys}
    currency = prices.prices.currency
    by_day = await spending(state, now, keys) if currency else {}
    periods: dict[str, range] = {period: days_of(period, now) for period in PERIODS}
    verdicts = []
    async for key, budget in slowly(before.items()):
        if budget is not None:
            spent = spent_in(periods[key[2]], by_day.get(key[:2], {}))
            verdict = verdict_of(key, budget, spent, currency, periods[key[2]].stop * DAY_S, now)
            if verdict is not None:
                verdicts.append(verdict)
    for first in range(0, len(verdicts), VERDICTS_AT_ONCE):
        if leader.state is not state or price_list_of(state).revision != prices.revision:
            return  # the next look has the present ones
        some = verdicts[first : first + VERDICTS_AT_ONCE]
        with acting_as(None):
            counted = set(await leader.propose(JudgeBudgets(as_of, some), size=500 * len(some)))
        for verdict in some:
            if verdict.key in counted:
                _log(verdict)


def verdict_of(
    key: BudgetKey, budget: Budget, spent: int, currency: str, until: float, now: float
) -> Verdict | None:
    """None: it would change nothing."""
    status, threshold = status_of(budget.terms, spent)
    if status == "free":
        return None if budget.status_at(now) == "free" else Verdict(key, budget.revision, status, until)
    notice = Notice(secrets.token_hex(12), status, threshold, now, text_of(spent), currency, budget.terms)
    verdict = Verdict(key, budget.revision, status, until, notice)
    return None if judged(budget, verdict) == budget else verdict


def _log(verdict: Verdict) -> None:
    about = {
        "event": f"cost.budget_{verdict.status}",
        "tenant": verdict.key[0],
        "budget": budget_id(verdict.key),
    }
    log.log(
        logging.INFO if verdict.status == "free" else logging.WARNING, _LOGGED[verdict.status], extra=about
    )
