"""Routes for /v1/cost/budgets. Each budget's spending is computed on request."""

from __future__ import annotations

import re
from typing import Annotated, Any, Final, get_args

from msgspec import UNSET, Meta, Struct, UnsetType
from msgspec.structs import asdict

from node.api.auth.authentication import TENANT_NAME
from node.api.openapi.schema import (
    COUNT,
    COUNT_OR_NULL,
    CURSOR_QUERY,
    LIMIT_QUERY,
    TEXT,
    TEXT_OR_NULL,
    TIME,
    TIME_OR_NULL,
    UPDATE_PROBLEMS,
    Json,
    object_of,
    query,
    ref,
)
from node.api.responses.problems import invalid_value
from node.api.responses.render import range_object, time_text
from node.api.responses.replies import AnyReply, Reply, as_json
from node.api.router import Route
from node.api.server import Call
from node.authorization.permissions import Permission
from node.coordinator.state.cost.usage import DAY_S
from node.errors import Forbidden, NotFound
from node.feature_levels import COST_LEVEL
from node.features.cost.budgets.queries import (
    BudgetSnapshot,
    BudgetSummary,
    DeleteBudgetMutation,
    GetBudget,
    ListBudgets,
    PutBudgetMutation,
)
from node.features.cost.budgets.spending import BudgetForecast, billionths_of, period_days
from node.features.cost.budgets.state import budget_not_found_message
from node.features.cost.budgets.table import (
    PERIODS,
    BudgetAction,
    BudgetKey,
    BudgetNotice,
    BudgetTerms,
    Status,
    budget_id,
    budget_key,
)
from node.features.cost.money import format_fixed_point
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


@Route(
    "GET /v1/cost/budgets",
    "listBudgets",
    Permission.READ,
    {200: "BudgetPage"},
    parameters=(
        query(
            "all_tenants", {"type": "boolean"}, "Those of all tenants; it needs a role that holds for all."
        ),
        query("tenant", TEXT, "Those of this one; another than the caller's needs the same."),
        LIMIT_QUERY,
        CURSOR_QUERY,
    ),
    problems=(400, 409, 503),
    resource="Some",
)
async def list_budgets(call: Call) -> AnyReply:
    """List budgets, with their spending and a forecast of when they will be used up."""
    values, caller = call.query(), call.caller
    limit, after = values.integer("limit", 100), budget_key(values.get("cursor", "")[:500])
    all_tenants = values.flag("all_tenants")
    tenant = values.get("tenant", "")[:100] or (None if all_tenants else caller.tenant)
    if tenant != caller.tenant and not caller.everywhere:
        text = f"{caller.subject} has a role in tenant {caller.tenant} alone"
        raise Forbidden(f"{text}; the budgets of other tenants need one that holds for all")
    call.check_level(COST_LEVEL, "budgets")
    found = await call.call_leader(ListBudgets(tenant, after, limit + 1))
    items = [_budget_object(found, each) for each in found.standings[:limit]]
    cursor = items[-1]["id"] if len(found.standings) > limit else None
    return Reply(as_json({"items": items, "cursor": cursor}))


@Route(
    "GET /v1/cost/budgets/{id}",
    "getBudget",
    Permission.READ,
    {200: "Budget"},
    problems=(400, 404, 409, 503),
    resource="Some",
)
async def get_budget(call: Call) -> AnyReply:
    """Get a budget by ID, such as `shop:month`, `shop:day`, or `shop:month:order` for one workflow."""
    return _reply(call, await call.call_leader(GetBudget(_key(call))))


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
    {200: "Budget"},
    body=BudgetBody,
    problems=tuple(sorted({*UPDATE_PROBLEMS, 404, 409})),
    row="budgets id",
    before=_previous_values_of_changed_fields,
)
async def put_budget(call: Call) -> AnyReply:
    """Create a budget, or update the given fields.

    The budget is evaluated before the response is sent. Executions that it no longer blocks then continue.
    """
    body, key = await call.read(BudgetBody), _key(call)
    named = {name: value for name, value in asdict(body).items() if value is not UNSET}
    if body.amount is not UNSET and not (_AMOUNT.fullmatch(body.amount) and billionths_of(body.amount)):
        raise invalid_value("amount", 'is a decimal text above 0 and below a billion, as "1000" or "12.50"')
    if named.get("notify"):
        try:
            named["notify"] = format_pinned_name(*split_name(named["notify"]))
        except ValueError as error:
            raise invalid_value("notify", str(error)) from None
    return _reply(
        call,
        await call.call_leader(PutBudgetMutation(key, BudgetTerms(**{"amount": "", **named}), list(named))),
    )


@Route(
    "DELETE /v1/cost/budgets/{id}",
    "deleteBudget",
    Permission.CLUSTER_ADMIN,
    {204: None},
    problems=(400, 404, 409, 429, 503, 507),
    row="budgets id",
    before=_previous_terms,
)
async def delete_budget(call: Call) -> AnyReply:
    """Delete a budget. The executions that it blocks continue."""
    await call.call_leader(DeleteBudgetMutation(_key(call)))
    return Reply(b"", status=204, content_type="")


def _key(call: Call) -> BudgetKey:
    call.query()
    id = call.parameters["id"]
    tenant, workflow, period = key = budget_key(id)
    is_named = TENANT_NAME.fullmatch(tenant) and (not workflow or _WORKFLOW.fullmatch(workflow))
    if not is_named or period not in PERIODS or budget_id(key) != id:
        text = "is a tenant, `day` or `month`, and perhaps a workflow, as shop:month or shop:day:order"
        raise invalid_value("id", f"{text}; names have letters, digits and `._-`")
    call.check_level(COST_LEVEL, "budgets")
    return key


def _reply(call: Call, found: BudgetSnapshot) -> Reply:
    if not found.standings:  # The budget was deleted while its spending was computed.
        raise NotFound(budget_not_found_message(_key(call)))
    return Reply(as_json(_budget_object(found, found.standings[0])))


def _budget_object(found: BudgetSnapshot, summary: BudgetSummary) -> dict[str, Any]:
    (tenant, workflow, period), budget = summary.key, summary.budget
    days, running = period_days(period, found.now), summary.running
    return {
        "id": budget_id(summary.key),
        "tenant": tenant,
        "workflow": workflow or None,
        "period": period,
        **asdict(budget.terms),
        "currency": found.currency or None,
        "revision": budget.revision,
        "changed_at": time_text(budget.changed_at),
        "changed_by": budget.changed_by,
        "since": time_text(days.start * DAY_S),
        "until": time_text(days.stop * DAY_S),
        "spent": summary.spent if found.currency else None,
        "state": budget.status_at(found.now) if found.currency else "unpriced",
        "held": summary.held,
        "forecast": summary.forecast and _forecast_object(summary.forecast),
        "under_way": running
        and {"executions": running.executions, "expected_end": range_object(running.expected_end)},
        "notices": [_notice_object(each) for each in budget.notices if found.now < budget.until],
    }


def _forecast_object(forecast: BudgetForecast) -> dict[str, Any]:
    return {
        "since": time_text(forecast.since),
        "per_day": format_fixed_point(int(forecast.per_day)),
        "at_end": format_fixed_point(int(forecast.at_end)),
        "used_up_at": time_text(forecast.used_up_at) if forecast.used_up_at else None,
    }


def _notice_object(notice: BudgetNotice) -> dict[str, Any]:
    return {
        "what": notice.what,
        "at": time_text(notice.at),
        "execution_id": notice.execution_id or None,
        "problem": notice.problem or None,
    }


def _with_description(schema: Json, description: str) -> Json:
    return {**schema, "description": description}


SCHEMAS: Final[dict[str, Json]] = {
    "BudgetForecast": object_of(
        {
            "since": _with_description(
                TIME, "It is taken to go on as it has from then on: at most seven days and today."
            ),
            "per_day": _with_description(TEXT, "Decimal text, as the next."),
            "at_end": _with_description(
                TEXT, "What will be spent when the period ends, if nothing stops it."
            ),
            "used_up_at": _with_description(TIME_OR_NULL, "Null: not within the period, or it is already."),
        }
    ),
    "BudgetUnderWay": object_of(
        {
            "executions": _with_description(COUNT, "That no budget holds: they go on, and are charged."),
            "expected_end": _with_description(
                {"anyOf": [ref("ExpectedTime"), {"type": "null"}]},
                "Of the one that is expected to end last. Null: not all of them have an expected end.",
            ),
        }
    ),
    "BudgetNotice": object_of(
        {
            "what": {"enum": ["warned", "used_up"]},
            "at": TIME,
            "execution_id": _with_description(TEXT_OR_NULL, "Of `notify`, once it is started."),
            "problem": _with_description(
                TEXT_OR_NULL, "Why that cannot be started; it is tried every 10 seconds."
            ),
        }
    ),
    "Budget": object_of(
        {
            "id": TEXT,
            "tenant": TEXT,
            "workflow": _with_description(TEXT_OR_NULL, "Null: all of the tenant."),
            "period": {"enum": list(PERIODS)},
            "amount": _with_description(TEXT, "Decimal text."),
            "then": {"enum": list(get_args(BudgetAction))},
            "warn": {"type": ["number", "null"]},
            "notify": TEXT_OR_NULL,
            "except_priority": COUNT_OR_NULL,
            "currency": _with_description(TEXT_OR_NULL, "Of the price list; null without one."),
            "revision": COUNT,
            "changed_at": TIME,
            "changed_by": TEXT,
            "since": _with_description(TIME, "Of the period under way, in UTC, as the next."),
            "until": TIME,
            "spent": _with_description(TEXT_OR_NULL, "Decimal text; null without a price list."),
            "state": _with_description(
                {"enum": [*get_args(Status), "unpriced"]},
                "As the leader has found it, at most 10 seconds ago. `unpriced`: there is no price list, so nothing "
                "is spent and nothing is stopped.",
            ),
            "held": _with_description(COUNT, "Executions that it holds."),
            "forecast": _with_description(
                {"anyOf": [ref("BudgetForecast"), {"type": "null"}]},
                "Null until something was spent on two of the last seven days; of a day, before 03:00 UTC.",
            ),
            "under_way": _with_description(
                {"anyOf": [ref("BudgetUnderWay"), {"type": "null"}]},
                "Null unless it is warned or used up, and something is under way.",
            ),
            "notices": _with_description({"type": "array", "items": ref("BudgetNotice")}, "Of this period."),
        }
    ),
    "BudgetPage": object_of({"items": {"type": "array", "items": ref("Budget")}, "cursor": TEXT_OR_NULL}),
}
