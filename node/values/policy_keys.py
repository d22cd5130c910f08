"""Evaluates the `key` expressions of policies, once for each execution, when it is accepted.

The leader computes the keys of a start or a fork and includes them in the command. Every replica computes the keys of a
child execution while it applies the log, so expressions must be deterministic and do bounded work. They see `inputs`,
`tenant` and `execution.id`. They have no clock, and no time zones, whose rules depend on each node's packages.

A key that reads `item` is computed by the runner that starts the loop, because the coordinator cannot read items.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Callable, Mapping, Sequence
from functools import lru_cache
from typing import Final

from node.errors import Problem, RequestInvalid
from node.language import codec
from node.language.v2.expressions.functions import text_of
from node.language.v2.expressions.grammar import compile_expression
from node.language.v2.expressions.scope import (
    ExpressionError,
    ExpressionScope,
    emulate_release_0_1,
    keeping_parsed_json,
    tolerating_mistakes,
)
from node.language.values import Value
from node.schema.feature_levels import LEVEL_0_1, LEVEL_0_24
from node.values.encrypted_format import blank_opaque_values, is_opaque
from node.values.exact_values import as_json, may_be_exact
from node.values.references import ReferenceInvalid, fields_of, object_of

KEYS_WORK_MAX: Final = 100_000
"""The work budget (`ExpressionScope.work_left`) for all keys of an execution.

It allows about 0.1 s, and is three times as much as inputs in the log can hold.
"""
KEY_CHARS_MAX = 200
ROUTING_KEY_PREFIX: Final = "#"
"""The prefix that distinguishes the input path of a canary release's routing key from policy key expressions."""
KEY_DIGEST: Final = re.compile(r"~[A-Za-z0-9_-]{24}")
"""The form of a key that `Encryptor.hash_text` has hashed."""
BUSINESS_KEY_PREFIX: Final = "="
"""The prefix that marks the expression of `policy.key`, whose value has its own rules for validation and hashing."""


class PolicyKeyInvalid(ValueError):
    """An expression yields no valid key for these inputs. The message names the expression."""


def compute_policy_keys(
    expressions: Sequence[str],
    context: bytes | None,
    tenant: str,
    execution_id: str,
    *,
    level: int | None = None,
) -> list[str]:
    """Return the key of each expression. `level` is as for `compute_keys_or_shared`. Raises PolicyKeyInvalid."""
    inputs = codec.decode(context) if context is not None else {}
    if context is not None and (level is None or level >= LEVEL_0_24) and may_be_exact(context):
        inputs = as_json(inputs)
    scope = ExpressionScope({"inputs": inputs, "tenant": tenant, "execution": {"id": execution_id}})
    scope.work_left = KEYS_WORK_MAX
    return [
        _routing_key_at(text, inputs) if text[:1] == ROUTING_KEY_PREFIX else _evaluate_key(text, scope)
        for text in expressions
    ]


def compute_item_keys(
    expressions: Sequence[str], items: Sequence[bytes], inputs: Value, tenant: str, execution_id: str
) -> dict[str, list[str]]:
    """Return the key of each of a `Spawn`'s items, by expression. Raises PolicyKeyInvalid, which quotes no value."""
    keys: dict[str, list[str]] = {text: [] for text in expressions}
    names: dict[str, Value] = {"inputs": inputs, "tenant": tenant, "execution": {"id": execution_id}}
    if any("inputs" in text for text in expressions):
        names["inputs"] = as_json(inputs)
    for index, encoded in enumerate(items):
        item = codec.decode(encoded)["item"]
        scope = ExpressionScope({**names, "item": as_json(item) if may_be_exact(encoded) else item})
        scope.work_left = KEYS_WORK_MAX
        for text in expressions:
            try:
                with tolerating_mistakes():  # A running loop must keep its keys across an upgrade.
                    keys[text].append(_evaluate_key(text, scope))
            except PolicyKeyInvalid:
                raise PolicyKeyInvalid(
                    f"policy key {text!r} cannot be computed for item {index}: it must return a string of at most "
                    f"{KEY_CHARS_MAX} characters, a number or a boolean; use ?? to give it a default"
                ) from None
    return keys


def masked_item_keys(
    keys: dict[str, list[str]] | None, mask: Callable[[str, str], str]
) -> dict[str, list[str]] | None:
    """Return a `Spawn`'s keys with each one replaced by `mask(expression, key)`."""
    return keys and {text: [mask(text, key) for key in values] for text, values in keys.items()}


def compute_routing_key(path: str, context: bytes | None) -> str:
    """Return the canary routing key at a path of the encoded inputs, such as `inputs.customer`.

    Returns "" if the value is not a valid key or is offloaded, because a canary release never rejects a start.
    """
    if context is None:
        return ""
    try:
        return _routing_key_at(
            path, codec.decode(blank_opaque_values(context) if is_opaque(context) else context)
        )
    except codec.CodecError, ReferenceInvalid:
        return ""


@lru_cache(maxsize=1024)
def split_input_path(path: str) -> tuple[str, ...]:
    """Return the field names in a path: `inputs.order["shop-id"]` gives `order` and `shop-id`."""
    return tuple(re.findall(r'[^.\[\]"]+', path)[1:])


def _routing_key_at(path: str, value: Value) -> str:
    for name in split_input_path(path):
        value = value.get(name) if type(value) is dict else None
    key = value if type(value) is str else text_of(value) if type(value) in (float, int, bool) else ""
    return key if len(key) <= KEY_CHARS_MAX else ""


def why_invalid_business_key(key: str) -> str:
    """Return why a text cannot be a business key, without quoting it, or "" if it can."""
    is_valid = 0 < len(key) <= KEY_CHARS_MAX and key.isprintable()
    return "" if is_valid else f"must be 1 to {KEY_CHARS_MAX} printable characters"


def _evaluate_key(text: str, scope: ExpressionScope) -> str:
    if text.startswith(BUSINESS_KEY_PREFIX):
        key = _evaluate_key(text[1:], scope)
        if problem := why_invalid_business_key(key):
            raise PolicyKeyInvalid(f"the value of policy.key ({text[1:]}) {problem}")
        return key
    try:
        compiled = compile_expression(text)
        if any(call.has_zone() or (emulate_release_0_1.get() and call.is_newer()) for call in compiled.calls):
            raise ExpressionError(f"a function in {text!r} is not for keys")
        with keeping_parsed_json():
            value = compiled.evaluate(scope)
        key = "" if value is None or isinstance(value, dict | list) else text_of(value)
        key.encode()  # raises for a lone surrogate, which cannot be stored
    except ExpressionError as error:
        raise PolicyKeyInvalid(f"policy key: {error}") from None
    except Exception as error:  # otherwise every voter would hit it, again after each restart
        raise PolicyKeyInvalid(f"policy key {text!r} fails: {type(error).__name__}: {error}") from error
    if value is None or isinstance(value, dict | list):
        raise PolicyKeyInvalid(f"policy key {text!r} must be a string, number or boolean")
    if len(key) > KEY_CHARS_MAX:
        raise PolicyKeyInvalid(f"policy key {text!r} gives {len(key)} characters (limit: {KEY_CHARS_MAX})")
    return key


KEYS_NEEDED: Final = "keys_needed"
"""The error code that requests precomputed keys, because the coordinator cannot read encrypted inputs.

It goes to the sender of a start, or to the step that starts a child execution.
"""


KEY_FAILED: Final = "key_failed"
"""The error code for a sender that reported a failing key expression. Only the sender knows the cause."""


def failing_keys(error: RequestInvalid, context: bytes | None, tenant: str, execution_id: str) -> set[str]:
    """Return ids of the requested expressions that fail for these inputs and defaults, for `has_failed_key`."""
    failing = set()
    for text in missing_keys(error) or ():
        try:
            compute_policy_keys([text], context, tenant, execution_id)
        except PolicyKeyInvalid:
            failing.add(_failure_id(text, defaults_needed(error)))
    return failing


def has_failed_key(
    expressions: Sequence[str], failed: Sequence[str], inputs: bytes | None, bound: bytes | None
) -> bool:
    """Return whether the sender reported that one of the expressions fails with the defaults in `bound`."""
    defaults = _defaults_in(bound, inputs)
    return any(_failure_id(text, defaults) in failed for text in expressions)


def _failure_id(text: str, defaults: bytes) -> str:
    """Identify a failure by expression and defaults, because another version's defaults may yield a key."""
    return f"{hashlib.sha256(defaults).hexdigest()[:16]} {text}"


def _defaults_in(bound: bytes | None, inputs: bytes | None) -> bytes:
    known = {name for name, _ in fields_of(inputs) or ()} if inputs is not None else set()
    return object_of([field for field in fields_of(bound) or () if field[0] not in known] if bound else [])


def require_supplied_keys(
    expressions: Sequence[str], given: Mapping[str, str], inputs: bytes | None, bound: bytes | None
) -> list[str]:
    """Return the keys that the sender of encrypted inputs has computed.

    If any is missing, raises RequestInvalid with the expressions and with the defaults that `bound` adds to `inputs`.
    """
    if all(text in given for text in expressions):
        return [given[text] for text in expressions]
    defaults = _defaults_in(bound, inputs).hex()
    problems = [Problem(defaults, text, KEYS_NEEDED) for text in expressions]
    raise RequestInvalid(
        "the keys of the workflow's policies are needed", code=KEYS_NEEDED, problems=problems
    )


def missing_keys(error: RequestInvalid) -> list[str] | None:
    """Return the expressions that a KEYS_NEEDED error requests, or None for any other error."""
    return [problem.message for problem in error.problems] if error.detail_code == KEYS_NEEDED else None


def defaults_needed(error: RequestInvalid) -> bytes:
    """Return the encoded defaults in a KEYS_NEEDED error."""
    return bytes.fromhex(error.problems[0].path)


def compute_child_keys(
    expressions: Sequence[str], inputs: bytes | None, tenant: str, execution_id: str
) -> dict[str, str]:
    """Return the policy keys of a child by expression. If one fails, all are "", and `KEY_FAILED` is added."""
    try:
        with tolerating_mistakes():
            return dict(
                zip(expressions, compute_policy_keys(expressions, inputs, tenant, execution_id), strict=True)
            )
    except PolicyKeyInvalid, codec.CodecError:
        return dict.fromkeys([*expressions, KEY_FAILED], "")


def compute_keys_or_shared(
    expressions: Sequence[str],
    context: bytes | None,
    tenant: str,
    execution_id: str,
    *,
    level: int | None = None,
) -> list[str]:
    """Compute the policy keys, or return "" for all of them if that fails.

    All such executions share the empty key, which is the strictest choice.

    While the log is applied, `level` is the cluster feature level. At 1, expression functions behave as in release
    0.1.0. Below 21, the exact form of a Python value is read as it is. None selects the current behaviour.
    """
    token = emulate_release_0_1.set(level == LEVEL_0_1)
    try:
        with tolerating_mistakes():
            return compute_policy_keys(expressions, context, tenant, execution_id, level=level)
    except PolicyKeyInvalid, codec.CodecError:
        return [""] * len(expressions)
    finally:
        emulate_release_0_1.reset(token)
