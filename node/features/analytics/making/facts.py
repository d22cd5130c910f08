"""The business figures that a workflow names, evaluated from the record of an execution.

Every voter must find the same, whenever it looks: there is no clock, no key and no payload here. What a fact reads is
known before it is evaluated, input by input and step by step. If any of that is sealed or stored apart, it is not
evaluated at all: `??` and `? :` would tell of it.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable
from enum import Enum
from typing import Any, Final, NamedTuple

import msgspec
from msgspec import Struct

from node.coordinator.state.state import Execution
from node.values.marked import VALUE_MARK
from node.values.references import MARK, VALUE_INLINE_MAX, fields_of, find, text_of_element
from node.values.sealed import SEAL_MARK, TEXT_MARK_BYTES, is_opaque, rewritten
from workflow import codec
from workflow.classes.written import EVERY_INPUT
from workflow.level2.facts import Fact, fact_bytes_max, facts_in
from workflow.level2.operators import scalar_text
from workflow.level2.scope import Scope
from workflow.messages import ControlPlan
from workflow.values import Bytes, Value

fact_work_max: Final = 50_000
"""`Scope.work_left` of one fact: a value that is kept in the record has 32,000 elements at most."""
_CUT: Final = "…"
_DECODED_WHOLE_BYTES_MAX: Final = 1024  # up to here that is faster than finding the fields
_SEAL_BYTES_MAX: Final = 1024  # by which sealing makes a value bigger
_UNREADABLE: Final = (ValueError, TypeError, ArithmeticError, RecursionError, codec.CodecError)


class Facts(NamedTuple):
    """`sealed`: names of those that would have told of a sealed value, and are left out."""

    texts: dict[str, str]
    figures: dict[str, float]
    sealed: tuple[str, ...] = ()


def fact_reader(payload: bytes, plan: ControlPlan) -> Callable[[Execution], Facts] | None:
    """For the executions of one definition; None: it names no facts. Neither raises."""
    if plan.level < 2:
        return None
    try:
        facts = facts_in(_decode_payload(payload).facts)
    except (msgspec.MsgspecError, *_UNREADABLE):
        return None
    return _Reader(facts, plan) if facts else None


class _Payload(Struct):
    facts: Any = None


_decode_payload: Final = msgspec.json.Decoder(_Payload).decode


class _No(Enum):
    """In the place of a value."""

    ABSENT = 1
    UNREADABLE = 2
    SEALED = 3


class _Reader:
    def __init__(self, facts: list[Fact], plan: ControlPlan) -> None:
        self._facts = facts
        roots = {plan.step_ids[at]: at for each in plan.segments if not each.scope for at in each.steps}
        self._steps = {id: roots.get(id) for fact in facts for id in fact.expression.nodes}
        self._terminals = plan.terminals if any(fact.reads_output for fact in facts) else None
        named = [fact.inputs for fact in facts if fact.inputs is not None]
        self._inputs = frozenset[str]().union(*named) if len(named) == len(facts) else None
        self._marked = {fact.name for fact in facts if _reads_marked_input(fact, plan)}

    def __call__(self, x: Execution) -> Facts:
        inputs = self._inputs_of(x)
        nodes = {id: _value(x, None if at is None else x.outputs.get(at)) for id, at in self._steps.items()}
        output = _No.ABSENT
        if self._terminals is not None and x.status == "completed":
            output = _value(x, next((x.outputs[at] for at in self._terminals if at in x.outputs), None))
        if _is_tenant_sealed(x):
            return Facts({}, {}, tuple([fact.name for fact in self._facts]))
        texts: dict[str, str] = {}
        figures: dict[str, float] = {}
        sealed: list[str] = []
        names = {"inputs": inputs} if output is _No.ABSENT else {"inputs": inputs, "output": output}
        scope = Scope(
            names, current={}, nodes={id: each for id, each in nodes.items() if each is not _No.ABSENT}
        )
        for fact in self._facts:
            lacks = _lacks(fact, inputs, nodes, output)
            if _No.SEALED in lacks or fact.name in self._marked:
                sealed.append(fact.name)
            elif _No.UNREADABLE not in lacks:
                _evaluate(fact, scope, texts, figures)
        return Facts(texts, figures, tuple(sealed))

    def _inputs_of(self, x: Execution) -> dict[str, Value] | _No:
        """At least those that are read."""
        context, wanted = x.context, self._inputs
        if context is None or (wanted is not None and not wanted):
            return {}
        try:
            is_plain = not is_opaque(context) and TEXT_MARK_BYTES not in context
            if is_plain and (wanted is None or len(context) <= _DECODED_WHOLE_BYTES_MAX):
                whole = codec.decode(context)
                return whole if type(whole) is dict else _No.UNREADABLE
            fields = fields_of(context)
        except _UNREADABLE:
            return _No.UNREADABLE
        if fields is None:
            return _No.SEALED if _value(x, context) is _No.SEALED else _No.UNREADABLE
        named = [(text_of_element(name) or "", value) for name, value in fields]
        return {name: _value(x, value) for name, value in named if wanted is None or name in wanted}


def _reads_marked_input(fact: Fact, plan: ControlPlan) -> bool:
    """Also where it was not given."""
    marked = plan.marks.inputs if plan.marks is not None else {}
    if fact.inputs is None:
        return bool(marked)
    return any(name in marked or EVERY_INPUT in marked for name in fact.inputs)


def _is_tenant_sealed(x: Execution) -> bool:
    """Then every value is, and so one of each kind tells."""
    for value in (x.context, next(iter(x.outputs.values()), None)):
        bodies = _sealed_in(value) if value is not None and SEAL_MARK in value else ()
        if bodies and not all(body.startswith(VALUE_MARK, 1) for body in bodies):
            return True
    return False


def _sealed_in(value: bytes) -> list[bytes]:
    """What the sealed values in it hold; a text that looks like one is none."""
    bodies: list[bytes] = []

    def note(body: bytes) -> bytes:
        bodies.append(body)
        return b""

    try:
        rewritten(value, note)
    except _UNREADABLE:
        return []
    return bodies


def _value(x: Execution, encoded: bytes | None) -> Value:
    """Or a `_No`."""
    if encoded is None:
        return _No.ABSENT
    if TEXT_MARK_BYTES in encoded or (SEAL_MARK in encoded and _sealed_in(encoded)):
        return _No.SEALED
    try:
        if MARK in encoded and (apart := find(encoded)):
            # Only one that sealing has pushed out of the record can have given a fact before.
            was_kept = any(each.size <= VALUE_INLINE_MAX + _SEAL_BYTES_MAX for each in apart)
            return _No.SEALED if x.key_rows and was_kept else _No.UNREADABLE
        return codec.decode(encoded)
    except _UNREADABLE:
        return _No.UNREADABLE


def _lacks(fact: Fact, inputs: dict[str, Value] | _No, nodes: dict[str, Value], output: Value) -> list[_No]:
    read = [nodes[id] for id in fact.expression.nodes]
    if fact.reads_output:
        read.append(output)
    if fact.inputs is None or fact.inputs:
        read += _of_inputs(inputs, fact.inputs)
    return [each for each in read if type(each) is _No]


def _of_inputs(inputs: dict[str, Value] | _No, names: frozenset[str] | None) -> Iterable[Value]:
    if isinstance(inputs, _No):
        return (inputs,)
    return inputs.values() if names is None else map(inputs.get, names)


def _evaluate(fact: Fact, scope: Scope, texts: dict[str, str], figures: dict[str, float]) -> None:
    """What fails, or gives no text, number, truth value or date, has no value."""
    scope.work_left = scope.calls_left = fact_work_max
    try:
        value = fact.expression.run(scope)
        text = None if type(value) is Bytes else scalar_text(value)
        if text is None:
            return
        texts[fact.name] = text if text.isascii() and len(text) <= fact_bytes_max else _cut(text)
        if isinstance(value, int | float) and type(value) is not bool and math.isfinite(value):
            figures[fact.name] = float(value)
    except _UNREADABLE:
        return


def _cut(text: str) -> str:
    data = text[: fact_bytes_max + 1].encode("utf-8", "replace")
    if len(data) <= fact_bytes_max:
        return data.decode()
    return data[: fact_bytes_max - len(_CUT.encode())].decode("utf-8", "ignore") + _CUT
