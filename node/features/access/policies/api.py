"""The /v1/access/rules, /v1/access/grants and /v1/access/why routes: access policies and temporary grants."""

from __future__ import annotations

import asyncio
import secrets
import time
from collections.abc import Sequence
from contextlib import suppress
from typing import Annotated, Final, cast

from msgspec import Meta, Struct

from node.api.call import Call
from node.api.openapi.schema import UPDATE_PROBLEMS
from node.api.requests.bodies import ShortText, WorkflowId
from node.api.requests.body_receiver import INLINE_DECODE_BYTES_MAX
from node.api.responses.problems import invalid_query
from node.api.router import Route
from node.authorization.evaluator import (
    CLUSTER,
    INLINE_WORKFLOW,
    TENANT,
    AuthorizationDecision,
    PolicyResource,
)
from node.authorization.permissions import PERMISSION_REQUIREMENTS, ROLES, Permission
from node.authorization.policies import BUILT_IN, load_policies, rules_bytes_max
from node.authorization.step_evaluator import StepAction
from node.authorization.step_schema import STEP_RESOURCE_TYPES
from node.coordinator.state.auth.rbac import ALL, PolicyText
from node.errors import AgreementNeeded, ThaiyyalError
from node.features.access.policies.deploy_notes import deploy_notes, policy_deploy_notes
from node.features.access.policies.impact_analysis import CHANGES_LISTED_MAX, find_changed_decisions
from node.features.access.policies.queries import (
    GRANT_S_MAX,
    ExplainAuthorization,
    FindUnknownPolicyNames,
    GetPastCalls,
    GetPolicies,
    GrantRoleRequest,
    GrantView,
    ListGrants,
    PutPoliciesRequest,
    RevokeGrantRequest,
    validate_policy_text,
)
from node.features.access.policies.responses import (
    ChangedCall,
    ExplanationResponse,
    GrantResponse,
    Grants,
    PoliciesResponse,
    PolicyPlan,
    PolicySummary,
    RoleName,
)
from node.features.access.policies.step_explanations import (
    explain_step,
    parse_step_name,
    parse_step_resource,
    referenced_steps,
    step_policy_notes,
)
from node.schema.json_fields import Doc, JsonName, Schema, from_fields

TAG: Final = "access control"


class RulesBody(Struct, frozen=True, forbid_unknown_fields=True):
    """Cedar policies that replace the current ones. Removing a protection needs `remove_all`.

    With `if_revision`, the request succeeds only if that is the current revision. Use 0 to require that no policies
    exist.
    """

    text: Annotated[str, Meta(max_length=rules_bytes_max)]
    if_revision: Annotated[int, Meta(ge=0, le=1 << 53)] | None = None
    remove_all: Annotated[
        bool,
        Meta(
            description="Consent to remove all policies, the last `connect` policy, or one that blocks a user."
        ),
    ] = False


class PlanBody(Struct, frozen=True, forbid_unknown_fields=True):
    """The Cedar policies to preview. `days` is how much of the audit log to test them against."""

    text: Annotated[str, Meta(max_length=rules_bytes_max)]
    days: Annotated[float, Meta(gt=0, le=366)] = 30.0


class GrantBody(Struct, frozen=True, forbid_unknown_fields=True):
    """A temporary role grant.

    `who` has the same format as an approver's name, and defaults to the caller. `workflows` limits the grant to those
    workflows.
    """

    role: Annotated[str, Meta(pattern=f"^({'|'.join(ROLES)})$")]
    reason: Annotated[str, Meta(min_length=1, max_length=1000)]
    who: ShortText | None = None
    for_s: Annotated[float, Meta(ge=1, le=GRANT_S_MAX)] = 8 * 3600.0
    workflows: Annotated[list[WorkflowId], Meta(max_length=100)] = []


@Route("GET /v1/access/rules", "getRules", Permission.ACCESS, problems=(400, 503), is_dry_run=True)
async def get_rules(
    call: Call,
    *,
    built_in: Annotated[
        bool, Doc("1 returns the built-in permissions of the roles, written as rules.")
    ] = False,
) -> PoliciesResponse:
    """Get the source text of the tenant's access policies."""
    if built_in:
        return await _rules_response(call, ALL, PolicyText(BUILT_IN, 0, 0.0, ""))
    return await _rules_response(
        call, call.caller.tenant, await call.call_leader(GetPolicies(call.caller.tenant))
    )


@Route("PUT /v1/access/rules", "putRules", Permission.ACCESS, problems=UPDATE_PROBLEMS, row="rules")
async def put_rules(call: Call, body: RulesBody) -> PoliciesResponse:
    """Replace the tenant's access policies.

    They take effect immediately on voters, and within 5 seconds on other nodes.
    """
    return await _put(call, body, call.caller.tenant)


async def _put(call: Call, body: RulesBody, tenant: str) -> PoliciesResponse:
    has_external_logins = call.node.authenticator.has_external_identities
    stored = await call.call_leader(
        PutPoliciesRequest(tenant, body.text, body.if_revision, has_external_logins, body.remove_all)
    )
    return await _rules_response(call, tenant, stored)


@Route(
    "POST /v1/access/rules:plan", "planRules", Permission.ACCESS, problems=(400, 413, 503), is_dry_run=True
)
async def plan_rules(call: Call, body: PlanBody) -> PolicyPlan:
    """Preview which past calls the given policies would decide differently.

    The policies are evaluated against the calls in the audit log, which does not include permitted reads. Each user's
    groups are taken from their latest login.
    """
    await validate_policy_text(body.text)
    tenant, now = call.caller.tenant, time.time()
    past = await call.call_leader(GetPastCalls(tenant, now - body.days * 86400.0))
    cluster_text = (await call.call_leader(GetPolicies(ALL))).text
    known = (await call.call_leader(GetPolicies(tenant))).text
    routes = call.server.router.routes
    found = await call.server.bodies.decode(
        INLINE_DECODE_BYTES_MAX + 1,
        lambda: find_changed_decisions(
            past, routes, tenant, [cluster_text, known], [cluster_text, body.text], now
        ),
    )
    callers = {each.who for each in past.calls}
    return PolicyPlan(
        since=past.since,
        notes=[
            *await asyncio.to_thread(step_policy_notes, [cluster_text, body.text]),
            *await _unknown_names_in_policies(call, body.text),
        ],
        calls=sum(each.count for each in past.calls),
        without_groups=len({each for each in callers if each.startswith("jwt:")} - past.groups.keys()),
        changes=[
            from_fields(
                ChangedCall,
                each.call,
                thing=str(each.thing),
                before=each.before.answer,
                after=each.after.answer,
                rules=each.after.rules or each.before.rules,
            )
            for each in found[:CHANGES_LISTED_MAX]
        ],
        changes_total=len(found),
    )


@Route(
    "GET /v1/cluster/rules", "getClusterRules", Permission.CLUSTER_ADMIN, problems=(400, 503), is_dry_run=True
)
async def get_cluster_rules(call: Call) -> PoliciesResponse:
    """Get the access policies that apply to all tenants and to the cluster itself."""
    call.query()
    return await _rules_response(call, ALL, await call.call_leader(GetPolicies(ALL)))


@Route(
    "PUT /v1/cluster/rules",
    "putClusterRules",
    Permission.CLUSTER_ADMIN,
    problems=UPDATE_PROBLEMS,
    row="cluster_rules",
)
async def put_cluster_rules(call: Call, body: RulesBody) -> PoliciesResponse:
    """Replace the access policies that apply to all tenants."""
    return await _put(call, body, ALL)


async def _rules_response(call: Call, owner: str, found: PolicyText) -> PoliciesResponse:
    rules = () if found.text == BUILT_IN else load_policies(found.text)
    notes: list[str] = []
    if any(rule.step_actions for rule in rules):
        with suppress(ThaiyyalError):  # The policies are in force even if the notes are unavailable.
            cluster_text = "" if owner == ALL else (await call.call_leader(GetPolicies(ALL))).text
            notes = await asyncio.to_thread(step_policy_notes, [cluster_text, found.text])
            if owner != ALL:
                notes += await _unknown_names_in_policies(call, found.text)
    notes += await policy_deploy_notes(call, owner, rules)
    summaries = [
        from_fields(
            PolicySummary,
            rule,
            effect="permit" if rule.permits else "forbid",
            agree=str(rule.agreement) if rule.agreement is not None else None,
        )
        for rule in rules
    ]
    return from_fields(PoliciesResponse, found, notes=notes, rules=summaries)


# ---- explanations ------------------------------------------------------------------------------------------

_RESOURCE_TYPES: Final = {
    "workflow": "Workflow",
    "secret": "Secret",
    "queue": "Queue",
    "data_class": "Class",
    "connection": "Connection",
}


_ResourceName = Annotated[str, Schema(maxLength=200)]


class ExplainParameters(Struct, frozen=True):
    """The action to explain, and the user or step that would perform it."""

    permission: Annotated[
        str,
        Schema(enum=[*map(str, PERMISSION_REQUIREMENTS), *STEP_RESOURCE_TYPES]),
        Doc("The permission of a user, or the action of a step, to evaluate."),
    ] = ""
    who: Annotated[
        str | None,
        Schema(maxLength=300),
        Doc("The user to evaluate, in the same format as an approver. The default is the caller."),
    ] = None
    workflow: Annotated[_ResourceName, Doc("The target workflow.")] = ""
    secret: Annotated[_ResourceName, Doc("The target secret.")] = ""
    queue: Annotated[_ResourceName, Doc("The target queue.")] = ""
    data_class: Annotated[_ResourceName, JsonName("class"), Doc("The target data class.")] = ""
    connection: Annotated[_ResourceName, Doc("The target connection.")] = ""
    role: Annotated[RoleName, Doc("The role to assume for an SSO user.")] = ""
    groups: Annotated[
        str, Schema(maxLength=5000), Doc("The groups to assume for an SSO user, separated by commas.")
    ] = ""
    signers: Annotated[str, Doc("The signers of the workflow, separated by commas.")] = ""
    intervention: Annotated[bool, Doc("1 evaluates the rules for a manual intervention.")] = False
    step: Annotated[str | None, Schema(maxLength=1000), Doc("The step to evaluate, as WORKFLOW/STEP_ID.")] = (
        None
    )
    thing: Annotated[
        str | None,
        Doc(
            "The resource that `step` accesses: HOST:PORT, a secret name, a connection name, an audience or a folder."
        ),
    ] = None


@Route("GET /v1/access/why", "explainRights", Permission.VIEW, problems=(400, 403, 503))
async def explain(call: Call, *, parameters: ExplainParameters) -> ExplanationResponse:
    """Explain whether an action is allowed, and which policies, role and grants decide it.

    Anyone may check their own access. Checking another user requires permission to manage access. Checking a step
    requires permission to read its workflow.
    """
    if (
        parameters.step is not None
        or parameters.thing is not None
        or parameters.permission in STEP_RESOURCE_TYPES
    ):
        return await _explain_step(call, parameters)
    if parameters.permission not in set(PERMISSION_REQUIREMENTS):
        raise invalid_query("permission", f"must be one of {', '.join(PERMISSION_REQUIREMENTS)}")
    permission = Permission(parameters.permission)
    if parameters.who is not None:
        with suppress(AgreementNeeded):  # Only changes need approval.
            await call.check(Permission.ACCESS, TENANT)
    given = [
        PolicyResource(kind, value)
        for name, kind in _RESOURCE_TYPES.items()
        if (value := getattr(parameters, name))
    ]
    if len(given) > 1:
        raise invalid_query(
            "workflow", "specify only one resource: workflow, secret, connection, queue or class"
        )
    resource = given[0] if given else CLUSTER if PERMISSION_REQUIREMENTS[permission].everywhere else TENANT
    groups = tuple(group for group in parameters.groups.split(",") if group)[:200]
    signers = tuple(name for name in parameters.signers.split(",") if name)[:200]
    person = (parameters.who or ""), parameters.role, groups
    explain_query = ExplainAuthorization(
        call.caller.tenant, permission, resource, *person, signers, parameters.intervention
    )
    found = await call.call_leader(explain_query)
    return _explanation_response(
        found.who, found.verdict, role=found.role, grants=found.grants, notes=found.notes
    )


async def _explain_step(call: Call, parameters: ExplainParameters) -> ExplanationResponse:
    if parameters.permission not in STEP_RESOURCE_TYPES:
        raise invalid_query("permission", f"for a step, must be one of {', '.join(STEP_RESOURCE_TYPES)}")
    for name in sorted(call.query().keys() - {"permission", "step", "thing"}):
        raise invalid_query(name, "applies only to users; for a step, use `step` and `thing`")
    action = cast(StepAction, parameters.permission)
    try:
        who = parse_step_name(call.caller.tenant, (parameters.step or "")[:1000])
    except ValueError as error:
        raise invalid_query("step", str(error)) from None
    try:
        resource = parse_step_resource(action, (parameters.thing or "")[:4096])
    except ValueError as error:
        raise invalid_query("thing", str(error)) from None
    await call.check(Permission.WORKFLOWS, PolicyResource("Workflow", who.workflow or INLINE_WORKFLOW.name))
    texts = [
        text for owner in (ALL, who.tenant) if (text := (await call.call_leader(GetPolicies(owner))).text)
    ]
    found = await asyncio.to_thread(explain_step, texts, who, action, resource)
    unknown = await _unknown_name_notes(call, {who.workflow: [who.step]} if who.workflow else {})
    return _explanation_response(str(who), found.verdict, notes=[*unknown, *found.notes])


async def _unknown_names_in_policies(call: Call, text: str) -> list[str]:
    """Return warnings for unknown names in step policies, because a `forbid` with a typo blocks nothing."""
    return await _unknown_name_notes(call, await asyncio.to_thread(referenced_steps, text))


async def _unknown_name_notes(call: Call, named: dict[str, list[str]]) -> list[str]:
    """Return warnings for unknown workflows and steps. Errors are ignored, because the warnings are optional."""
    with suppress(ThaiyyalError):
        return await call.call_leader(FindUnknownPolicyNames(named)) if named else []
    return []


def _explanation_response(
    who: str,
    verdict: AuthorizationDecision,
    *,
    role: str = "",
    grants: Sequence[GrantView] = (),
    notes: Sequence[str] = (),
) -> ExplanationResponse:
    return from_fields(
        ExplanationResponse,
        verdict,
        who=who,
        permitted_by=verdict.rules if verdict.answer == "yes" else verdict.permitted_by,
        agree=[str(each) for each in verdict.agreements],
        role=role,
        grants=list(map(GrantResponse.of, grants)),
        notes=notes,
    )


# ---- grants ------------------------------------------------------------------------------------------------------


@Route("GET /v1/access/grants", "listGrants", Permission.ACCESS, problems=(400, 503), is_dry_run=True)
async def list_grants(call: Call) -> Grants:
    """List temporary role grants."""
    call.query()
    found = await call.call_leader(ListGrants(call.caller.tenant))
    return list(map(GrantResponse.of, found))


@Route(
    "POST /v1/access/grants",
    "grantRole",
    Permission.VIEW,
    statuses=(201,),
    problems=UPDATE_PROBLEMS,
    resource="Tenant",
)
async def grant_role(call: Call, body: GrantBody) -> GrantResponse:
    """Grant a temporary role (just-in-time access), or request one for an admin to approve."""
    mutation = GrantRoleRequest(
        call.caller.tenant,
        f"g-{secrets.token_hex(3)}",
        body.who or "",
        body.role,
        body.for_s,
        body.reason,
        tuple(body.workflows),
    )
    view = await call.call_leader(mutation)
    if not (view.grant.everywhere and view.grant.role == ROLES[-1]):
        return GrantResponse.of(view)
    who = f"if {view.grant.who} has a role for all tenants, they"
    return GrantResponse.of(view, await deploy_notes(call, who, call.caller.tenant))


@Route("DELETE /v1/access/grants/{id}", "revokeGrant", Permission.ACCESS, problems=UPDATE_PROBLEMS)
async def revoke_grant(call: Call) -> None:
    """Revoke a temporary grant before it expires."""
    await call.call_leader(RevokeGrantRequest(call.caller.tenant, call.parameters["id"][:200]))
