"""Routes for /v1/cost/budgets. Each budget's spending is computed on request."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Annotated, Any, Final, Literal

from msgspec import UNSET, Meta, Struct, UnsetType
from msgspec.structs import asdict

from node.api.auth.authentication import TENANT_NAME
from node.api.call import Call
from node.api.openapi.schema import UPDATE_PROBLEMS
from node.api.requests.query_parameters import BooleanFlag, Cursor, Limit
from node.api.responses.problems import invalid_value
from node.api.router import Route
from node.api.shared.partitions import query_partitions
from node.authorization.permissions import Permission
from node.coordinator.state.cost.usage import DAY_S
from node.errors import Forbidden, NotFound
from node.features.cost.budgets.queries import (
    BudgetSnapshot,
    BudgetSummary,
    DeleteBudgetMutation,
    GetBudget,
    ListBudgets,
    PutBudgetMutation,
)
from node.features.cost.budgets.running_executions import BudgetRunningExecutions
from node.features.cost.budgets.spending import BudgetForecast, billionths_of, period_days
from node.features.cost.budgets.state import budget_not_found_message
from node.features.cost.budgets.table import (
    PERIODS,
    BudgetAction,
    BudgetKey,
    BudgetNotice,
    BudgetTerms,
    Period,
    Status,
    budget_id,
    budget_key,
)
from node.schema.json_fields import (
    Count,
    Doc,
    Envelope,
    Flattened,
    NullIfEmpty,
    Timestamp,
    from_fields,
    schema_name,
)
from node.schema.pages import Page
from thaiyyal.api.workflows.names import format_pinned_name, split_name

__all__ = ["delete_budget", "get_budget", "list_budgets", "put_budget"]

_AMOUNT: Final = re.compile(r"(0|[1-9][0-9]{0,8})(\.[0-9]{1,9})?")
"""The format of an amount. In billionths, it fits in 63 bits."""
_WORKFLOW: Final = re.compile(r"[A-Za-z0-9._~:-]{1,200}")


class BudgetBody(Struct, frozen=True, forbid_unknown_fields=True):
    """The request body of `PUT /v1/cost/budgets/{id}`. Omitted fields are unchanged, and null clears a field.

    `amount` is a decimal string in the currency of the price list, and is required for a new budget. `then` sets what
    happens to new executions when the budget is used up, and defaults to `hold`. `warn` is the warning threshold as a
    fraction of the amount, such as 0.8. `notify` names a workflow of the tenant that is started once at each of the two
    thresholds, optionally with a version or label, such as `alert@3`. Executions with a priority of `except_priority`
    or higher are exempt.
    """

    amount: Annotated[str, Meta(max_length=100)] | UnsetType = UNSET
    then: BudgetAction | UnsetType = UNSET
    warn: Annotated[float, Meta(ge=0.01, lt=1)] | UnsetType | None = UNSET
    notify: Annotated[str, Meta(min_length=1, max_length=250)] | UnsetType | None = UNSET
    except_priority: Annotated[int, Meta(ge=1, le=9)] | UnsetType | None = UNSET


@schema_name("Budget")
class BudgetResponse(Struct, frozen=True, kw_only=True):
    """A budget, with its spending in the current period."""

    id: str
    tenant: str
    workflow: Annotated[
        NullIfEmpty[str],
        Doc("The workflow that the budget applies to. Null means all workflows of the tenant."),
    ]
    period: Period
    terms: Flattened[BudgetTerms]
    currency: Annotated[
        NullIfEmpty[str], Doc("The currency of the price list. Null if there is no price list.")
    ]
    revision: Count
    changed_at: Timestamp
    changed_by: str
    since: Annotated[
        Timestamp, Doc("The start of the current period, which ends at `until`. Periods are in UTC.")
    ]
    until: Timestamp
    spent: Annotated[
        str | None, Doc("The amount spent, as a decimal string. Null if there is no price list.")
    ]
    state: Annotated[
        Literal[Status, "unpriced"],
        Doc(
            "The state at the leader's last evaluation, at most 10 seconds ago. `unpriced` means that there "
            "is no price list, so nothing is spent or blocked."
        ),
    ]
    held: Annotated[Count, Doc("The number of executions that the budget blocks from starting.")]
    forecast: Annotated[
        BudgetForecast | None,
        Doc(
            "The spending forecast. Null until there is spending on two of the last seven days. For a daily "
            "budget, also null before 03:00 UTC."
        ),
    ]
    under_way: Annotated[
        BudgetRunningExecutions | None,
        Doc(
            "The running executions. Null unless the budget is `warned` or `used_up` and executions are running."
        ),
    ]
    notices: Annotated[list[BudgetNotice], Doc("The notifications of the current period.")]


def _tenant_of(parameters: Mapping[str, str]) -> str:
    return budget_key(parameters["id"])[0]


@Route("GET /v1/cost/budgets", "listBudgets", Permission.READ, problems=(400, 409, 503), resource="Some")
async def list_budgets(
    call: Call,
    *,
    all_tenants: Annotated[
        BooleanFlag, Doc("List the budgets of all tenants. Requires a role for all tenants.")
    ] = False,
    tenant: Annotated[
        str,
        Doc(
            "List the budgets of this tenant. A tenant other than the caller's requires a role for all tenants."
        ),
    ] = "",
    limit: Limit = 100,
    cursor: Cursor = None,
) -> Annotated[Page[BudgetResponse], Envelope("BudgetPage", "items")]:
    """List budgets, with their spending and a forecast of when they will be used up."""
    caller = call.caller
    selected = tenant[:100] or (None if all_tenants else caller.tenant)
    if selected != caller.tenant and not caller.everywhere:
        text = f"{caller.subject} has a role only in tenant {caller.tenant}"
        raise Forbidden(f"{text}; reading the budgets of other tenants requires a role for all tenants")
    query = ListBudgets(selected, budget_key((cursor or "")[:500]), limit + 1)
    placement_of = call.node.partitions.directory.placement_of
    found = [
        (each, snapshot)
        for name, snapshot in (await query_partitions(call, query, tenant=selected)).complete().items()
        for each in snapshot.standings
        if selected or placement_of(each.key[0]).partition == name  # Both partitions have it during a move.
    ]
    found.sort(key=lambda pair: pair[0].key)
    items = [_response(snapshot, each) for each, snapshot in found[:limit]]
    return Page(items, items[-1].id if len(found) > limit else None)


@Route(
    "GET /v1/cost/budgets/{id}",
    "getBudget",
    Permission.READ,
    tenant_in_path=_tenant_of,
    problems=(400, 404, 409, 503),
    resource="Some",
)
async def get_budget(call: Call) -> BudgetResponse:
    """Get a budget by ID, such as `shop:month`, `shop:day`, or `shop:month:order` for one workflow."""
    return _single_response(call, await call.call_leader(GetBudget(_key(call))))


async def _previous_terms(call: Call) -> dict[str, Any]:
    found = await call.call_leader(GetBudget(_key(call)))
    terms = [asdict(each.budget.terms) for each in found.standings]
    return {name: value for each in terms for name, value in each.items() if value is not None}


async def _previous_values_of_changed_fields(call: Call) -> object:
    """Return the current values of only the fields in the request, so that approvers do not read others as removed."""
    body = await call.read(BudgetBody)
    return {
        name: was for name, was in (await _previous_terms(call)).items() if getattr(body, name) is not UNSET
    }


@Route(
    "PUT /v1/cost/budgets/{id}",
    "putBudget",
    Permission.CLUSTER_ADMIN,
    problems=tuple(sorted({*UPDATE_PROBLEMS, 404, 409})),
    row="budgets id",
    tenant_in_path=_tenant_of,
    before=_previous_values_of_changed_fields,
)
async def put_budget(call: Call, body: BudgetBody) -> BudgetResponse:
    """Create a budget, or update the given fields.

    The budget is evaluated before the response is sent. Executions that it no longer blocks then continue.
    """
    key = _key(call)
    named = {name: value for name, value in asdict(body).items() if value is not UNSET}
    if body.amount is not UNSET and not (_AMOUNT.fullmatch(body.amount) and billionths_of(body.amount)):
        raise invalid_value(
            "amount", 'must be a decimal string above 0 and below one billion, such as "1000" or "12.50"'
        )
    if named.get("notify"):
        try:
            named["notify"] = format_pinned_name(*split_name(named["notify"]))
        except ValueError as error:
            raise invalid_value("notify", str(error)) from None
    return _single_response(
        call,
        await call.call_leader(PutBudgetMutation(key, BudgetTerms(**{"amount": "", **named}), list(named))),
    )


@Route(
    "DELETE /v1/cost/budgets/{id}",
    "deleteBudget",
    Permission.CLUSTER_ADMIN,
    problems=(400, 404, 409, 429, 503, 507),
    row="budgets id",
    tenant_in_path=_tenant_of,
    before=_previous_terms,
)
async def delete_budget(call: Call) -> None:
    """Delete a budget. The executions that it blocks continue."""
    await call.call_leader(DeleteBudgetMutation(_key(call)))


def _key(call: Call) -> BudgetKey:
    call.query()
    id = call.parameters["id"]
    tenant, workflow, period = key = budget_key(id)
    is_named = TENANT_NAME.fullmatch(tenant) and (not workflow or _WORKFLOW.fullmatch(workflow))
    if not is_named or period not in PERIODS or budget_id(key) != id:
        text = "must be a tenant, `day` or `month`, and an optional workflow, such as shop:month or shop:day:order"
        raise invalid_value("id", f"{text}; names may contain letters, digits and `._-`")
    return key


def _single_response(call: Call, found: BudgetSnapshot) -> BudgetResponse:
    if not found.standings:  # The budget was deleted while its spending was computed.
        raise NotFound(budget_not_found_message(_key(call)))
    return _response(found, found.standings[0])


def _response(found: BudgetSnapshot, summary: BudgetSummary) -> BudgetResponse:
    (tenant, workflow, period), budget = summary.key, summary.budget
    days = period_days(period, found.now)
    return from_fields(
        BudgetResponse,
        found,
        summary,
        budget,
        id=budget_id(summary.key),
        tenant=tenant,
        workflow=workflow,
        period=period,
        since=days.start * DAY_S,
        until=days.stop * DAY_S,
        spent=summary.spent if found.currency else None,
        state=budget.status_at(found.now) if found.currency else "unpriced",
        under_way=summary.running,
        notices=list(budget.notices) if found.now < budget.until else [],
    )
