"""Evaluates a workflow's facts (its declared business values) from an execution record.

Every voter must get the same result at any time, so evaluation uses no clock, key or externally stored payload. The
inputs and steps that a fact reads are known in advance. If any of them is encrypted or stored externally, the fact is
not evaluated at all, because `??` and `? :` could leak information about the value.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable
from enum import Enum
from typing import Any, Final, NamedTuple

import msgspec
from msgspec import Struct

from node.coordinator.state.executions.execution import Execution
from node.language import codec
from node.language.classification.declarations import EVERY_INPUT
from node.language.messages import ControlPlan
from node.language.v2.expressions.operators import scalar_text
from node.language.v2.expressions.scope import ExpressionScope
from node.language.v2.facts import FactDefinition, fact_bytes_max, facts_in
from node.language.values import Bytes, Value
from node.values.classified_format import CLASSIFIED_VALUE_MARKER
from node.values.credentials import mask_credentials
from node.values.encrypted_format import (
    ENCRYPTED_MARKER,
    ENCRYPTED_TEXT_MARKER_BYTES,
    is_opaque,
    replace_encrypted,
)
from node.values.references import (
    REFERENCE_MARKER,
    VALUE_INLINE_MAX,
    fields_of,
    find_references,
    text_of_element,
)

fact_work_max: Final = 50_000
"""The evaluation budget (`ExpressionScope.work_left`) of one fact. An inline value has at most 32,000 elements."""
_ELLIPSIS: Final = "…"
_DECODED_WHOLE_BYTES_MAX: Final = 1024  # Up to this size, decoding everything is faster than locating fields.
_ENCRYPTION_OVERHEAD_BYTES_MAX: Final = 1024
_UNREADABLE: Final = (ValueError, TypeError, ArithmeticError, RecursionError, codec.CodecError)


class EvaluatedFacts(NamedTuple):
    """The facts of one execution. `encrypted` names those that are omitted because they read an encrypted value."""

    texts: dict[str, str]
    figures: dict[str, float]
    encrypted: tuple[str, ...] = ()


def fact_reader(payload: bytes, plan: ControlPlan) -> Callable[[Execution], EvaluatedFacts] | None:
    """Return a function that evaluates a definition's facts, or None if it has none. Neither function raises."""
    if plan.language_version < 2:
        return None
    try:
        facts = facts_in(_decode_payload(payload).facts)
    except (msgspec.MsgspecError, *_UNREADABLE):
        return None
    return _FactReader(facts, plan) if facts else None


class _Payload(Struct):
    facts: Any = None


_decode_payload: Final = msgspec.json.Decoder(_Payload).decode


class _NoValue(Enum):
    """A placeholder that says why a value is unavailable."""

    ABSENT = 1
    UNREADABLE = 2
    ENCRYPTED = 3


class _FactReader:
    def __init__(self, facts: list[FactDefinition], plan: ControlPlan) -> None:
        self._facts = facts
        roots = {plan.step_ids[at]: at for each in plan.segments if not each.scope for at in each.steps}
        self._steps = {id: roots.get(id) for fact in facts for id in fact.expression.nodes}
        self._terminals = plan.terminals if any(fact.reads_output for fact in facts) else None
        named = [fact.inputs for fact in facts if fact.inputs is not None]
        self._inputs = frozenset[str]().union(*named) if len(named) == len(facts) else None
        self._classified = {fact.name for fact in facts if _reads_classified_input(fact, plan)}

    def __call__(self, x: Execution) -> EvaluatedFacts:
        inputs = self._inputs_of(x)
        nodes = {
            id: _decode_value(x, None if at is None else x.outputs.get(at)) for id, at in self._steps.items()
        }
        output = _NoValue.ABSENT
        if self._terminals is not None and x.status == "completed":
            output = _decode_value(
                x, next((x.outputs[at] for at in self._terminals if at in x.outputs), None)
            )
        if _is_tenant_encrypted(x):
            return EvaluatedFacts({}, {}, tuple([fact.name for fact in self._facts]))
        texts: dict[str, str] = {}
        figures: dict[str, float] = {}
        encrypted: list[str] = []
        names = {"inputs": inputs} if output is _NoValue.ABSENT else {"inputs": inputs, "output": output}
        scope = ExpressionScope(
            names, current={}, nodes={id: each for id, each in nodes.items() if each is not _NoValue.ABSENT}
        )
        for fact in self._facts:
            missing = _missing_values(fact, inputs, nodes, output)
            if _NoValue.ENCRYPTED in missing or fact.name in self._classified:
                encrypted.append(fact.name)
            elif _NoValue.UNREADABLE not in missing:
                _evaluate(fact, scope, texts, figures)
        return EvaluatedFacts(texts, figures, tuple(encrypted))

    def _inputs_of(self, x: Execution) -> dict[str, Value] | _NoValue:
        """Return the execution's inputs, including at least those that the facts read."""
        context, needed = x.context, self._inputs
        if context is None or (needed is not None and not needed):
            return {}
        try:
            context = mask_credentials(context)
            is_plain = not is_opaque(context) and ENCRYPTED_TEXT_MARKER_BYTES not in context
            if is_plain and (needed is None or len(context) <= _DECODED_WHOLE_BYTES_MAX):
                whole = codec.decode(context)
                return whole if type(whole) is dict else _NoValue.UNREADABLE
            fields = fields_of(context)
        except _UNREADABLE:
            return _NoValue.UNREADABLE
        if fields is None:
            return (
                _NoValue.ENCRYPTED if _decode_value(x, context) is _NoValue.ENCRYPTED else _NoValue.UNREADABLE
            )
        named = [(text_of_element(name) or "", value) for name, value in fields]
        return {name: _decode_value(x, value) for name, value in named if needed is None or name in needed}


def _reads_classified_input(fact: FactDefinition, plan: ControlPlan) -> bool:
    """Return whether the fact reads a classified input, even one that was not supplied."""
    classified = plan.marks.inputs if plan.marks is not None else {}
    if fact.inputs is None:
        return bool(classified)
    return any(name in classified or EVERY_INPUT in classified for name in fact.inputs)


def _is_tenant_encrypted(x: Execution) -> bool:
    """Return whether tenant-wide encryption applies. It covers every value, so the context and one output
    are enough.
    """
    for value in (x.context, next(iter(x.outputs.values()), None)):
        bodies = _encrypted_bodies(value) if value is not None and ENCRYPTED_MARKER in value else ()
        if bodies and not all(body.startswith(CLASSIFIED_VALUE_MARKER, 1) for body in bodies):
            return True
    return False


def _encrypted_bodies(value: bytes) -> list[bytes]:
    """Return the bodies of the encrypted values inside a value. Strings that only look encrypted are ignored."""
    bodies: list[bytes] = []

    def collect(body: bytes) -> bytes:
        bodies.append(body)
        return b""

    try:
        replace_encrypted(value, collect)
    except _UNREADABLE:
        return []
    return bodies


def _decode_value(x: Execution, encoded: bytes | None) -> Value:
    """Return the decoded value, or a `_NoValue` if it is unavailable."""
    if encoded is None:
        return _NoValue.ABSENT
    if ENCRYPTED_TEXT_MARKER_BYTES in encoded or (ENCRYPTED_MARKER in encoded and _encrypted_bodies(encoded)):
        return _NoValue.ENCRYPTED
    try:
        if REFERENCE_MARKER in encoded and (references := find_references(encoded)):
            # An external value can have produced a fact earlier only if encryption pushed it over the inline limit.
            was_inline = any(
                each.size <= VALUE_INLINE_MAX + _ENCRYPTION_OVERHEAD_BYTES_MAX for each in references
            )
            return _NoValue.ENCRYPTED if x.key_rows and was_inline else _NoValue.UNREADABLE
        return codec.decode(mask_credentials(encoded))
    except _UNREADABLE:
        return _NoValue.UNREADABLE


def _missing_values(
    fact: FactDefinition, inputs: dict[str, Value] | _NoValue, nodes: dict[str, Value], output: Value
) -> list[_NoValue]:
    read = [nodes[id] for id in fact.expression.nodes]
    if fact.reads_output:
        read.append(output)
    if fact.inputs is None or fact.inputs:
        read += _input_values(inputs, fact.inputs)
    return [each for each in read if type(each) is _NoValue]


def _input_values(inputs: dict[str, Value] | _NoValue, names: frozenset[str] | None) -> Iterable[Value]:
    if isinstance(inputs, _NoValue):
        return (inputs,)
    return inputs.values() if names is None else map(inputs.get, names)


def _evaluate(
    fact: FactDefinition, scope: ExpressionScope, texts: dict[str, str], figures: dict[str, float]
) -> None:
    """Evaluate a fact into `texts` and `figures`. Skip it if it fails, or is not a string, number, boolean or date."""
    scope.work_left = scope.calls_left = fact_work_max
    try:
        value = fact.expression.run(scope)
        text = None if type(value) is Bytes else scalar_text(value)
        if text is None:
            return
        texts[fact.name] = text if text.isascii() and len(text) <= fact_bytes_max else _truncate(text)
        if isinstance(value, int | float) and type(value) is not bool and math.isfinite(value):
            figures[fact.name] = float(value)
    except _UNREADABLE:
        return


def _truncate(text: str) -> str:
    data = text[: fact_bytes_max + 1].encode("utf-8", "replace")
    if len(data) <= fact_bytes_max:
        return data.decode()
    return data[: fact_bytes_max - len(_ELLIPSIS.encode())].decode("utf-8", "ignore") + _ELLIPSIS
