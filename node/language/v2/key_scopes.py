"""Decides which workflows share the keys of `cache`, `rate_limiter` and `throttle` steps."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Mapping
from contextlib import suppress
from typing import Any, Final

from node.language.definition import Definition
from node.language.mocks.provided_results import GIVEN, TEST_RUN_KEY

KEYED_STEP_TYPES: Final = frozenset({"cache", "rate_limiter", "throttle"})


def key_scope_of(data: Mapping[str, Any]) -> str | None:
    """Return a keyed step's `scope`, or "" if its keys belong to the workflow by default.

    Return None for a limiter with a `key` and no `scope`, because naming a key is how workflows share a limit.
    """
    return str(data.get("scope") or "") or (None if data.get("key") else "")


def key_scopes_of(definition: Definition) -> dict[str, str]:
    """Return the `key_scope_of` each step that has one, by step ID."""
    steps = [
        step for step in definition.steps if step.type in KEYED_STEP_TYPES and definition.language_version > 1
    ]
    return {step.id: scope for step in steps if (scope := key_scope_of(step.raw or {})) is not None}


def key_owner_of(definition: Definition, plan_hash: bytes) -> str:
    """Return the name that owns the keys of an execution without a workflow ID.

    All test runs of one draft have the same owner, so that testing one step finds what testing another has stored.
    """
    if GIVEN in definition.step_types and any(step.type in KEYED_STEP_TYPES for step in definition.steps):
        with suppress(ValueError, LookupError, TypeError):
            draft = json.loads(definition.canonical)[TEST_RUN_KEY]["workflow"]
            return hashlib.sha256(json.dumps(draft).encode()).hexdigest()
    return plan_hash.hex()
