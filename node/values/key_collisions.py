"""Finds the keys of a definition that have no `scope`, and tells whether two concurrency keys can collide."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Sequence
from functools import lru_cache
from itertools import islice
from typing import Any, Final, NamedTuple

from node.language.v2.expressions.grammar import compile_expression
from node.language.v2.expressions.scope import ExpressionError
from node.language.v2.key_scopes import KEYED_STEP_TYPES, key_scope_of
from node.values.policy_keys import compute_keys_or_shared

SCOPE_MISSING: Final = "scope_missing"
"""The code of the problem that asks for a key's `scope`."""
CONCURRENCY: Final = "concurrency"

_NAMES_SHOWN: Final = 3
_KEYS_MAX: Final = 10_000
_PREFIX: Final = re.compile(r"""\s*(?:'([^']*)'|"([^"]*)")\s*\+""")
_SUFFIX: Final = re.compile(r"""\+\s*(?:'([^']*)'|"([^"]*)")\s*$""")

KeyPattern = str | tuple[str, str]
"""The value of a constant key, or the literal prefix and suffix of any other key."""


class KeyUse(NamedTuple):
    """A concurrency limit with the key expression `name`, or a keyed step of the type `kind` with the ID `name`."""

    path: str
    kind: str
    name: str
    scope: str


def key_uses_in(tree: Any) -> Iterator[KeyUse]:
    """Yield the concurrency keys and keyed steps of a parsed definition, which need not be valid."""
    if _field(tree, "language") != 2:
        return
    nodes = _field(tree, "nodes")
    steps = {f"nodes[{at}].": node for at, node in enumerate(nodes if type(nodes) is list else ())}
    for place, holder in {"": tree, **steps}.items():
        limit = _field(_field(holder, "policy"), CONCURRENCY)
        if type(key := _field(limit, "key")) is str:
            yield KeyUse(f"{place}policy.concurrency.key", CONCURRENCY, key, str(limit.get("scope") or ""))
    for place, node in steps.items():
        kind, data = _field(node, "type"), _field(node, "data")
        is_keyed = type(kind) is str and kind in KEYED_STEP_TYPES and isinstance(data, dict)
        if is_keyed and (scope := key_scope_of(data)) is not None:
            yield KeyUse(f"{place}data", kind, str(node.get("id")), scope)


def unscoped_keys_in(payload: bytes) -> tuple[KeyUse, ...]:
    """Return the keys without a `scope` in a JSON definition, which need not be valid."""
    try:
        tree = json.loads(payload, parse_int=float)
    except ValueError, RecursionError:
        return ()
    return tuple(islice((key for key in key_uses_in(tree) if not key.scope), _KEYS_MAX))


def _field(value: Any, name: str) -> Any:
    return value.get(name) if isinstance(value, dict) else None


@lru_cache(maxsize=4096)
def key_pattern(text: str, tenant: str) -> KeyPattern | None:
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


def collision_message(others: Sequence[str]) -> str:
    """Return the problem of a concurrency key that the workflows `others` also use. It is empty if all are hidden."""
    more = f" and {len(others) - _NAMES_SHOWN} more" if len(others) > _NAMES_SHOWN else ""
    names = f" ({', '.join(sorted(others)[:_NAMES_SHOWN])}{more})" if others else ""
    return (
        f"another workflow{names} can have the same concurrency key, so each would block the other. Next to the key, "
        'add "scope": "workflow" for a limit of its own, or "scope": "tenant" to share the limit'
    )
