"""Generates policies from the egress log, and evaluates other policies against it.

The functions are pure, and are meant to run in a thread.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from itertools import groupby
from typing import Final

from msgspec.structs import replace

from node.api.responses.render import time_text
from node.authorization.evaluator import AuthorizationDecision
from node.authorization.hosts import HostInvalid, split_endpoint
from node.authorization.policies import PoliciesInvalid, parse_policies
from node.authorization.step_evaluator import StepAction, StepPolicyEvaluator, StepPrincipal
from node.features.access.egress_log.queries import EgressLogEntry
from node.features.access.egress_log.state import OTHERS
from node.features.access.egress_log.suggestions import (
    NO_PORT,
    escape_cedar,
    format_permit,
    principal_clause,
    suggest_node_fix,
    why_no_policy,
)
from node.language.steps.base import Settings
from node.language.steps.url_rules import address_problem, parse_address
from node.worker.broker.access_broker import NODE_REFUSAL_PREFIX, refusal_reason, refusal_text

_SINGLE_POLICIES_MAX: Final = 100
"""The limit on single-resource policies. Beyond it resources are combined, as a tenant's policy count is limited."""
_RESOURCES_PER_POLICY_MAX: Final = 40
_PRIVATE_DOMAINS: Final = (
    "localhost",
    "local",
    "internal",
    "lan",
    "home.arpa",
    "corp",
    "svc",
    "test",
    "consul",
)


def merge_entries(uses: Iterable[EgressLogEntry]) -> list[EgressLogEntry]:
    """Sort entries and merge duplicates, which arise if a resource was used before and after encryption was
    enabled.
    """
    found: dict[tuple[object, ...], EgressLogEntry] = {}
    for use in sorted(uses, key=lambda use: use.row.last_at):
        key = use.workflow, use.is_refused, use.action, use.row.thing, use.step
        if (known := found.get(key)) is not None:
            first_at, count = min(known.row.first_at, use.row.first_at), known.row.count + use.row.count
            use = replace(use, row=replace(use.row, first_at=first_at, count=count))
        found[key] = use
    return [found[key] for key in sorted(found)]


def evaluate_entry(
    evaluator: StepPolicyEvaluator, tenant: str, use: EgressLogEntry
) -> AuthorizationDecision | None:
    """Evaluate the policies for an entry. Return None if its resource is not known precisely enough."""
    resource = use.row.thing
    if use.action in evaluator.restricted_actions and (
        resource == OTHERS or why_no_policy(use.action, resource)
    ):
        return None
    is_public = use.action == "connect" and looks_public(resource)
    return evaluator.decide(
        StepPrincipal(tenant, use.workflow, use.step), use.action, resource, is_public=is_public
    )


def current_decisions(
    evaluator: StepPolicyEvaluator, tenant: str, uses: Sequence[EgressLogEntry]
) -> list[str | None]:
    """Return, for each entry, whether it would be allowed now, or None if that is unknown.

    If the policies are inconclusive, a later successful access counts as "yes".
    """
    last_allowed_at: dict[tuple[str, str, str], float] = {}
    for use in uses:
        if not use.is_refused and use.action == "connect":
            for resource in (use.row.thing, use.row.thing.rpartition(":")[0] + NO_PORT):
                key = use.workflow, use.step, resource
                last_allowed_at[key] = max(last_allowed_at.get(key, 0.0), use.row.last_at)
    found: list[str | None] = []
    for use in uses:
        verdict = evaluate_entry(evaluator, tenant, use)
        if verdict is not None and (verdict.answer != "yes" or _is_certain(evaluator, tenant, use)):
            found.append(verdict.answer)
        else:
            found.append(
                "yes"
                if last_allowed_at.get((use.workflow, use.step, use.row.thing), 0.0) > use.row.last_at
                else None
            )
    return found


def _is_certain(evaluator: StepPolicyEvaluator, tenant: str, use: EgressLogEntry) -> bool:
    """Return whether a "yes" from the policies is conclusive.

    The original denial may have come from the node itself, or from a hostname that resolved to a private address.
    """
    if use.row.problem:
        return False
    if not use.is_refused or use.action != "connect":
        return True
    who = StepPrincipal(tenant, use.workflow, use.step)
    return evaluator.decide(who, use.action, use.row.thing, is_public=False).answer == "yes"


def describe_denied_entry(tenant: str, use: EgressLogEntry) -> str:
    """Describe a denial in the same words as the access broker."""
    who = StepPrincipal(tenant, use.workflow, use.step or "…")
    if use.row.thing == OTHERS:
        return f"step {who} was denied more resources ({use.action}) than the egress log can store"
    return refusal_text(
        who, use.action, use.row.thing, AuthorizationDecision("no", use.row.rules, problem=use.row.problem)
    )


def looks_public(endpoint: str) -> bool:
    """Guess from its name whether a host is public, because resolved addresses are not stored."""
    try:
        host = split_endpoint(endpoint)[0]
    except HostInvalid:
        return False
    if (address := parse_address(host)) is not None:
        return address_problem(address, Settings()) is None
    return "." in host and not host.endswith(tuple(f".{domain}" for domain in _PRIVATE_DOMAINS))


def suggest_policies(
    tenant: str, uses: Sequence[EgressLogEntry], now: Sequence[str | None], *, by_step: bool
) -> str:
    """Return policies that permit the allowed accesses, with all other entries as comments.

    `uses` comes from `merge_entries`, and `now` from `current_decisions`.
    """
    named = [use for use in uses if not use.is_refused and _can_be_named(use)]
    is_short = len(named) <= _SINGLE_POLICIES_MAX
    lines: list[str] = []
    for workflow, entries in groupby(zip(uses, now, strict=True), key=lambda each: each[0].workflow):
        to_permit: dict[tuple[str, StepAction], dict[str, list[EgressLogEntry]]] = {}
        comments: list[str] = []
        for use, answer in entries:
            principal = principal_clause(
                StepPrincipal(tenant, workflow, use.step), use.action, by_step=by_step
            )
            if use.is_refused or not _can_be_named(use):
                comments += _comment(use, principal, answer)
            else:
                to_permit.setdefault((principal, use.action), {}).setdefault(use.row.thing, []).append(use)
        lines += ["", f"// ---- {escape_cedar(workflow)}"]
        for (principal, action), resources in to_permit.items():
            lines += (
                _single_policies(principal, action, resources)
                if is_short
                else _combined_policies(principal, action, resources)
            )
        lines += comments
    return "".join(f"{line}\n" for line in _comment_out_invalid(lines[1:]))


def _can_be_named(use: EgressLogEntry) -> bool:
    return use.row.thing != OTHERS and not why_no_policy(use.action, use.row.thing)


def _single_policies(
    principal: str, action: StepAction, resources: dict[str, list[EgressLogEntry]]
) -> list[str]:
    lines = []
    for resource, uses in resources.items():
        inner = (
            "; not a public host, so the node options must also allow it"
            if action == "connect" and not looks_public(resource)
            else ""
        )
        lines += [f"// {_describe_usage(uses)}{inner}", format_permit(principal, action, [resource])]
    return lines


def _combined_policies(principal: str, action: StepAction, resources: Iterable[str]) -> list[str]:
    names = list(resources)
    return [
        format_permit(principal, action, names[at : at + _RESOURCES_PER_POLICY_MAX])
        for at in range(0, len(names), _RESOURCES_PER_POLICY_MAX)
    ]


def _describe_usage(uses: Sequence[EgressLogEntry]) -> str:
    steps = [escape_cedar(use.step) or "other steps" for use in uses]
    count, last = (
        sum(use.row.count for use in uses),
        max((use.row for use in uses), key=lambda row: row.last_at),
    )
    who = ", ".join(steps[:5]) + (f" and {len(steps) - 5} more" if len(steps) > 5 else "")
    when = time_text(last.last_at)[:16].replace("T", " ")
    times = "once, at" if count == 1 else f"{count:,} times, last at"
    # Tests and triggers have no execution.
    where = f" in {escape_cedar(last.execution_id)}" if last.execution_id else ""
    return f"{who}: {times} {when} UTC{where}"


def _comment(use: EgressLogEntry, principal: str, now: str | None) -> list[str]:
    """Return the comment lines for an entry that gets no policy."""
    head, row = "// REFUSED " if use.is_refused else "// NO RULE for ", use.row
    if row.thing == OTHERS:
        return [
            f"{head}{_describe_usage([use])}: more resources ({use.action}) than the egress log can store"
        ]
    reasons = (
        [escape_cedar(refusal_reason(AuthorizationDecision("no", row.rules, problem=row.problem)))]
        if use.is_refused
        else []
    )
    reasons += ["the current rules permit it"] if use.is_refused and now == "yes" else []
    if row.problem.startswith(NODE_REFUSAL_PREFIX):
        reasons += [suggest_node_fix(row.problem)] * (now != "yes")
        return [f"{head}{_describe_usage([use])}: {escape_cedar(row.thing)}: {'; '.join(reasons)}"]
    reasons += filter(None, [why_no_policy(use.action, row.thing)])
    return [
        f"{head}{_describe_usage([use])}: {'; '.join(reasons)}",
        f"// {format_permit(principal, use.action, [row.thing])}",
    ]


def _comment_out_invalid(lines: list[str]) -> list[str]:
    """Turn invalid policies into comments. They arise because a step can request a name that no resource can have."""
    try:
        parse_policies("\n".join(lines))
    except PoliciesInvalid as error:
        whole = []
        for endpoint, what in error.problems:
            number = endpoint.removeprefix("line ")
            if number.isdecimal() and not lines[int(number) - 1].startswith("//"):
                lines[int(number) - 1] = f"// NO RULE, {escape_cedar(what)}: {lines[int(number) - 1]}"
            elif not number:
                whole.append(
                    f"// TOO LARGE for one tenant, {escape_cedar(what)}: use domains, or request the rules "
                    "for one workflow"
                )
        return whole + lines
    return lines
