"""Applies edits to the text of a definition, and preserves the text that they do not touch."""

from __future__ import annotations

import json
from collections.abc import Iterable
from typing import Any, Final

from node.features.optimizer.suggestion import AddEdge, AddStep, DefinitionEdit, DropEdge, DropStep, SetField
from node.language.loading.go_json import fold_key
from node.language.versions.fingerprint import definition_fingerprint
from node.language.versions.layout import SourceNumber, format_json_like, parse_tree

_NEW_STEP_OFFSET_Y: Final = 90
"""The distance on the canvas between an added step and the neighbour above it."""


class PatchInvalid(ValueError):
    """Raised when an edit does not apply to the definition."""


def set_field(step: str, path: str, value: object) -> SetField:
    """Return an edit that sets the field at a dotted path, such as `policy.timeout_s`.

    None removes the field. Whole numbers are written as integers.
    """
    if isinstance(value, float) and value.is_integer():
        value = int(value)
    return SetField(step, tuple(path.split(".")), "" if value is None else json.dumps(value))


def apply_edits(payload: bytes, edits: Iterable[DefinitionEdit]) -> bytes:
    """Return the edited definition, without checking that it loads. Raises `PatchInvalid`."""
    try:
        text = payload.decode()
        tree = parse_tree(text)
        if not isinstance(tree, dict):
            raise PatchInvalid("the definition is not an object")
        if definition_fingerprint(format_json_like(tree, "{}")) != definition_fingerprint(text):
            raise PatchInvalid("the definition has a duplicate key in an object")
        document = _Document(tree)
        for edit in edits:
            document.apply(edit)
        return format_json_like(tree, text).encode()
    except PatchInvalid:
        raise
    except (ValueError, RecursionError) as error:
        raise PatchInvalid(f"the definition or an edit is not valid JSON: {error}") from None


def edited_steps(edits: Iterable[DefinitionEdit]) -> tuple[str, ...]:
    """Return the IDs of the steps that the edits touch, without duplicates."""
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
        self._ignores_case = str(tree.get("language")) != "2"
        self._edges_have_ids = any(self._get(each, "id") for each in self._all("edges"))

    def apply(self, edit: DefinitionEdit) -> None:
        match edit:
            case SetField(step, path, value):
                self._set(self._step(step) if step else self._tree, path, value)
            case AddStep(value, beside):
                self._add_step(parse_tree(value), self._step(beside))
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

    def _key(self, parent: dict[str, Any], name: str) -> str:
        """Return the key as it is spelled in the object. Language version 1 ignores case, and the last match wins."""
        matches = [key for key in parent if fold_key(key) == fold_key(name)] if self._ignores_case else []
        return matches[-1] if matches else name

    def _get(self, parent: Any, name: str) -> Any:
        return parent.get(self._key(parent, name)) if isinstance(parent, dict) else None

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

    def _set(self, parent: dict[str, Any], path: tuple[str, ...], value: str) -> None:
        if not path:
            raise PatchInvalid("an edit does not specify a field")
        key = self._key(parent, path[0])
        if len(path) == 1:
            if value:
                parent[key] = parse_tree(value)
            else:
                parent.pop(key, None)
            return
        if parent.get(key) is None:
            if not value:
                return
            parent[key] = {}
        if not isinstance(parent[key], dict):
            raise PatchInvalid(f"`{key}` is not an object")
        self._set(parent[key], path[1:], value)
        if key == "policy" and not parent[key]:  # Even an empty policy gives the step its own task.
            del parent[key]

    def _add_step(self, step: Any, beside: dict[str, Any]) -> None:
        nodes = self._all("nodes")
        if not isinstance(step, dict) or any(self._get(each, "id") == step.get("id") for each in nodes):
            raise PatchInvalid("an added step needs a unique id")
        position = beside.get("position")
        if isinstance(position, dict) and all(isinstance(position.get(axis), SourceNumber) for axis in "xy"):
            taken = [each.get("position") for each in nodes if isinstance(each, dict)]
            for row in range(1, len(nodes) + 2):
                y = parse_tree(
                    str(round(min(max(float(position["y"].text), -1e9), 1e9)) + row * _NEW_STEP_OFFSET_Y)
                )
                if (free := {"x": position["x"], "y": y}) not in taken:
                    step.setdefault("position", free)
                    break
        nodes.insert(1 + next(at for at, each in enumerate(nodes) if each is beside), step)

    def _add_edge(self, source: str, target: str, port: str) -> None:
        for end in (source, target):
            self._step(end)
        edges = self._tree[self._key(self._tree, "edges")] = self._all("edges")
        edge = {"source": source, "target": target, **({"sourceHandle": port} if port else {})}
        ids = [self._get(each, "id") for each in edges]
        if self._edges_have_ids:  # Editors that assign edge IDs require them.
            name = f"{source}-{target}"
            free = (name + f"-{number}" * (number > 1) for number in range(1, len(ids) + 2))
            edge = {"id": next(each for each in free if each not in ids), **edge}
        edges.append(edge)
