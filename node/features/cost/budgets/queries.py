"""Leader queries and mutations for budgets. Like quotas, they are set by cluster admins. Tenants see their own."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Final

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from node.api.shared.notifications import check_notify_workflow
from node.authorization.caller import acting_as, current_caller, resolve_actor
from node.authorization.permissions import Permission, permits
from node.cluster.rpc.queries import Mutation, Query
from node.coordinator.leader.chunked_scan import scan_in_chunks
from node.coordinator.leader.security.authorizer import workflow_of
from node.errors import NotFound, RequestInvalid, ThaiyyalError
from node.features.cost.budgets import state
from node.features.cost.budgets.evaluation import evaluate_budgets
from node.features.cost.budgets.notification import sample_notice_inputs
from node.features.cost.budgets.running_executions import BudgetRunningExecutions, find_running_executions
from node.features.cost.budgets.spending import (
    BudgetForecast,
    compute_spending,
    forecast_of,
    period_days,
    spent_in,
)
from node.features.cost.budgets.table import BUDGETS, Budget, BudgetKey, BudgetTerms, budget_id
from node.features.cost.budgets.tenant_check import check_tenant_exists
from node.features.cost.money import format_fixed_point
from node.features.cost.pricing import currency_of
from node.schema.feature_levels import LEVEL_0_24

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

__all__ = ["DeleteBudgetMutation", "GetBudget", "ListBudgets", "PutBudgetMutation"]

_METHOD: Final = "engine.budgets"


class BudgetSummary(Struct, array_like=True, frozen=True):
    """A budget with its spending and forecast. `held` counts the waiting executions that it blocks."""

    key: BudgetKey
    budget: Budget
    spent: str
    held: int
    forecast: BudgetForecast | None
    running: BudgetRunningExecutions | None = msgspec.field(default=None, name="under_way")


class BudgetSnapshot(Struct, array_like=True, frozen=True):
    """Budget summaries at the cluster time `now`. `currency` is "" if there is no price list."""

    standings: list[BudgetSummary]
    currency: str
    now: float


class GetBudget(Query[BudgetSnapshot], frozen=True, tag=1):
    """Gets one budget. Raises NotFound."""

    method = _METHOD
    allowed_callers = "any node"
    key: BudgetKey

    async def execute(self, leader: Coordinator) -> BudgetSnapshot:
        if self.key not in BUDGETS.of(leader.state) or not _is_visible(leader, self.key):
            raise NotFound(state.budget_not_found_message(self.key))
        return await _snapshot(leader, [self.key])


class ListBudgets(Query[BudgetSnapshot], frozen=True, tag=2):
    """Lists budgets by tenant, workflow and period. If `tenant` is None, all tenants are included."""

    method = _METHOD
    allowed_callers = "any node"
    is_cross_region = True
    tenant: str | None
    after: BudgetKey
    limit: int

    async def execute(self, leader: Coordinator) -> BudgetSnapshot:
        rows, keys = BUDGETS.of(leader.state), []
        leader.authorizer.visibility_filter()  # Raises if the login is too old.
        async for key in scan_in_chunks(sorted(rows) if self.tenant is None else rows.of_tenant(self.tenant)):
            if key > self.after and _is_visible(leader, key):
                keys.append(key)
                if len(keys) == self.limit:
                    break
        return await _snapshot(leader, keys)


class PutBudgetMutation(Mutation[BudgetSnapshot], frozen=True, tag=385):
    """Creates a budget, or updates the fields in `named`. Raises NotFound, RequestInvalid, Conflict or Overloaded."""

    allowed_callers = "any node"
    key: BudgetKey
    terms: BudgetTerms
    named: list[str]

    async def execute(self, leader: Coordinator, in_doubt: bool) -> BudgetSnapshot:
        known, terms = BUDGETS.of(leader.state).get(self.key), self.terms
        if known is not None:
            terms = replace(known.terms, **{name: getattr(terms, name) for name in self.named})
        elif "amount" not in self.named:
            text = f"amount: is required, because the budget {budget_id(self.key)} does not exist yet"
            raise RequestInvalid(text, code="missing_field", status=400)
        else:
            await check_tenant_exists(leader, self.key[0])
        if terms.notify and "notify" in self.named:
            with acting_as(None):
                sample_input = sample_notice_inputs(self.key, terms)
                await check_notify_workflow(
                    leader, self.key[0], terms.notify, sample_input, sender="A budget"
                )
        by = resolve_actor()[0]
        takes_over = (
            known is not None
            and bool(terms.notify)
            and leader.deferred_starts.takes_over(self.key[0], known.changed_by, by)
        )
        await leader.commands.propose(
            state.PutBudget(
                self.key,
                terms,
                known.revision if known else 0,
                by,
                takes_over,
                _audit_details(leader, self.key, terms),
            )
        )
        with suppress(ThaiyyalError):  # The budget is already saved, and the next check evaluates it.
            await evaluate_budgets(leader, [self.key])
        _wake(leader)
        return await _snapshot(leader, [self.key])


class DeleteBudgetMutation(Mutation[None], frozen=True, tag=386):
    """Deletes a budget. Raises NotFound."""

    allowed_callers = "any node"
    key: BudgetKey

    async def execute(self, leader: Coordinator, in_doubt: bool) -> None:
        known = BUDGETS.of(leader.state).get(self.key)
        if not in_doubt or known is not None:
            about = _audit_details(leader, self.key, known.terms) if known is not None else ""
            await leader.commands.propose(state.DeleteBudget(self.key, about))
        _wake(leader)


def _audit_details(leader: Coordinator, key: BudgetKey, terms: BudgetTerms) -> str:
    """Describe a budget for the audit log, or return "" while some voters would leave that out of their record."""
    if leader.state.level < LEVEL_0_24:
        return ""
    return " ".join(filter(None, (terms.amount, currency_of(leader.state), "per", key[2])))


def _wake(leader: Coordinator) -> None:
    if listener := leader.leader.timers.listeners.get(BUDGETS.name):
        listener([])


def _is_visible(leader: Coordinator, key: BudgetKey) -> bool:
    """Return whether the caller may see a budget.

    A tenant-wide budget reveals the cost of all the tenant's workflows, so the caller must be able to read all of them.
    """
    caller, (tenant, workflow, _), rights = current_caller(), key, leader.authorizer
    # Tenant policies cannot hide a budget from the admins who set it.
    if caller is None or permits(caller, Permission.CLUSTER_ADMIN):
        return True
    if caller.tenant != tenant and not caller.everywhere:
        return False
    if not rights.has_rules_or_grants(tenant):
        return True
    authorization = rights.context_for(replace(caller, tenant=tenant))
    resources = [workflow_of(workflow)] if workflow else authorization.workflows(Permission.READ)
    return all(authorization.verdict(Permission.READ, resource).answer == "yes" for resource in resources)


async def _snapshot(leader: Coordinator, keys: list[BudgetKey]) -> BudgetSnapshot:
    now, currency = leader.cluster_clock.now(), currency_of(leader.state)
    by_day = await compute_spending(leader.state, now, keys, for_forecast=True) if keys and currency else {}
    rows, held = BUDGETS.of(leader.state), dict.fromkeys(keys, 0)
    async for line, ids in scan_in_chunks(rows.waiting.items()):
        for key, _ in rows.blocking(line, now):
            if key in held:
                held[key] += len(ids)
    at_threshold = [key for key in keys if currency and key in rows and rows[key].status_at(now) != "free"]
    running = await find_running_executions(leader, at_threshold) if at_threshold else {}
    summaries = []
    async for key in scan_in_chunks(keys):
        if (budget := rows.get(key)) is not None:
            days = by_day.get(key[:2], {})
            spent = format_fixed_point(spent_in(period_days(key[2], now), days))
            forecast = forecast_of(key[2], budget.terms, days, now)
            summaries.append(BudgetSummary(key, budget, spent, held[key], forecast, running.get(key)))
    return BudgetSnapshot(summaries, currency, now)
