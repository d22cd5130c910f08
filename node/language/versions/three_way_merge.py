"""Three-way merge of workflow definitions, by step and field.

The rules follow the editor's (web/src/pages/editor/drafts/merge.ts), but are stricter, because Git commits a clean
merge without review. Two new steps with the same id also conflict here, as do changes that are valid separately but not
together.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from graphlib import CycleError, TopologicalSorter
from itertools import count
from typing import Any, Final, NamedTuple

from node.language.analysis.renamer import names_set_by, with_inputs_renamed, with_steps_renamed
from node.language.versions.difference import (
    ABSENT,
    GRAPH_KEYS,
    EdgeKey,
    Tree,
    by_target,
    diff_definitions,
    edges_of,
    has_ids,
    is_reordered,
    key_order_changes,
    steps_of,
)
from node.language.versions.fingerprint import EDGE_FLOW_KEYS, STEP_LAYOUT_KEYS

_LAYOUT_KEYS: Final = STEP_LAYOUT_KEYS | {"x", "y", "viewport"}
"""The keys for position and size, which never cause a conflict."""
_PINNED: Final = "_samples"
_NOTES: Final = "_notes"
_REMOVED_NAME_PREFIX: Final = "gone_by_the_merge_"


class MergeConflict(NamedTuple):
    """A merge conflict. An empty `step` means the workflow itself, and an empty `field` means the whole step."""

    step: str
    field: str
    why: str
    ours: Any = ABSENT
    theirs: Any = ABSENT


class DefinitionMergeResult(NamedTuple):
    """The merged definition and its conflicts. `tree` uses our side wherever there is a conflict."""

    tree: Tree
    conflicts: list[MergeConflict]


def merge_definitions(base: Tree, ours: Tree, theirs: Tree) -> DefinitionMergeResult:
    """Merge `ours` and `theirs` against `base`. All three must satisfy `is_graph`."""
    merge, sides = _Merger(), (base, ours, theirs)
    steps = merge.steps(*sides)
    graph = {"nodes": list(steps.values()), "edges": merge.edges(steps, *sides)}
    removed = steps_of(base).keys() - steps.keys()
    rest = merge.fields("", (), *(_non_graph_fields(side, base, removed, merge.rescued) for side in sides))
    for name, items in graph.items():
        if items or name in rest:
            rest[name] = items or ([] if ours.get(name, []) is not None else None)
    combined_conflicts = [
        *_dangling_references(rest, *sides),
        *_language_version_conflicts(*sides),
        *_cycle_conflicts(rest, ours, theirs),
    ]
    return DefinitionMergeResult(
        rest, [*merge.conflicts, *combined_conflicts, *_key_order_conflicts(rest, *sides)]
    )


class _Merger:
    def __init__(self) -> None:
        self.conflicts: list[MergeConflict] = []
        self.rescued: set[str] = set()  # steps retained although `theirs` removed them

    def value(self, step: str, path: tuple[str, ...], base: Any, ours: Any, theirs: Any) -> Any:
        if _identical(base, theirs) or _identical(ours, theirs):
            return ours
        if _identical(base, ours):
            return theirs
        top = path[0] if path and not step else ""
        if path and path[-1] in _LAYOUT_KEYS and len(path) == (3 if top == _NOTES else 1):
            return ours
        if top == _NOTES and len(path) == 1:
            lists: list[Any] = [[] if side is ABSENT else side for side in (base, ours, theirs)]
            if all(map(has_ids, lists)):
                return list(self._notes(*({note["id"]: note for note in side} for side in lists))) or ABSENT
        is_group = top == _PINNED and len(path) < 3  # a missing group of pinned samples counts as empty
        sides: list[Any] = [{} if is_group and side is ABSENT else side for side in (ours, theirs)]
        one, other = sides
        if type(one) is dict and type(other) is dict and (top != _PINNED or is_group):
            fields = self.fields(step, path, base if type(base) is dict else {}, one, other)
            return ABSENT if is_group and not fields else fields
        if theirs in (base, ours):
            return ours
        if base == ours:
            return theirs
        self.conflicts.append(MergeConflict(step, ".".join(path), "changed on both sides", ours, theirs))
        return ours

    def fields(self, step: str, path: tuple[str, ...], *sides: Tree) -> Tree:
        found = {
            name: self.value(step, (*path, name), *(side.get(name, ABSENT) for side in sides))
            for name in _merge_order(*sides)
        }
        return {name: value for name, value in found.items() if value is not ABSENT}

    def _notes(self, *sides: Tree) -> Iterator[Tree]:
        """Merge the notes. If both sides added different notes with one id, ours gets a new id."""
        ids = _merge_order(*sides)
        taken = set(ids)
        for id in ids:
            original, one, other = (side.get(id, ABSENT) for side in sides)
            if original is ABSENT and ABSENT not in (one, other) and one != other:
                taken.add(free := next(name for n in count(2) if (name := f"{id}_{n}") not in taken))
                yield from (other, one | {"id": free})
            elif ABSENT in (one, other) and _without_layout(original) == _without_layout(
                other if one is ABSENT else one
            ):
                continue
            elif (note := self.value("", (_NOTES, id), original, one, other)) is not ABSENT:
                yield note

    def steps(self, *sides: Tree) -> dict[str, Tree]:
        base, ours, theirs = map(steps_of, sides)
        our_edges, their_edges = (_new_edges(sides[0], side) for side in sides[1:])
        found = {}
        for id in _merge_order(base, ours, theirs):
            original, one, other = (side.get(id, ABSENT) for side in (base, ours, theirs))
            left = other if one is ABSENT else one
            we_join, they_join = our_edges.get(id, set()), their_edges.get(id, set())
            if original is ABSENT:
                found[id] = left
                if ABSENT not in (one, other) and _without_layout(one) != _without_layout(other):
                    self.conflicts.append(
                        MergeConflict(id, "", "both sides added a step with this ID", one, other)
                    )
                elif we_join - they_join and they_join - we_join:
                    self.conflicts.append(MergeConflict(id, "", "both sides added it, with different edges"))
            elif ABSENT not in (one, other):
                found[id] = self._step(id, original, one, other)
            elif (edges := we_join | they_join) or _without_layout(original) != _without_layout(left):
                remover, editor = ("ours", "theirs") if one is ABSENT else ("theirs", "ours")
                action = f"added the edge {min(edges)}" if edges else "changed it"
                self.conflicts.append(
                    MergeConflict(id, "", f"{remover} removed it, {editor} {action}", one, other)
                )
                if one is not ABSENT:
                    found[id] = one
                    self.rescued.add(id)
        return found

    def _step(self, id: str, base: Tree, ours: Tree, theirs: Tree) -> Any:
        """Merge a step that exists on all sides.

        Changing its type on one side and its data on the other is a conflict, because the data may not suit the new
        type.
        """
        for retyped, same_type in ((ours, theirs), (theirs, ours)):
            is_retyped = retyped.get("type") != base.get("type") == same_type.get("type")
            if is_retyped and _settings(same_type) not in (_settings(base), _settings(retyped)):
                why = "one side changed its type, the other its data"
                self.conflicts.append(MergeConflict(id, "", why, ours, theirs))
                return ours
        return self.value(id, (), base, ours, theirs)

    def edges(self, steps: dict[str, Tree], *sides: Tree) -> list[Tree]:
        base, ours, theirs = map(edges_of, sides)
        removed = steps_of(sides[0]).keys() - steps.keys()
        found = {}
        for key in _merge_order(base, ours, theirs):
            ends = {key.source, key.target}
            if ends & removed:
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
                why = "the two sides together removed all of its incoming edges, so it would run at the start"
                sources = ([key.source for key in side[step]] for side in inputs[1:])
                self.conflicts.append(MergeConflict(step, "inputs", why, *sources))
                found |= {key: ours[key] for key in keys if key.source in steps}
        for key in self._divergent_edges(base, ours, theirs):
            found.pop(key, None)
        turns = {}
        for step in by_target(found):
            order = self._inputs(step, *(side.get(step, []) for side in inputs))
            if order is None:
                order = inputs[1][step]
                found |= {key: found.get(key, ours[key]) for key in order if key.source not in removed}
            turns[step] = (key for key in order if key in found)
        found |= _rename_colliding_edges(found, ours, theirs)
        return [found[turn] for key in found if (turn := next(turns[key.target], None))]

    def _divergent_edges(self, *sides: dict[EdgeKey, Tree]) -> Iterator[EdgeKey]:
        """Record a conflict where both sides redirected an edge differently, and yield their new edges.

        The caller drops those edges, because otherwise both target steps would run.
        """
        base, ours, theirs = (side.keys() for side in sides)
        added = ours - base - theirs, theirs - base - ours
        fed_by_both = by_target(added[0]).keys() & by_target(added[1]).keys()  # `_inputs` reports these
        one, other = map(_by_outlet, added)
        replaced = (key for key in base - ours - theirs if key.target not in fed_by_both)
        for outlet, (key, *_) in _by_outlet(replaced).items():
            if outlet in one and outlet in other:
                targets = ([each.target for each in side[outlet]] for side in (one, other))
                self.conflicts.append(
                    MergeConflict(key.source, "outputs", f"both sides replaced the edge {key}", *targets)
                )
                yield from other[outlet]

    def _edge(self, key: EdgeKey, base: Tree, ours: Tree, theirs: Tree) -> Tree:
        """Merge an edge. Its id and styling never cause a conflict."""
        inner = _Merger()
        edge = inner.fields(key.target, (), base, ours, theirs)
        self.conflicts += [
            each._replace(field=f"{each.field} of the edge from {key.source}")
            for each in inner.conflicts
            if each.field.lower() in EDGE_FLOW_KEYS
        ]
        return edge

    def _inputs(
        self, step: str, base: list[EdgeKey], ours: list[EdgeKey], theirs: list[EdgeKey]
    ) -> list[EdgeKey] | None:
        """Return a step's merged incoming edges in operand order, or None after recording a conflict."""
        if ours == theirs:
            return ours
        original, one, other = set(base), set(ours), set(theirs)
        if original - one - other and one - original - other and other - original - one:
            why = f"both sides replaced the edge {min(original - one - other)}"
        elif is_reordered(base, ours) and is_reordered(base, theirs) and is_reordered(ours, theirs):
            why = "both sides changed their order"
        elif any(
            original - new and new - original and is_reordered(base, side)
            for new, side in ((one, theirs), (other, ours))
        ):
            why = "one side changed their order, the other replaced one"
        else:
            return _merge_order(base, ours, theirs)
        sources = ([key.source for key in side] for side in (ours, theirs))
        self.conflicts.append(MergeConflict(step, "inputs", why, *sources))
        return None


def _identical(one: Any, other: Any) -> bool:
    """Return whether the values are equal including key order, which sets the order of form fields."""
    return bool(one == other) and repr(one) == repr(other)


def _without_layout(thing: Any) -> Any:
    return (
        thing if thing is ABSENT else {name: each for name, each in thing.items() if name not in _LAYOUT_KEYS}
    )


def _settings(step: Tree) -> Tree:
    return {name: value for name, value in _object_at(step, "data").items() if name != "label"}


def _language_version(tree: Tree) -> int:
    return 2 if str(tree.get("language")) == "2" else 1


def _by_outlet(edges: Iterable[EdgeKey]) -> dict[tuple[str, str], list[EdgeKey]]:
    found: dict[tuple[str, str], list[EdgeKey]] = {}
    for key in sorted(edges):
        found.setdefault((key.source, key.handle), []).append(key)
    return found


def _rename_colliding_edges(
    found: dict[EdgeKey, Tree], ours: dict[EdgeKey, Tree], theirs: dict[EdgeKey, Tree]
) -> dict[EdgeKey, Tree]:
    """Return their new edges whose ids collide with ours, with new ids. The editor draws one edge per id."""
    ids = {key: edge["id"] for key, edge in found.items() if type(edge.get("id")) is str}
    taken, own = set(ids.values()), {id for key, id in ids.items() if key not in theirs}
    changed = {}
    for key, id in ids.items():
        if key not in ours and id in own:
            taken.add(free := next(name for n in count(2) if (name := f"{id}_{n}") not in taken))
            changed[key] = found[key] | {"id": free}
    return changed


def _merge_order[Key](base: Iterable[Key], ours: Iterable[Key], theirs: Iterable[Key]) -> list[Key]:
    """Return the keys of both sides, in our order if we reordered them and otherwise in theirs.

    A key that only the other side has stays before the key that follows it there.
    """
    leading, other = (ours, theirs) if is_reordered(base, ours) else (theirs, ours)
    before: dict[Key, list[Key]] = {key: [] for key in leading}
    run: list[Key] = []
    for key in other:
        if key in before:
            before[key], run = run, []
        else:
            run.append(key)
    positions = {key: position for position, key in enumerate(base)}
    found: list[Key] = []
    own: list[Key] = []
    shared = set(other)
    for key in leading:
        if key in shared:
            found += [*_interleaved(own, before[key], positions), key]
            own = []
        else:
            own.append(key)
    return found + _interleaved(own, run, positions)


def _interleaved[Key](one: list[Key], other: list[Key], positions: dict[Key, int]) -> list[Key]:
    """Interleave two runs of keys that lie between the same shared keys.

    A new key retains its position relative to the base keys in its run. If each side replaced one operand of a
    subtraction, the operands are therefore not swapped.
    """
    ranked: list[tuple[float, Key]] = []
    for run in (one, other):
        rank = float("inf")
        ranks = []
        for key in reversed(run):
            rank = min(rank, positions.get(key, rank))
            ranks.append(rank)
        ranked += zip(reversed(ranks), run, strict=True)
    return [key for _, key in sorted(ranked, key=lambda pair: pair[0])]


def _new_edges(base: Tree, side: Tree) -> dict[str, set[EdgeKey]]:
    """Return the edges that `side` added, indexed by both source and target step."""
    found: dict[str, set[EdgeKey]] = {}
    for key in edges_of(side).keys() - edges_of(base).keys():
        for end in (key.source, key.target):
            found.setdefault(end, set()).add(key)
    return found


def _object_at(tree: Any, *path: str) -> Tree:
    for name in path:
        tree = tree[name] if type(tree.get(name)) is dict else {}
    return dict(tree)


def _non_graph_fields(side: Tree, base: Tree, removed: set[str], rescued: set[str]) -> Tree:
    """Return a side without its steps and edges. Pinned results follow their step, without a conflict."""
    rest = {name: None if name in GRAPH_KEYS else value for name, value in side.items()}
    own, missed = _object_at(side, _PINNED, "results"), rescued - steps_of(side).keys()
    results = {id: value for id, value in own.items() if id not in removed}
    results |= {id: value for id, value in _object_at(base, _PINNED, "results").items() if id in missed}
    if results != own:
        pins = _object_at(side, _PINNED) | {"results": results}
        rest[_PINNED] = {name: value for name, value in pins.items() if value} or ABSENT
    return rest


def _dangling_references(tree: Tree, base: Tree, ours: Tree, theirs: Tree) -> Iterator[MergeConflict]:
    """Yield a conflict for each expression that references something that the other side removed."""
    found = list(_references_to_removed(tree, base))
    known = {*_references_to_removed(ours, base), *_references_to_removed(theirs, base)} if found else ()
    for step, field, what in found:
        if (step, field, what) not in known:
            verb = "names" if field.startswith("policy") and what.startswith("the step") else "reads"
            yield MergeConflict(step, field, f"it {verb} {what}, which the other side removed")


def _references_to_removed(tree: Tree, base: Tree) -> Iterator[tuple[str, str, str]]:
    """Yield (step, field, description) for each reference to a removed step, input or variable.

    A field references a name if renaming it changes the field. This reuses the parsers of both language versions.
    """
    plain = tree | {"language": _language_version(tree), "edges": [], _PINNED: {}}
    unset = (
        names_set_by(base.get("nodes")) - names_set_by(tree.get("nodes")) - _object_at(tree, "inputs").keys()
    )
    for kind, removed, rename in (
        ("step", steps_of(base).keys() - steps_of(tree).keys(), with_steps_renamed),
        ("input", _object_at(base, "inputs").keys() - _object_at(tree, "inputs").keys(), with_inputs_renamed),
        ("variable", unset, with_inputs_renamed),
    ):
        placeholders = {
            name: f"{_REMOVED_NAME_PREFIX}{number}_" for number, name in enumerate(sorted(removed))
        }
        for change in diff_definitions(plain, rename(plain, placeholders).workflow) if placeholders else ():
            text = repr(change.after)
            for name in (name for name, placeholder in placeholders.items() if placeholder in text):
                yield change.name, change.field, f"the {kind} {name}"


def _language_version_conflicts(base: Tree, ours: Tree, theirs: Tree) -> Iterator[MergeConflict]:
    """Yield a conflict for each step that one side edited while the other changed the language version."""
    if _language_version(ours) == _language_version(theirs):
        return
    old, new = (ours, theirs) if _language_version(ours) == _language_version(base) else (theirs, ours)
    known = steps_of(base), steps_of(new)
    why = (
        f"it was written for language version {_language_version(old)}, but the other side changed to version "
        f"{_language_version(new)}"
    )
    for id, step in steps_of(old).items():
        if not any(id in side and _settings(side[id]) == _settings(step) for side in known):
            yield MergeConflict(id, "", why)


def _key_order_conflicts(tree: Tree, base: Tree, ours: Tree, theirs: Tree) -> Iterator[MergeConflict]:
    for name, side in (("ours", ours), ("theirs", theirs)):
        made = {(each.name, each.field) for each in key_order_changes(base, side)}
        for each in key_order_changes(side, tree):
            if (each.name, each.field) in made:
                why = f"{name} changed it to {', '.join(each.before)[:200]}, and the other side also changed this value"
                yield MergeConflict(each.name, each.field, why)


def _cycle_conflicts(tree: Tree, ours: Tree, theirs: Tree) -> Iterator[MergeConflict]:
    if (cycle := _find_cycle(tree)) and not _find_cycle(ours) and not _find_cycle(theirs):
        yield MergeConflict(cycle[0], "", f"the edges of both sides form a cycle: {' -> '.join(cycle)}")


def _find_cycle(tree: Tree) -> list[str]:
    inputs = by_target(edges_of(tree))
    try:
        TopologicalSorter({step: [key.source for key in keys] for step, keys in inputs.items()}).prepare()
    except CycleError as error:
        return list(error.args[1])
    return []
