"""Explains step policies to users: single decisions, and the overall effect of a policy text. Does no I/O."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, NamedTuple
from urllib.parse import unquote

from node.authorization.audiences import CERTIFICATE_AUDIENCE, audience_error
from node.authorization.evaluator import INLINE_WORKFLOW, AuthorizationDecision
from node.authorization.hosts import HostInvalid, is_ip_address, normalize_endpoint, split_endpoint
from node.authorization.messages import SANDBOX_NOTE
from node.authorization.policies import merge_policies
from node.authorization.step_evaluator import (
    DEFAULT_ALLOWED_ACTIONS,
    StepAction,
    StepPolicyEvaluator,
    StepPrincipal,
    default_decision,
)
from node.authorization.step_schema import STEP_RESOURCE_TYPES, actions_of, entities_in, is_step_policy
from node.authorization.step_validation import normalize_folder
from node.language.steps.base import Settings
from node.language.steps.url_rules import UrlRefused, check_url

_ONLY_PUBLIC: Final = Settings(
    allow_localhost=False, allow_private_ips=False, allow_link_local=False, allow_cloud_metadata=False
)
_NO_SANDBOX_NOTE: Final = (
    "the sandbox is off until a rule uses `connect`, so Python steps can write wherever their node can"
)


class StepDecisionExplanation(NamedTuple):
    """A decision, with notes on other conditions that apply and on surprising effects."""

    verdict: AuthorizationDecision
    notes: list[str]


def parse_step_name(tenant: str, text: str) -> StepPrincipal:
    """Parse `WORKFLOW/STEP_ID`, the format used in policies and denials. Raises `ValueError`."""
    workflow, _, step = text.partition("/")
    if not workflow or not step:
        raise ValueError("must be WORKFLOW/STEP_ID, such as refund/pay_out")
    return StepPrincipal(tenant, "" if workflow == INLINE_WORKFLOW.name else workflow, unquote(step))


def referenced_steps(text: str) -> dict[str, list[str]]:
    """Return the workflows that the step policies name, each with its named steps."""
    found: dict[str, set[str]] = {}
    for policy in filter(is_step_policy, merge_policies([text]).values()):
        for kind, id in entities_in(policy):
            workflow, _, step = id.partition("/") if kind == "Step" else (id, "", "")
            if kind in ("Step", "Workflow") and workflow != INLINE_WORKFLOW.name:
                found.setdefault(workflow, set()).update([unquote(step)] if step else [])
    return {workflow: sorted(found[workflow]) for workflow in sorted(found)}


def parse_step_resource(action: StepAction, text: str) -> str:
    """Return a resource name in the canonical form that policies use. Raises `ValueError`."""
    if action == "connect":
        try:
            return normalize_endpoint("" if "://" in text else text)
        except HostInvalid as error:
            raise ValueError(f"must be HOST:PORT: {error}") from None
    if action == "write" and not text.startswith("/"):
        raise ValueError("must be the absolute path of a folder, such as /data/out")
    if not text:
        raise ValueError(f"is required: the {STEP_RESOURCE_TYPES[action].lower()} that the step accesses")
    return normalize_folder(text) if action == "write" else text


def explain_step(
    texts: Sequence[str], principal: StepPrincipal, action: StepAction, resource: str
) -> StepDecisionExplanation:
    """Explain whether a step may use a resource. Without a DNS lookup, a host that could be public counts
    as public.
    """
    if action == "identity" and resource != CERTIFICATE_AUDIENCE and (reason := audience_error(resource)):
        return StepDecisionExplanation(AuthorizationDecision("no"), [reason])
    evaluator = StepPolicyEvaluator(texts) if texts else None
    if action == "write" and (evaluator is None or not evaluator.requires_sandbox):
        return StepDecisionExplanation(AuthorizationDecision("yes"), [_NO_SANDBOX_NOTE])
    if evaluator is None or action not in evaluator.restricted_actions:
        verdict = default_decision(action)
        return StepDecisionExplanation(
            verdict, [f"this is allowed by default until a rule uses `{action}`"] * (verdict.answer == "yes")
        )
    if action != "connect":
        return StepDecisionExplanation(evaluator.decide(principal, action, resource), [])
    (host, port), is_public = split_endpoint(resource), _may_be_public(resource)
    verdict, notes = evaluator.decide(principal, action, resource, is_public=is_public), []
    if (
        is_public
        and not is_ip_address(host)
        and evaluator.decide(principal, action, resource).answer != verdict.answer
    ):
        notes.append(f"this applies only while all IP addresses of {host} are public")
    if verdict.answer == "yes":
        if not is_public:
            notes.append(
                "the host is not public, so the node must also allow it (--allow-private, --allow-localhost)"
            )
        if ":" in host:
            notes.append("the sandbox has no IPv6, so Python steps can reach this host only by name")
        elif port not in evaluator.permissions_for([principal]).ports:
            notes.append(
                "this applies only to `http` steps: Python steps can reach only the ports listed in a rule, "
                f"and {port} is not listed"
            )
    return StepDecisionExplanation(verdict, notes)


def _may_be_public(endpoint: str) -> bool:
    try:
        check_url(f"https://{endpoint}/", _ONLY_PUBLIC)
    except UrlRefused:
        return False
    return True


def step_policy_notes(texts: Sequence[str]) -> list[str]:
    """Return notes on the combined effect of the policies on steps, beyond what each one states."""
    policies = {name: each for name, each in merge_policies(texts).items() if is_step_policy(each)}
    restricted = {action for each in policies.values() for action in actions_of(each)}
    permits = {name: each for name, each in policies.items() if each["effect"] == "permit"}
    permitted = {action for each in permits.values() for action in actions_of(each)}
    notes = []
    if "connect" in restricted:
        notes.append(SANDBOX_NOTE)
    elif "write" in restricted:
        notes.append(_NO_SANDBOX_NOTE)
    notes += [
        f"no rule permits `{action}`: once a forbid exists, everything without a permit is denied"
        for action in DEFAULT_ALLOWED_ACTIONS
        if action in restricted - permitted
    ]
    for name, policy in permits.items():
        kinds = {kind for kind, _ in entities_in(policy)}
        if "connect" in actions_of(policy) and kinds.isdisjoint(("Host", "Domain")):
            notes.append(
                f"{name!r} specifies no port, and Python steps can reach only the ports listed in a rule: "
                'use resource in Domain::":443" for all public hosts'
            )
        if "write" in actions_of(policy) and "Folder" not in kinds:
            notes.append(f"{name!r} specifies no folder, and only the folders listed in a rule are writable")
    return notes
