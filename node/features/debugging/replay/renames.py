"""Matches the steps of two definitions even if their IDs have changed. Pure.

A step is identified by its settings, with other steps' IDs removed, and by its neighbours through edges and references
in both directions. Matching only selects which steps are compared. A wrong match produces a reported difference but
never a wrong response, because a response is used only for an identical request.
"""

from __future__ import annotations

import json
import re
from collections import Counter
from collections.abc import Callable, Hashable, Iterable, Mapping
from typing import Final, NamedTuple

from node.language.analysis.renamer import with_steps_renamed
from node.language.plan import Plan
from node.language.policies.node_labels import python_name
from node.language.v2.step_types import SHAPES

_DISTANCE_MAX: Final = 16
"""The greatest distance at which neighbours help to distinguish steps with equal settings."""
_MARK: Final = "zq{}qz"
_MARKED: Final = re.compile(r"""(?:\.|\[\s*(?:\\"|'))zq(\d+)qz(?:(?:\\"|')\s*\])?""")
_BLANKS: Final = re.compile(r"\s|\\[nrt]")


class StepIdMapping(NamedTuple):
    """The steps that both definitions have, renamed or not. `new_ids` is keyed by old ID, and `old_ids` by new ID.

    A missing ID belongs to a removed or added step, even if the other definition uses the same ID.
    """

    new_ids: Mapping[str, str]
    old_ids: Mapping[str, str]

    @property
    def renamed(self) -> dict[str, str]:
        """Old id -> new id, where these differ."""
        return {old: new for old, new in self.new_ids.items() if old != new}


def match_steps(old: Plan, new: Plan) -> StepIdMapping:
    """Match the steps of two plans. A step that is both renamed and changed matches by its type and position."""
    if old.hash == new.hash:
        same = {step.id: step.id for step in old.steps}
        return StepIdMapping(same, same)
    matcher = _StepMatcher(_Graph(old), _Graph(new))
    matcher.pair()
    return StepIdMapping(matcher.new_ids, matcher.old_ids)


_Links = dict[str, list[tuple[Hashable, str]]]
"""The (edge or reference, neighbour) pairs of each step, by ID."""


class _Graph:
    """The steps of one definition. All tables are keyed by step ID, in execution order."""

    def __init__(self, plan: Plan) -> None:
        ids = [step.id for step in plan.steps]
        self.types = {
            step.id: python_name(step.step, plan.language_version) or step.type for step in plan.steps
        }
        self.signatures: dict[str, Hashable] = {}
        self.upstream: _Links = {id: [] for id in ids}
        self.downstream: _Links = {id: [] for id in ids}
        nodes = [{"type": step.type, "data": dict(step.step.raw or {})} for step in plan.steps]
        marks = {id: _MARK.format(at) for at, id in enumerate(ids)}
        marked = with_steps_renamed({"language": plan.language_version, "nodes": nodes}, marks).workflow[
            "nodes"
        ]
        for step, node in zip(plan.steps, marked, strict=True):
            is_built_in = plan.language_version == 1 or step.type in SHAPES
            data = {
                name: value
                for name, value in node["data"].items()
                if name != "label" and not (is_built_in and name.startswith("_"))
            }
            pieces = _MARKED.split(json.dumps(data, sort_keys=True, default=repr))
            self.signatures[step.id] = step.type, _BLANKS.sub("", "\0".join(pieces[::2]))
            for at, (source, handle) in enumerate(step.sources):
                self._link(source, step.id, ("edge", at, handle))
            for at, number in enumerate(pieces[1::2]):
                if len(number) < 10 and int(number) < len(ids):
                    self._link(ids[int(number)], step.id, ("named", at, None))

    def _link(self, source: str, target: str, how: Hashable) -> None:
        if source in self.downstream:
            self.upstream[target].append((how, source))
            self.downstream[source].append((how, target))


_Key = Callable[[_Graph, str], Hashable]


class _StepMatcher:
    def __init__(self, old: _Graph, new: _Graph) -> None:
        self._old, self._new = old, new
        self.new_ids: dict[str, str] = {}
        self.old_ids: dict[str, str] = {}

    def pair(self) -> None:
        """Match steps by a series of criteria, from the most to the least certain."""
        old, new = self._old, self._new
        labels_by_distance = self._neighbourhood_labels()
        if Counter(labels_by_distance[-1][old].values()) == Counter(
            labels_by_distance[-1][new].values()
        ):  # nothing but ids has changed
            self._match_by(
                lambda graph, id: (labels_by_distance[-1][graph][id], self._sources(graph, id)), ties=True
            )
        self._match_by(lambda graph, id: (id, graph.signatures[id]))
        for labels in reversed(labels_by_distance[1:]):
            self._match_by_label(labels)
        for _ in range(_DISTANCE_MAX):
            count = len(self.new_ids)
            self._match_by(lambda graph, id: (graph.signatures[id], self._neighbours(graph, id)))
            if len(self.new_ids) == count:
                break
        self._match_by(lambda graph, id: id)
        self._match_by(lambda graph, id: (graph.signatures[id], self._sources(graph, id)), ties=True)
        self._match_by(lambda graph, id: graph.signatures[id])
        self._match_by(lambda graph, id: (graph.types[id], self._neighbours(graph, id)))
        self._match_by(lambda graph, id: (graph.types[id], self._sources(graph, id, edges_only=True)))

    def _neighbourhood_labels(self) -> list[dict[_Graph, dict[str, int]]]:
        """Label each step for each distance. Steps get equal labels if their neighbourhoods match up to
        that distance.
        """
        numbers: dict[Hashable, int] = {}

        def number(key: Hashable) -> int:
            return numbers.setdefault(key, len(numbers))

        def wider(graph: _Graph, labels: Mapping[str, int], id: str) -> int:
            before = tuple([(how, labels[other]) for how, other in graph.upstream[id]])
            downstream = _multiset([(how, labels[other]) for how, other in graph.downstream[id]])
            return number((labels[id], before, downstream))

        graphs = (self._old, self._new)
        labels_by_distance = [
            {graph: {id: number(signature) for id, signature in graph.signatures.items()} for graph in graphs}
        ]
        kinds = len(numbers)
        for _ in range(_DISTANCE_MAX):
            count, last = len(numbers), labels_by_distance[-1]
            labels_by_distance.append(
                {graph: {id: wider(graph, last[graph], id) for id in graph.signatures} for graph in graphs}
            )
            if len(numbers) - count == kinds:
                break
            kinds = len(numbers) - count
        return labels_by_distance

    def _match_by_label(self, labels: Mapping[_Graph, Mapping[str, int]]) -> None:
        self._match_by(lambda graph, id: labels[graph][id])

    def _name(self, graph: _Graph, id: str) -> str | None:
        """Return the step's ID in the new definition, or None if it is not matched yet."""
        return self.new_ids.get(id) if graph is self._old else id if id in self.old_ids else None

    def _sources(self, graph: _Graph, id: str, *, edges_only: bool = False) -> Hashable:
        """Return the step's upstream links, using the new IDs."""
        links = [link for link in graph.upstream[id] if not edges_only or _is_edge(link[0])]
        if graph is self._new:
            return tuple(links)
        return tuple([(how, self.new_ids.get(other)) for how, other in links])

    def _neighbours(self, graph: _Graph, id: str) -> Hashable:
        sides = (graph.upstream[id], graph.downstream[id])
        return tuple([_multiset([(how, self._name(graph, other)) for how, other in side]) for side in sides])

    def _match_by(self, key: _Key, *, ties: bool = False) -> None:
        """Match the steps whose key is unique. With `ties`, match the others too: by ID if possible, otherwise in
        order.
        """
        new: dict[Hashable, dict[str, None]] = {}
        for id in self._new.signatures:
            if id not in self.old_ids:
                new.setdefault(key(self._new, id), {})[id] = None
        left = [id for id in self._old.signatures if id not in self.new_ids]
        if not ties:
            keys = {id: key(self._old, id) for id in left}
            counts = Counter(keys.values())
            for id, its in keys.items():
                if counts[its] == 1 and len(new.get(its, ())) == 1:
                    self._join(id, next(iter(new[its])))
            return
        for id in left:
            if alike := new.get(key(self._old, id)):
                free = (
                    other for other in alike if other not in self._old.signatures or other in self.new_ids
                )
                chosen = id if id in alike else next(free, next(iter(alike)))
                del alike[chosen]
                self._join(id, chosen)

    def _join(self, old: str, new: str) -> None:
        self.new_ids[old], self.old_ids[new] = new, old


def _is_edge(how: Hashable) -> bool:
    return isinstance(how, tuple) and how[0] == "edge"


def _multiset(items: Iterable[Hashable]) -> Hashable:
    return frozenset(Counter(items).items())
