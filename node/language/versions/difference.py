"""Diffs two definitions by step and field, in the same way as web/src/components/diff/definitionDiff.ts.

The trees come from `layout.parse_tree`, and need not be valid workflows.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Hashable, Iterable, Iterator
from typing import Any, Final, Literal, NamedTuple

from node.language.versions.fingerprint import order_sensitive_values, strip_layout
from node.language.versions.layout import as_json

Tree = dict[str, Any]
ABSENT: Final[Any] = object()
"""The sentinel for a value that is missing on one side. None represents JSON null."""
GRAPH_KEYS: Final = ("nodes", "edges")


class EdgeKey(NamedTuple):
    """Identifies an edge across definitions. `twin` numbers duplicate edges, as when a value is added to itself."""

    source: str
    handle: str
    target: str
    target_handle: str
    twin: int

    def __str__(self) -> str:
        ends = ((self.source, self.handle), (self.target, self.target_handle))
        return " -> ".join(f"{step} ({handle})" if handle else step for step, handle in ends)


class DefinitionChange(NamedTuple):
    """One difference between two definitions.

    `name` identifies the step or edge. `field` is a dotted path, or empty if the change affects the whole item.
    """

    of: Literal["workflow", "step", "edge"]
    name: str
    field: str
    before: Any
    after: Any

    @property
    def kind(self) -> str:
        """The kind of change: `added`, `removed` or `changed`."""
        return "added" if self.before is ABSENT else "removed" if self.after is ABSENT else "changed"


def diff_definitions(before: Tree, after: Tree) -> list[DefinitionChange]:
    """Return the changes. The list is empty exactly if both are the same version (see `fingerprint.py`)."""
    before, after = strip_layout(before), strip_layout(after)
    changes = list(_diff_graphs(before, after)) if is_graph(before) and is_graph(after) else []
    changes = changes or [DefinitionChange("workflow", "", *found) for found in _diff_fields(before, after)]
    return [*changes, *key_order_changes(before, after)]


def change_to_json(change: DefinitionChange) -> Tree:
    """Return the change as a JSON object, omitting an absent side."""
    return {
        "kind": change.kind,
        **{name: value for name, value in change._asdict().items() if value is not ABSENT},
    }


def summarize_changes(changes: Iterable[DefinitionChange]) -> str:
    """Return a one-line summary, such as `1 field changed, 2 edges added`."""
    counts = Counter(("field", "changed") if each.field else (each.of, each.kind) for each in changes)
    return ", ".join(f"{count} {what}{'s' * (count != 1)} {how}" for (what, how), count in counts.items())


def is_graph(tree: Tree) -> bool:
    """Return whether every step has a unique id, and every edge has a source and a target."""
    nodes, edges = (tree.get(name) or [] for name in GRAPH_KEYS)
    return has_ids(nodes) and _all_have(edges, "source") and _all_have(edges, "target")


def has_ids(items: Any) -> bool:
    """Return whether `items` is an array of objects with unique ids."""
    return _all_have(items, "id") and len({item["id"] for item in items}) == len(items)


def steps_of(tree: Tree) -> dict[str, Tree]:
    """Return a graph's steps by id."""
    return {step["id"]: step for step in tree.get("nodes") or ()}


def edges_of(tree: Tree) -> dict[EdgeKey, Tree]:
    """Return a graph's edges by key, in their original order."""
    found, seen = {}, Counter[tuple[str, ...]]()
    for edge in tree.get("edges") or ():
        handle = _text(edge.get("sourceHandle") or edge.get("condition"))
        ends = (edge["source"], handle, edge["target"], _text(edge.get("targetHandle")))
        found[EdgeKey(*ends, seen[ends])] = edge
        seen[ends] += 1
    return found


def by_target(edges: Iterable[EdgeKey]) -> dict[str, list[EdgeKey]]:
    """Group edges by target step, in the order in which each step receives its inputs."""
    found: dict[str, list[EdgeKey]] = {}
    for key in edges:
        found.setdefault(key.target, []).append(key)
    return found


def _diff_graphs(before: Tree, after: Tree) -> Iterator[DefinitionChange]:
    blank = dict.fromkeys(GRAPH_KEYS)
    yield from (
        DefinitionChange("workflow", "", *found) for found in _diff_fields(before | blank, after | blank)
    )
    old_steps, steps, old_edges, edges = steps_of(before), steps_of(after), edges_of(before), edges_of(after)
    old_order, order = [key for key in old_edges if key in edges], [key for key in edges if key in old_edges]
    old_ids, ids = [id for id in old_steps if id in steps], [id for id in steps if id in old_steps]
    old_inputs, inputs = by_target(old_order), by_target(order)
    if old_ids != ids:
        yield DefinitionChange("workflow", "", "order of steps", old_ids, ids)
    if old_order != order and old_inputs == inputs:
        yield DefinitionChange("workflow", "", "order of edges", [*map(str, old_order)], [*map(str, order)])
    for id in steps | old_steps:
        for found in _diff_fields(old_steps.get(id, ABSENT), steps.get(id, ABSENT)):
            yield DefinitionChange("step", id, *found)
        if old_inputs.get(id) != inputs.get(id):
            old, new = ([key.source for key in side[id]] for side in (old_inputs, inputs))
            yield DefinitionChange("step", id, "order of inputs", old, new)
    for key in edges | old_edges:
        for found in _diff_fields(old_edges.get(key, ABSENT), edges.get(key, ABSENT)):
            yield DefinitionChange("edge", str(key), *found)


def key_order_changes(before: Tree, after: Tree) -> Iterator[DefinitionChange]:
    """Yield a change for each object whose key order is significant and has changed."""
    values = order_sensitive_values(before)
    for (step, field), value in order_sensitive_values(after).items():
        for path, old, new in _moved_keys(values.get((step, field)), value, field):
            yield DefinitionChange("step" if step else "workflow", step, f"order of {path}", old, new)


def is_reordered(before: Iterable[Hashable], after: Iterable[Hashable]) -> bool:
    """Return whether the items common to both sequences are in a different order."""
    both = set(before) & set(after)
    return [key for key in before if key in both] != [key for key in after if key in both]


def _moved_keys(before: Any, after: Any, path: str) -> Iterator[tuple[str, list[str], list[str]]]:
    if isinstance(before, dict) and isinstance(after, dict):
        if is_reordered(before, after):
            yield path, list(before), list(after)
        for key, each in after.items():
            yield from _moved_keys(before.get(key), each, f"{path}.{key}")
    elif type(before) is list and type(after) is list:
        for index, (old, new) in enumerate(zip(before, after, strict=False)):
            yield from _moved_keys(old, new, f"{path}.{index}")


def _diff_fields(before: Any, after: Any, *path: str) -> Iterator[tuple[str, Any, Any]]:
    """Yield (path, before, after) for each difference. Objects are compared by key, and arrays as a whole."""
    if isinstance(before, dict) and isinstance(after, dict):
        for name in before | after:
            yield from _diff_fields(before.get(name, ABSENT), after.get(name, ABSENT), *path, name or '""')
    elif before != after:
        yield ".".join(path), before, after


def _all_have(items: Any, field: str) -> bool:
    return type(items) is list and all(type(item) is dict and type(item.get(field)) is str for item in items)


def _text(handle: Any) -> str:
    return "" if handle is None else handle if type(handle) is str else as_json(handle)
