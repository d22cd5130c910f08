"""A workflow as it is being drawn: each step is read by itself, and what cannot be read is passed over."""

from __future__ import annotations

import json
from collections.abc import Callable, Collection, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from functools import cached_property
from typing import Any, Final, NamedTuple

import msgspec

from workflow import payload
from workflow.decode import Repeated, fold
from workflow.definition import InputSpec, LoadError, Problem
from workflow.graph import inputs_of
from workflow.infer import infer_type
from workflow.inputs import looks_declared, parse_inputs
from workflow.level2.plan import LOOP_DEPTH_MAX, compile_layout, gather, gather_guarded
from workflow.level2.types import GIVE_WAY, LEVEL2, SHAPES
from workflow.node_labels import labels_in
from workflow.packages.data import schema_with_code, with_code_quoted
from workflow.policy import code_labels
from workflow.references import ReferenceFinder
from workflow.steps.base import Step, StepType
from workflow.steps.registry import LEVEL1
from workflow.trials.given import GIVEN, TRIAL
from workflow.trials.uses import Uses, uses_of
from workflow.values import Value, from_json, with_floats

SAMPLES: Final = "_samples"
REMIND: Final = "remind"
_STATE_TYPES: Final = frozenset(
    {"variable", "accumulator", "counter", "context_variable", "context_constant"}
)
_KEPT_BY_NULL: Final = frozenset({"id", "type", "source", "target", "workflow_id"})
"""At level 1 a null leaves these as an earlier key has set them."""


class _AsTyped(Repeated):
    """An object with a key that stands twice. It is written as it was read: which one counts is the loader's matter."""

    __slots__ = ()

    def items(self) -> Any:
        return self.pairs


def object_of(raw: bytes, place: str) -> dict[str, Any]:
    """A JSON object. Raises LoadError."""
    try:
        found = msgspec.json.decode(raw)
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise LoadError(f"{place}: {error}", [Problem(place, str(error))], code="invalid_value") from None
    if not isinstance(found, dict):
        raise LoadError(
            f"{place}: must be an object", [Problem(place, "must be an object")], code="wrong_type"
        )
    return found


def tree_of(raw: bytes) -> dict[str, Any]:
    """A payload, with what level 1 tells apart and plain JSON does not: repeated keys, and `-0`. Raises LoadError."""
    tree = object_of(raw, "workflow")
    if tree.get("language") == 2:
        return tree
    typed = json.loads(raw, object_pairs_hook=_object_as_typed, parse_int=_int_as_typed)
    return tree | {key: typed[key] for key in tree if fold(key) in ("nodes", "edges")}


def _object_as_typed(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    found = dict(pairs)
    return found if len(found) == len(pairs) else _AsTyped(pairs)


def _int_as_typed(text: str) -> float:
    return -0.0 if text == "-0" else int(text)


class Link(NamedTuple):
    """An edge between two steps that are there. `at`: its place in the drawing; -1 for one that is not drawn."""

    source: str
    target: str
    handle: str | None
    at: int


@dataclass(frozen=True, slots=True)
class Drawn:
    """A step as it stands in the drawing, at `index`."""

    id: str
    type: str
    index: int
    node: Mapping[str, Any]
    data: Mapping[str, Any]


class Drawing:
    """Steps and edges of a payload. `own`: the effect of each Python step that is known; others may write.
    `described`: the types whose fields are known here: those of its packages, and those that have Code.

    Raises LoadError for one that is too large.
    """

    def __init__(
        self, tree: Mapping[str, Any], own: Mapping[str, str], described: Mapping[str, StepType] | None = None
    ) -> None:
        self.tree = tree
        language = tree.get("language")
        if language is not None and (type(language) is not int or language not in (1, 2)):
            raise LoadError("language: must be 1 or 2", [Problem("language", "must be 1 or 2")])
        self.level = language or 1
        self.labels = labels_in(tree)
        self.own = {} if code_labels(self.labels) else own  # those nodes may have other code
        self.described = described or {}
        self.own = {
            **self.own,
            **{name: each.effect for name, each in self.described.items() if each.package},
        }
        self.steps: dict[str, Drawn] = {}
        self.into: dict[str, list[Link]] = {}
        self.out_of: dict[str, list[Link]] = {}
        self.passed_over: list[Problem] = []
        """Steps that have no place in the graph."""
        self.unclear: list[Problem] = []
        """What is passed over and may be meant for any step: edges, and steps that share state."""
        self._loaded: dict[str, Step | LoadError] = {}
        self._uses: dict[str, Uses] = {}
        for index, node in enumerate(self._array("nodes", payload.steps_max)):
            self._add_step(index, node)
        for index, edge in enumerate(self._array("edges", payload.edges_max)):
            self._add_edge(index, edge)
        self.order = self._sorted()
        """As level 1 runs them; those on a cycle or behind one come last."""
        self.place = {step_id: place for place, step_id in enumerate(self.order)}
        self.scope: dict[str, str] = {}
        """The innermost loop around each step; "" for none."""
        self._find_scopes()

    def field(self, found: Mapping[str, Any], name: str) -> Any:
        """At level 1 keys match in any case, and the last one counts."""
        if self.level == 2:
            return found.get(name)
        values = [value for key, value in found.items() if fold(key) == fold(name)]
        return next((each for each in values[::-1] if each is not None or name not in _KEPT_BY_NULL), None)

    def _array(self, name: str, most: int) -> list[Any]:
        found = self.field(self.tree, name)
        if isinstance(found, list) and len(found) > most:
            text = f"workflow too large: {len(found)} {name} (limit: {most})"
            raise LoadError(text, code="workflow_too_large")
        if found is not None and not isinstance(found, list):
            self.unclear.append(Problem(name, "must be an array"))
        return found if isinstance(found, list) else []

    def _add_step(self, index: int, node: Any) -> None:
        node = node if isinstance(node, dict) else {}
        step_id, data, kind = (self.field(node, name) for name in ("id", "data", "type"))
        data = data if isinstance(data, dict) else {}
        kind = kind if type(kind) is str and kind else infer_type(data)
        if type(step_id) is not str or not step_id or step_id in self.steps:
            problem = Problem(f"nodes[{index}].id", "must be a text that no other step has")
            self.passed_over.append(problem)
            if self._shares_state(kind):
                self.unclear.append(problem)
            if type(step_id) is str and step_id:  # nobody knows which of the two is meant
                self._loaded[step_id] = LoadError(f"{problem.path}: {problem.message}", [problem])
            return
        self.steps[step_id] = Drawn(step_id, kind, index, node, data)
        self.into[step_id], self.out_of[step_id] = [], []

    def _add_edge(self, index: int, edge: Any) -> None:
        if not isinstance(edge, dict):
            return
        source, target, handle = (self.field(edge, name) for name in ("source", "target", "sourceHandle"))
        there = [type(end) is str and end in self.steps for end in (source, target)]
        if not all(there):
            if any(there):
                end = "target" if there[0] else "source"
                self.unclear.append(Problem(f"edges[{index}].{end}", "must be the id of a step"))
            return
        handle = handle if handle is not None else self.field(edge, "condition")
        handle = handle if type(handle) is str else None
        if self.level == 2 and (not handle or (handle == "done" and self.is_loop(source))):
            handle = None
        link = Link(source, target, handle, index)
        self.into[target].append(link)
        self.out_of[source].append(link)

    def _sorted(self) -> list[str]:
        waiting = {step_id: len(links) for step_id, links in self.into.items()}
        order = sorted(step_id for step_id, count in waiting.items() if not count)
        for step_id in order:
            for link in self.out_of[step_id]:
                waiting[link.target] -= 1
                if not waiting[link.target]:
                    order.append(link.target)
        return order + [step_id for step_id, count in waiting.items() if count]

    def _find_scopes(self) -> None:
        depths = {"": 0}
        for step_id in self.order:
            scopes = [
                link.source if self.is_entry(link) else self.scope[link.source]
                for link in self.into[step_id]
                if link.source in self.scope
            ]
            scope = max(scopes, key=depths.__getitem__, default="")
            if depths[scope] > LOOP_DEPTH_MAX:
                scope = self.scope[scope]
            self.scope[step_id], depths[step_id] = scope, depths[scope] + 1

    # --- what a start says

    def edge_problems(self) -> list[Problem]:
        """Of edges that the loader cannot read."""
        return self._problems_among({})

    def port_problems(self, links: Iterable[Link]) -> list[Problem]:
        """Of those among these edges that begin at a port which their step does not have."""
        named = [link for link in links if link.handle is not None and self.level == 2]
        sources = {
            link.source: self.steps[link.source].node
            for link in named
            if not self.python_step(link.source) and not isinstance(self.loaded(link.source), LoadError)
        }
        places = {f"edges[{link.at}].sourceHandle" for link in named}
        return [each for each in self._problems_among(sources) if each.path in places] if sources else []

    def _problems_among(self, nodes: Mapping[str, Mapping[str, Any]]) -> list[Problem]:
        """Of the edges, between these nodes and stand-ins for all others."""
        steps = [nodes.get(step_id) or {"id": step_id, "type": GIVEN} for step_id in self.steps]
        tree = {"language": self.level, "nodes": steps, "edges": self.field(self.tree, "edges"), TRIAL: {}}
        try:
            definition = payload.load(tree)
            if nodes:
                compile_layout(definition)
        except LoadError as error:
            return [each for each in error.problems if each.path.startswith("edges")]
        return []

    def input_problems(self, names: Collection[str]) -> list[Problem]:
        """Of the declarations of these inputs; of all, when none is named."""
        inputs = self.tree.get("inputs")
        if inputs is None or (self.level == 1 and not looks_declared(inputs)):
            return []
        if isinstance(inputs, dict) and names:
            inputs = {name: spec for name, spec in inputs.items() if name in names}
        try:
            parse_inputs(inputs)
        except LoadError as error:
            return error.problems
        return []

    # --- the graph

    def is_loop(self, step_id: str) -> bool:
        """Whether it runs a body for items or rounds."""
        return self.level == 2 and self.steps[step_id].type in ("for_each", "while_loop")

    def is_guard(self, step_id: str) -> bool:
        """Whether it watches the step that feeds it."""
        shape = SHAPES.get(self.steps[step_id].type)
        return self.level == 2 and shape is not None and shape.guard

    def is_entry(self, link: Link) -> bool:
        """Whether it leads into a body: that of a loop, or the reminders of an approval."""
        kind = self.steps[link.source].type
        port = REMIND if kind == "approval" else SHAPES[kind].loop if kind in SHAPES else None
        return self.level == 2 and port is not None and link.handle == port

    def is_live(self, link: Link, value: Value) -> bool:
        """Whether the edge is taken by this result of its source."""
        rule = inputs_of if self.level == 1 else gather_guarded if self.is_guard(link.target) else gather
        return rule([(link.source, link.handle)], {link.source: value}) is not None

    def index_in(self, loop: str, number: int) -> float:
        """`index` in its body, for this item: each round of a `while_loop` is the only item that it has."""
        return 0.0 if self.steps[loop].type == "while_loop" else float(number)

    def loops_around(self, step_id: str) -> list[str]:
        """Outermost first."""
        found = []
        while step_id := self.scope[step_id]:
            found.append(step_id)
        return found[::-1]

    def body_of(self, loop: str) -> list[str]:
        """With the bodies in it, in order."""
        entries = [link.target for link in self.out_of[loop] if self.is_entry(link)]
        return self.in_order(each for each in self.behind(entries) if loop in self.loops_around(each))

    def guards_of(self, step_id: str) -> list[str]:
        """Those right behind it."""
        return [link.target for link in self.out_of[step_id] if self.is_guard(link.target)]

    def behind(self, ids: Iterable[str]) -> list[str]:
        """These and all that edges lead to from there."""
        return reach(ids, lambda step_id: [link.target for link in self.out_of[step_id]])

    def before(self, ids: Iterable[str]) -> list[str]:
        """These and all that they depend on, the nearest first."""
        return reach(ids, self.needs)

    def needs(self, step_id: str) -> list[str]:
        """The steps that feed it, and those that it names."""
        return [link.source for link in self.into[step_id]] + self.references(step_id)

    def in_order(self, ids: Iterable[str]) -> list[str]:
        """Each behind those that feed it."""
        return sorted(ids, key=self.place.__getitem__)

    def references(self, step_id: str) -> list[str]:
        """The steps that it names, as far as it can see them."""
        return [name for name in sorted(self.uses(step_id).steps) if not self.why_unseen(step_id, name)]

    def why_unseen(self, step_id: str, name: str) -> str:
        """Why a step cannot read `node.<name>`; "" if it can. What runs after it is not looked for at level 2."""
        if name not in self.steps:
            return "there is no step with this id"
        if name == step_id:
            return "a step cannot see its own result"
        if self.level == 1:
            return "it runs after this step" if self.place[name] > self.place[step_id] else ""
        around = self.loops_around(step_id)
        if name in around:
            return "the loop around this step has no result yet"
        if self.scope[name] and self.scope[name] not in around:
            return f"it stands inside the loop {self.scope[name]!r}, whose results are seen at its done port"
        return ""

    def touches_state(self, step_id: str) -> bool:
        """Whether it is one of the steps that share variables, the counter and the like."""
        return self._shares_state(self.steps[step_id].type)

    def _shares_state(self, kind: str) -> bool:
        return kind in _STATE_TYPES or (self.level == 1 and kind == "cache")

    @cached_property
    def state_steps(self) -> list[str]:
        """All of those, in order; none stands in a body."""
        return [each for each in self.order if self.touches_state(each) and not self.scope[each]]

    def state_before(self, step_id: str) -> list[str]:
        """Those that come before a step, in order. At level 2 a path leads from them to it."""
        if self.level == 1:
            return [each for each in self.state_steps if self.place[each] < self.place[step_id]]
        earlier = set(self.before([step_id])) if self.state_steps else set()
        return [each for each in self.state_steps if each in earlier and each != step_id]

    # --- single steps

    def loaded(self, step_id: str) -> Step | LoadError:
        """As the engine reads it, or its problems, with their places in the drawing."""
        if step_id not in self._loaded:
            self._loaded[step_id] = self._load(self.steps[step_id])
        return self._loaded[step_id]

    def _load(self, drawn: Drawn) -> Step | LoadError:
        name = self.python_step(drawn.id)
        registry = {**LEVEL1, name: self.described.get(name) or _unseen(name)} if name else LEVEL1
        try:
            [step] = payload.load({"language": self.level, "nodes": [drawn.node]}, registry=registry).steps
        except LoadError as error:
            place = f"nodes[{drawn.index}]"
            problems = [
                Problem(each.path.replace("nodes[0]", place, 1), each.message) for each in error.problems
            ]
            return LoadError(f"{problems[0].path}: {problems[0].message}", problems, code=error.code)
        return step

    def python_step(self, step_id: str) -> str:
        """The name of the function that it runs; "" for a built-in step."""
        drawn = self.steps[step_id]
        if self.level == 2 and drawn.type == "task":
            return str(drawn.data.get("step") or "")
        return "" if self.built_in(step_id) is not None else drawn.type

    def built_in(self, step_id: str) -> StepType | None:
        """Its type, unless that is one of the user's."""
        name = self.steps[step_id].type
        if name in GIVE_WAY and name in self.own:
            return None
        return (LEVEL2 if self.level == 2 else LEVEL1).get(name)

    def uses(self, step_id: str) -> Uses:
        """What it reads."""
        if step_id not in self._uses:
            drawn = self.steps[step_id]
            found = uses_of(self.level, drawn.type, self._templated(drawn), self.finder)
            self._uses[step_id] = found._replace(state=found.state or self.touches_state(step_id))
        return self._uses[step_id]

    def _templated(self, drawn: Drawn) -> Any:
        own = self.described.get(self.python_step(drawn.id))
        schema = None if own is None else schema_with_code(own, drawn.type)
        return drawn.data if schema is None else with_code_quoted(schema, drawn.data)

    @cached_property
    def finder(self) -> ReferenceFinder:
        """Of the steps that texts of level 1 name."""
        return ReferenceFinder(self.steps)

    # --- values that stand in it

    @cached_property
    def declared(self) -> dict[str, InputSpec]:
        """The inputs whose declaration can be read."""
        found: dict[str, InputSpec] = {}
        inputs = self.tree.get("inputs")
        if isinstance(inputs, dict) and (self.level == 2 or looks_declared(inputs)):
            for name, spec in inputs.items():
                with suppress(LoadError):
                    found |= parse_inputs({name: spec})
        return found

    @property
    def defaults(self) -> dict[str, Value]:
        """Of those."""
        return {name: spec.default for name, spec in self.declared.items() if spec.has_default}

    def samples(self, kind: str) -> Mapping[str, Any]:
        """`inputs` or `results`, as they are pinned."""
        samples = self.tree.get(SAMPLES)
        found = samples.get(kind) if isinstance(samples, dict) else None
        return found if isinstance(found, dict) else {}

    def is_pinned(self, step_id: str) -> bool:
        """Whether it is given its result."""
        return step_id in self.samples("results")

    def pinned(self, step_id: str) -> Value:
        """That result. An answer that names no port takes the one that it means. Raises LoadError."""
        value = self.value_of(self.samples("results")[step_id], f"{SAMPLES}.results.{step_id}")
        if self.level == 1 or type(value) is not dict or "path" in value or "failed_step" in value:
            return value
        kind, port = self.steps[step_id].type, None
        if kind in ("approval", "wait_signal") and value.get("timed_out") is True:
            port = "timeout"
        elif kind == "wait_signal":
            port = "received"
        elif kind == "approval":
            port = value.get("choice") or ("approved" if value.get("approved") is True else "rejected")
        return value if port is None else {**value, "path": port}

    def value_of(self, data: Any, path: str) -> Value:
        """JSON as a value of its level. Raises LoadError."""
        try:
            return from_json(data) if self.level == 2 else with_floats(from_json(data))
        except OverflowError as error:
            raise LoadError(f"{path}: {error}", [Problem(path, str(error))]) from None


def reach(ids: Iterable[str], further: Callable[[str], Iterable[str]]) -> list[str]:
    """These, then what `further` gives of each, and so on; each once."""
    found = list(dict.fromkeys(ids))
    seen = set(found)
    for step_id in found:
        for other in further(step_id):
            if other not in seen:
                seen.add(other)
                found.append(other)
    return found


def _unseen(name: str) -> StepType:
    """Stands for a Python step: whether there is one, and what it takes, is for the leader to say."""

    def run(*_: Any) -> Value:
        raise AssertionError(f"{name} only stands for a step type")

    return StepType(name, (), "write", run, needs_data=False)
