"""The edges of a definition, for rules that change them: what waits for what, and which step gives the result."""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import cached_property
from itertools import combinations
from typing import Any, Final, NamedTuple

from node.features.optimizing.outline import GUARDS, Outline
from node.features.optimizing.patches import PatchInvalid, patched
from node.features.optimizing.suggestion import AddEdge, AddStep, DropEdge, Edit
from workflow.asked import Takes
from workflow.definition import LoadError
from workflow.level2.grammar import Compiled
from workflow.level2.plan import ERROR_PORT
from workflow.level2.templates import pieces_of

steps_reshaped_max: Final = 500
"""Of a workflow whose steps and edges rules change: each patch is compiled."""
_CHOOSING: Final = frozenset({"condition", "switch", "approval", "wait_signal"})
_ENDS_MAX: Final = 50


class Link(NamedTuple):
    """An edge as it is written. `port`: empty for the unnamed one."""

    source: str
    target: str
    port: str = ""


class Graph:
    """`takes`: by id, of the Python steps whose function is known."""

    def __init__(self, outline: Outline, takes: Mapping[str, Takes]) -> None:
        self.outline, self.steps, self.takes = outline, outline.steps, takes
        self._planned = {step.id: step for step in outline.plan.steps}
        self.into: dict[str, list[Link]] = {id: [] for id in self.steps}
        self.out: dict[str, list[Link]] = {id: [] for id in self.steps}
        for edge in outline.plan.definition.edges:
            if edge.source in self.steps and edge.target in self.steps:
                link = Link(edge.source, edge.target, edge.handle or "")
                self.into[link.target].append(link)
                self.out[link.source].append(link)

    def after(self, edits: Sequence[Edit]) -> Graph | None:
        """None: the language has no room for it, as for so long an expression."""
        try:
            return Graph(self.outline.other(patched(self.outline.payload, edits)), self.takes)
        except (PatchInvalid, LoadError):
            return None

    # ---- what a step sees

    def expressions(self, id: str) -> tuple[Compiled, ...]:
        """All of its data."""
        return tuple(getattr(self._planned[id].step.data, "expressions", ()))

    def named_by(self, id: str) -> set[str]:
        """The steps whose results it reads as `node.x`."""
        return {name for each in self.expressions(id) for name in each.nodes}

    def sees_edges(self, id: str) -> bool:
        """Whether what its edges bring may make a difference to it."""
        step, takes = self._planned[id], self.takes.get(id)
        if self.steps[id].python:
            if takes is None or takes.inputs != "none":
                return True
        elif step.type not in ("http", "analytics"):
            return True
        own = {"inputs", "context", "variables", "execution"}
        own |= {"item", "index", "loop"} if self.steps[id].loops else set()
        return any(
            each.begins_with_sign or (each.names | each.unfilled) - own for each in self.expressions(id)
        )

    # ---- what waits for what

    @cached_property
    def before(self) -> dict[str, frozenset[str]]:
        """By id: the steps that are over when it begins, and the loops around it."""
        plan, found = self.outline.plan, dict[str, frozenset[str]]()
        for id, step in self.steps.items():
            at = step.together.index(id)
            sources = [plan.segments[plan.edges[edge].source_segment] for edge in step.segment.edges_in]
            near = [step.together[at - 1]] if at else [plan.steps[each.steps[-1]].id for each in sources]
            near += step.loops[-1:]
            found[id] = frozenset(near).union(*[found[each] for each in near])
        return found

    def beside(self, ids: Sequence[str]) -> list[str]:
        """The steps in the same loop that neither wait for one of these nor are waited for."""
        loops, own = self.steps[ids[0]].loops, set(ids)
        waited_for = own.union(*[self.before[id] for id in ids])
        return [
            id
            for id, step in self.steps.items()
            if step.loops == loops and id not in waited_for and own.isdisjoint(self.before[id])
        ]

    def with_guards(self, id: str) -> list[str] | None:
        """It and its guards, where these stand in a row and nothing but errors leaves that before its end."""
        row = [id]
        while any(self.steps[link.target].type in GUARDS for link in self.out[row[-1]]):
            onward = [link for link in self.out[row[-1]] if link.port != ERROR_PORT]
            if len(onward) != 1:
                return None
            row.append(onward[0].target)
        return row

    # ---- results

    def has_same_ends(self, after: Graph, stands_for: Mapping[str, str]) -> bool:
        """Whether the workflow, and each item of a loop, gives the result of the same step. `stands_for`: steps of
        `after` that give the result of another."""
        ends = self._ends()
        for loop, some in after._ends().items():
            old, new = ends.get(loop, []), [stands_for.get(id, id) for id in some]
            kept = [id for id in new if id in old]
            if sorted(kept) != sorted(old) or (kept != old and len(old) > _ENDS_MAX):
                return False
            swapped = (
                []
                if kept == old
                else [(a, b) for a, b in combinations(kept, 2) if old.index(a) > old.index(b)]
            )
            if not all(self._exclude_each_other(*pair) for pair in swapped):
                return False
            for at, id in enumerate(new):
                if id not in old and self._follow_surely(id).intersection(old).isdisjoint(new[:at]):
                    return False
        return True

    def _ends(self) -> dict[str, list[str]]:
        """By loop. Of these the first that has run gives the result."""
        plan, found = self.outline.plan, dict[str, list[str]]()
        for index in (*plan.terminals, *(index for body in plan.bodies for index in body.terminals)):
            step = self.steps[plan.steps[index].id]
            found.setdefault(step.loops[-1] if step.loops else "", []).append(step.id)
        return found

    def _follow_surely(self, id: str) -> set[str]:
        """The steps that have run too where this one has, and all has gone well in the end."""
        found, stack = set[str](), [id]
        while stack and (links := self.out.get(stack.pop())) is not None:
            if all(link.port != ERROR_PORT for link in links):
                onward = {link.target for link in links if not link.port} - found
                found |= onward
                stack += onward
        return found

    @cached_property
    def ports_before(self) -> dict[str, frozenset[tuple[str, str]]]:
        """By id: (step, port) of the edges that are live on every way to it."""
        found: dict[str, frozenset[tuple[str, str]]] = {}
        for id, step in self.steps.items():
            is_guard = step.type in GUARDS  # a failure goes there too
            ways = [
                found[link.source].union([] if is_guard else [(link.source, link.port)])
                for link in self.into[id]
            ]
            found[id] = frozenset.intersection(*ways) if ways else frozenset()
        return found

    def _exclude_each_other(self, a: str, b: str) -> bool:
        return any(
            ERROR_PORT in (port, other) or (port and other and self.steps[id].type in _CHOOSING)
            for id, port in self.ports_before[a]
            for of, other in self.ports_before[b]
            if of == id and other != port
        )

    # ---- edits

    def free_id(self, id: str, word: str) -> str:
        """For a step that serves this one; expressions can name it behind a point."""
        stem = re.sub(r"\W", "_", id[:60], flags=re.ASCII)
        name = f"{'_' * stem[0].isdigit()}{stem}_{word}"
        return next(
            each for n in range(1, len(self.steps) + 2) if (each := name + f"{n}" * (n > 1)) not in self.steps
        )

    def rerouted(self, links: Iterable[Link], source: str, *, port: str | None = None) -> Iterator[Edit]:
        """These edges leave another step, or another port. Each keeps its place among those of its target."""
        moved = set(links)
        for target in sorted({link.target for link in moved}):
            into = self.into[target]
            first = min(at for at, link in enumerate(into) if link in moved)
            again = into[first:] if set(into[:first]).isdisjoint(into[first:]) else into
            yield from (DropEdge(*link) for link in dict.fromkeys(again))
            for link in again:
                elsewhere = Link(source, target, link.port if port is None else port)
                yield AddEdge(*(elsewhere if link in moved else link))


def new_step(id: str, type: str, beside: str, **data: Any) -> AddStep:
    """It has no edges yet."""
    return AddStep(json.dumps({"id": id, "type": type, "data": data}, ensure_ascii=False), beside)


def as_expression(value: Any) -> str | None:
    """One that gives what this piece of data gives when its templates are filled in. None: there is none."""
    if isinstance(value, list | dict):
        names = [f"{json.dumps(name)}: " for name in value] if isinstance(value, dict) else [""] * len(value)
        parts = [as_expression(each) for each in (value.values() if isinstance(value, dict) else value)]
        if None in parts or any(name.startswith('"$') for name in names):
            return None
        inside = ", ".join(f"{name}{part}" for name, part in zip(names, parts, strict=True))
        return f"{{{inside}}}" if isinstance(value, dict) else f"[{inside}]"
    if not isinstance(value, str) or "{{" not in value:
        return json.dumps(value, ensure_ascii=False)
    pieces = pieces_of(value)
    if any(isinstance(piece, Compiled) and piece.begins_with_sign for piece in pieces):
        return None
    if len(pieces) == 1 and isinstance(pieces[0], Compiled):
        return pieces[0].text
    return " + ".join(
        json.dumps(piece, ensure_ascii=False)
        if isinstance(piece, str)
        else f'(({piece.text}) == null ? "" : text({piece.text}))'
        for piece in pieces
    )
