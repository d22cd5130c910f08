"""Two definitions that began from one, as one: three-way, by step and field.

The rules are those of the editor (web/src/pages/editor/drafts/merge.ts). Nobody looks at a clean merge before Git
commits it, so more is a conflict here: two new steps of one id, and changes that are sound alone but not together.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from graphlib import CycleError, TopologicalSorter
from itertools import count
from typing import Any, Final, NamedTuple, TypeVar

from workflow.renaming import names_set_by, renamed, with_inputs_renamed
from workflow.versions.difference import (
    ABSENT,
    GRAPH,
    EdgeKey,
    Tree,
    by_target,
    difference,
    edges_of,
    has_ids,
    is_moved,
    reordered,
    steps_of,
)
from workflow.versions.meaning import OF_BOXES, OF_FLOW

Key = TypeVar("Key")

_PLACE: Final = OF_BOXES | {"x", "y", "viewport"}
"""Where something stands and how big it is drawn: nobody is asked about that."""
_PINNED: Final = "_samples"
_NOTES: Final = "_notes"
_GONE: Final = "gone_by_the_merge_"


class Conflict(NamedTuple):
    """`step` "": of the workflow itself; `field` "": the whole step."""

    step: str
    field: str
    why: str
    ours: Any = ABSENT
    theirs: Any = ABSENT


class Merged(NamedTuple):
    """`tree` has ours wherever there is a conflict."""

    tree: Tree
    conflicts: list[Conflict]


def merged(base: Tree, ours: Tree, theirs: Tree) -> Merged:
    """Of three trees for which `is_graph` holds."""
    merge, sides = _Merge(), (base, ours, theirs)
    steps = merge.steps(*sides)
    graph = {"nodes": list(steps.values()), "edges": merge.edges(steps, *sides)}
    gone = steps_of(base).keys() - steps.keys()
    rest = merge.fields("", (), *(_rest_of(side, base, gone, merge.rescued) for side in sides))
    for name, items in graph.items():
        if items or name in rest:
            rest[name] = items or ([] if ours.get(name, []) is not None else None)
    together = [*_dangling(rest, *sides), *_of_other_level(*sides), *_new_circle(rest, ours, theirs)]
    return Merged(rest, [*merge.conflicts, *together, *_lost_orders(rest, *sides)])


class _Merge:
    def __init__(self) -> None:
        self.conflicts: list[Conflict] = []
        self.rescued: set[str] = set()  # steps that stay although theirs has removed them

    def value(self, step: str, path: tuple[str, ...], base: Any, ours: Any, theirs: Any) -> Any:
        if _identical(base, theirs) or _identical(ours, theirs):
            return ours
        if _identical(base, ours):
            return theirs
        top = path[0] if path and not step else ""
        if path and path[-1] in _PLACE and len(path) == (3 if top == _NOTES else 1):
            return ours
        if top == _NOTES and len(path) == 1:
            lists = [[] if side is ABSENT else side for side in (base, ours, theirs)]
            if all(map(has_ids, lists)):
                return list(self._notes(*({note["id"]: note for note in side} for side in lists))) or ABSENT
        is_group = top == _PINNED and len(path) < 3  # who has no pins has none of any kind
        one, other = ({} if is_group and side is ABSENT else side for side in (ours, theirs))
        if type(one) is dict and type(other) is dict and (top != _PINNED or is_group):
            fields = self.fields(step, path, base if type(base) is dict else {}, one, other)
            return ABSENT if is_group and not fields else fields
        if theirs in (base, ours):
            return ours
        if base == ours:
            return theirs
        self.conflicts.append(Conflict(step, ".".join(path), "changed on both sides", ours, theirs))
        return ours

    def fields(self, step: str, path: tuple[str, ...], *sides: Tree) -> Tree:
        found = {
            name: self.value(step, (*path, name), *(side.get(name, ABSENT) for side in sides))
            for name in _in_order(*sides)
        }
        return {name: value for name, value in found.items() if value is not ABSENT}

    def _notes(self, *sides: Tree) -> Iterator[Tree]:
        """Two new ones of one id both stay."""
        ids = _in_order(*sides)
        taken = set(ids)
        for id in ids:
            had, one, other = (side.get(id, ABSENT) for side in sides)
            if had is ABSENT and ABSENT not in (one, other) and one != other:
                taken.add(free := next(name for n in count(2) if (name := f"{id}_{n}") not in taken))
                yield from (other, one | {"id": free})
            elif ABSENT in (one, other) and _unplaced(had) == _unplaced(other if one is ABSENT else one):
                continue
            elif (note := self.value("", (_NOTES, id), had, one, other)) is not ABSENT:
                yield note

    def steps(self, *sides: Tree) -> dict[str, Tree]:
        base, ours, theirs = map(steps_of, sides)
        our_edges, their_edges = (_new_edges(sides[0], side) for side in sides[1:])
        found = {}
        for id in _in_order(base, ours, theirs):
            had, one, other = (side.get(id, ABSENT) for side in (base, ours, theirs))
            left = other if one is ABSENT else one
            we_join, they_join = our_edges.get(id, set()), their_edges.get(id, set())
            if had is ABSENT:
                found[id] = left
                if ABSENT not in (one, other) and _unplaced(one) != _unplaced(other):
                    self.conflicts.append(Conflict(id, "", "both sides added a step of this id", one, other))
                elif we_join - they_join and they_join - we_join:
                    self.conflicts.append(Conflict(id, "", "both sides added it, with different edges"))
            elif ABSENT not in (one, other):
                found[id] = self._step(id, had, one, other)
            elif (edges := we_join | they_join) or _unplaced(had) != _unplaced(left):
                remover, keeper = ("ours", "theirs") if one is ABSENT else ("theirs", "ours")
                deed = f"added the edge {min(edges)}" if edges else "changed it"
                self.conflicts.append(Conflict(id, "", f"{remover} removed it, {keeper} {deed}", one, other))
                if one is not ABSENT:
                    found[id] = one
                    self.rescued.add(id)
        return found

    def _step(self, id: str, base: Tree, ours: Tree, theirs: Tree) -> Any:
        """Settings that were written for one type may mean something else to another, or nothing."""
        for retyped, kept in ((ours, theirs), (theirs, ours)):
            is_retyped = retyped.get("type") != base.get("type") == kept.get("type")
            if is_retyped and _settings(kept) not in (_settings(base), _settings(retyped)):
                why = "one side changed its type, the other its data"
                self.conflicts.append(Conflict(id, "", why, ours, theirs))
                return ours
        return self.value(id, (), base, ours, theirs)

    def edges(self, steps: dict[str, Tree], *sides: Tree) -> list[Tree]:
        base, ours, theirs = map(edges_of, sides)
        gone = steps_of(sides[0]).keys() - steps.keys()
        found = {}
        for key in _in_order(base, ours, theirs):
            ends = {key.source, key.target}
            if ends & gone:
                continue
            if key in ours and key in theirs:
                found[key] = self._edge(key, base.get(key, {}), ours[key], theirs[key])
            elif key not in base or (key in ours and ends & self.rescued):
                found[key] = ours.get(key) or theirs[key]
        inputs = [by_target(side) for side in (base, ours, theirs)]
        fed = {key.target for key in found}
        for step, keys in inputs[1].items():
            if (
                step in steps
                and step in inputs[2]
                and step not in fed
                and {*keys, *inputs[2][step]} <= base.keys()
            ):
                why = "together both sides removed all edges to it, so it would run at the start"
                sources = ([key.source for key in side[step]] for side in inputs[1:])
                self.conflicts.append(Conflict(step, "inputs", why, *sources))
                found |= {key: ours[key] for key in keys if key.source in steps}
        for key in self._led_apart(base, ours, theirs):
            found.pop(key, None)
        turns = {}
        for step in by_target(found):
            order = self._inputs(step, *(side.get(step, []) for side in inputs))
            if order is None:
                order = inputs[1][step]
                found |= {key: found.get(key, ours[key]) for key in order if key.source not in gone}
            turns[step] = (key for key in order if key in found)
        found |= _with_free_ids(found, ours, theirs)
        return [found[turn] for key in found if (turn := next(turns[key.target], None))]

    def _led_apart(self, *sides: dict[EdgeKey, Tree]) -> Iterator[EdgeKey]:
        """Their edges in the place of one that we lead to another step: else both steps would run."""
        base, ours, theirs = (side.keys() for side in sides)
        news = ours - base - theirs, theirs - base - ours
        fed_by_both = by_target(news[0]).keys() & by_target(news[1]).keys()  # `_inputs` names those
        one, other = map(_by_outlet, news)
        replaced = (key for key in base - ours - theirs if key.target not in fed_by_both)
        for outlet, (key, *_) in _by_outlet(replaced).items():
            if outlet in one and outlet in other:
                targets = ([each.target for each in side[outlet]] for side in (one, other))
                self.conflicts.append(
                    Conflict(key.source, "outputs", f"both sides replaced the edge {key}", *targets)
                )
                yield from other[outlet]

    def _edge(self, key: EdgeKey, base: Tree, ours: Tree, theirs: Tree) -> Tree:
        """Nobody is asked about its id and its looks."""
        inner = _Merge()
        edge = inner.fields(key.target, (), base, ours, theirs)
        self.conflicts += [
            each._replace(field=f"{each.field} of the edge from {key.source}")
            for each in inner.conflicts
            if each.field.lower() in OF_FLOW
        ]
        return edge

    def _inputs(
        self, step: str, base: list[EdgeKey], ours: list[EdgeKey], theirs: list[EdgeKey]
    ) -> list[EdgeKey] | None:
        """The edges to one step, in the order of its operands. None: a conflict."""
        if ours == theirs:
            return ours
        had, one, other = set(base), set(ours), set(theirs)
        if had - one - other and one - had - other and other - had - one:
            why = f"both sides replaced the edge {min(had - one - other)}"
        elif is_moved(base, ours) and is_moved(base, theirs) and is_moved(ours, theirs):
            why = "both sides changed their order"
        elif any(
            had - new and new - had and is_moved(base, side) for new, side in ((one, theirs), (other, ours))
        ):
            why = "one side changed their order, the other replaced one"
        else:
            return _in_order(base, ours, theirs)
        sources = ([key.source for key in side] for side in (ours, theirs))
        self.conflicts.append(Conflict(step, "inputs", why, *sources))
        return None


def _identical(one: Any, other: Any) -> bool:
    """Also in the order of keys: forms ask in that of their fields."""
    return bool(one == other) and repr(one) == repr(other)


def _unplaced(thing: Any) -> Any:
    return thing if thing is ABSENT else {name: each for name, each in thing.items() if name not in _PLACE}


def _settings(step: Tree) -> Tree:
    return {name: value for name, value in _part(step, "data").items() if name != "label"}


def _level(tree: Tree) -> int:
    return 2 if str(tree.get("language")) == "2" else 1


def _by_outlet(edges: Iterable[EdgeKey]) -> dict[tuple[str, str], list[EdgeKey]]:
    found: dict[tuple[str, str], list[EdgeKey]] = {}
    for key in sorted(edges):
        found.setdefault((key.source, key.handle), []).append(key)
    return found


def _with_free_ids(
    found: dict[EdgeKey, Tree], ours: dict[EdgeKey, Tree], theirs: dict[EdgeKey, Tree]
) -> dict[EdgeKey, Tree]:
    """Their new edges whose id one of our new ones has, too: the Thaiyyal editor draws one edge for an id."""
    ids = {key: edge["id"] for key, edge in found.items() if type(edge.get("id")) is str}
    taken, own = set(ids.values()), {id for key, id in ids.items() if key not in theirs}
    changed = {}
    for key, id in ids.items():
        if key not in ours and id in own:
            taken.add(free := next(name for n in count(2) if (name := f"{id}_{n}") not in taken))
            changed[key] = found[key] | {"id": free}
    return changed


def _in_order(base: Iterable[Key], ours: Iterable[Key], theirs: Iterable[Key]) -> list[Key]:
    """All keys of both: in our order if we have changed it, else in theirs. What only the other side has stays before
    the key that follows it there."""
    leading, other = (ours, theirs) if is_moved(base, ours) else (theirs, ours)
    before: dict[Key, list[Key]] = {key: [] for key in leading}
    run: list[Key] = []
    for key in other:
        if key in before:
            before[key], run = run, []
        else:
            run.append(key)
    places = {key: place for place, key in enumerate(base)}
    found: list[Key] = []
    own: list[Key] = []
    shared = set(other)
    for key in leading:
        if key in shared:
            found += [*_interleaved(own, before[key], places), key]
            own = []
        else:
            own.append(key)
    return found + _interleaved(own, run, places)


def _interleaved(one: list[Key], other: list[Key], places: dict[Key, int]) -> list[Key]:
    """Two runs between the same neighbours. A new key stays on its side of the old ones of its run: where each side
    has replaced one operand of a subtraction, they do not change places."""
    ranked: list[tuple[float, Key]] = []
    for run in (one, other):
        rank = float("inf")
        ranks = []
        for key in reversed(run):
            rank = min(rank, places.get(key, rank))
            ranks.append(rank)
        ranked += zip(reversed(ranks), run, strict=True)
    return [key for _, key in sorted(ranked, key=lambda pair: pair[0])]


def _new_edges(base: Tree, side: Tree) -> dict[str, set[EdgeKey]]:
    """By each of their ends."""
    found: dict[str, set[EdgeKey]] = {}
    for key in edges_of(side).keys() - edges_of(base).keys():
        for end in (key.source, key.target):
            found.setdefault(end, set()).add(key)
    return found


def _part(tree: Any, *path: str) -> Tree:
    for name in path:
        tree = tree[name] if type(tree.get(name)) is dict else {}
    return dict(tree)


def _rest_of(side: Tree, base: Tree, gone: set[str], rescued: set[str]) -> Tree:
    """Without the graph. A pinned result goes with its step, and is no reason to ask."""
    rest = {name: None if name in GRAPH else value for name, value in side.items()}
    own, missed = _part(side, _PINNED, "results"), rescued - steps_of(side).keys()
    results = {id: value for id, value in own.items() if id not in gone}
    results |= {id: value for id, value in _part(base, _PINNED, "results").items() if id in missed}
    if results != own:
        pins = _part(side, _PINNED) | {"results": results}
        rest[_PINNED] = {name: value for name, value in pins.items() if value} or ABSENT
    return rest


def _dangling(tree: Tree, base: Tree, ours: Tree, theirs: Tree) -> Iterator[Conflict]:
    """Expressions of one side that read what the other has removed."""
    found = list(_reads_of_gone(tree, base))
    known = {*_reads_of_gone(ours, base), *_reads_of_gone(theirs, base)} if found else ()
    for step, field, what in found:
        if (step, field, what) not in known:
            yield Conflict(step, field, f"it reads {what}, which the other side removed")


def _reads_of_gone(tree: Tree, base: Tree) -> Iterator[tuple[str, str, str]]:
    """A field reads a name if renaming changes it: that goes by the parsers of both language levels."""
    plain = tree | {"language": _level(tree), "edges": [], _PINNED: {}}
    unset = names_set_by(base.get("nodes")) - names_set_by(tree.get("nodes")) - _part(tree, "inputs").keys()
    for kind, gone, rename in (
        ("step", steps_of(base).keys() - steps_of(tree).keys(), renamed),
        ("input", _part(base, "inputs").keys() - _part(tree, "inputs").keys(), with_inputs_renamed),
        ("variable", unset, with_inputs_renamed),
    ):
        marks = {name: f"{_GONE}{number}_" for number, name in enumerate(sorted(gone))}
        for change in difference(plain, rename(plain, marks).workflow) if marks else ():
            text = repr(change.after)
            for name in (name for name, mark in marks.items() if mark in text):
                yield change.name, change.field, f"the {kind} {name}"


def _of_other_level(base: Tree, ours: Tree, theirs: Tree) -> Iterator[Conflict]:
    """Steps that one side wrote while the other changed the language level, and with it what they mean."""
    if _level(ours) == _level(theirs):
        return
    old, new = (ours, theirs) if _level(ours) == _level(base) else (theirs, ours)
    known = steps_of(base), steps_of(new)
    why = f"it was written for language level {_level(old)}, and the other side went to {_level(new)}"
    for id, step in steps_of(old).items():
        if not any(id in side and _settings(side[id]) == _settings(step) for side in known):
            yield Conflict(id, "", why)


def _lost_orders(tree: Tree, base: Tree, ours: Tree, theirs: Tree) -> Iterator[Conflict]:
    for name, side in (("ours", ours), ("theirs", theirs)):
        made = {(each.name, each.field) for each in reordered(base, side)}
        for each in reordered(side, tree):
            if (each.name, each.field) in made:
                why = f"{name} made it {', '.join(each.before)[:200]}, and the other side changed this value too"
                yield Conflict(each.name, each.field, why)


def _new_circle(tree: Tree, ours: Tree, theirs: Tree) -> Iterator[Conflict]:
    if (circle := _circle_in(tree)) and not _circle_in(ours) and not _circle_in(theirs):
        yield Conflict(circle[0], "", f"the edges of both sides make a circle: {' -> '.join(circle)}")


def _circle_in(tree: Tree) -> list[str]:
    inputs = by_target(edges_of(tree))
    try:
        TopologicalSorter({step: [key.source for key in keys] for step, keys in inputs.items()}).prepare()
    except CycleError as error:
        return list(error.args[1])
    return []
