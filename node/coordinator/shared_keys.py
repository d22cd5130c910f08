"""Finds registered workflows that may share a concurrency key by accident."""

from __future__ import annotations

import re
from collections.abc import Callable
from functools import lru_cache
from typing import Final

from node.coordinator.state.state import State
from node.language.messages import ControlPlan
from node.language.v2.expressions.grammar import compile_expression
from node.language.v2.expressions.scope import ExpressionError
from node.tenants import name_of
from node.values.policy_keys import compute_keys_or_shared

_NAMES_SHOWN: Final = 3
_PREFIX: Final = re.compile(r"""\s*(?:'([^']*)'|"([^"]*)")\s*\+""")
_SUFFIX: Final = re.compile(r"""\+\s*(?:'([^']*)'|"([^"]*)")\s*$""")

_Pattern = str | tuple[str, str]
"""The value of a constant key, or the literal prefix and suffix of any other key."""


def shared_key_warnings(
    state: State, tenant: str, workflow_id: str, plan: ControlPlan, may_read: Callable[[str], bool]
) -> list[str]:
    """Return a warning if the plan's keys look like those of other workflows, and neither side has a `scope`."""
    own = _unscoped_keys(plan, tenant)
    shared: set[str] = set()
    others: list[str] = []
    for row, workflow in state.workflows.items() if own else ():
        owner, name = name_of(row)
        if owner != tenant or name == workflow_id:
            continue
        common = own.keys() & _unscoped_keys(state.definitions[workflow.current.plan].plan, tenant).keys()
        if common and may_read(name):
            shared.update(own[pattern] for pattern in common)
            others.append(name)
    if not others:
        return []
    return [
        f"concurrency limits may be shared with other workflows (keys: {_listed(sorted(shared))}; workflows: "
        f'{_listed(sorted(others))}). Add "scope": "workflow" to separate them, or "scope": "tenant" to share them'
    ]


def _listed(names: list[str]) -> str:
    more = f" and {len(names) - _NAMES_SHOWN} more" if len(names) > _NAMES_SHOWN else ""
    return ", ".join(names[:_NAMES_SHOWN]) + more


def _unscoped_keys(plan: ControlPlan, tenant: str) -> dict[_Pattern, str]:
    limits = [plan.concurrency, *(segment.policy.concurrency for segment in plan.segments if segment.policy)]
    texts = [limit.key for limit in limits if limit and limit.key and limit.scope is None]
    return {pattern: text for text in texts if (pattern := _pattern_of(text, tenant)) is not None}


@lru_cache(maxsize=4096)
def _pattern_of(text: str, tenant: str) -> _Pattern | None:
    """Return the pattern of a key expression, or None if it is invalid or specific to one execution."""
    try:
        names = compile_expression(text).names
    except ExpressionError:
        return None
    if "execution" in names:
        return None
    if names <= {"tenant"}:
        return compute_keys_or_shared([text], None, tenant, "")[0]
    prefix, suffix = _PREFIX.match(text), _SUFFIX.search(text)
    return "".join(prefix.groups("")) if prefix else "", "".join(suffix.groups("")) if suffix else ""
