"""Connects budgets to the core."""

from __future__ import annotations

from collections.abc import Hashable

from node.coordinator.leader.chunked_scan import scan_in_chunks
from node.coordinator.leader.reads.wait_explainer import (
    StartBlocker,
    WaitExplainer,
    format_span,
    format_utc,
)
from node.coordinator.state.cost.budgets import budget_id, raise_budget_command
from node.coordinator.state.state import (
    Attempt,
    Execution,
    Gate,
    State,
    budget_queue_key,
)


class BudgetWaits(WaitExplainer):
    """Explains the executions that an exhausted budget holds or rejects."""

    def explain_gate(self, state: State, x: Execution, now: float) -> tuple[str, str] | None:
        if x.gate != Gate.BUDGET:
            return None
        stopping = state.budgets.blocking(budget_queue_key(x), now)
        if not stopping:
            return "a budget has held it and is free again: it goes on in its turn", ""
        names = " and ".join(budget_id(key) for key, _ in stopping)
        which = f"the budget {names} is" if len(stopping) == 1 else f"the budgets {names} are"
        until = stopping[0][1].until
        text = f"{which} used up: it is held until {format_utc(until)}, in {format_span(until - now)}"
        return text, "an admin of the cluster can raise it: " + "; ".join(
            raise_budget_command(key) for key, _ in stopping
        )

    def stall_of(self, x: Execution, attempt: Attempt | None) -> str:
        return "is held by a budget" if x.gate == Gate.BUDGET else ""

    async def start_blockers(self, state: State, now: float) -> list[StartBlocker]:
        found = []
        async for key, budget in scan_in_chunks(state.budgets.items()):
            tenant, workflow, _ = key
            terms = budget.terms
            if terms.then == "nothing" or budget.status_at(now) != "used_up":
                continue
            which = "" if terms.except_priority is None else f" below priority {terms.except_priority}"
            effect = "held" if terms.then == "hold" else "rejected"
            text = (
                f"the budget {budget_id(key)} is used up, so new executions{which} are {effect} "
                f"until {format_utc(budget.until)}"
            )
            advice = f"raise the budget: {raise_budget_command(key)}"
            found.append(StartBlocker(("budget", key), "budget", text, advice, tenant, workflow))
        return found

    def blocked_by(self, state: State, x: Execution, now: float) -> list[Hashable]:
        if x.gate != Gate.BUDGET:
            return []
        return [("budget", key) for key, _ in state.budgets.blocking(budget_queue_key(x), now)]
