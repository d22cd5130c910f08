"""What an event has changed, field by field, each under the expression that gives it. Pure."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from itertools import islice
from typing import Final

from node.coordinator.replay.answers import Changed
from node.coordinator.replay.ledger import Path, Round
from node.coordinator.replay.sight import Place, Sight
from node.values.references import find
from workflow import codec
from workflow.level2.plan import ITEM
from workflow.values import Value

CHANGED_MAX: Final = 50
COMPARED_BYTES_MAX: Final = 1024 * 1024
"""A bigger value is not opened for this: it is named as a whole."""
_DEPTH_MAX: Final = 8
_ROUNDS_BACK_MAX: Final = 100
"""So far back a round is looked for to compare with: rounds run side by side, and in some a step is skipped."""
_RESULTS_MAX: Final = 1000
"""Of one event: of a loop that is summed up there are thousands."""

_NAME: Final = re.compile(r"[A-Za-z_$][A-Za-z0-9_$]*")
_NONE: Final = object()


def field_name(of: str, field: str) -> str:
    """`node.basket`, `node["my-step"]`."""
    return f"{of}.{field}" if _NAME.fullmatch(field) else f"{of}[{json.dumps(field, ensure_ascii=False)}]"


def changes_at(sight: Sight, seq: int) -> tuple[list[Changed], bool]:
    """Since the event before, and whether there is more."""
    found = list(islice(_changes(sight, seq), CHANGED_MAX + 1))
    return found[:CHANGED_MAX], len(found) > CHANGED_MAX or len(sight.ledger.news.get(seq, ())) > _RESULTS_MAX


def _changes(sight: Sight, seq: int) -> Iterator[Changed]:
    ledger = sight.ledger
    for round, result in ledger.news.get(seq, [])[:_RESULTS_MAX]:
        before = ledger.result(round, result.step, seq - 1)
        for other in _rounds_before(sight, round, seq) if before is None else ():
            if (before := ledger.result(other, result.step, seq)) is not None:
                break
        name = field_name("node", result.step)
        yield from _of_stored(
            sight, name, result.path, before.value if before else None, result.value or None
        )
    if seq == 1:
        return
    place = sight.find(seq, None, None)
    assert place is not None, "an event has its place"
    yield from _of_place(sight, place)
    now, then = Place(seq, None), Place(seq - 1, None)
    if sight.base(seq).record.context != sight.base(seq - 1).record.context:
        yield from _of(sight, "inputs", (), sight.first_state(seq - 1).inputs, sight.first_state(seq).inputs)
    if sight.write(now) is not sight.write(then):
        old, new = sight.shared(then).state, sight.shared(now).state
        yield from _of(sight, "variables", (), old.variables, new.variables)
        yield from _of(sight, "context", (), old.context, new.context)


def _of_place(sight: Sight, place: Place) -> Iterator[Changed]:
    """The item of a round that begins, and an input that is edited."""
    seq, round = place.seq, place.round
    if round is not None and round.began == seq and round.item is not None:
        other = next((each for each in _rounds_before(sight, round, seq) if each.item is not None), None)
        before = None if other is None else sight.item(Place(seq, other))
        yield from _of_stored(sight, "item", round.path, before, sight.item(place))
    edit, earlier = sight.edit(place), place._replace(seq=seq - 1)
    if edit is not None and edit.seq == seq:
        before = sight.item(earlier) if edit.source == ITEM else sight.encoded(earlier, edit.source)
        yield from _of_stored(sight, "input", place.path, before, edit.value)


def _rounds_before(sight: Sight, round: Round | None, seq: int) -> Iterator[Round]:
    if round is None:
        return
    *around, index = round.path
    for earlier in range(index - 1, max(index - 1 - _ROUNDS_BACK_MAX, -1), -1):
        found = sight.ledger.round(round.loop, (*around, earlier), seq)
        if found is not None:
            yield found


def _of_stored(
    sight: Sight, name: str, path: Path, before: bytes | None, after: bytes | None
) -> Iterator[Changed]:
    if before == after:
        return
    if before is None or after is None or max(_size(before), _size(after)) > COMPARED_BYTES_MAX:
        yield Changed(name, path, before, after)
    else:
        yield from _of(sight, name, path, sight.opened(before), sight.opened(after))


def _size(encoded: bytes) -> int:
    return len(encoded) + sum([reference.size for reference in find(encoded)])


def _of(sight: Sight, name: str, path: Path, before: Value, after: Value) -> Iterator[Changed]:
    for field, *values in _differences(name, before, after, _DEPTH_MAX):
        old, new = [None if value is _NONE else sight.shown(value) for value in values]
        yield Changed(field, path, old, new)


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
    elif before is _NONE or after is _NONE or codec.encode(before) != codec.encode(after):  # true is not 1
        yield name, before, after
