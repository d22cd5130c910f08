"""Formats suggested policies and advice on denials.

Names are untrusted input, and are escaped so that they cannot break out of their quotes or line.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from typing import Any, Final

from node.authorization.evaluator import INLINE_WORKFLOW, AuthorizationDecision
from node.authorization.messages import format_policy_names
from node.authorization.step_evaluator import StepAction, StepPrincipal
from node.authorization.step_schema import STEP_RESOURCE_TYPES
from node.values.secret_forms import iter_encoded_forms
from node.worker.broker.access_broker import NODE_REFUSAL_PREFIX
from node.worker.data_protection.redaction import iter_secret_parts

NO_PORT: Final = ":*"
"""The suffix of a host that was only resolved, so that its port is unknown."""
_REDACTED_PREFIX: Final = "[secret "
_ADVICE_BY_PROBLEM: Final = {
    "localhost addresses are blocked": "start the nodes with --allow-localhost",
    "private IP addresses are blocked": "start the nodes with --allow-private",
    "is no public address": "ask an admin to allow it for the connection",
    "is not a public address": "ask an admin to allow it for the connection",
    "(limit: node_": "run fewer attempts on each node",
    "(limit: ": "reduce the work that one attempt does",
}


def escape_cedar(text: str) -> str:
    """Escape text for a Cedar string literal or comment."""
    return "".join(
        f"\\{char}" if char in '"\\' else char if char.isprintable() else f"\\u{{{ord(char):x}}}"
        for char in text
    )


def principal_clause(who: StepPrincipal, action: StepAction, *, by_step: bool) -> str:
    """Return the principal clause for a step.

    Unless `by_step` is set, `connect` is granted to the whole workflow, because its steps may share connections. It is
    never granted to all inline workflows.
    """
    if action == "connect" and not by_step and who.workflow not in ("", INLINE_WORKFLOW.name):
        return f'principal in Workflow::"{escape_cedar(who.workflow)}"'
    return f'principal == Step::"{escape_cedar(str(who))}"'


def format_permit(principal: str, action: StepAction, resources: Sequence[str]) -> str:
    """Return a one-line `permit` policy."""
    named = [f'{STEP_RESOURCE_TYPES[action]}::"{escape_cedar(resource)}"' for resource in resources]
    prefix = f'permit ({principal}, action == Action::"{action}", resource'
    if len(named) > 1:
        return f"{prefix}) when {{ resource in [{', '.join(named)}] }};"
    return f"{prefix} {'in' if action == 'write' else '=='} {named[0]});"


def why_no_policy(action: StepAction, resource: str) -> str:
    """Return why no policy can name this resource, or "" if one can."""
    if _REDACTED_PREFIX in resource:
        return "the name contains a secret"
    return "the port is unknown" if action == "connect" and resource.endswith(NO_PORT) else ""


def suggest_fix(who: StepPrincipal, action: StepAction, resource: str, verdict: AuthorizationDecision) -> str:
    """Return advice on how to allow a denied access."""
    if verdict.problem.startswith(NODE_REFUSAL_PREFIX):
        return suggest_node_fix(verdict.problem)
    if verdict.problem:
        return "fix the failing rule: thaiyyal-node access rules show"
    if rules := verdict.rules:
        return (
            f"change {format_policy_names(rules, repr)}, which overrides every permit: thaiyyal-node access "
            "rules show"
        )
    rule = format_permit(principal_clause(who, action, by_step=False), action, [resource])
    lacking = why_no_policy(action, resource)
    if lacking:
        return f"add a rule like this one ({lacking}): {rule}"
    offered = " (the nodes must also allow the folder with --sandbox-write)" if action == "write" else ""
    instead = "" if who.workflow else " (or register this inline workflow and run it by its ID)"
    return f"add to the access rules{offered}{instead}: {rule}"


def suggest_node_fix(problem: str) -> str:
    """Return advice for an access that the node denied regardless of policies."""
    advice = next(
        (advice for words, advice in _ADVICE_BY_PROBLEM.items() if words in problem),
        "ask the node's operator to allow it",
    )
    return f"access rules cannot allow this: {advice}"


def redact_secrets(resource: str, secrets: Iterable[tuple[str, Any]]) -> str:
    """Replace each secret with `[secret NAME]`. Matching ignores case, because hostnames are lowercased."""
    found = {
        form.lower(): name
        for secret in secrets
        for name, text in iter_secret_parts(*secret)
        if 0 < len(text.strip()) <= len(resource)
        for form in iter_encoded_forms(text.strip())
        if form.lower() in resource.lower()
    }
    if not found:
        return resource
    pattern = "|".join(map(re.escape, sorted(found, key=len, reverse=True)))
    return re.sub(pattern, lambda form: f"{_REDACTED_PREFIX}{found[form[0]]}]", resource.lower())
