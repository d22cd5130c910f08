"""Routes for SLOs under /v1/analytics/goals. Each SLO's status is computed on request."""

from __future__ import annotations

import re
from typing import Annotated, Any, Final

from msgspec import Meta, Struct
from msgspec.structs import replace

from node.analytics_query import Freshness, TenantScope
from node.api.openapi.schema import (
    COUNT,
    CURSOR_QUERY,
    LIMIT_QUERY,
    SECONDS,
    TEXT,
    TEXT_OR_NULL,
    TIME,
    TIME_OR_NULL,
    VALIDATED_UPDATE_PROBLEMS,
    Json,
    object_of,
    query,
    ref,
)
from node.api.requests.bodies import WorkflowId
from node.api.responses.problems import invalid_value
from node.api.responses.render import time_text
from node.api.responses.replies import AnyReply, Reply, as_json
from node.api.route_spec import CHECKED_ON_LOOKUP
from node.api.router import Route
from node.api.server import Call
from node.api.shared.analytics import (
    ANALYTICS_PROBLEMS,
    FRESHNESS_PROPERTIES,
    freshness_object,
    tenant_scope_of,
)
from node.authorization.permissions import Permission
from node.caller import acting_as
from node.errors import ThaiyyalError
from node.feature_levels import ANALYTICS_LEVEL
from node.features.analytics.api_helpers import tables_of
from node.features.analytics.saved_queries.named_rows import TenantNameKey
from node.features.analytics.schema import DAY_S
from node.features.analytics.slos.analytics_queries import CountSloOutcomes
from node.features.analytics.slos.burn_rate import WINDOW_PAIRS, SloStatus, SloTerms
from node.features.analytics.slos.queries import (
    CountOverdue,
    DeleteSloMutation,
    GetSlo,
    ListSlos,
    PutSloMutation,
    SloSnapshot,
)
from node.features.analytics.slos.state import Slo, SloBreach
from node.features.analytics.slos.status import build_count_request, build_slo_status
from thaiyyal.api.workflows.names import format_pinned_name, split_name

__all__ = ["delete_slo", "get_slo", "list_slos", "put_slo"]

over_s_min: Final = 3600
over_s_max: Final = 366 * DAY_S
share_max: Final = 0.999999
_NAME: Final = r"[A-Za-z0-9._~:-]{1,200}"  # The same format as a workflow ID.
_REPLICA_LAG_S_MAX: Final = 1.0
"""The most that a replica may lag. Beyond that, it would count ended executions as overdue."""


class GoalBody(Struct, frozen=True, forbid_unknown_fields=True):
    """The request body of `PUT /v1/analytics/goals/{name}`.

    Over the last `over_s` seconds, `share` (such as 0.99) of the executions of `workflow` must complete within
    `within_s` seconds. Without `within_s`, they only have to complete. `workflow` defaults to the SLO's name. `notify`
    names a workflow that is started once for each breach, optionally with a version or label, such as `alert@3`.
    """

    share: float
    workflow: WorkflowId | None = None
    within_s: Annotated[float, Meta(ge=0.001, le=over_s_max)] | None = None
    over_s: Annotated[float, Meta(ge=over_s_min, le=over_s_max)] = 28.0 * DAY_S
    notify: Annotated[str, Meta(min_length=1, max_length=250)] | None = None


@Route(
    "GET /v1/analytics/goals",
    "listGoals",
    Permission.READ,
    {200: "GoalPage"},
    parameters=(
        query(
            "all_tenants", {"type": "boolean"}, "Those of all tenants; it needs a role that holds for all."
        ),
        LIMIT_QUERY,
        CURSOR_QUERY,
    ),
    problems=(*ANALYTICS_PROBLEMS, 409),
    resource="Some",
)
async def list_slos(call: Call) -> AnyReply:
    """List SLOs by name, with their error budgets and burn rates."""
    values = call.query()
    limit, owner = values.integer("limit", 100), tenant_scope_of(call, all_tenants=values.flag("all_tenants"))
    tenant, _, name = values.get("cursor", "")[:500].rpartition("/")
    call.check_level(ANALYTICS_LEVEL, "goals")
    found = await call.call_leader(ListSlos(owner.tenant, (tenant, name), limit + 1))
    page = replace(found, slos=found.slos[:limit])
    statuses, freshness = await _compute_statuses(call, page, owner)
    items = [_slo_object(*each, status) for each, status in zip(page.slos, statuses, strict=True)]
    cursor = "/".join(page.slos[-1][0]) if len(found.slos) > limit else None
    return Reply(as_json({"items": items, "cursor": cursor, **freshness_object(freshness)}))


@Route(
    "GET /v1/analytics/goals/{name}",
    "getGoal",
    Permission.READ,
    {200: "Goal"},
    problems=(*ANALYTICS_PROBLEMS, 404, 409),
    resource=CHECKED_ON_LOOKUP,
)
async def get_slo(call: Call) -> AnyReply:
    """Get an SLO with its error budget, burn rates and most recent breach."""
    return await _reply(call, await call.call_leader(GetSlo(*_key(call))))


async def _previous_slo(call: Call) -> object:
    [(_, slo)] = (await call.call_leader(GetSlo(*_key(call)))).slos
    return {field: value for field, value in _terms_object(slo).items() if value is not None}


@Route(
    "PUT /v1/analytics/goals/{name}",
    "putGoal",
    Permission.WRITE,
    {200: "Goal"},
    body=GoalBody,
    problems=VALIDATED_UPDATE_PROBLEMS,
    resource=CHECKED_ON_LOOKUP,
    row="analytics_goals name",
    before=_previous_slo,
)
async def put_slo(call: Call) -> AnyReply:
    """Create or update an SLO for a registered workflow."""
    body = await call.read(GoalBody)
    tenant, name = _key(call)
    if not 0.01 <= body.share <= share_max:
        text = f"is from 0.01 to {share_max}, as 0.99 for 99 %; a goal of all executions would have no budget"
        raise invalid_value("share", text)
    try:
        notify = format_pinned_name(*split_name(body.notify or ""))
    except ValueError as error:
        raise invalid_value("notify", str(error)) from None
    terms = SloTerms(body.workflow or name, body.within_s or 0.0, body.share, body.over_s)
    found = await call.call_leader(PutSloMutation(tenant, name, terms, notify))
    try:
        with acting_as(replace(call.caller, asks=call.caller.asks and str(Permission.READ))):
            return await _reply(call, found)
    except ThaiyyalError:  # The SLO is already saved. A GET reports the problem with the tables.
        return Reply(as_json(_slo_object(*found.slos[0], None)))


@Route(
    "DELETE /v1/analytics/goals/{name}",
    "deleteGoal",
    Permission.WRITE,
    {204: None},
    problems=(400, 404, 409, 429, 503, 507),
    resource=CHECKED_ON_LOOKUP,
    row="analytics_goals name",
    before=_previous_slo,
)
async def delete_slo(call: Call) -> AnyReply:
    """Delete an SLO."""
    await call.call_leader(DeleteSloMutation(*_key(call)))
    return Reply(b"", status=204, content_type="")


def _key(call: Call) -> TenantNameKey:
    call.query()
    if not re.fullmatch(_NAME, call.parameters["name"]):
        raise invalid_value("name", "has 1 to 200 letters, digits and `._~:-`, as the id of a workflow")
    call.check_level(ANALYTICS_LEVEL, "goals")
    return call.caller.tenant, call.parameters["name"]


async def _reply(call: Call, found: SloSnapshot) -> Reply:
    [status], freshness = await _compute_statuses(call, found, tenant_scope_of(call))
    return Reply(as_json(_slo_object(*found.slos[0], status) | freshness_object(freshness)))


async def _compute_statuses(
    call: Call, found: SloSnapshot, owner: TenantScope
) -> tuple[list[SloStatus], Freshness]:
    tables = tables_of(call)
    if not found.slos:
        return [], Freshness(tables.node.node_id, found.now)
    requests = [build_count_request(key[0], slo.terms, found.now) for key, slo in found.slos]
    late = await call.call_leader(CountOverdue(requests, found.now), stale=True)
    if late.applied < found.applied - _REPLICA_LAG_S_MAX:
        late = await call.call_leader(CountOverdue(requests, found.now))
    response = await tables.run_query(CountSloOutcomes(requests, late.applied, found.now), owner)
    counted = zip(found.slos, response.value, late.counted, strict=True)
    return [build_slo_status(slo.terms, ended, live) for (_, slo), ended, live in counted], response.freshness


def _terms_object(slo: Slo) -> dict[str, Any]:
    terms = slo.terms
    return {
        "workflow": terms.workflow,
        "within_s": terms.within_s or None,
        "share": terms.share,
        "over_s": terms.over_s,
        "notify": slo.notify or None,
    }


def _slo_object(key: TenantNameKey, slo: Slo, status: SloStatus | None) -> dict[str, Any]:
    return {
        "name": key[1],
        "tenant": key[0],
        **_terms_object(slo),
        "revision": slo.revision,
        "changed_at": time_text(slo.changed_at),
        "changed_by": slo.changed_by,
        "burning": slo.open_breach is not None or bool(status and status.burning),
        "standing": status and _status_object(status),
        "breach": slo.breach and _breach_object(slo.breach),
    }


def _status_object(status: SloStatus) -> dict[str, Any]:
    def window(name: str) -> dict[str, Any]:
        count = status.windows[name]
        return {
            "window": name,
            "executions": count.executions,
            "missed": count.missed,
            "rate": status.rate(name),
        }

    whole = status.whole
    return {
        "executions": whole.executions,
        "met": whole.met,
        "missed": whole.missed,
        "failed": whole.failed,
        "slow": whole.slow,
        "late": whole.late,
        "share": whole.met / whole.executions if whole.executions else None,
        "budget_left": status.budget_left,
        "burns": [
            {
                "short": window(pair.short),
                "long": window(pair.long),
                "threshold": status.threshold(pair),
                "burning": status.burns(pair),
            }
            for pair in WINDOW_PAIRS
        ],
    }


def _breach_object(breach: SloBreach) -> dict[str, Any]:
    return {
        "since": time_text(breach.since),
        "until": time_text(breach.until) if breach.until else None,
        "execution_id": breach.execution_id or None,
        "problem": breach.problem or None,
    }


def _with_description(schema: Json, description: str) -> Json:
    return {**schema, "description": description}


_NUMBER: Final[Json] = {"type": "number"}
_NUMBER_OR_NULL: Final[Json] = {"type": ["number", "null"]}
_BOOLEAN: Final[Json] = {"type": "boolean"}
SCHEMAS: Final[dict[str, Json]] = {
    "GoalWindow": object_of(
        {
            "window": _with_description(TEXT, "`5m`, `30m`, `1h` or `6h`."),
            "executions": COUNT,
            "missed": COUNT,
            "rate": _with_description(_NUMBER, "Misses, as a multiple of those that are allowed."),
        }
    ),
    "GoalBurn": object_of(
        {
            "short": ref("GoalWindow"),
            "long": ref("GoalWindow"),
            "threshold": _with_description(_NUMBER, "The rate that both windows have to reach."),
            "burning": _BOOLEAN,
        }
    ),
    "GoalStanding": object_of(
        {
            "executions": _with_description(COUNT, "Those that have met or missed it, within `over_s`."),
            "met": COUNT,
            "missed": _with_description(COUNT, "The sum of the next three."),
            "failed": _with_description(COUNT, "Failed, in time."),
            "slow": _with_description(COUNT, "Ended too late, in whichever way."),
            "late": _with_description(COUNT, "Under way, and too late already."),
            "share": _with_description(
                _NUMBER_OR_NULL, "Of those that have met it; null without executions."
            ),
            "budget_left": _with_description(_NUMBER, "1: nothing is used; below 0 the goal is not met."),
            "burns": {"type": "array", "items": ref("GoalBurn")},
        }
    ),
    "GoalBreach": object_of(
        {
            "since": TIME,
            "until": _with_description(TIME_OR_NULL, "Null while it goes on."),
            "execution_id": _with_description(TEXT_OR_NULL, "Of `notify`, once it is started."),
            "problem": _with_description(
                TEXT_OR_NULL, "Why that cannot be started; it is tried while the breach goes on."
            ),
        }
    ),
    "Goal": object_of(
        {
            "name": TEXT,
            "tenant": TEXT,
            "workflow": TEXT,
            "within_s": _NUMBER_OR_NULL,
            "share": _NUMBER,
            "over_s": SECONDS,
            "notify": TEXT_OR_NULL,
            "revision": COUNT,
            "changed_at": TIME,
            "changed_by": TEXT,
            "burning": _with_description(_BOOLEAN, "A pair of windows burns, or a breach has not ended yet."),
            "standing": _with_description(
                {"anyOf": [ref("GoalStanding"), {"type": "null"}]},
                "Null only in the answer to `PUT`, when the tables cannot be asked.",
            ),
            "breach": _with_description({"anyOf": [ref("GoalBreach"), {"type": "null"}]}, "The last one."),
            **FRESHNESS_PROPERTIES,
        },
        optional=tuple(FRESHNESS_PROPERTIES),
    ),
    "GoalPage": object_of(
        {"items": {"type": "array", "items": ref("Goal")}, "cursor": TEXT_OR_NULL, **FRESHNESS_PROPERTIES}
    ),
}
