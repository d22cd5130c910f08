"""From something that was read to what it is: a step's result, the item of a round, an input, a variable."""

from __future__ import annotations

from bisect import bisect_right
from dataclasses import replace

from node.coordinator.replay.ledger import Round
from node.coordinator.replay.origins.clues import (
    Clue,
    Found,
    Part,
    Read,
    id_of,
    name_of,
    of_read,
    part_of,
    same,
)
from node.coordinator.replay.origins.results import Results
from node.coordinator.replay.origins.steps import ROUND, SHARED, items_of
from node.coordinator.replay.sight import Place, Sight
from node.errors import ThaiyyalError
from workflow.level2.plan import ITEM
from workflow.level2.traces import UNKNOWN, Path, keys_of
from workflow.values import Value


def behind(read: Read, results: Results) -> Clue:
    """The next clue."""
    sight, place, (root, *rest), value = read
    keys = tuple(rest)
    if root == "input" or (root == "item" and place.round is None):
        sources = sight.sources(place)
        if not sources:
            return of_read(read).being("constant", "no edge has brought anything")
        return read._replace(path=("item", *keys) if sources[0] == ITEM else ("node", sources[0], *keys))
    if root in ("item", "index", "loop"):
        return _of_loop(read._replace(path=read.path if root == "loop" else ("loop", *read.path)), results)
    if root in ("variables", "context", "inputs") and not keys:
        if root == "inputs" and sight.timeline.record.parent is None:
            return replace(of_read(read), step=None).being("input", "")
        return _of_fields(read, "all that it has")
    match root:
        case "node":
            return _edited(read, str(keys[0]), keys[1:], results) or _of_step(read, str(keys[0]), keys[1:])
        case "inputs":
            return _input(read, results)
        case "variables" | "context":
            return _of_state(read, results)
        case "execution":
            return of_read(read).being("runtime", "the id of the execution")
        case "secrets":
            return replace(of_read(read), name=name_of(read.path[:2]), value=UNKNOWN).being(
                "secret", "a secret"
            )
        case "now()" | "link()":
            what = "the clock" if root == "now()" else "a link that a node has made"
            return replace(of_read(read), value=UNKNOWN).being(
                "runtime", f"{what}; what it gave is not recorded"
            )
    if root == ROUND:
        return _of_round(sight, place, int(keys[0]), keys[1:], value, results)
    assert root == SHARED, "no other name is in a scope"
    writer = sight.writer(place, str(keys[0]))
    assert writer is not None, "it was looked up"
    return Part(sight, writer, ("value", *keys[1:]), value)


def _of_fields(read: Read, text: str) -> Found:
    value = read.value
    fields = [read._replace(path=(*read.path, key), value=value[key]) for key in keys_of(value)]
    return of_read(read).being("step", text, *fields)


def _of_step(read: Read, step: str, keys: Path) -> Clue:
    result = read.sight.result(read.place, step)
    if result is None:
        return of_read(read).being("unknown", f"the recording does not tell when {step} has run")
    return Part(read.sight, result, keys, read.value)


def _edited(read: Read, source: str, keys: Path, results: Results) -> Found | None:
    """Where the step got a person's value in place of that."""
    sight, place = read.sight, read.place
    edit = sight.edit(place)
    if edit is None or edit.source != source:
        return None
    line = replace(of_read(read), name=name_of(("input", *keys)), came=edit.seq)
    replaced: Clue | None = None
    if source == ITEM and place.round is not None and place.round.item is not None:
        before = part_of(sight.opened(place.round.item), ("item", *keys))
        replaced = None if before is UNKNOWN else _item(sight, place.round, keys, before, results)
    elif (result := sight.result(place, source)) is not None:
        before = part_of(sight.opened(result.value), keys)
        replaced = None if before is UNKNOWN else Part(sight, result, keys, before)
    text = "the input was edited when its dead letter was redriven"
    return (
        line.being("edited", text)
        if replaced is None
        else line.being("edited", f"{text}, in place of", replaced)
    )


def _of_state(read: Read, results: Results) -> Clue:
    sight, place, (root, name, *keys), value = read
    writer = sight.writer(place, f"{root}.{name}")
    if writer is None:
        if root == "context":
            return read._replace(path=("inputs", name, *keys))
        return of_read(read).being("unknown", "the step that has set it is not in this recording")
    written = sight.opened(writer.value)
    for field in (("variables", name), ("constants", name), ("value",)):
        if same(part_of(written, (*field, *keys)), value):
            return Part(sight, writer, (*field, *keys), value)
    return of_read(read).being(
        "unknown", f"{writer.step} has set it, and has been given another result since"
    )


def _input(read: Read, results: Results) -> Found:
    sight, keys = read.sight, read.path[1:]
    record = sight.base(read.place.seq).record
    since = next(turn.first for turn in sight.timeline.turns if turn.base.record.plan == record.plan)
    line = Found(record.id, name_of(read.path), read.value, None, (), min(since, read.place.seq))
    given = sight.opened(record.context) if record.context else {}
    if type(given) is dict and keys[0] not in given:
        return line.being("constant", "the default of the input")
    if record.parent is None:
        return line.being("input", "")
    try:
        return results.given_to_child(sight, line, keys)
    except ThaiyyalError as error:
        return line.being(
            "input", f"given by execution {record.parent.id}, which cannot be looked into: {error}"
        )


def _of_loop(read: Read, results: Results) -> Clue:
    """`loop.outer.item.total`, and the like."""
    round, keys = read.place.round, read.path[1:]
    while round is not None and keys[:1] == ("outer",):
        round, keys = round.outer, keys[1:]
    if round is None:
        return of_read(read).being("constant", "there is no loop around")
    if not keys:
        return _of_fields(read, f"the round of {round.loop}")
    if keys[0] == "index":
        return _of_round_itself(read.sight, round, keys, read.value).being(
            "runtime", "the number of the round"
        )
    edited = _edited(read, ITEM, keys[1:], results) if round is read.place.round else None
    return edited or _item(read.sight, round, keys[1:], read.value, results)


def _of_round_itself(sight: Sight, round: Round, path: Path, value: Value) -> Found:
    return Found(id_of(sight), name_of(path), value, None, round.path, round.began)


def _item(sight: Sight, round: Round, keys: Path, value: Value, results: Results) -> Clue:
    line, number = _of_round_itself(sight, round, ("item", *keys), value), round.path[-1]
    place = _place_of_loop(sight, round)
    step = sight.step(place)
    if step is None:
        return line.being("unknown", f"an item of {round.loop}, whose definition is not kept")
    if step.type == "approval":
        return line.being("runtime", f"what a reminder of {round.loop} is told")
    if step.type == "while_loop":
        if number == 0:
            return Read(sight, place, ("input", *keys), value)
        return _of_round(sight, place, number - 1, keys, value, results)
    if place.run is None and sight.timeline.record.origin is not None:
        return results.kept_item(sight, line, round, keys)
    making = results.making(sight, place, None)
    trace = items_of(making).at((number, *keys))
    return results.judged(replace(line, text=f"an item of {round.loop}"), sight, place, making, trace)


def _place_of_loop(sight: Sight, round: Round) -> Place:
    """As its step saw things when it asked for this round."""
    runs = sight.ledger.runs.get((round.outer, round.loop), [])
    before = bisect_right(runs, round.turn, key=lambda run: run.turn)
    run = runs[before - 1] if before else None
    return Place(min(run.seq if run else round.began, sight.timeline.last), round.outer, round.loop, run)


def _of_round(sight: Sight, place: Place, number: int, keys: Path, value: Value, results: Results) -> Clue:
    """The result of a round of the loop `place.step`."""
    loop, path = place.step or "", (*place.path, number)
    found = results.of_round(sight, place, path, keys, value)
    if found is not None:
        return found
    step = sight.step(place)
    if step is not None and step.type == "for_each":
        line = of_read(Read(sight, place, ("node", loop, "results", number, *keys), value))
    elif place.run is not None and place.run.result.spawn is None:
        line = of_read(Read(sight, place, ("node", loop, "final_value", *keys), value))
    else:
        line = replace(
            of_read(Read(sight, place, ("item", *keys), value)), step=None, path=(*place.path, number + 1)
        )
    failure = results.failure_in(sight, path, loop)
    if value is None and failure is not None:
        return replace(line, came=failure.seq).being("error", f"round {number} has failed at {failure.step}")
    if value is None:
        return line.being("step", f"round {number} has ended without a result")
    return line.being("kept", f"the result of round {number}, which is not in this recording")
