"""Evaluates budgets on the leader. Only changes in their status are written to the Raft log."""

from __future__ import annotations

import logging
import secrets
from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from node.authorization.caller import acting_as
from node.coordinator.leader.chunked_scan import scan_in_chunks
from node.coordinator.state.cost.usage import DAY_S
from node.features.cost.budgets.spending import compute_spending, period_days, spent_in, status_of
from node.features.cost.budgets.state import BudgetVerdict, RecordBudgetVerdicts, apply_verdict
from node.features.cost.budgets.table import BUDGETS, PERIODS, Budget, BudgetKey, BudgetNotice, budget_id
from node.features.cost.money import format_fixed_point
from node.features.cost.prices.price_list import price_list_of

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

log: Final = logging.getLogger(__name__)

VERDICTS_PER_COMMAND: Final = 200
"""The most verdicts in one command. Applying them takes about a millisecond."""
_LOG_MESSAGES: Final = {
    "free": "a budget is available again",
    "warned": "a budget has reached its warning threshold",
    "used_up": "a budget is used up",
}


async def evaluate_budgets(leader: Coordinator, keys: Sequence[BudgetKey]) -> None:
    """Compute the spending of these budgets and commit any changes. Raises the proposal's errors."""
    state, now = leader.state, leader.cluster_clock.now()
    as_of, prices = state.now, price_list_of(state)
    before = {key: BUDGETS.of(state).get(key) for key in keys}
    currency = prices.prices.currency
    by_day = await compute_spending(state, now, keys) if currency else {}
    periods: dict[str, range] = {period: period_days(period, now) for period in PERIODS}
    verdicts = []
    async for key, budget in scan_in_chunks(before.items()):
        if budget is not None:
            spent = spent_in(periods[key[2]], by_day.get(key[:2], {}))
            verdict = evaluate_budget(key, budget, spent, currency, periods[key[2]].stop * DAY_S, now)
            if verdict is not None:
                verdicts.append(verdict)
    for first in range(0, len(verdicts), VERDICTS_PER_COMMAND):
        if leader.state is not state or price_list_of(state).revision != prices.revision:
            return  # The next check uses the current state and prices.
        batch = verdicts[first : first + VERDICTS_PER_COMMAND]
        with acting_as(None):
            applied = set(
                await leader.commands.propose(RecordBudgetVerdicts(as_of, batch), size=500 * len(batch))
            )
        for verdict in batch:
            if verdict.key in applied:
                _log(verdict)


def evaluate_budget(
    key: BudgetKey, budget: Budget, spent: int, currency: str, until: float, now: float
) -> BudgetVerdict | None:
    """Return the verdict for a budget, or None if it would change nothing."""
    status, threshold = status_of(budget.terms, spent)
    if status == "free":
        return None if budget.status_at(now) == "free" else BudgetVerdict(key, budget.revision, status, until)
    notice = BudgetNotice(
        secrets.token_hex(12), status, threshold, now, format_fixed_point(spent), currency, budget.terms
    )
    verdict = BudgetVerdict(key, budget.revision, status, until, notice)
    return None if apply_verdict(budget, verdict) == budget else verdict


def _log(verdict: BudgetVerdict) -> None:
    about = {
        "event": f"cost.budget_{verdict.status}",
        "tenant": verdict.key[0],
        "budget": budget_id(verdict.key),
    }
    log.log(
        logging.INFO if verdict.status == "free" else logging.WARNING,
        _LOG_MESSAGES[verdict.status],
        extra=about,
    )
