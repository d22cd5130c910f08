"""The /v1/access/reach routes: the egress log, and previews of what new policies would block."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Annotated, Any, Final

from msgspec import Meta, Struct

from node.api.openapi.schema import COUNT, TEXT, TEXT_OR_NULL, TIME, Json, object_of, query, ref
from node.api.responses.render import time_text
from node.api.responses.replies import AnyReply, Reply, as_json
from node.api.router import Route
from node.api.server import Call
from node.authorization.evaluator import AuthorizationDecision
from node.authorization.permissions import Permission
from node.authorization.policies import PoliciesInvalid, parse_policies, rules_bytes_max
from node.authorization.step_evaluator import StepPolicyEvaluator
from node.authorization.step_schema import STEP_RESOURCE_TYPES
from node.errors import Conflict, Problem, RequestInvalid, Unavailable
from node.feature_levels import EGRESS_LOG_LEVEL, UNANNOUNCED_LEVEL
from node.features.access.egress_log.background import EgressLogRecorder
from node.features.access.egress_log.queries import EgressLogEntry, EgressLogView, GetEgressLog
from node.features.access.egress_log.report import (
    current_decisions,
    describe_denied_entry,
    evaluate_entry,
    merge_entries,
    suggest_policies,
)

TAG: Final = "access"

_DAY_S: Final = 86400.0
_FLAG: Final = {"enum": ["0", "1"]}


class ReachPlanBody(Struct, frozen=True, forbid_unknown_fields=True):
    """The policies to preview in place of the tenant's. `days` is how much of the egress log to test them against."""

    text: Annotated[str, Meta(max_length=rules_bytes_max)]
    days: Annotated[float, Meta(gt=0, le=366)] = 30.0


@Route(
    "GET /v1/access/reach",
    "getReach",
    Permission.READ,
    {200: "Reach"},
    parameters=(
        query("workflow", {"type": "string", "maxLength": 200}, "Only of this one; `inline`: sent along."),
        query(
            "since_s",
            {"type": "number", "minimum": 1, "maximum": 31_622_400},
            "So far back; 30 days without.",
        ),
        query("refused", _FLAG, "1: only what was refused."),
        query("by_step", _FLAG, "1: connections are permitted to each step, not to its workflow."),
    ),
    problems=(400, 409, 503),
    resource="Some",
)
async def get_egress_log(call: Call) -> AnyReply:
    """List the resources that steps used or were denied, with matching policies.

    A first access appears almost immediately. Counts and times of last use may lag by a minute.
    """
    parameters, tenant = call.query(), call.caller.tenant
    within_s, by_step = parameters.number("since_s") or 30 * _DAY_S, parameters.flag("by_step")
    only_refused = parameters.flag("refused")
    found = await _fetch_egress_log(call, GetEgressLog(tenant, within_s, parameters.get("workflow", "")))

    def document() -> bytes:
        evaluator, uses = _evaluator_for(*found.rules), merge_entries(found.uses)
        pairs = zip(uses, current_decisions(evaluator, tenant, uses), strict=True)
        listed = {use: now for use, now in pairs if use.is_refused or not only_refused}
        return as_json(
            {
                "since": time_text(found.since),
                "tenant": tenant,
                "uses": [
                    _entry_json(use)
                    | {"now": now, "text": describe_denied_entry(tenant, use) if use.is_refused else None}
                    for use, now in listed.items()
                ],
                "text": suggest_policies(tenant, list(listed), list(listed.values()), by_step=by_step),
                "behind_walls": evaluator.requires_sandbox,
                "tenants_behind_walls": found.sandboxed_tenants,
                "nodes_with_walls": found.sandbox_nodes,
            }
        )

    return Reply(await asyncio.to_thread(document))


@Route(
    "POST /v1/access/reach:plan",
    "planReach",
    Permission.ACCESS,
    {200: "ReachPlan"},
    body=ReachPlanBody,
    problems=(400, 409, 413, 503),
    is_dry_run=True,
)
async def plan_egress_policy(call: Call) -> AnyReply:
    """Preview which recorded step accesses the given policies would block or newly allow.

    Whether a host is public is inferred from its name.
    """
    fields, tenant = await call.read(ReachPlanBody), call.caller.tenant
    try:
        policies = await asyncio.to_thread(parse_policies, fields.text)
    except PoliciesInvalid as error:
        problems = [Problem(place, what) for place, what in error.problems[:50]]
        raise RequestInvalid(str(error), code="invalid_value", status=400, problems=problems) from None
    found = await _fetch_egress_log(call, GetEgressLog(tenant, fields.days * _DAY_S))

    def document() -> bytes:
        old, new = (
            _evaluator_for(*found.rules),
            _evaluator_for(found.rules[0], fields.text if policies else ""),
        )
        changes, unevaluated = [], 0
        for use in merge_entries(found.uses):
            before, after = evaluate_entry(old, tenant, use), evaluate_entry(new, tenant, use)
            if after is None:
                unevaluated += not use.is_refused
            elif _answer(before) != after.answer == ("yes" if use.is_refused else "no"):
                changes.append(_entry_json(use) | {"after": after.answer, "rules": after.rules})
        return as_json(
            {
                "since": time_text(found.since),
                "changes": sorted(changes, key=lambda each: (each["after"] == "yes", -each["count"])),
                "unjudged": unevaluated,
                "behind_walls": {"before": old.requires_sandbox, "after": new.requires_sandbox},
                "nodes_with_walls": found.sandbox_nodes,
            }
        )

    return Reply(await asyncio.to_thread(document))


async def _fetch_egress_log(call: Call, log_query: GetEgressLog) -> EgressLogView:
    # The leader may be too old to understand the query.
    if UNANNOUNCED_LEVEL < call.node.level() < EGRESS_LOG_LEVEL:
        raise Conflict(
            f"this needs feature level {EGRESS_LOG_LEVEL} of the cluster: upgrade all of its nodes first"
        )
    with suppress(Unavailable):  # No steps run in this process.
        await call.node.service(EgressLogRecorder).flush()
    found = await call.call_leader(log_query)
    return await call.node.opening.texts(found) if found.uses else found


def _evaluator_for(*texts: str) -> StepPolicyEvaluator:
    return StepPolicyEvaluator([text for text in texts if text])


def _answer(verdict: AuthorizationDecision | None) -> str | None:
    return None if verdict is None else verdict.answer


def _entry_json(use: EgressLogEntry) -> dict[str, Any]:
    row = use.row
    return {
        "workflow": use.workflow,
        "step": use.step or None,
        "action": use.action,
        "thing": row.thing or None,
        "refused": use.is_refused,
        "rules": row.rules,
        "first_at": time_text(row.first_at),
        "last_at": time_text(row.last_at),
        "count": row.count,
        "execution_id": row.execution_id,
    }


_BOOLEAN: Final = {"type": "boolean"}
_USE: Final[dict[str, Json]] = {
    "workflow": TEXT,
    "step": {**TEXT_OR_NULL, "description": "null: steps for which there was no room."},
    "action": {"enum": list(STEP_RESOURCE_TYPES)},
    "thing": {**TEXT_OR_NULL, "description": "null: things for which there was no room."},
    "refused": _BOOLEAN,
    "rules": {
        "type": "array",
        "items": TEXT,
        "description": "Those that decide; none: no rule speaks of it.",
    },
    "first_at": TIME,
    "last_at": TIME,
    "count": {**COUNT, "description": "Attempts since `first_at`, roughly."},
    "execution_id": {**TEXT, "description": "The last one."},
}
_NODES: Final = {**COUNT, "description": "Of those that take steps."}
SCHEMAS: Final[dict[str, Json]] = {
    "StepUse": object_of(
        _USE
        | {
            "now": {"enum": ["yes", "no", None], "description": "By the rules in force; null: not known."},
            "text": {**TEXT_OR_NULL, "description": "A refusal in words."},
        }
    ),
    "Reach": object_of(
        {
            "since": TIME,
            "tenant": TEXT,
            "uses": {"type": "array", "items": ref("StepUse")},
            "text": {**TEXT, "description": "Rules that permit what was used; refusals as comments."},
            "behind_walls": {**_BOOLEAN, "description": "The tenant's Python steps are."},
            "tenants_behind_walls": {
                "type": "array",
                "items": TEXT,
                "description": "Other tenants only for those who may read the cluster; `*`: all.",
            },
            "nodes_with_walls": _NODES,
        }
    ),
    "ReachPlan": object_of(
        {
            "since": TIME,
            "changes": {"type": "array", "items": object_of(_USE | {"after": {"enum": ["yes", "no"]}})},
            "unjudged": {**COUNT, "description": "Uses that are not kept by their whole names."},
            "behind_walls": object_of({"before": _BOOLEAN, "after": _BOOLEAN}),
            "nodes_with_walls": _NODES,
        }
    ),
}
