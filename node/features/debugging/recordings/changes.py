"""Lists the fields that an event changed, each named by the expression that reads it. Pure."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from itertools import islice
from typing import Final

from node.features.debugging.recordings.inspector import ExecutionInspector, ExecutionPosition
from node.features.debugging.recordings.ledger import LoopRound, Path
from node.features.debugging.recordings.responses import ValueChange
from node.language import codec
from node.language.v2.plan import ITEM
from node.language.values import Value
from node.values.references import find_references

CHANGED_MAX: Final = 50
COMPARED_BYTES_MAX: Final = 1024 * 1024
"""A larger value is not decoded for comparison. It is reported as changed as a whole."""
_DEPTH_MAX: Final = 8
_ROUNDS_BACK_MAX: Final = 100
"""How many earlier rounds are searched for a value to compare with.

The previous round may have none, because rounds run concurrently and some skip the step.
"""
_RESULTS_MAX: Final = 1000
"""The most results compared for one event. A summarized loop can have thousands."""

_NAME: Final = re.compile(r"[A-Za-z_$][A-Za-z0-9_$]*")
_NONE: Final = object()


def field_name(of: str, field: str) -> str:
    """Return the expression that reads a field, such as `node.basket` or `node["my-step"]`."""
    return f"{of}.{field}" if _NAME.fullmatch(field) else f"{of}[{json.dumps(field, ensure_ascii=False)}]"


def changes_at(inspector: ExecutionInspector, seq: int) -> tuple[list[ValueChange], bool]:
    """Return the changes since the previous event, and whether the list is truncated."""
    found = list(islice(_changes(inspector, seq), CHANGED_MAX + 1))
    return found[:CHANGED_MAX], len(found) > CHANGED_MAX or len(
        inspector.ledger.results_by_event.get(seq, ())
    ) > _RESULTS_MAX


def _changes(inspector: ExecutionInspector, seq: int) -> Iterator[ValueChange]:
    ledger = inspector.ledger
    for round, result in ledger.results_by_event.get(seq, [])[:_RESULTS_MAX]:
        before = ledger.result(round, result.step, seq - 1)
        for other in _rounds_before(inspector, round, seq) if before is None else ():
            if (before := ledger.result(other, result.step, seq)) is not None:
                break
        name = field_name("node", result.step)
        yield from _diff_encoded(
            inspector, name, result.path, before.value if before else None, result.value or None
        )
    if seq == 1:
        return
    position = inspector.find(seq, None, None)
    assert position is not None, "an event has its place"
    yield from _item_and_input_changes(inspector, position)
    now, then = ExecutionPosition(seq, None), ExecutionPosition(seq - 1, None)
    if inspector.base(seq).record.context != inspector.base(seq - 1).record.context:
        yield from _diff_values(
            inspector,
            "inputs",
            (),
            inspector.initial_state(seq - 1).inputs,
            inspector.initial_state(seq).inputs,
        )
    if inspector.write(now) is not inspector.write(then):
        old, new = inspector.shared(then).state, inspector.shared(now).state
        yield from _diff_values(inspector, "variables", (), old.variables, new.variables)
        yield from _diff_values(inspector, "context", (), old.context, new.context)


def _item_and_input_changes(
    inspector: ExecutionInspector, position: ExecutionPosition
) -> Iterator[ValueChange]:
    """Yield the changes for the item of a starting round and for an edited input."""
    seq, round = position.seq, position.round
    if round is not None and round.began == seq and round.item is not None:
        other = next((each for each in _rounds_before(inspector, round, seq) if each.item is not None), None)
        before = None if other is None else inspector.item(ExecutionPosition(seq, other))
        yield from _diff_encoded(inspector, "item", round.path, before, inspector.item(position))
    edit, earlier = inspector.edit(position), position._replace(seq=seq - 1)
    if edit is not None and edit.seq == seq:
        before = inspector.item(earlier) if edit.source == ITEM else inspector.encoded(earlier, edit.source)
        yield from _diff_encoded(inspector, "input", position.path, before, edit.value)


def _rounds_before(inspector: ExecutionInspector, round: LoopRound | None, seq: int) -> Iterator[LoopRound]:
    if round is None:
        return
    *outer_path, index = round.path
    for earlier in range(index - 1, max(index - 1 - _ROUNDS_BACK_MAX, -1), -1):
        found = inspector.ledger.round(round.loop, (*outer_path, earlier), seq)
        if found is not None:
            yield found


def _diff_encoded(
    inspector: ExecutionInspector, name: str, path: Path, before: bytes | None, after: bytes | None
) -> Iterator[ValueChange]:
    if before == after:
        return
    if before is None or after is None or max(_size(before), _size(after)) > COMPARED_BYTES_MAX:
        yield ValueChange(name, path, before, after)
    else:
        yield from _diff_values(inspector, name, path, inspector.decrypt(before), inspector.decrypt(after))


def _size(encoded: bytes) -> int:
    return len(encoded) + sum([reference.size for reference in find_references(encoded)])


def _diff_values(
    inspector: ExecutionInspector, name: str, path: Path, before: Value, after: Value
) -> Iterator[ValueChange]:
    for field, *values in _differences(name, before, after, _DEPTH_MAX):
        old, new = [None if value is _NONE else inspector.encode_for_response(value) for value in values]
        yield ValueChange(field, path, old, new)


def _differences(name: str, before: Value, after: Value, depth: int) -> Iterator[tuple[str, Value, Value]]:
    if before is after:
        return
    if depth and type(before) is dict and type(after) is dict:
        for key in after | before:
            old, new = before.get(key, _NONE), after.get(key, _NONE)
            yield from _differences(field_name(name, key), old, new, depth - 1)
    elif depth and type(before) is list and type(after) is list:
        for index in range(max(len(before), len(after))):
            old, new = [each[index] if index < len(each) else _NONE for each in (before, after)]
            yield from _differences(f"{name}[{index}]", old, new, depth - 1)
    elif before is _NONE or after is _NONE or codec.encode(before) != codec.encode(after):
        # true must differ from 1
        yield name, before, after
