"""Plans a version 2 workflow as a dependency graph whose independent steps run in parallel.

- A guard (`retry`, `timeout`, `try_catch`) applies to the step before it. Its settings become that step's policy.
- An error edge becomes live when its source has failed permanently. Error edges are those from the `error` port, and
  those into a guard that catches errors.
- A loop body is everything downstream of the loop's item port. It is a separate scope that runs once per item. The
  steps downstream of an approval's `remind` port also form a body, which runs once per reminder.
- A `node.<id>` reference adds an order edge. For a reference out of a body, the edge leads to the loop step.
- Steps that use the same shared state (variables, counter and so on) must be ordered by a path. Steps that use
  different parts of it are serialized automatically, because the state is passed as one value.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import lru_cache, reduce
from itertools import pairwise
from operator import and_
from typing import Any, Final, NamedTuple

import msgspec

from node.language.analysis.state_uses import StateUse
from node.language.definition import Definition, FlowEdge, LoadError, ValidationIssue
from node.language.graph import is_satisfied
from node.language.messages import BodyPlan, Edge, RetryPolicy, SegmentPlan, StepPolicy
from node.language.mocks.sample_steps import SAMPLED_APPROVAL, SAMPLED_TYPES
from node.language.policies.node_labels import segmentation_effect
from node.language.policies.policy import PACKAGE_RESOURCES_MESSAGE, item_keys_in, wait_resources_message
from node.language.steps.base import Step, StepType
from node.language.v2.expressions.grammar import CompiledExpression
from node.language.v2.expressions.templates import StepData
from node.language.v2.shapes import StepShape, duration_s
from node.language.v2.step_types import SHAPES, shape_of, with_templates
from node.language.v2.steps.analytics import is_analytics_step
from node.language.v2.steps.approval_forms import REMIND, ports_of
from node.language.v2.steps.control import caught_error
from node.language.v2.steps.http import READ_METHODS, method_of
from node.language.values import Value

ITEM: Final = "\0item"
"""The pseudo step ID under which a body step finds the loop item. No real step can have this ID."""
ERROR_PORT: Final = "error"
LOOP_DEPTH_MAX: Final = 16
"""The maximum loop nesting. Each level adds an entry to the path of every attempt inside it."""
SHOWN_MAX: Final = 10
"""The maximum number of steps or references to list in an error."""
_APPROVAL_TYPES: Final = ("approval", SAMPLED_APPROVAL)
_ADDING_TYPES: Final = ("accumulator", "counter")
_CONTEXT_TYPES: Final = frozenset({"context_variable", "context_constant"})


class PlanLayout(NamedTuple):
    """The compiler's output, which node/language/plan.py turns into a `Plan`. Indexes are in execution order."""

    order: tuple[int, ...]  # positions in definition.steps
    sources: tuple[tuple[tuple[str, str | None], ...], ...]
    step_types: tuple[StepType | None, ...]
    effects: tuple[str, ...]
    segments: tuple[SegmentPlan, ...]
    edges: tuple[Edge, ...]
    exits: Mapping[int, tuple[tuple[int, int, str | None], ...]]
    bodies: tuple[BodyPlan, ...]
    terminals: tuple[int, ...]
    state_uses: tuple[StateUse, ...]


def compile_layout(definition: Definition) -> PlanLayout:
    """Compute the layout of a loaded definition. Raises `LoadError` with every problem found."""
    return _Compiler(definition).compile()


def context_names(step: Step) -> list[str | None]:
    """Return the names that a `context_variable` or `context_constant` step sets."""
    data = step.data or {}
    return [value.get("name") for value in data.get("context_values") or ()] or [data.get("context_name")]


def gather(sources: Sequence[tuple[str, str | None]], results: Mapping[str, Value]) -> list[Value] | None:
    """Return the results that reach a step over live edges, in edge order, or None if the step is skipped.

    A port that was not taken contributes nothing, even though its step has run. This differs from version 1
    (`graph.inputs_of`). A failed source delivers its error value on the error port.
    """
    return _gather(sources, results, takes_errors=False)


def gather_guarded(
    sources: Sequence[tuple[str, str | None]], results: Mapping[str, Value]
) -> list[Value] | None:
    """Return the input of a guard: the result or the error value of the guarded step."""
    return _gather(sources, results, takes_errors=True)


def _gather(
    sources: Sequence[tuple[str, str | None]], results: Mapping[str, Value], *, takes_errors: bool
) -> list[Value] | None:
    inputs = [
        results[source]
        for source, handle in sources
        if source in results and _is_live(source, handle, results[source], takes_errors)
    ]
    return inputs if inputs or not sources else None


def _is_live(source: str, handle: str | None, result: Value, takes_errors: bool) -> bool:
    if type(result) is dict and result.get("failed_step") == source and caught_error(result) is not None:
        return takes_errors or handle == ERROR_PORT
    return handle is None or (handle != ERROR_PORT and is_satisfied(handle, result))


@lru_cache(maxsize=1024)
def _custom_step_type(step_type: StepType, args: str | None) -> StepType:
    """Adapt a custom step type for language version 2, so that its data may contain templates."""
    return with_templates(step_type, SHAPES["task"] if args else StepShape(open=True), args)


class _Compiler:
    def __init__(self, definition: Definition) -> None:
        self.definition = definition
        self.problems: list[ValidationIssue] = []
        self.steps: dict[str, Step] = {step.id: step for step in definition.steps}
        self.reminded = {edge.source for edge in definition.edges if edge.handle == REMIND}
        self.flows = [self._plain_handle(edge) for edge in definition.edges]
        self.state_steps: set[str] = set()
        self.state_uses: list[StateUse] = []
        self.scope_of: dict[str, str] = {}  # step -> id of the innermost loop around it, "" for none

    def problem(self, path: str, message: str) -> None:
        self.problems.append(ValidationIssue(path, message))

    def path_of(self, step_id: str) -> str:
        return f"nodes[{self.steps[step_id].index}]"

    def fail_if_problems(self) -> None:
        if self.problems:
            first = self.problems[0]
            text = f"{first.path}: {first.message}" if first.path else first.message
            raise LoadError(text, self.problems[:100], code="workflow_graph_invalid")

    def compile(self) -> PlanLayout:
        self._check_ports()
        self._check_hedges()
        self._check_resources()
        self._find_scopes()
        self.fail_if_problems()
        self._check_item_keys()
        self.guarded = self._find_guards()
        self.references = self._find_references()
        self.fail_if_problems()
        order = self._order()
        self.fail_if_problems()
        self.number = {step_id: index for index, step_id in enumerate(order)}
        self.state_orders = self._order_shared_state(order)
        self.fail_if_problems()
        return self._lay_out(order)

    def _plain_handle(self, edge: FlowEdge) -> FlowEdge:
        """Normalize a loop's `done` port to the unnamed port."""
        source = self.steps[edge.source]
        if edge.handle == "done" and source.type not in _APPROVAL_TYPES and self._body_port(source):
            return FlowEdge(edge.source, edge.target, None)
        return edge

    def _body_port(self, step: Step) -> str | None:
        """Return the port that leads to the step's body, or None if it has no body."""
        if step.type in _APPROVAL_TYPES:
            return REMIND if step.id in self.reminded else None
        shape = SHAPES.get(step.type)
        return shape.loop if shape is not None else None

    # --- ports ----------------------------------------------------------------------------------------------

    def _check_ports(self) -> None:
        for index, edge in enumerate(self.flows):
            if edge.handle is None or edge.handle == ERROR_PORT:
                continue
            source = self.steps[edge.source]
            ports = self._ports(source)
            if ports is not None and edge.handle not in ports:
                listed = ", ".join((*ports, ERROR_PORT))
                self.problem(
                    f"edges[{index}].sourceHandle",
                    f"{source.type} step {source.id!r} has no port {edge.handle!r}; it has {listed}",
                )

    def _ports(self, step: Step) -> tuple[str, ...] | None:
        """Return the step's named ports, or None if its result can select any port through `path`."""
        shape = shape_of(step)
        if shape is None or step.type in ("task", "http", "set", "visualization", "renderer", "sub_workflow"):
            return None
        if step.type == "switch":
            cases = (step.data or {}).get("cases") or ()
            return tuple(
                case.get("output_path") or "default"
                for case in cases
                if case.get("output_path") or case.get("is_default")
            )
        if step.type == "approval":
            return ports_of(step.data or {})
        if step.type == "try_catch":
            path = (step.data or {}).get("error_output_path")
            return (path,) if path else ()
        return shape.ports

    # --- loops ----------------------------------------------------------------------------------------------

    def _find_scopes(self) -> None:
        """Find the innermost loop of each step. Report cycles, and edges that cross a body's boundary.

        A body contains every step that is downstream of the loop's body port.
        """
        targets: dict[str, list[FlowEdge]] = {}
        sources: dict[str, list[FlowEdge]] = {}
        for edge in self.flows:
            targets.setdefault(edge.source, []).append(edge)
            sources.setdefault(edge.target, []).append(edge)
        order, stuck = _topological_sort(self.steps, [(edge.source, edge.target) for edge in self.flows])
        if stuck:
            self._report_cycle(stuck, targets)
            return
        depths = {"": 0}
        for step_id in order:
            incoming = sources.get(step_id, ())
            scopes: dict[str, FlowEdge | None] = {self._target_scope(edge): edge for edge in incoming}
            scopes = scopes or {"": None}
            scope = max(scopes, key=lambda loop: (depths[loop], loop))
            self.scope_of[step_id] = scope
            if len(scopes) > 1:
                fed = ", ".join(repr(edge.source) for edge in scopes.values() if edge is not None)
                text = (
                    f"{step_id!r} is fed from inside the loop {scope!r} and from outside it ({fed}), and an edge must "
                    "not cross the border of a loop's body; what follows a loop hangs on its done port"
                )
                if self._is_reminder(scope):
                    text = (
                        f"{step_id!r} stands behind the remind port of {scope!r}, and is fed from elsewhere too "
                        f"({fed}); a reminder runs by itself, and reads earlier results as node.…"
                    )
                self.problem(self.path_of(step_id), text)
                return
            port = self._body_port(self.steps[step_id])
            if port is not None:
                depths[step_id] = depths[scope] + 1
                if depths[step_id] > LOOP_DEPTH_MAX:
                    self.problem(self.path_of(step_id), f"loops are nested over {LOOP_DEPTH_MAX} deep")
                    return
                if not any(edge.handle == port for edge in targets.get(step_id, ())):
                    self.problem(
                        self.path_of(step_id), f"no step stands behind the {port!r} port of {step_id!r}"
                    )

    def _is_reminder(self, scope: str) -> bool:
        return self.steps[scope].type == "approval"

    def _target_scope(self, edge: FlowEdge) -> str:
        """Return the scope that an edge leads into."""
        is_entry = edge.handle is not None and edge.handle == self._body_port(self.steps[edge.source])
        return edge.source if is_entry else self.scope_of[edge.source]

    def _report_cycle(self, stuck: Sequence[str], targets: Mapping[str, Sequence[FlowEdge]]) -> None:
        for step_id in stuck[:SHOWN_MAX]:
            port = self._body_port(self.steps[step_id])
            entries = [edge.target for edge in targets.get(step_id, ()) if edge.handle == port]
            if port is not None and step_id in _reachable_from(entries, targets):
                text = f"the body of {step_id!r} leads back to it; a loop goes on by itself"
                if self._is_reminder(step_id):
                    text = (
                        f"the remind port of {step_id!r} leads back to it; the question stays open by itself"
                    )
                self.problem(self.path_of(step_id), text)
                return
        shown = ", ".join(map(repr, stuck[:SHOWN_MAX]))
        self.problem(
            "edges", f"workflow contains cycles (circular dependencies): {shown} are on a cycle or behind one"
        )

    def _check_hedges(self) -> None:
        for step in self.steps.values():
            if step.policy is None or not step.policy.hedge:
                continue
            effect = self._effect(step, self._step_type(step))
            if effect not in ("pure", "read"):
                text = "the step may write" if effect == "write" else "the step waits for something outside"
                self.problem(
                    f"{self.path_of(step.id)}.policy.hedge",
                    f'{text}: only what computes or reads may run twice (`"effect": "read"` says that it does)',
                )

    def _check_resources(self) -> None:
        for step in self.steps.values():
            if step.policy is None or step.policy.resources is None:
                continue
            path, shape = f"{self.path_of(step.id)}.policy.resources", shape_of(step)
            if self._effect(step, self._step_type(step)) == "wait":
                self.problem(path, wait_resources_message(step.type))
            elif self.definition.package_of(step):
                self.problem(path, PACKAGE_RESOURCES_MESSAGE)
            elif is_analytics_step(step, 2):
                self.problem(path, "analytics steps only wait for the tables, which have limits of their own")
            elif shape is not None and shape.guard:
                self.problem(
                    path, f"{step.type} steps only watch the step that feeds them; give resources to that"
                )

    def _check_item_keys(self) -> None:
        for step in self.steps.values():
            scope = self.scope_of[step.id]
            if scope and not self._is_reminder(scope):
                continue
            for key_path in item_keys_in(step.policy):
                self.problem(
                    f"{self.path_of(step.id)}.policy.{key_path}",
                    f"the key reads item, but {step.id!r} is not in the body of a for_each or while_loop; "
                    "read inputs instead, or move the step into a loop",
                )

    def _enclosing_loops(self, step_id: str) -> list[str]:
        """Return the IDs of the loops that enclose a step, innermost first, followed by "" for the root."""
        found, scope = [], self.scope_of[step_id]
        while scope:
            found.append(scope)
            scope = self.scope_of[scope]
        return [*found, ""]

    # --- guards ---------------------------------------------------------------------------------------------

    def _is_guard(self, step_id: str) -> bool:
        shape = SHAPES.get(self.steps[step_id].type)
        return shape is not None and shape.guard

    def _find_guards(self) -> dict[str, list[Step]]:
        """Map each guarded step to its guards, nearest first. Report guards that do not guard exactly one step."""
        incoming: dict[str, list[FlowEdge]] = {}
        for edge in self.flows:
            incoming.setdefault(edge.target, []).append(edge)
        self.feeder: dict[str, str] = {}
        self.downstream_guards: dict[str, list[str]] = {}
        for step_id in self.steps:
            if not self._is_guard(step_id):
                continue
            kind, feeders = self.steps[step_id].type, incoming.get(step_id, ())
            if len(feeders) != 1:
                text = f"{kind} watches the one step that feeds it; {len(feeders)} edges lead here"
                self.problem(self.path_of(step_id), text)
            elif feeders[0].handle is not None:
                text = f"{kind} watches the step that feeds it, by its unnamed port; this edge is of the port"
                self.problem(self.path_of(step_id), f"{text} {feeders[0].handle!r}")
            else:
                self.feeder[step_id] = feeders[0].source
                self.downstream_guards.setdefault(feeders[0].source, []).append(step_id)
        guarded: dict[str, list[Step]] = {}
        for root in self.downstream_guards:
            if not self._is_guard(root):
                guarded[root] = self._guards_of(root)
        return guarded

    def _guards_of(self, root: str) -> list[Step]:
        found: list[Step] = []
        queue = list(self.downstream_guards[root])
        for guard in queue:
            found.append(self.steps[guard])
            queue += self.downstream_guards.get(guard, ())
        for kind in ("retry", "timeout"):
            same = [step for step in found if step.type == kind]
            if len(same) > 1:
                text = (
                    f"{root!r} is watched by two {kind} steps, {same[0].id!r} and {same[1].id!r}; one must go"
                )
                self.problem(self.path_of(same[1].id), text)
            policy = self.steps[root].policy
            if (
                same
                and policy is not None
                and (policy.retry if kind == "retry" else policy.timeout_s) is not None
            ):
                text = (
                    f"{root!r} has a policy with the same in it; {kind} steps and policies exclude each other"
                )
                self.problem(self.path_of(same[0].id), text)
        return found

    def _catches(self, step_id: str) -> bool:
        """Return whether this guard, or one downstream of it, continues after a failure."""
        step = self.steps[step_id]
        data = step.data or {}
        if step.type == "try_catch":
            return True
        if step.type == "timeout" and data.get("timeout_action") not in (None, "error"):
            return True
        return any(map(self._catches, self.downstream_guards.get(step_id, ())))

    def _is_error_edge(self, edge: FlowEdge) -> bool:
        if edge.handle == ERROR_PORT:
            return True
        return edge.handle is None and edge.target in self.feeder and self._catches(edge.target)

    def _policy(self, step: Step) -> StepPolicy | None:
        policy = step.policy
        for guard in self.guarded.get(step.id, ()):
            data = guard.data or {}
            policy = policy or StepPolicy()
            if guard.type == "retry" and policy.retry is None:
                policy = msgspec.structs.replace(policy, retry=_retry_policy(data))
            elif guard.type == "timeout" and policy.timeout_s is None:
                policy = msgspec.structs.replace(policy, timeout_s=duration_s(data.get("timeout")))
        return policy

    # --- references -----------------------------------------------------------------------------------------

    def _find_references(self) -> list[tuple[str, str]]:
        """Return the (source, target) pairs of same-scope steps in which the target references the source."""
        pairs: set[tuple[str, str]] = set()
        self.reads: dict[str, set[str]] = {}
        for step in self.definition.steps:
            data = step.data
            if not isinstance(data, StepData):
                continue
            for expression in data.expressions:
                for name in sorted(expression.nodes):
                    intended = next(self._intended_step_ids(name, expression), None)
                    if intended is not None:
                        text = f'node.{intended}: a name with a hyphen or a digit first is written node["{intended}"]'
                        self.problem(f"{self.path_of(step.id)}.data", text)
                    else:
                        self._reference(step, name, pairs)
        return sorted(pairs)

    def _intended_step_ids(self, name: str, expression: CompiledExpression) -> Iterator[str]:
        """Yield the step IDs that a reference such as `node.my-step` or `node.1` was probably meant to name."""
        for root, word in sorted(expression.non_identifier_fields):
            if root == "node" and (word == name or (name not in self.steps and word.startswith(f"{name}-"))):
                parts = word.split("-")
                ids = ("-".join(parts[:count]) for count in range(len(parts), 0, -1))
                yield from (id for id in ids if id in self.steps)

    def _reference(self, step: Step, name: str, pairs: set[tuple[str, str]]) -> None:
        path = f"{self.path_of(step.id)}.data"
        if name not in self.steps:
            self.problem(path, f"node.{name}: there is no step with this id")
            return
        if name == step.id:
            self.problem(path, f"node.{name}: a step cannot see its own result")
            return
        enclosing = self._enclosing_loops(step.id)
        scope = self.scope_of[name]
        if scope not in enclosing:
            where = f"inside the loop {scope!r}, whose results are seen at its done port"
            if self._is_reminder(scope):
                where = f"behind the remind port of {scope!r}, and may run often or never"
            self.problem(path, f"node.{name}: it stands {where}")
            return
        if name in enclosing:
            what = "the question of this reminder" if self._is_reminder(name) else "the loop around this step"
            self.problem(path, f"node.{name}: {what} has no result yet")
            return
        self.reads.setdefault(step.id, set()).add(name)
        depth = enclosing.index(scope)
        pairs.add((name, step.id if depth == 0 else enclosing[depth - 1]))

    # --- order ----------------------------------------------------------------------------------------------

    def _order(self) -> list[str]:
        """Return the step IDs in dependency order. A body comes after its loop."""
        pairs = [(edge.source, edge.target) for edge in self.flows]
        order, stuck = _topological_sort(self.steps, pairs + self.references)
        if stuck:
            self._report_late(set(stuck))
        return order

    def _report_late(self, stuck: set[str]) -> None:
        """Report references to steps that run later. The edges alone are known to have no cycle."""
        targets: dict[str, list[FlowEdge]] = {}
        for edge in self.flows:
            targets.setdefault(edge.source, []).append(edge)
        for reader in sorted(stuck & self.reads.keys(), key=lambda step_id: self.steps[step_id].index)[
            :SHOWN_MAX
        ]:
            after = _reachable_from([reader], targets)
            for name in sorted(self.reads[reader] & after):
                text = f"node.{name}: it runs after this step, and has no result yet"
                self.problem(f"{self.path_of(reader)}.data", text)
        if not self.problems:
            shown = ", ".join(map(repr, sorted(stuck)[:SHOWN_MAX]))
            self.problem("nodes", f"these steps wait for each other's results: {shown}")

    # --- shared state ---------------------------------------------------------------------------------------

    def _touches(self, step: Step) -> dict[str, bool]:
        """Map the name of each piece of shared state that the step uses to whether the step writes it."""
        data = step.data or {}
        if step.type == "variable":
            return {f"variable {data.get('var_name')!r}": data.get("var_op") != "get"}
        if step.type in _ADDING_TYPES:
            return {f"the {step.type}": True}
        if step.type in _CONTEXT_TYPES:
            return dict.fromkeys([f"context {name!r}" for name in context_names(step)], True)
        return {}

    def _order_shared_state(self, order: Sequence[str]) -> list[tuple[str, str]]:
        """Return order edges that serialize the steps with shared state. Report unordered conflicting accesses.

        A step in a body counts as its outermost loop, because it runs while that loop runs.
        """
        writers = {
            name for step in self.definition.steps for name, writes in self._touches(step).items() if writes
        }
        touching: list[tuple[str, dict[str, bool]]] = []
        for step_id in order:
            touches = self._reads_of_state(self.steps[step_id], writers) | self._touches(self.steps[step_id])
            if touches:
                touching.append((step_id, touches))
            if self.scope_of[step_id] and any(touches.values()):
                name = next(name for name, writes in touches.items() if writes)
                text = f"{name} would be changed by all rounds of a loop at once; use their results"
                if self._is_reminder(self.scope_of[step_id]):
                    text = f"{name} would be changed by a reminder, which runs beside everything else"
                self.problem(self.path_of(step_id), text)
        if not touching or not writers or self.problems:
            return []
        self._check_paths(order, touching)
        self.state_steps = {step_id for step_id, _ in touching}
        rooted = sorted({self._root_step(step_id) for step_id, _ in touching}, key=self.number.__getitem__)
        self.state_steps.update(rooted)
        self._record_state_uses(order)
        return list(pairwise(rooted))

    def _record_state_uses(self, order: Sequence[str]) -> None:
        predecessors = self._guaranteed_predecessors(order)
        hiding = {
            name
            for step in self.steps.values()
            if step.type == "context_variable"
            for name in self._touches(step)
        }
        for step_id in order:
            step, rooted = self.steps[step_id], self._root_step(step_id)
            touches = self._touches(step)
            reads = set(self._reads_of_state(step, None)) | {
                name
                for name, writes in touches.items()
                if not writes or _accumulates(step) or (step.type == "context_constant" and name in hiding)
            }
            changes = frozenset(name for name, writes in touches.items() if writes)
            if reads or changes:
                self.state_uses.append(
                    StateUse(self.number[rooted], frozenset(reads), changes, predecessors[rooted])
                )

    def _guaranteed_predecessors(self, order: Sequence[str]) -> dict[str, int]:
        """Map each step to a bit set of the steps that succeed on every path to it, or in every execution that
        continues.
        """
        incoming: dict[str, list[FlowEdge]] = {}
        for edge in self.flows:
            incoming.setdefault(edge.target, []).append(edge)
        caught = {edge.source for edge in self.flows if self._is_error_edge(edge)}
        always, found = 0, dict.fromkeys(order, 0)
        for step_id in order:
            edges = incoming.get(step_id, ())
            per_edge = [
                found[e.source] | (not self._is_error_edge(e)) << self.number[e.source] for e in edges
            ]
            found[step_id] = reduce(and_, per_edge) if per_edge else 0
            runs = not edges or any(e.handle is None and always >> self.number[e.source] & 1 for e in edges)
            if runs and step_id not in caught:
                always |= 1 << self.number[step_id]
        return {step_id: steps | always for step_id, steps in found.items()}

    def _reads_of_state(self, step: Step, writers: set[str] | None) -> dict[str, bool]:
        """Return the shared state that the step's expressions may read, limited to `writers` if given.

        The name "any variable" means that they may read every variable.
        """
        touches: dict[str, bool] = {}
        for expression in step.data.expressions if isinstance(step.data, StepData) else ():
            for kind, root in (("variable", "variables"), ("context", "context")):
                if root not in expression.names:
                    continue
                fields = fields_read(expression.text, root)
                names = [f"any {kind}"] if fields is None else [f"{kind} {field!r}" for field in fields]
                if fields is not None and writers is not None:
                    names = [name for name in names if name in writers]
                touches |= dict.fromkeys(names, False)
        return touches

    def _root_step(self, step_id: str) -> str:
        """Return the outermost loop that contains the step, or the step itself if it is in no loop."""
        while self.scope_of[step_id]:
            step_id = self.scope_of[step_id]
        return step_id

    def _check_paths(self, order: Sequence[str], touching: Sequence[tuple[str, dict[str, bool]]]) -> None:
        """Report two unordered steps that use the same state, if at least one of them writes it."""
        before = self._ancestors(order)
        wrote: dict[str, int] = {}  # name -> bit set of the steps that changed it so far
        touched: dict[str, int] = {}
        for step_id, touches in sorted(touching, key=lambda entry: self.number[self._root_step(entry[0])]):
            rooted = self._root_step(step_id)
            bit = 1 << self.number[rooted]
            for name, writes in touches.items():
                every = f"any {name.split(' ', 1)[0]}"
                conflicts = touched.get(name, 0) | touched.get(every, 0) if writes else wrote.get(name, 0)
                conflicts &= ~before[rooted] & ~bit
                if conflicts:
                    earlier = order[conflicts.bit_length() - 1]
                    text = f"{name} is also touched by {earlier!r}, and no path orders the two; connect them"
                    self.problem(self.path_of(step_id), text)
                touched[name] = touched.get(name, 0) | bit
                if writes:
                    wrote[name] = wrote.get(name, 0) | bit
                    wrote[every] = wrote.get(every, 0) | bit

    def _ancestors(self, order: Sequence[str]) -> dict[str, int]:
        """Map each step to a bit set of its ancestors, indexed by step number."""
        before = dict.fromkeys(order, 0)
        incoming: dict[str, list[str]] = {}
        for edge in self.flows:
            incoming.setdefault(edge.target, []).append(edge.source)
        for source, target in self.references:
            incoming.setdefault(target, []).append(source)
        for step_id in order:
            for source in incoming.get(step_id, ()):
                before[step_id] |= before[source] | (1 << self.number[source])
        return before

    # --- segments -------------------------------------------------------------------------------------------

    def _step_type(self, step: Step) -> StepType | None:
        types = self.definition.step_types
        if step.type == "task":
            own = types.get(str((step.data or {}).get("step")))
            return None if own is None else _custom_step_type(own, "args")
        found = types.get(step.type)
        fills_itself = shape_of(step) is not None or found is SAMPLED_TYPES.get(step.type)
        return found if found is None or fills_itself else _custom_step_type(found, None)

    def _effect(self, step: Step, step_type: StepType | None) -> str:
        if step_type is None:
            return "write"
        effect = step_type.effect
        if step.type == "http":
            effect = "read" if method_of(step.data or {}) in READ_METHODS else "write"
        if effect != "wait" and step.policy is not None and step.policy.effect is not None:
            return step.policy.effect
        return effect

    def _lay_out(self, order: list[str]) -> PlanLayout:
        steps = [self.steps[step_id] for step_id in order]
        types = [self._step_type(step) for step in steps]
        effects = [self._effect(step, kind) for step, kind in zip(steps, types, strict=True)]
        policies = [self._policy(step) for step in steps]
        number = self.number
        entering = {
            (edge.source, edge.target, edge.handle)
            for edge in self.flows
            if edge.handle is not None and edge.handle == self._body_port(self.steps[edge.source])
        }
        flows = [
            (number[e.source], number[e.target], e.handle, self._is_error_edge(e))
            for e in self.flows
            if (e.source, e.target, e.handle) not in entering
        ]
        orders = [
            (number[source], number[target]) for source, target in [*self.references, *self.state_orders]
        ]
        breaks = {source for source, _, _, is_error in flows if is_error}
        cut_by = [segmentation_effect(self.definition, *each) for each in zip(steps, effects, strict=True)]
        groups, group_of = self._fuse(order, cut_by, policies, flows, orders, breaks)
        return self._assemble(order, types, effects, policies, flows, orders, groups, group_of)

    def _fuse(
        self,
        order: Sequence[str],
        effects: Sequence[str],
        policies: Sequence[StepPolicy | None],
        flows: Sequence[tuple[int, int, str | None, bool]],
        orders: Sequence[tuple[int, int]],
        breaks: set[int],
    ) -> tuple[list[list[int]], dict[int, int]]:
        """Group steps into segments. A step joins its only predecessor if that is pure and has no other successor."""
        before: dict[int, set[int]] = {index: set() for index in range(len(order))}
        after: dict[int, set[int]] = {index: set() for index in range(len(order))}
        for source, target in [*((s, t) for s, t, _, _ in flows), *orders]:
            before[target].add(source)
            after[source].add(target)
        # An order edge alone never fuses steps, because its source may be skipped while its target runs.
        flowing = {(source, target) for source, target, _, _ in flows}
        groups: list[list[int]] = []
        group_of: dict[int, int] = {}
        for index, step_id in enumerate(order):
            joins: int | None = None
            if len(before[index]) == 1 and effects[index] != "wait":
                (source,) = before[index]
                group = groups[group_of[source]]
                waits = effects[group[0]] == "wait"
                source_is_open = effects[source] == "pure" or (waits and len(group) == 1)
                if (
                    group[-1] == source
                    and after[source] == {index}
                    and (source, index) in flowing
                    and source_is_open
                    and not (waits and effects[index] != "pure")
                    and policies[index] is None
                    and policies[source] is None
                    and source not in breaks
                    and self.scope_of[order[source]] == self.scope_of[step_id]
                ):
                    joins = group_of[source]
            if joins is None:
                joins = len(groups)
                groups.append([])
            groups[joins].append(index)
            group_of[index] = joins
        return groups, group_of

    def _assemble(
        self,
        order: Sequence[str],
        types: Sequence[StepType | None],
        effects: Sequence[str],
        policies: Sequence[StepPolicy | None],
        flows: Sequence[tuple[int, int, str | None, bool]],
        orders: Sequence[tuple[int, int]],
        groups: Sequence[Sequence[int]],
        group_of: Mapping[int, int],
    ) -> PlanLayout:
        edges: list[Edge] = []
        exits: dict[int, list[tuple[int, int, str | None]]] = {}
        error_edges: dict[int, list[int]] = {}
        sources = self._sources(order)
        # The edge that delivers a loop item is always live, so the other edges only delay its segment.
        with_item = {group_of[index] for index, fed in enumerate(sources) if (ITEM, None) in fed}
        for source, target, handle, is_error in flows:
            here, there = group_of[source], group_of[target]
            if here == there:
                continue
            always = handle is None and groups[here][0] == source
            if not always and handle != ERROR_PORT:
                exits.setdefault(here, []).append((len(edges), source, handle))
            if is_error:
                error_edges.setdefault(here, []).append(len(edges))
            edges.append(Edge(len(edges), here, there, always, "order" if there in with_item else "flow"))
        for source, target in orders:
            here, there = group_of[source], group_of[target]
            if here != there:
                edges.append(Edge(len(edges), here, there, True, "order"))
        bodies = {
            step_id: at + 1 for at, step_id in enumerate(s for s in order if self._body_port(self.steps[s]))
        }
        needs = self._needs(order, flows, group_of, len(groups))
        segments = tuple(
            SegmentPlan(
                index=at,
                steps=tuple(group),
                effect=next((effects[i] for i in group if effects[i] != "pure"), "pure"),
                edges_in=(),
                edges_out=(),
                needs=tuple(sorted(needs[at])),
                shared_state=any(order[i] in self.state_steps for i in group),
                body=next((bodies[order[i]] for i in group if order[i] in bodies), None),
                scope=bodies[self.scope_of[order[group[0]]]] if self.scope_of[order[group[0]]] else 0,
                policy=next((policies[i] for i in reversed(group) if policies[i] is not None), None),
                error_edges=tuple(error_edges.get(at, ())),
            )
            for at, group in enumerate(groups)
        )
        segments = _with_edges(segments, edges)
        inner = {
            edge.source
            for edge in self.flows
            if edge.handle != self._body_port(self.steps[edge.source]) or not edge.handle
        }
        # A step that others reference by name is the final output only if there is no other candidate.
        read = {name for names in self.reads.values() for name in names}
        ends = [index for index, step_id in enumerate(order) if step_id not in inner]
        ends.sort(key=lambda i: (self.steps[order[i]].type in _CONTEXT_TYPES, order[i] in read))
        members: dict[int, list[int]] = {}  # body -> its segments
        for segment in segments:
            members.setdefault(segment.scope, []).append(segment.index)
        ends_of: dict[str, list[int]] = {}  # loop, or "" -> steps that nothing follows
        for i in ends:
            ends_of.setdefault(self.scope_of[order[i]], []).append(i)
        return PlanLayout(
            order=tuple(self._positions(order)),
            sources=sources,
            step_types=tuple(types),
            effects=tuple(effects),
            segments=segments,
            edges=tuple(edges),
            exits={at: tuple(found) for at, found in exits.items()},
            bodies=tuple(
                BodyPlan(index, tuple(members.get(index, ())), None, tuple(ends_of.get(loop, ())))
                for loop, index in bodies.items()
            ),
            terminals=tuple(ends_of.get("", ())),
            state_uses=tuple(sorted(self.state_uses, key=lambda use: use.step)),
        )

    def _positions(self, order: Sequence[str]) -> Iterable[int]:
        at = {step.id: position for position, step in enumerate(self.definition.steps)}
        return [at[step_id] for step_id in order]

    def _sources(self, order: Sequence[str]) -> tuple[tuple[tuple[str, str | None], ...], ...]:
        """Return each step's sources as (ID, handle) pairs in edge order, with `ITEM` for the loop item."""
        found: dict[str, list[tuple[str, str | None]]] = {}
        for edge in self.flows:
            is_entry = edge.handle is not None and edge.handle == self._body_port(self.steps[edge.source])
            found.setdefault(edge.target, []).append((ITEM, None) if is_entry else (edge.source, edge.handle))
        return tuple(tuple(found.get(step_id, ())) for step_id in order)

    def _needs(
        self,
        order: Sequence[str],
        flows: Sequence[tuple[int, int, str | None, bool]],
        group_of: Mapping[int, int],
        count: int,
    ) -> list[set[int]]:
        needs: list[set[int]] = [set() for _ in range(count)]
        pairs = [(source, target) for source, target, _, _ in flows]
        pairs += [
            (self.number[name], self.number[step_id])
            for step_id, names in self.reads.items()
            for name in names
        ]
        for source, target in pairs:
            if group_of[source] != group_of[target]:
                needs[group_of[target]].add(source)
        return needs


def _with_edges(segments: Sequence[SegmentPlan], edges: Sequence[Edge]) -> tuple[SegmentPlan, ...]:
    edges_in: list[list[int]] = [[] for _ in segments]
    edges_out: list[list[int]] = [[] for _ in segments]
    for edge in edges:
        edges_in[edge.target_segment].append(edge.index)
        edges_out[edge.source_segment].append(edge.index)
    return tuple(
        msgspec.structs.replace(segment, edges_in=tuple(edges_in[at]), edges_out=tuple(edges_out[at]))
        for at, segment in enumerate(segments)
    )


def _accumulates(step: Step) -> bool:
    """Return whether the step builds on the current value of the counter or accumulator."""
    data = step.data or {}
    resets = data.get("counter_op") == "reset" or type(data.get("initial_value")) in (int, float)
    return step.type == "accumulator" or (step.type == "counter" and not resets)


def fields_read(text: str, root: str) -> set[str] | None:
    """Return the fields of `root` that an expression reads by name, or None if it may read any."""
    fields = re.findall(rf"\b{root}\s*\??\.\s*([A-Za-z_$][A-Za-z0-9_$]*)", text)
    return set(fields) if len(fields) == len(re.findall(rf"\b{root}\b", text)) else None


def _topological_sort(ids: Iterable[str], pairs: Sequence[tuple[str, str]]) -> tuple[list[str], list[str]]:
    """Return the IDs in topological order, and the IDs that a cycle blocks.

    Roots come first, sorted by ID. The rest follow breadth first.
    """
    waiting = dict.fromkeys(ids, 0)
    targets: dict[str, list[str]] = {}
    for source, target in pairs:
        waiting[target] += 1
        targets.setdefault(source, []).append(target)
    queue = sorted(step_id for step_id, count in waiting.items() if count == 0)
    for step_id in queue:
        for target in targets.get(step_id, ()):
            waiting[target] -= 1
            if waiting[target] == 0:
                queue.append(target)
    return queue, [step_id for step_id, count in waiting.items() if count]


def _reachable_from(entries: Iterable[str], targets: Mapping[str, Sequence[FlowEdge]]) -> set[str]:
    seen, stack = set(entries), list(entries)
    while stack:
        for edge in targets.get(stack.pop(), ()):
            if edge.target not in seen:
                seen.add(edge.target)
                stack.append(edge.target)
    return seen


def _retry_policy(data: Mapping[str, Any]) -> RetryPolicy:
    strategy = data.get("backoff_strategy") or "exponential"
    multiplier = data.get("multiplier")
    return RetryPolicy(
        max_attempts=max(1, int(data.get("max_attempts") or 3)),
        initial_interval_s=_seconds(data.get("initial_delay"), 1.0),
        max_interval_s=_seconds(data.get("max_delay"), 30.0),
        multiplier=float(multiplier or 2.0) if strategy == "exponential" else 1.0,
        jitter=0.0 if strategy == "constant" else 1.0,
        retry_on=tuple(data.get("retry_on_errors") or ()),
        backoff="linear" if strategy == "linear" else "exponential",
    )


def _seconds(value: Any, default: float) -> float:
    seconds = duration_s(value) if value is not None else None
    return default if seconds is None else seconds
