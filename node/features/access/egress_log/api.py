"""The /v1/access/reach routes: the egress log, and previews of what new policies would block."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from typing import Annotated, Any, Final, Literal, Self

from msgspec import Meta, Struct

from node.api.call import Call
from node.api.responses.json_types import render
from node.api.responses.replies import AnyReply, Reply, as_json
from node.api.router import Route
from node.authorization.evaluator import AuthorizationDecision
from node.authorization.permissions import Permission
from node.authorization.policies import PoliciesInvalid, parse_policies, rules_bytes_max
from node.authorization.step_evaluator import StepAction, StepPolicyEvaluator
from node.errors import Problem, RequestInvalid, Unavailable
from node.features.access.egress_log.background import EgressLogRecorder
from node.features.access.egress_log.queries import EgressLogEntry, EgressLogView, GetEgressLog
from node.features.access.egress_log.report import (
    current_decisions,
    describe_denied_entry,
    evaluate_entry,
    merge_entries,
    suggest_policies,
)
from node.schema.json_fields import Count, Doc, NullIfEmpty, Schema, Timestamp, from_fields, schema_name

TAG: Final = "access control"

_DAY_S: Final = 86400.0
_NodeCount = Annotated[Count, Doc("Counts only the nodes that run steps.")]


class ReachPlanBody(Struct, frozen=True, forbid_unknown_fields=True):
    """The policies to preview in place of the tenant's. `days` is how much of the egress log to test them against."""

    text: Annotated[str, Meta(max_length=rules_bytes_max)]
    days: Annotated[float, Meta(gt=0, le=366)] = 30.0


class StepAccess(Struct, frozen=True):
    """The attempts of one step to access one resource."""

    workflow: str
    step: Annotated[
        NullIfEmpty[str],
        Doc("The step ID. Null for the combined entry of steps that exceeded the size limit of the log."),
    ]
    action: StepAction
    thing: Annotated[
        NullIfEmpty[str],
        Doc(
            "The resource. Null for the combined entry of resources that exceeded the size limit of the log."
        ),
    ]
    refused: bool
    rules: Annotated[Sequence[str], Doc("The rules that decided the access. Empty if no rule applies.")]
    first_at: Timestamp
    last_at: Timestamp
    count: Annotated[Count, Doc("The approximate number of attempts since `first_at`.")]
    execution_id: Annotated[str, Doc("The most recent execution that made this access.")]

    @classmethod
    def of(cls, use: EgressLogEntry, **more: Any) -> Self:
        return from_fields(
            cls,
            use.row,
            workflow=use.workflow,
            step=use.step,
            action=use.action,
            refused=use.is_refused,
            **more,
        )


@schema_name("StepUse")
class LoggedAccess(StepAccess, frozen=True):
    """An access, with the decision of the current policies."""

    now: Annotated[
        Literal["yes", "no"] | None, Doc("The decision under the current rules. Null if it is unknown.")
    ]
    text: Annotated[str | None, Doc("A description of the denial.")]


class ChangedAccess(StepAccess, frozen=True):
    """An access that the proposed policies decide differently."""

    after: Literal["yes", "no"]


@schema_name("Reach")
class EgressReport(Struct, frozen=True):
    """The egress log of a tenant, with suggested policies."""

    since: Timestamp
    tenant: str
    uses: list[LoggedAccess]
    text: Annotated[str, Doc("Rules that permit the recorded accesses. Denied accesses appear as comments.")]
    behind_walls: Annotated[bool, Doc("Whether the tenant's Python steps run in a sandbox.")]
    tenants_behind_walls: Annotated[
        Sequence[str],
        Doc(
            "The tenants whose Python steps run in a sandbox; `*` means all. Other tenants are listed only "
            "if the caller may read the cluster."
        ),
    ]
    nodes_with_walls: _NodeCount


class SandboxChange(Struct, frozen=True):
    """The sandbox requirement under the current and the proposed policies."""

    before: bool
    after: bool


@schema_name("ReachPlan")
class EgressPlan(Struct, frozen=True):
    """The effect of proposed policies on the recorded accesses."""

    since: Timestamp
    changes: list[ChangedAccess]
    unjudged: Annotated[
        Count,
        Doc("The number of accesses that could not be evaluated, because their full names are not stored."),
    ]
    behind_walls: SandboxChange
    nodes_with_walls: _NodeCount


@Route(
    "GET /v1/access/reach",
    "getReach",
    Permission.READ,
    {200: EgressReport},
    problems=(400, 409, 503),
    resource="Some",
)
async def get_egress_log(
    call: Call,
    *,
    workflow: Annotated[
        str, Schema(maxLength=200), Doc("Filter by workflow ID. Use `inline` for inline workflows.")
    ] = "",
    since_s: Annotated[
        float, Meta(ge=1, le=31_622_400), Doc("How many seconds to look back. The default is 30 days.")
    ] = 30 * _DAY_S,
    refused: Annotated[bool, Doc("1 returns only denied accesses.")] = False,
    by_step: Annotated[
        bool, Doc("1 generates `connect` rules for each step instead of each workflow.")
    ] = False,
) -> AnyReply:
    """Get the egress log: the resources that steps used or were denied, with matching policies.

    A first access appears almost immediately. Counts and times of last use may lag by a minute.
    """
    tenant = call.caller.tenant
    found = await _fetch_egress_log(call, GetEgressLog(tenant, since_s, workflow))

    def document() -> bytes:
        evaluator, uses = _evaluator_for(*found.rules), merge_entries(found.uses)
        pairs = zip(uses, current_decisions(evaluator, tenant, uses), strict=True)
        listed = {use: now for use, now in pairs if use.is_refused or not refused}
        report = EgressReport(
            since=found.since,
            tenant=tenant,
            uses=[
                LoggedAccess.of(
                    use, now=now, text=describe_denied_entry(tenant, use) if use.is_refused else None
                )
                for use, now in listed.items()
            ],
            text=suggest_policies(tenant, list(listed), list(listed.values()), by_step=by_step),
            behind_walls=evaluator.requires_sandbox,
            tenants_behind_walls=found.sandboxed_tenants,
            nodes_with_walls=found.sandbox_nodes,
        )
        return as_json(render(report))

    return Reply(await asyncio.to_thread(document))


@Route(
    "POST /v1/access/reach:plan",
    "planReach",
    Permission.ACCESS,
    {200: EgressPlan},
    problems=(400, 409, 413, 503),
    is_dry_run=True,
)
async def plan_egress_policy(call: Call, body: ReachPlanBody) -> AnyReply:
    """Preview which accesses in the egress log the given policies would block or newly allow.

    Whether a host is public is inferred from its name.
    """
    tenant = call.caller.tenant
    try:
        policies = await asyncio.to_thread(parse_policies, body.text)
    except PoliciesInvalid as error:
        problems = [Problem(place, what) for place, what in error.problems[:50]]
        raise RequestInvalid(str(error), code="invalid_value", status=400, problems=problems) from None
    found = await _fetch_egress_log(call, GetEgressLog(tenant, body.days * _DAY_S))

    def document() -> bytes:
        old, new = (
            _evaluator_for(*found.rules),
            _evaluator_for(found.rules[0], body.text if policies else ""),
        )
        changes, unevaluated = [], 0
        for use in merge_entries(found.uses):
            before, after = evaluate_entry(old, tenant, use), evaluate_entry(new, tenant, use)
            if after is None:
                unevaluated += not use.is_refused
            elif _answer(before) != after.answer == ("yes" if use.is_refused else "no"):
                changes.append(ChangedAccess.of(use, after=after.answer, rules=after.rules))
        changes.sort(key=lambda each: (each.after == "yes", -each.count))
        sandbox = SandboxChange(old.requires_sandbox, new.requires_sandbox)
        return as_json(render(EgressPlan(found.since, changes, unevaluated, sandbox, found.sandbox_nodes)))

    return Reply(await asyncio.to_thread(document))


async def _fetch_egress_log(call: Call, log_query: GetEgressLog) -> EgressLogView:
    with suppress(Unavailable):  # No steps run in this process.
        await call.node.service(EgressLogRecorder).flush()
    found = await call.call_leader(log_query)
    return await call.node.opening.texts(found) if found.uses else found


def _evaluator_for(*texts: str) -> StepPolicyEvaluator:
    return StepPolicyEvaluator([text for text in texts if text])


def _answer(verdict: AuthorizationDecision | None) -> str | None:
    return None if verdict is None else verdict.answer
