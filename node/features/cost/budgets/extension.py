"""Enforces budgets when the core admits an execution."""

from __future__ import annotations

from collections.abc import Hashable
from typing import Final

from node.coordinator.leader.chunked_scan import scan_in_chunks
from node.coordinator.leader.reads.wait_explainer import StartBlocker, WaitExplainer, format_span, format_utc
from node.coordinator.run.extension_points import StartAdmission
from node.coordinator.run.lifecycle.admission import wait_at_gate
from node.coordinator.run.transition import Transition
from node.coordinator.state.effects import CommandRefused
from node.coordinator.state.executions.execution import Attempt, Execution, Gate
from node.coordinator.state.executions.journal import operation_entry
from node.coordinator.state.state import ExecutionIndex, State
from node.features.cost.budgets.table import (
    BUDGETS,
    BudgetQueueKey,
    budget_id,
    budget_queue_key,
    raise_budget_command,
)

BUDGET_RETRY_S_MAX: Final = 3600.0
"""The longest retry delay suggested after a budget refusal. A budget may be raised long before its period ends."""


class BudgetAdmission(StartAdmission):
    """Refuses or delays the executions whose budget is used up."""

    def is_idle(self, state: State) -> bool:
        budgets = BUDGETS.of(state)
        return not budgets and not budgets.waiting

    def refusal(self, t: Transition, tenant: str, workflow_id: str, priority: int) -> CommandRefused | None:
        """Return the refusal of a new execution by a used-up budget, or None.

        The message names no amount, because the caller may not be allowed to see costs.
        """
        for key, budget in BUDGETS.of(t.state).blocking(BudgetQueueKey(tenant, workflow_id, priority), t.now):
            if budget.terms.then == "refuse":
                text = (
                    f"the budget {budget_id(key)} is used up for this {key[2]} (UTC), so new executions are "
                    "rejected (limit budget); an admin of the cluster can raise it: "
                    f"{raise_budget_command(key)}"
                )
                return CommandRefused(
                    "overloaded", text, "budget", min(budget.until - t.now, BUDGET_RETRY_S_MAX)
                )
        return None

    def delay(self, t: Transition, x: Execution) -> bool:
        """Queue the execution if a budget blocks it, or if earlier executions are still queued."""
        budgets, queue_key = BUDGETS.of(t.state), budget_queue_key(x)
        blocking = budgets.blocking(queue_key, t.now)
        if not blocking and queue_key not in budgets.waiting:
            return False
        wait_at_gate(t, x, Gate.BUDGET)
        budgets.add_waiting(queue_key, x.id, x.number)
        if blocking:
            x.journal.append(
                operation_entry(t.now, "execution_held_by_budget", budget=budget_id(blocking[0][0]))
            )
        return True

    def gate_left(self, t: Transition, x: Execution) -> None:
        if x.gate == Gate.BUDGET:
            BUDGETS.of(t.state).remove_waiting(budget_queue_key(x), x.id)


class WaitingExecutionIndex(ExecutionIndex):
    """Rebuilds and checks the index of executions that wait for a budget."""

    def add_loaded(self, state: State, x: Execution) -> None:
        if x.gate == Gate.BUDGET:
            BUDGETS.of(state).add_waiting(budget_queue_key(x), x.id, x.number)

    def remove_loaded(self, state: State, x: Execution) -> None:
        if x.gate == Gate.BUDGET:
            BUDGETS.of(state).remove_waiting(budget_queue_key(x), x.id)

    def check_invariants(self, state: State) -> None:
        waiting: dict[BudgetQueueKey, dict[str, int]] = {}
        for x in state.executions.awake.values():
            if x.gate == Gate.BUDGET:
                waiting.setdefault(budget_queue_key(x), {})[x.id] = x.number
                assert not x.attempts, "it has not begun"
                assert not x.deadline, "its time has not begun"
        assert waiting == BUDGETS.of(state).waiting, "what budgets hold is not what the gates say"


class BudgetWaits(WaitExplainer):
    """Explains the executions that an exhausted budget queues or rejects."""

    def explain_gate(self, state: State, x: Execution, now: float) -> tuple[str, str] | None:
        if x.gate != Gate.BUDGET:
            return None
        stopping = BUDGETS.of(state).blocking(budget_queue_key(x), now)
        if not stopping:
            return "the budget that blocked it is available again: it will start in queue order", ""
        names = " and ".join(budget_id(key) for key, _ in stopping)
        which = f"the budget {names} is" if len(stopping) == 1 else f"the budgets {names} are"
        until = stopping[0][1].until
        text = f"{which} used up: the execution is queued until {format_utc(until)}, in {format_span(until - now)}"
        return text, "an admin of the cluster can raise it: " + "; ".join(
            raise_budget_command(key) for key, _ in stopping
        )

    def stall_of(self, x: Execution, attempt: Attempt | None) -> str:
        return "is queued by a budget" if x.gate == Gate.BUDGET else ""

    async def start_blockers(self, state: State, now: float) -> list[StartBlocker]:
        found = []
        async for key, budget in scan_in_chunks(BUDGETS.of(state).items()):
            tenant, workflow, _ = key
            terms = budget.terms
            if terms.then == "nothing" or budget.status_at(now) != "used_up":
                continue
            which = "" if terms.except_priority is None else f" below priority {terms.except_priority}"
            effect = "queued" if terms.then == "hold" else "rejected"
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
        return [("budget", key) for key, _ in BUDGETS.of(state).blocking(budget_queue_key(x), now)]
