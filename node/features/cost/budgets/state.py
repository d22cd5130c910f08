"""The commands that change budgets. They compute no costs: the leader sends its results as verdicts."""

from __future__ import annotations

from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from node.authorization.tenants import key_of
from node.coordinator.run.lifecycle.admission import can_pass_gate, pass_gate
from node.coordinator.run.transition import Transition
from node.coordinator.state.apply_context import ApplyContext
from node.coordinator.state.commands import AuditDescription, Command, InternalCommand
from node.coordinator.state.executions.execution import Execution, Gate
from node.coordinator.state.references import report_deletion
from node.coordinator.state.refusal import Refusal
from node.coordinator.state.state import State
from node.features.cost.budgets.table import (
    BUDGETS,
    Budget,
    BudgetKey,
    BudgetNotice,
    BudgetTerms,
    Status,
    budget_id,
    budget_queue_key,
)

__all__ = [
    "DeleteBudget",
    "PutBudget",
    "RecordBudgetNotification",
    "RecordBudgetVerdicts",
    "ReleaseBlockedExecutions",
]

budgets_max: Final = 10_000
"""The most budgets in the cluster. Further ones are rejected.

The limit is checked in `apply`, so changing it changes the rules of the state machine.
"""


class PutBudget(Command, frozen=True, tag=385):
    """Sets a budget if it is still at `revision` (0 for a new one). Its status is unchanged until the next verdict."""

    tenant_from = ("key", "tenant")
    key: BudgetKey
    terms: BudgetTerms
    revision: int
    by: str
    takes_over: bool = False  # `by` becomes the owner of an unchanged budget.
    about: str = ""  # The amount, for the audit log. From feature level 21 on.

    def apply(self, context: ApplyContext) -> Budget:
        rows, (tenant, workflow, _) = BUDGETS.of(context.state), self.key
        known = rows.get(self.key)
        if known is not None and known.terms == self.terms and not self.takes_over:
            return known
        if self.revision != (known.revision if known is not None else 0):
            raise Refusal("conflict", f"the budget {budget_id(self.key)} was changed concurrently; try again")
        if known is not None:
            notices = known.notices
            if known.terms.notify != self.terms.notify:
                notices = tuple([replace(each, problem="") for each in notices])
            rows[self.key] = replace(
                known,
                terms=self.terms,
                revision=known.revision + 1,
                changed_at=context.now,
                changed_by=self.by,
                notices=notices,
            )
            return rows[self.key]
        if workflow and key_of(tenant, workflow) not in context.state.workflows:
            raise Refusal("not_found", f"workflow {workflow!r} is not registered in tenant {tenant}")
        if len(rows) >= budgets_max:
            text = f"there are {budgets_max} budgets (limit: budgets_max); remove some"
            raise Refusal("overloaded", text, limit="budgets_max")
        rows[self.key] = Budget(self.terms, 1, context.now, self.by)
        return rows[self.key]

    def audit_description(self) -> AuditDescription:
        return AuditDescription("putBudget", budget_id(self.key), self.about, of_cluster=True)


class DeleteBudget(Command, frozen=True, tag=386):
    """Deletes a budget. `ReleaseBlockedExecutions` later releases the executions that it blocked."""

    tenant_from = ("key", "tenant")
    key: BudgetKey
    about: str = ""  # The amount, for the audit log. From feature level 21 on.

    def apply(self, context: ApplyContext) -> None:
        if BUDGETS.of(context.state).drop(self.key) is None:
            raise Refusal("not_found", budget_not_found_message(self.key))
        report_deletion(context.state, self.key[0], "budget", budget_id(self.key))

    def audit_description(self) -> AuditDescription:
        return AuditDescription("deleteBudget", budget_id(self.key), self.about, of_cluster=True)


class BudgetVerdict(Struct, array_like=True, frozen=True):
    """A budget's status at `revision`, for the period that ends at `until`. `notice` is set unless it is `free`."""

    key: BudgetKey
    revision: int
    status: Status
    until: float
    notice: BudgetNotice | None = None


def apply_verdict(budget: Budget, verdict: BudgetVerdict) -> Budget:
    """Return the budget with the verdict applied.

    Each threshold causes one notification per period. After that, only a higher threshold causes another.
    """
    notices, new = budget.notices if budget.until == verdict.until else (), verdict.notice
    if new is not None and not any(
        old.what == new.what and old.threshold >= new.threshold for old in notices
    ):
        notices = (*[old for old in notices if old.what != new.what], new)
    return replace(budget, status=verdict.status, until=verdict.until, notices=notices)


class RecordBudgetVerdicts(InternalCommand, frozen=True, tag=387):
    """Records the leader's verdicts for the state at time `as_of`, and returns the keys of those applied.

    A verdict is ignored if the terms have changed, its period is over, or it is older than the last verdict.
    """

    tenant_from = ("verdicts.key", "tenant")
    as_of: float
    verdicts: list[BudgetVerdict]

    def apply(self, context: ApplyContext) -> list[BudgetKey]:
        rows, applied = BUDGETS.of(context.state), []
        for verdict in self.verdicts:
            budget = rows.get(verdict.key)
            if budget is None or budget.revision != verdict.revision or verdict.until <= context.now:
                continue
            if self.as_of >= max(budget.as_of, budget.changed_at):
                rows[verdict.key] = replace(apply_verdict(budget, verdict), as_of=self.as_of)
                applied.append(verdict.key)
        return applied


class RecordBudgetNotification(InternalCommand, frozen=True, tag=388):
    """Records the outcome of starting the `notify` workflow for the notice `id`.

    The outcome is an error, or an execution ID, which is never overwritten.
    """

    tenant_from = ("key", "tenant")
    key: BudgetKey
    id: str
    execution_id: str
    problem: str

    def apply(self, context: ApplyContext) -> None:
        if (budget := BUDGETS.of(context.state).get(self.key)) is None:
            return
        notices = [
            replace(each, execution_id=self.execution_id, problem=self.problem)
            if each.id == self.id and not each.execution_id
            else each
            for each in budget.notices
        ]
        BUDGETS.of(context.state)[self.key] = replace(budget, notices=tuple(notices))


class ReleaseBlockedExecutions(InternalCommand, frozen=True, tag=389):
    """Releases these executions in order, unless they are still blocked. Returns the number released."""

    tenant_from = ("ids", "execution")
    ids: list[str]

    def apply(self, t: Transition) -> int:
        count = 0
        for id in self.ids:
            x = t.state.executions.get(id)
            if x is not None and may_leave_budget(t.state, x, t.now):
                t.touch(x)
                pass_gate(t, x, t.state.definitions[x.plan].program)
                count += 1
        return count


def budget_not_found_message(key: BudgetKey) -> str:
    """Return the error message for a budget that is missing or hidden."""
    return f"there is no budget {budget_id(key)}; `thaiyyal-node cost budgets list` lists them"


def may_leave_budget(state: State, x: Execution, now: float) -> bool:
    """Return whether an execution that waits for a budget can be released."""
    if x.gate != Gate.BUDGET or BUDGETS.of(state).blocking(budget_queue_key(x), now):
        return False
    return can_pass_gate(state, x, now)
