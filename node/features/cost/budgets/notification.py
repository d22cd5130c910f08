"""Builds the inputs of the workflow that is started when a budget reaches a threshold."""

from __future__ import annotations

from datetime import UTC, datetime
from decimal import Decimal
from typing import Any, Final

from node.features.cost.budgets.table import NOTICE_INPUTS, BudgetKey, BudgetNotice, BudgetTerms, budget_id

_ACTION_TEXTS: Final = {
    "hold": "New executions are queued",
    "refuse": "New executions are rejected",
    "nothing": "Executions continue",
}


def build_notice_inputs(key: BudgetKey, notice: BudgetNotice, until: float) -> dict[str, Any]:
    """Return the inputs for a notification. They depend only on the notice, so every leader sends the same."""
    (tenant, workflow, period), terms, id = key, notice.terms, budget_id(key)
    end = datetime.fromtimestamp(int(until), UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
    spent = Decimal(notice.spent)
    rough = f"{spent:.2f}" if spent >= 1 else f"{spent.normalize():f}"
    figures = f"{rough} of {terms.amount} {notice.currency}"
    if notice.what == "warned":
        text = (
            f"The budget {id} has reached its warning threshold: {figures} spent. Its {period} ends at {end}."
        )
    else:
        text = f"The budget {id} is used up: {figures} spent. {_ACTION_TEXTS[terms.then]}; its {period} ends at {end}."
    values = id, notice.what, text, tenant, workflow or None, period, terms.amount, notice.spent
    return dict(zip(NOTICE_INPUTS, (*values, notice.currency, terms.then, end), strict=True))


def sample_notice_inputs(key: BudgetKey, terms: BudgetTerms) -> dict[str, Any]:
    """Return example inputs, used to check that a workflow accepts them."""
    return build_notice_inputs(key, BudgetNotice("", "used_up", 0, 0.0, terms.amount, "EUR", terms), 0.0)
