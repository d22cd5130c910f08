"""Routes for SLOs under /v1/analytics/goals. Each SLO's status is computed on request."""

from __future__ import annotations

import re
from typing import Annotated, Final

from msgspec import Meta, Struct
from msgspec.structs import replace

from node.api.call import Call
from node.api.openapi.schema import (
    VALIDATED_UPDATE_PROBLEMS,
)
from node.api.requests.bodies import WorkflowId
from node.api.requests.query_parameters import BooleanFlag, Cursor, Limit
from node.api.responses.json_types import render
from node.api.responses.problems import invalid_value
from node.api.route_spec import CHECKED_ON_LOOKUP
from node.api.router import Route
from node.api.shared.analytics import (
    ANALYTICS_PROBLEMS,
    merge_freshness,
    query_partition_analytics,
    tenant_scope_of,
)
from node.api.shared.analytics_query import Freshness, TenantScope
from node.api.shared.partitions import gather_partitions, query_partition, query_partitions
from node.authorization.caller import acting_as
from node.authorization.permissions import Permission
from node.errors import ThaiyyalError
from node.features.analytics.api_helpers import tables_of
from node.features.analytics.saved_queries.named_rows import TenantNameKey
from node.features.analytics.schema import DAY_S
from node.features.analytics.slos.analytics_queries import CountSloOutcomes
from node.features.analytics.slos.burn_rate import SloStatus, SloTerms
from node.features.analytics.slos.queries import (
    CountOverdue,
    DeleteSloMutation,
    GetSlo,
    ListSlos,
    PutSloMutation,
    SloSnapshot,
)
from node.features.analytics.slos.responses import SloPage, SloView
from node.features.analytics.slos.status import build_count_request, build_slo_status
from node.schema.json_fields import Doc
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
    problems=(*ANALYTICS_PROBLEMS, 409),
    resource="Some",
)
async def list_slos(
    call: Call,
    *,
    all_tenants: Annotated[
        BooleanFlag, Doc("Include the SLOs of all tenants. Requires a role for all tenants.")
    ] = False,
    limit: Limit = 100,
    cursor: Cursor = None,
) -> SloPage:
    """List SLOs by name, with their error budgets and burn rates."""
    owner = tenant_scope_of(call, all_tenants=all_tenants)
    tenant, _, name = (cursor or "")[:500].rpartition("/")
    query = ListSlos(owner.tenant, (tenant, name), limit + 1)
    if all_tenants and call.node.partitions.directory.partitions:
        return await _list_in_all_partitions(call, query, limit)
    found = await call.call_leader(query)
    page = replace(found, slos=found.slos[:limit])
    statuses, freshness = await _compute_statuses(call, page, owner)
    items = [SloView.of(*each, status) for each, status in zip(page.slos, statuses, strict=True)]
    cursor = "/".join(page.slos[-1][0]) if len(found.slos) > limit else None
    return SloPage(items, cursor, freshness)


async def _list_in_all_partitions(call: Call, query: ListSlos, limit: int) -> SloPage:
    snapshots, problems = await query_partitions(call, query)
    homes: dict[TenantNameKey, str] = {}
    for name, snapshot in snapshots.items():
        for key, _ in snapshot.slos:  # Two partitions have it during a move.
            if key not in homes or call.node.partitions.directory.placement_of(key[0]).partition == name:
                homes[key] = name
    page = dict(sorted(homes.items())[:limit])

    async def evaluate(name: str) -> tuple[list[SloView], Freshness]:
        slos, now = [each for each in snapshots[name].slos if page.get(each[0]) == name], snapshots[name].now
        if not slos:
            return [], Freshness(tables_of(call).node.node_id, now)
        requests = [build_count_request(key[0], slo.terms, now) for key, slo in slos]
        late = await query_partition(call, name, CountOverdue(requests, now))
        ended = await query_partition_analytics(call, name, CountSloOutcomes(requests, late.applied, now))
        counted = zip(slos, ended.value, late.counted, strict=True)
        views = [
            SloView.of(key, slo, build_slo_status(slo.terms, done, live))
            for (key, slo), done, live in counted
        ]
        return views, ended.freshness

    results = await gather_partitions(call, snapshots, evaluate)
    found = (results.found or results.complete()).values()
    return SloPage(
        sorted((view for views, _ in found for view in views), key=lambda view: (view.tenant, view.name)),
        "/".join(max(page)) if len(homes) > limit else None,
        merge_freshness((freshness for _, freshness in found), problems | results.problems),
    )


@Route(
    "GET /v1/analytics/goals/{name}",
    "getGoal",
    Permission.READ,
    problems=(*ANALYTICS_PROBLEMS, 404, 409),
    resource=CHECKED_ON_LOOKUP,
)
async def get_slo(call: Call) -> SloView:
    """Get an SLO with its error budget, burn rates and most recent breach."""
    return await _with_status(call, await call.call_leader(GetSlo(*_key(call))))


async def _previous_slo(call: Call) -> object:
    [(_, slo)] = (await call.call_leader(GetSlo(*_key(call)))).slos
    fields = render(slo.terms) | {"notify": slo.notify or None}
    return {field: value for field, value in fields.items() if value is not None}


@Route(
    "PUT /v1/analytics/goals/{name}",
    "putGoal",
    Permission.WRITE,
    problems=VALIDATED_UPDATE_PROBLEMS,
    resource=CHECKED_ON_LOOKUP,
    row="analytics_goals name",
    before=_previous_slo,
)
async def put_slo(call: Call, body: GoalBody) -> SloView:
    """Create or update an SLO for a registered workflow."""
    tenant, name = _key(call)
    if not 0.01 <= body.share <= share_max:
        text = f"must be from 0.01 to {share_max}, such as 0.99 for 99%; a target of 100% would leave no error budget"
        raise invalid_value("share", text)
    try:
        notify = format_pinned_name(*split_name(body.notify or ""))
    except ValueError as error:
        raise invalid_value("notify", str(error)) from None
    terms = SloTerms(body.workflow or name, body.within_s or 0.0, body.share, body.over_s)
    found = await call.call_leader(PutSloMutation(tenant, name, terms, notify))
    try:
        with acting_as(replace(call.caller, permission=call.caller.permission and str(Permission.READ))):
            return await _with_status(call, found)
    except ThaiyyalError:  # The SLO is already saved. A GET reports the problem with the tables.
        return SloView.of(*found.slos[0], None)


@Route(
    "DELETE /v1/analytics/goals/{name}",
    "deleteGoal",
    Permission.WRITE,
    problems=(400, 404, 409, 429, 503, 507),
    resource=CHECKED_ON_LOOKUP,
    row="analytics_goals name",
    before=_previous_slo,
)
async def delete_slo(call: Call) -> None:
    """Delete an SLO."""
    await call.call_leader(DeleteSloMutation(*_key(call)))


def _key(call: Call) -> TenantNameKey:
    call.query()
    if not re.fullmatch(_NAME, call.parameters["name"]):
        raise invalid_value("name", "must have 1 to 200 letters, digits or `._~:-`, like a workflow id")
    return call.caller.tenant, call.parameters["name"]


async def _with_status(call: Call, found: SloSnapshot) -> SloView:
    [status], freshness = await _compute_statuses(call, found, tenant_scope_of(call))
    return SloView.of(*found.slos[0], status, freshness)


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
