"""Edits are applied to the text of a definition. What they do not touch keeps its characters."""

from __future__ import annotations

import json
from collections.abc import Iterable
from typing import Any, Final

from node.features.optimizing.suggestion import AddEdge, AddStep, DropEdge, DropStep, Edit, SetField
from workflow.decode import fold
from workflow.versions.layout import Number, json_like, tree_of
from workflow.versions.meaning import meaning_of

_BELOW: Final = 90
"""A step that is added is drawn so far below its neighbour."""


class PatchInvalid(ValueError):
    """An edit does not fit the definition."""


def set_field(step: str, path: str, value: object) -> SetField:
    """`path` has dots, as `policy.timeout_s`. None takes the field away; whole numbers get no fraction."""
    if isinstance(value, float) and value.is_integer():
        value = int(value)
    return SetField(step, tuple(path.split(".")), "" if value is None else json.dumps(value))


def patched(payload: bytes, edits: Iterable[Edit]) -> bytes:
    """Raises PatchInvalid. Whether the result loads is not looked at."""
    try:
        text = payload.decode()
        tree = tree_of(text)
        if not isinstance(tree, dict):
            raise PatchInvalid("the definition is no object")
        if meaning_of(json_like(tree, "{}")) != meaning_of(text):
            raise PatchInvalid("the definition has a key twice in one object")
        document = _Document(tree)
        for edit in edits:
            document.apply(edit)
        return json_like(tree, text).encode()
    except PatchInvalid:
        raise
    except (ValueError, RecursionError) as error:
        raise PatchInvalid(f"the definition or an edit is no JSON: {error}") from None


def steps_of(edits: Iterable[Edit]) -> tuple[str, ...]:
    """Those that they touch, each once."""
    found: list[str] = []
    for edit in edits:
        if isinstance(edit, AddEdge | DropEdge):
            found += [edit.source, edit.target]
        else:
            found.append(edit.beside if isinstance(edit, AddStep) else edit.step)
    return tuple(dict.fromkeys(filter(None, found)))


class _Document:
    def __init__(self, tree: dict[str, Any]) -> None:
        self._tree = tree
        self._is_folded = str(tree.get("language")) != "2"
        self._edges_have_ids = any(self._get(each, "id") for each in self._all("edges"))

    def apply(self, edit: Edit) -> None:
        match edit:
            case SetField(step, path, value):
                self._set(self._step(step) if step else self._tree, path, value)
            case AddStep(value, beside):
                self._add_step(tree_of(value), self._step(beside))
            case DropStep(step):
                dropped, nodes, edges = self._step(step), self._all("nodes"), self._all("edges")
                nodes[:] = [each for each in nodes if each is not dropped]
                edges[:] = [each for each in edges if step not in self._ends(each)[:2]]
            case AddEdge(source, target, port):
                self._add_edge(source, target, port)
            case DropEdge(source, target, port):
                edges = self._all("edges")
                left = [each for each in edges if self._ends(each) != (source, target, port)]
                if len(left) == len(edges):
                    raise PatchInvalid(f"there is no edge from {source!r} to {target!r}")
                edges[:] = left

    def _key(self, holder: dict[str, Any], name: str) -> str:
        """Level 1 reads keys in any letter case, and the last one counts."""
        alike = [key for key in holder if fold(key) == fold(name)] if self._is_folded else []
        return alike[-1] if alike else name

    def _get(self, holder: Any, name: str) -> Any:
        return holder.get(self._key(holder, name)) if isinstance(holder, dict) else None

    def _all(self, name: str) -> list[Any]:
        found = self._get(self._tree, name)
        return found if isinstance(found, list) else []

    def _step(self, id: str) -> dict[str, Any]:
        for each in self._all("nodes"):
            if isinstance(each, dict) and self._get(each, "id") == id:
                return each
        raise PatchInvalid(f"there is no step {id!r}")

    def _ends(self, edge: Any) -> tuple[Any, Any, Any]:
        port = self._get(edge, "sourceHandle")
        port = self._get(edge, "condition") if port is None else port
        return self._get(edge, "source"), self._get(edge, "target"), port or ""

    def _set(self, holder: dict[str, Any], path: tuple[str, ...], value: str) -> None:
        if not path:
            raise PatchInvalid("an edit names no field")
        key = self._key(holder, path[0])
        if len(path) == 1:
            if value:
                holder[key] = tree_of(value)
            else:
                holder.pop(key, None)
            return
        if holder.get(key) is None:
            if not value:
                return
            holder[key] = {}
        if not isinstance(holder[key], dict):
            raise PatchInvalid(f"`{key}` is no object")
        self._set(holder[key], path[1:], value)
        if key == "policy" and not holder[key]:  # an empty one still makes a task of its own
            del holder[key]

    def _add_step(self, step: Any, beside: dict[str, Any]) -> None:
        nodes = self._all("nodes")
        if not isinstance(step, dict) or any(self._get(each, "id") == step.get("id") for each in nodes):
            raise PatchInvalid("a step that is added needs an id of its own")
        place = beside.get("position")
        if isinstance(place, dict) and all(isinstance(place.get(axis), Number) for axis in "xy"):
            taken = [each.get("position") for each in nodes if isinstance(each, dict)]
            for row in range(1, len(nodes) + 2):
                y = tree_of(str(round(min(max(float(place["y"].text), -1e9), 1e9)) + row * _BELOW))
                if (free := {"x": place["x"], "y": y}) not in taken:
                    step.setdefault("position", free)
                    break
        nodes.insert(1 + next(at for at, each in enumerate(nodes) if each is beside), step)

    def _add_edge(self, source: str, target: str, port: str) -> None:
        for end in (source, target):
            self._step(end)
        edges = self._tree[self._key(self._tree, "edges")] = self._all("edges")
        edge = {"source": source, "target": target, **({"sourceHandle": port} if port else {})}
        ids = [self._get(each, "id") for each in edges]
        if self._edges_have_ids:  # editors that give ids need them
            name = f"{source}-{target}"
            free = (name + f"-{number}" * (number > 1) for number in range(1, len(ids) + 2))
            edge = {"id": next(each for each in free if each not in ids), **edge}
        edges.append(edge)
