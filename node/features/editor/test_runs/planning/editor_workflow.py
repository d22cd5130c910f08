"""A workflow as it is being drawn: each step is read by itself, and what cannot be read is passed over."""

from __future__ import annotations

import json
from collections.abc import Callable, Collection, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from functools import cached_property
from typing import Any, Final, NamedTuple

import msgspec

from node.features.editor.test_runs.planning.step_reads import StepReads, reads_of_step
from node.language.analysis.references import ReferenceFinder
from node.language.definition import InputSpec, LoadError, ValidationIssue
from node.language.graph import inputs_of
from node.language.inputs import is_input_declaration, parse_inputs
from node.language.loading import loader
from node.language.loading.go_json import DuplicateKeyDict, fold_key
from node.language.loading.type_inference import infer_type
from node.language.mocks.provided_results import GIVEN, TEST_RUN_KEY
from node.language.packages.step_data import schema_with_code, with_code_quoted
from node.language.policies.node_labels import effective_labels
from node.language.policies.policy import code_labels
from node.language.steps.base import Step, StepType
from node.language.steps.registry import LEVEL1
from node.language.v2.plan import LOOP_DEPTH_MAX, compile_layout, gather, gather_guarded
from node.language.v2.step_types import LEVEL2, OVERRIDABLE_TYPES, SHAPES
from node.language.values import Value, from_json, with_floats

SAMPLES: Final = "_samples"
REMIND: Final = "remind"
_STATE_TYPES: Final = frozenset(
    {"variable", "accumulator", "counter", "context_variable", "context_constant"}
)
_NULL_IGNORED_KEYS: Final = frozenset({"id", "type", "source", "target", "workflow_id"})
"""At level 1 a null leaves these as an earlier key has set them."""


class _DuplicateKeyObject(DuplicateKeyDict):
    """An object with a key that stands twice. It is written as it was read: which one counts is the loader's matter."""

    __slots__ = ()

    def items(self) -> Any:
        return self.pairs


def parse_json_object(raw: bytes, place: str) -> dict[str, Any]:
    """A JSON object. Raises LoadError."""
    try:
        found = msgspec.json.decode(raw)
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise LoadError(
            f"{place}: {error}", [ValidationIssue(place, str(error))], code="invalid_value"
        ) from None
    if not isinstance(found, dict):
        raise LoadError(
            f"{place}: must be an object", [ValidationIssue(place, "must be an object")], code="wrong_type"
        )
    return found


def parse_workflow_json(raw: bytes) -> dict[str, Any]:
    """A payload, with what level 1 tells apart and plain JSON does not: repeated keys, and `-0`. Raises LoadError."""
    tree = parse_json_object(raw, "workflow")
    if tree.get("language") == 2:
        return tree
    typed = json.loads(raw, object_pairs_hook=_object_as_typed, parse_int=_int_as_typed)
    return tree | {key: typed[key] for key in tree if fold_key(key) in ("nodes", "edges")}


def _object_as_typed(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    found = dict(pairs)
    return found if len(found) == len(pairs) else _DuplicateKeyObject(pairs)


def _int_as_typed(text: str) -> float:
    return -0.0 if text == "-0" else int(text)


class EditorEdge(NamedTuple):
    """An edge between two steps that are there. `at`: its place in the drawing; -1 for one that is not drawn."""

    source: str
    target: str
    handle: str | None
    at: int


@dataclass(frozen=True, slots=True)
class EditorStep:
    """A step as it stands in the drawing, at `index`."""

    id: str
    type: str
    index: int
    node: Mapping[str, Any]
    data: Mapping[str, Any]


class EditorWorkflow:
    """Steps and edges of a payload. `own`: the effect of each Python step that is known; others may write.
    `described`: the types whose fields are known here: those of its packages, and those that have Code.

    Raises LoadError for one that is too large.
    """

    def __init__(
        self,
        tree: Mapping[str, Any],
        custom_effects: Mapping[str, str],
        described: Mapping[str, StepType] | None = None,
    ) -> None:
        self.tree = tree
        language = tree.get("language")
        if language is not None and (type(language) is not int or language not in (1, 2)):
            raise LoadError("language: must be 1 or 2", [ValidationIssue("language", "must be 1 or 2")])
        self.level = language or 1
        self.labels = effective_labels(tree)
        self.custom_effects = (
            {} if code_labels(self.labels) else custom_effects
        )  # those nodes may have other code
        self.described = described or {}
        self.custom_effects = {
            **self.custom_effects,
            **{name: each.effect for name, each in self.described.items() if each.package},
        }
        self.steps: dict[str, EditorStep] = {}
        self.incoming: dict[str, list[EditorEdge]] = {}
        self.outgoing: dict[str, list[EditorEdge]] = {}
        self.ignored_step_problems: list[ValidationIssue] = []
        """Steps that have no place in the graph."""
        self.global_problems: list[ValidationIssue] = []
        """What is passed over and may be meant for any step: edges, and steps that share state."""
        self._loaded: dict[str, Step | LoadError] = {}
        self._uses: dict[str, StepReads] = {}
        for index, node in enumerate(self._array("nodes", loader.steps_max)):
            self._add_step(index, node)
        for index, edge in enumerate(self._array("edges", loader.edges_max)):
            self._add_edge(index, edge)
        self.order = self._sorted()
        """As level 1 runs them; those on a cycle or behind one come last."""
        self.position = {step_id: place for place, step_id in enumerate(self.order)}
        self.scope: dict[str, str] = {}
        """The innermost loop around each step; "" for none."""
        self._find_scopes()

    def field(self, found: Mapping[str, Any], name: str) -> Any:
        """At level 1 keys match in any case, and the last one counts."""
        if self.level == 2:
            return found.get(name)
        values = [value for key, value in found.items() if fold_key(key) == fold_key(name)]
        return next(
            (each for each in values[::-1] if each is not None or name not in _NULL_IGNORED_KEYS), None
        )

    def _array(self, name: str, limit: int) -> list[Any]:
        found = self.field(self.tree, name)
        if isinstance(found, list) and len(found) > limit:
            text = f"workflow too large: {len(found)} {name} (limit: {limit})"
            raise LoadError(text, code="workflow_too_large")
        if found is not None and not isinstance(found, list):
            self.global_problems.append(ValidationIssue(name, "must be an array"))
        return found if isinstance(found, list) else []

    def _add_step(self, index: int, node: Any) -> None:
        node = node if isinstance(node, dict) else {}
        step_id, data, kind = (self.field(node, name) for name in ("id", "data", "type"))
        data = data if isinstance(data, dict) else {}
        kind = kind if type(kind) is str and kind else infer_type(data)
        if type(step_id) is not str or not step_id or step_id in self.steps:
            problem = ValidationIssue(f"nodes[{index}].id", "must be a text that no other step has")
            self.ignored_step_problems.append(problem)
            if self._shares_state(kind):
                self.global_problems.append(problem)
            if type(step_id) is str and step_id:  # nobody knows which of the two is meant
                self._loaded[step_id] = LoadError(f"{problem.path}: {problem.message}", [problem])
            return
        self.steps[step_id] = EditorStep(step_id, kind, index, node, data)
        self.incoming[step_id], self.outgoing[step_id] = [], []

    def _add_edge(self, index: int, edge: Any) -> None:
        if not isinstance(edge, dict):
            return
        source, target, handle = (self.field(edge, name) for name in ("source", "target", "sourceHandle"))
        exists = [type(end) is str and end in self.steps for end in (source, target)]
        if not all(exists):
            if any(exists):
                end = "target" if exists[0] else "source"
                self.global_problems.append(
                    ValidationIssue(f"edges[{index}].{end}", "must be the id of a step")
                )
            return
        handle = handle if handle is not None else self.field(edge, "condition")
        handle = handle if type(handle) is str else None
        if self.level == 2 and (not handle or (handle == "done" and self.is_loop(source))):
            handle = None
        edge_ref = EditorEdge(source, target, handle, index)
        self.incoming[target].append(edge_ref)
        self.outgoing[source].append(edge_ref)

    def _sorted(self) -> list[str]:
        waiting = {step_id: len(edges) for step_id, edges in self.incoming.items()}
        order = sorted(step_id for step_id, count in waiting.items() if not count)
        for step_id in order:
            for edge_ref in self.outgoing[step_id]:
                waiting[edge_ref.target] -= 1
                if not waiting[edge_ref.target]:
                    order.append(edge_ref.target)
        return order + [step_id for step_id, count in waiting.items() if count]

    def _find_scopes(self) -> None:
        depths = {"": 0}
        for step_id in self.order:
            scopes = [
                edge_ref.source if self.is_entry(edge_ref) else self.scope[edge_ref.source]
                for edge_ref in self.incoming[step_id]
                if edge_ref.source in self.scope
            ]
            scope = max(scopes, key=depths.__getitem__, default="")
            if depths[scope] > LOOP_DEPTH_MAX:
                scope = self.scope[scope]
            self.scope[step_id], depths[step_id] = scope, depths[scope] + 1

    # --- what a start says

    def edge_problems(self) -> list[ValidationIssue]:
        """Of edges that the loader cannot read."""
        return self._problems_among({})

    def port_problems(self, edges: Iterable[EditorEdge]) -> list[ValidationIssue]:
        """Of those among these edges that begin at a port which their step does not have."""
        named = [edge_ref for edge_ref in edges if edge_ref.handle is not None and self.level == 2]
        sources = {
            edge_ref.source: self.steps[edge_ref.source].node
            for edge_ref in named
            if not self.python_step(edge_ref.source)
            and not isinstance(self.load_step(edge_ref.source), LoadError)
        }
        places = {f"edges[{edge_ref.at}].sourceHandle" for edge_ref in named}
        return [each for each in self._problems_among(sources) if each.path in places] if sources else []

    def _problems_among(self, nodes: Mapping[str, Mapping[str, Any]]) -> list[ValidationIssue]:
        """Of the edges, between these nodes and stand-ins for all others."""
        steps = [nodes.get(step_id) or {"id": step_id, "type": GIVEN} for step_id in self.steps]
        tree = {
            "language": self.level,
            "nodes": steps,
            "edges": self.field(self.tree, "edges"),
            TEST_RUN_KEY: {},
        }
        try:
            definition = loader.load(tree)
            if nodes:
                compile_layout(definition)
        except LoadError as error:
            return [each for each in error.problems if each.path.startswith("edges")]
        return []

    def input_problems(self, names: Collection[str]) -> list[ValidationIssue]:
        """Of the declarations of these inputs; of all, when none is named."""
        inputs = self.tree.get("inputs")
        if inputs is None or (self.level == 1 and not is_input_declaration(inputs)):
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

    def is_entry(self, edge_ref: EditorEdge) -> bool:
        """Whether it leads into a body: that of a loop, or the reminders of an approval."""
        kind = self.steps[edge_ref.source].type
        port = REMIND if kind == "approval" else SHAPES[kind].loop if kind in SHAPES else None
        return self.level == 2 and port is not None and edge_ref.handle == port

    def is_live(self, edge_ref: EditorEdge, value: Value) -> bool:
        """Whether the edge is taken by this result of its source."""
        rule = inputs_of if self.level == 1 else gather_guarded if self.is_guard(edge_ref.target) else gather
        return rule([(edge_ref.source, edge_ref.handle)], {edge_ref.source: value}) is not None

    def index_in(self, loop: str, number: int) -> float:
        """`index` in its body, for this item: each round of a `while_loop` is the only item that it has."""
        return 0.0 if self.steps[loop].type == "while_loop" else float(number)

    def enclosing_loops(self, step_id: str) -> list[str]:
        """Outermost first."""
        found = []
        while step_id := self.scope[step_id]:
            found.append(step_id)
        return found[::-1]

    def body_of(self, loop: str) -> list[str]:
        """With the bodies in it, in order."""
        entries = [edge_ref.target for edge_ref in self.outgoing[loop] if self.is_entry(edge_ref)]
        return self.in_order(each for each in self.downstream(entries) if loop in self.enclosing_loops(each))

    def guards_of(self, step_id: str) -> list[str]:
        """Those right behind it."""
        return [edge_ref.target for edge_ref in self.outgoing[step_id] if self.is_guard(edge_ref.target)]

    def downstream(self, ids: Iterable[str]) -> list[str]:
        """These and all that edges lead to from there."""
        return reachable_from(ids, lambda step_id: [edge_ref.target for edge_ref in self.outgoing[step_id]])

    def upstream(self, ids: Iterable[str]) -> list[str]:
        """These and all that they depend on, the nearest first."""
        return reachable_from(ids, self.dependencies)

    def dependencies(self, step_id: str) -> list[str]:
        """The steps that feed it, and those that it names."""
        return [edge_ref.source for edge_ref in self.incoming[step_id]] + self.references(step_id)

    def in_order(self, ids: Iterable[str]) -> list[str]:
        """Each behind those that feed it."""
        return sorted(ids, key=self.position.__getitem__)

    def references(self, step_id: str) -> list[str]:
        """The steps that it names, as far as it can see them."""
        return [
            name for name in sorted(self.uses(step_id).steps) if not self.visibility_problem(step_id, name)
        ]

    def visibility_problem(self, step_id: str, name: str) -> str:
        """Why a step cannot read `node.<name>`; "" if it can. What runs after it is not looked for at level 2."""
        if name not in self.steps:
            return "there is no step with this id"
        if name == step_id:
            return "a step cannot see its own result"
        if self.level == 1:
            return "it runs after this step" if self.position[name] > self.position[step_id] else ""
        loops = self.enclosing_loops(step_id)
        if name in loops:
            return "the loop around this step has no result yet"
        if self.scope[name] and self.scope[name] not in loops:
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
            return [each for each in self.state_steps if self.position[each] < self.position[step_id]]
        earlier = set(self.upstream([step_id])) if self.state_steps else set()
        return [each for each in self.state_steps if each in earlier and each != step_id]

    # --- single steps

    def load_step(self, step_id: str) -> Step | LoadError:
        """As the engine reads it, or its problems, with their places in the drawing."""
        if step_id not in self._loaded:
            self._loaded[step_id] = self._load(self.steps[step_id])
        return self._loaded[step_id]

    def _load(self, editor_step: EditorStep) -> Step | LoadError:
        name = self.python_step(editor_step.id)
        registry = {**LEVEL1, name: self.described.get(name) or _placeholder_type(name)} if name else LEVEL1
        try:
            [step] = loader.load(
                {"language": self.level, "nodes": [editor_step.node]}, registry=registry
            ).steps
        except LoadError as error:
            place = f"nodes[{editor_step.index}]"
            problems = [
                ValidationIssue(each.path.replace("nodes[0]", place, 1), each.message)
                for each in error.problems
            ]
            return LoadError(f"{problems[0].path}: {problems[0].message}", problems, code=error.code)
        return step

    def python_step(self, step_id: str) -> str:
        """The name of the function that it runs; "" for a built-in step."""
        editor_step = self.steps[step_id]
        if self.level == 2 and editor_step.type == "task":
            return str(editor_step.data.get("step") or "")
        return "" if self.built_in(step_id) is not None else editor_step.type

    def built_in(self, step_id: str) -> StepType | None:
        """Its type, unless that is one of the user's."""
        name = self.steps[step_id].type
        if name in OVERRIDABLE_TYPES and name in self.custom_effects:
            return None
        return (LEVEL2 if self.level == 2 else LEVEL1).get(name)

    def uses(self, step_id: str) -> StepReads:
        """What it reads."""
        if step_id not in self._uses:
            editor_step = self.steps[step_id]
            found = reads_of_step(self.level, editor_step.type, self._templated(editor_step), self.finder)
            self._uses[step_id] = found._replace(state=found.state or self.touches_state(step_id))
        return self._uses[step_id]

    def _templated(self, editor_step: EditorStep) -> Any:
        own = self.described.get(self.python_step(editor_step.id))
        schema = None if own is None else schema_with_code(own, editor_step.type)
        return editor_step.data if schema is None else with_code_quoted(schema, editor_step.data)

    @cached_property
    def finder(self) -> ReferenceFinder:
        """Of the steps that texts of level 1 name."""
        return ReferenceFinder(self.steps)

    # --- values that stand in it

    @cached_property
    def declared_inputs(self) -> dict[str, InputSpec]:
        """The inputs whose declaration can be read."""
        found: dict[str, InputSpec] = {}
        inputs = self.tree.get("inputs")
        if isinstance(inputs, dict) and (self.level == 2 or is_input_declaration(inputs)):
            for name, spec in inputs.items():
                with suppress(LoadError):
                    found |= parse_inputs({name: spec})
        return found

    @property
    def defaults(self) -> dict[str, Value]:
        """Of those."""
        return {name: spec.default for name, spec in self.declared_inputs.items() if spec.has_default}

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
            raise LoadError(f"{path}: {error}", [ValidationIssue(path, str(error))]) from None


def reachable_from(ids: Iterable[str], neighbours: Callable[[str], Iterable[str]]) -> list[str]:
    """These, then what `further` gives of each, and so on; each once."""
    found = list(dict.fromkeys(ids))
    seen = set(found)
    for step_id in found:
        for other in neighbours(step_id):
            if other not in seen:
                seen.add(other)
                found.append(other)
    return found


def _placeholder_type(name: str) -> StepType:
    """Stands for a Python step: whether there is one, and what it takes, is for the leader to say."""

    def run(*_: Any) -> Value:
        raise AssertionError(f"{name} only stands for a step type")

    return StepType(name, (), "write", run, needs_data=False)
