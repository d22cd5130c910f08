"""The definition that a trial runs, and its inputs: made of a drawing and the values that are known of it.

Steps keep their ids. One that does not run gives a value in its place (`given.py`); what is not needed is left out,
with its faults. Steps that only the trial has have ids that begin with `$`.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Mapping
from dataclasses import replace
from typing import Any, Final, Literal, NamedTuple

from workflow import payload
from workflow.definition import LoadError, Problem
from workflow.inputs import bind_inputs
from workflow.level2.plan import ERROR_PORT
from workflow.placing import as_written
from workflow.trials.asked import Asked, Fed, Lacks
from workflow.trials.drawing import Link, reach
from workflow.trials.given import GIVEN, INDEXES, KEPT, PICK, PREFIX, STATE, TRIAL, state_value
from workflow.trials.known import Known, is_failure
from workflow.trials.marks import item_subject
from workflow.trials.runs import Path, Run, as_input, is_apart, loop_id
from workflow.trials.standing import is_same_value, standing
from workflow.trials.writes import what_it_does, writes
from workflow.values import Value

Extent = Literal["step", "up_to", "to_end"]
told_max: Final = 100
"""Steps that one refusal names."""
_ASK_PEOPLE: Final = frozenset({"approval", "wait_signal"})


class Trial(NamedTuple):
    """`places`: `nodes[1]` of the definition -> the same of the drawing. `corrects`: the execution that it goes on
    from."""

    definition: dict[str, Any]
    inputs: dict[str, Value]
    places: dict[str, str]
    corrects: str | None


def derive(asked: Asked, step_id: str | None, extent: Extent, send: Collection[str] = ()) -> Trial:
    """Only `to_end` may be without a step. `send`: the steps that may write.

    Raises LoadError: for faults of edges and of steps that would run, and with the codes `values_missing` and
    `would_write`.
    """
    return _Deriving(asked, step_id, frozenset(send)).derive(extent)


class _Deriving:
    def __init__(self, asked: Asked, step_id: str | None, send: frozenset[str]) -> None:
        self.asked = asked
        self.drawing = asked.drawing
        self.known = Known(asked)
        self.step = step_id or ""
        self.send = send
        self.around: list[str] = []  # the loops that stand at one item
        self.nodes: dict[str, Mapping[str, Any]] = {}
        self.edges: list[Link] = []
        self.given: dict[str, Value] = {}
        self.running: list[str] = []
        self.is_whole = False

    def derive(self, extent: Extent) -> Trial:
        corrects = None
        _check("workflow_graph_invalid", self.drawing.unclear or self.drawing.edge_problems())
        self._check_ports(extent)
        if extent == "to_end":
            corrects = self._to_end()
        else:
            self.around = self.drawing.loops_around(self.step)
            (self._up_to if extent == "up_to" else self._alone)()
            self._close_loops()
        self._check_declarations()
        self._check_writes()
        return self._trial(corrects)

    def _check_ports(self, extent: Extent) -> None:
        """An edge from a port that is not there would stand in another body, or be taken for one that is not taken."""
        drawing = self.drawing
        needed = list(drawing.steps) if extent == "to_end" else drawing.before([self.step])
        links = [link for each in needed for link in drawing.into[each]]
        links += [link for each in needed if drawing.is_loop(each) for link in drawing.out_of[each]]
        _check("workflow_graph_invalid", drawing.port_problems(links))

    def _check_declarations(self) -> None:
        """An input whose declaration cannot be read would be without its default."""
        uses = [self.drawing.uses(each) for each in self.running]
        for names in dict.fromkeys(each.input_names for each in uses if each.inputs):
            _check("workflow_invalid", self.drawing.input_problems(names))

    # --- the three extents

    def _alone(self) -> None:
        """The step with its guards and its body, on known values."""
        drawing, known = self.drawing, self.known.around(self.step)
        part = reach([self.step], self._with_it)
        fixed = {each: (GIVEN, drawing.pinned(each)) for each in part if self._is_answered(each)}
        self._add(part, fixed, without_edges_into=self.step)
        fed = known.fed(self.step)
        self._feed(known, fed)
        lacks: dict[str, str] = {}
        for step_id in self.running:
            uses = drawing.uses(step_id)
            uses = uses._replace(
                input=uses.input and step_id == self.step,
                steps=frozenset(name for name in drawing.references(step_id) if name not in part),
                item=uses.item and drawing.scope[step_id] == known.loop,
            )
            known.bring(uses.steps)
            state, missing = known.state_for(step_id, uses, fed, is_for_trial=True)
            lacks |= missing
            for name in uses.steps:
                self._hand(known, name, has_value=name in state.results)
            if uses.state and (step_id == self.step or not drawing.touches_state(self.step)):
                self.given[STATE] = state_value(state)
        scope: Known | None = known
        while scope is not None and scope.loop:
            self._give(scope.loop, PICK, [None if scope.item.lacks else scope.item.value])
            self._enter(scope.loop)
            scope = scope.outer
        _check_values(lacks)

    def _feed(self, known: Known, fed: Fed) -> None:
        """Edges to the step that are taken whatever their sources give."""
        if fed.lacks:  # where that matters, `state_for` says so
            self._give("$input:0", GIVEN, None)
            self._enter("$input:0", known.loop)
            self.edges.append(Link("$input:0", self.step, None, -1))
        for place, feed in enumerate(fed.feeds):
            name = feed.source
            is_own = name in self.drawing.steps and self.drawing.scope[name] == known.loop
            if feed.is_result and is_own and not is_failure(name, feed.value) and name not in self.running:
                self._hand(known, name, has_value=True)
            else:
                name = f"$input:{place}"
                self._give(name, GIVEN, feed.value)
                self._enter(name, known.loop)
            self.edges.append(Link(name, self.step, None, -1))

    def _hand(self, known: Known, step_id: str, *, has_value: bool) -> None:
        """A step before the one that is tried: it gives what is known of it, or is passed by as it was."""
        if step_id in self.nodes:
            return
        if has_value:
            found = known.outcome(step_id)
            self._give(step_id, KEPT if found.is_recorded else GIVEN, found.value)
            self._enter(step_id)
        elif self.drawing.level == 2:
            gate = f"$past:{len(self.nodes)}"
            self._give(gate, GIVEN, None)
            self._enter(gate, self.drawing.scope[step_id])
            self.nodes[step_id] = {"id": step_id, "type": GIVEN}
            self.edges.append(Link(gate, step_id, "never", -1))

    def _up_to(self) -> None:
        """All that leads to the step, too."""
        drawing = self.drawing
        needs_state = any(drawing.uses(each).state for each in drawing.before([self.step]))

        def is_answered(step_id: str) -> bool:
            is_state = needs_state and drawing.touches_state(step_id) and step_id != self.step
            return self._is_answered(step_id) and not is_state and step_id not in self.around

        def further(step_id: str) -> list[str]:
            sources = [link.source for link in drawing.into[step_id]]
            if step_id in self.around:
                return drawing.needs(step_id) if drawing.is_loop(step_id) else sources
            if is_answered(step_id):
                return sources + drawing.guards_of(step_id)
            state = drawing.state_before(step_id) if drawing.uses(step_id).state else []
            return drawing.needs(step_id) + state + self._with_it(step_id)

        part = reach([self.step], further)
        self._add(part, {each: (GIVEN, drawing.pinned(each)) for each in part if is_answered(each)})
        self._take_failures(self.nodes.keys() - {*reach([self.step], self._with_it), *self.around})
        lacks: dict[str, str] = {}
        for step_id in self.running:
            uses = drawing.uses(step_id)._replace(input=False, steps=frozenset(), item=False, state=False)
            lacks |= self.known.state_for(step_id, uses, Fed([], True, {}), is_for_trial=True)[1]
        _check_values(lacks)

    def _take_failures(self, ids: Collection[str]) -> None:
        """An error port that leads only to steps which are left out still keeps a failure from ending the trial."""
        drawing = self.drawing
        for step_id in drawing.in_order(ids):
            targets = [link.target for link in drawing.out_of[step_id] if link.handle == ERROR_PORT]
            if drawing.level == 1 or not targets or any(each in self.nodes for each in targets):
                continue
            taker, end = f"$past:{len(self.nodes)}", f"$past:{len(self.nodes) + 1}"
            self._give(taker, GIVEN, None)
            self.nodes[end] = {"id": end, "type": GIVEN}  # passed by: neither is the result of a body
            self.edges += [Link(step_id, taker, ERROR_PORT, -1), Link(taker, end, "never", -1)]

    def _to_end(self) -> str | None:
        """All of it, but for what is pinned and what stands of the execution that is corrected."""
        drawing, runs, self.is_whole = self.drawing, self.asked.runs, True
        _check("workflow_graph_invalid", drawing.passed_over)
        run = next((each for each in runs if each.is_whole), runs[0] if runs else None)
        inputs = Known(replace(self.asked, runs=())).inputs
        if run is not None and self.asked.inputs is None:
            inputs = drawing.defaults | run.inputs
        self._check_inputs(inputs)
        fixed: dict[str, tuple[str, Value]] = {}
        kept: list[Run] = []
        if run is not None and (
            self.asked.inputs is None or is_same_value(inputs, drawing.defaults | run.inputs)
        ):
            fixed = {each: (KEPT, run.result(each)) for each in standing(drawing, run, self.step or None)}
            kept = [replace(run, types=dict.fromkeys(fixed, KEPT))]
        self.known = Known(replace(self.asked, runs=kept, bound_inputs=inputs))
        for step_id in drawing.steps:
            if self._is_answered(step_id) and not drawing.touches_state(step_id):
                fixed.setdefault(step_id, (GIVEN, drawing.pinned(step_id)))
        part = [each for each in drawing.steps if fixed.keys().isdisjoint(drawing.loops_around(each))]
        self._add(part, fixed)
        return run.id if run is not None else None

    def _check_inputs(self, inputs: Mapping[str, Value]) -> None:
        """As a start does, but for those that lie apart."""
        declared = self.drawing.tree.get("inputs")
        definition = payload.load({"language": self.drawing.level, "inputs": declared})
        readable = {name: value for name, value in inputs.items() if not is_apart(value)}
        specs = {
            name: spec for name, spec in definition.inputs.items() if name in readable or name not in inputs
        }
        bind_inputs(replace(definition, inputs=specs), readable)

    # --- steps and edges

    def _with_it(self, step_id: str) -> list[str]:
        """What runs with a step: its guards, and its body."""
        drawing = self.drawing
        return drawing.guards_of(step_id) + ([] if self._is_answered(step_id) else drawing.body_of(step_id))

    def _is_answered(self, step_id: str) -> bool:
        """Whether a pinned value takes its place. The step that is tried runs, unless it would write or ask somebody
        and nobody has said that it shall."""
        drawing = self.drawing
        if step_id != self.step or not drawing.is_pinned(step_id):
            return drawing.is_pinned(step_id)
        asks = drawing.steps[step_id].type in _ASK_PEOPLE
        return step_id not in self.send and (self.is_whole or asks or writes(drawing, step_id))

    def _add(
        self, part: list[str], fixed: Mapping[str, tuple[str, Value]], without_edges_into: str = ""
    ) -> None:
        """These steps, with the edges between them. `fixed`: those that give a value, with the type that does it."""
        drawing = self.drawing
        answered = fixed.keys() - set(self.around)
        members = {each for each in part if answered.isdisjoint(drawing.loops_around(each))}
        passed: set[str] = set()
        for step_id in drawing.in_order(members):
            links = [] if step_id == without_edges_into else drawing.into[step_id]
            links = [link for link in links if link.source in members]
            self.edges += [self._entering(link) for link in links]
            if links and all(self._is_dead(link, fixed, passed) for link in links):
                passed.add(step_id)
            if step_id in self.around:
                self._one_item(step_id)
            elif step_id in fixed:
                self._give(step_id, *fixed[step_id], fails=True)
            elif step_id in passed and writes(drawing, step_id):
                self.nodes[step_id] = {
                    "id": step_id,
                    "type": GIVEN,
                }  # it cannot write, and is not asked about
            else:
                self._run(step_id, is_passed=step_id in passed)
        self.edges.sort(key=lambda link: link.at)

    def _is_dead(self, link: Link, fixed: Mapping[str, tuple[str, Value]], passed: set[str]) -> bool:
        if link.source in passed:
            return True
        if link.source not in fixed or link.handle is None or is_apart(fixed[link.source][1]):
            return False
        return not self.drawing.is_live(link, fixed[link.source][1])

    def _run(self, step_id: str, *, is_passed: bool = False) -> None:
        drawing = self.drawing
        node, loaded = drawing.steps[step_id].node, drawing.loaded(step_id)
        if isinstance(loaded, LoadError):
            raise loaded
        for name in sorted(drawing.uses(step_id).steps) if drawing.level == 2 else ():
            if drawing.why_unseen(step_id, name):
                text = f"node.{name}: {drawing.why_unseen(step_id, name)}"
                raise _refusal("workflow_graph_invalid", [Problem(f"{self._place(step_id)}.data", text)])
        if isinstance(node.get("policy"), dict) and not self.is_whole:
            node = {**node, "policy": _for_trials(node["policy"])}
        self.nodes[step_id] = node
        if not is_passed:
            self.running.append(step_id)

    def _give(self, step_id: str, kind: str, value: Value, *, fails: bool = False) -> None:
        data = {"fails": True} if fails and self.drawing.level == 2 and is_failure(step_id, value) else {}
        self.nodes[step_id] = {"id": step_id, "type": kind, "data": data}
        self.given[step_id] = value

    # --- loops around the step

    def _path(self, loop: str) -> Path:
        depth = self.around.index(loop) + 1
        return (*self.asked.item, *[0] * depth)[:depth]

    def _enter(self, step_id: str, scope: str | None = None) -> None:
        """A step that no edge leads to stands in the body in which it was drawn."""
        scope = self.drawing.scope[step_id] if scope is None else scope
        if scope:
            self.edges.append(Link(loop_id(self._path(scope)), step_id, "item", -1))

    def _entering(self, link: Link) -> Link:
        if link.source in self.around and self.drawing.is_entry(link):
            return link._replace(source=loop_id(self._path(link.source)), handle="item")
        return link

    def _one_item(self, loop: str) -> None:
        """In the place of a loop around the step: what gives its item."""
        drawn, index = self.drawing.steps[loop], self._path(loop)[-1]
        if drawn.type == "for_each":
            self._run(loop)
            self.nodes[loop] = {"id": loop, "type": PICK, "data": {**drawn.data, "_item": index}}
        elif drawn.type == "while_loop" and index == 0:
            self.nodes[loop] = {"id": loop, "type": PICK, "data": {"items": "{{ [input] }}", "_item": 0}}
        else:
            scope = self.known.around(self.step)
            while scope.loop != loop and scope.outer is not None:
                scope = scope.outer
            _check_values(scope.item.lacks)
            self._give(loop, PICK, [scope.item.value])

    def _close_loops(self) -> None:
        """Each is a loop over its one item, whose body ends with the results of its steps (runs.py)."""
        inner: list[str] = []
        for loop in reversed(self.around):
            name = loop_id(self._path(loop))
            ran = [each for each in dict.fromkeys([*self.running, self.step]) if each not in self.around]
            ran = [each for each in ran if self.drawing.scope[each] == loop] + inner
            values = {
                each: f"{{{{ [node[{json.dumps(each, ensure_ascii=False)}]] ?? null }}}}" for each in ran
            }
            self.nodes[name] = {"id": name, "type": "for_each"}
            if (subject := item_subject(self.drawing.steps[loop])) and self.given.get(loop) != [None]:
                self.nodes[name] = {**self.nodes[name], "subject": subject}
            self.nodes[f"{name}:end"] = {"id": f"{name}:end", "type": "set", "data": {"values": values}}
            self.edges += [Link(loop, name, None, -1), Link(name, f"{name}:end", "item", -1)]
            inner = [name]
        if self.around:
            self.given[INDEXES] = [self.drawing.index_in(loop, self._path(loop)[-1]) for loop in self.around]

    # --- the whole

    def _check_writes(self) -> None:
        asking = [each for each in self.running if each not in self.send and writes(self.drawing, each)]
        if asking:
            problems = [Problem(each, what_it_does(self.known, each)) for each in asking[:told_max]]
            raise _refusal("would_write", problems)

    def _place(self, step_id: str) -> str:
        drawn = self.drawing.steps.get(step_id)
        return "nodes" if drawn is None else f"nodes[{drawn.index}]"

    def _trial(self, corrects: str | None) -> Trial:
        drawing, tree = self.drawing, self.drawing.tree
        definition: dict[str, Any] = {"language": drawing.level}
        if "packages" in tree:
            definition["packages"] = tree["packages"]
        if drawing.labels:
            definition["policy"] = as_written(drawing.labels)
        if self.is_whole:
            names = ("workflow_id", "policy") if drawing.level == 2 else ("workflow_id",)
            own = {name: drawing.field(tree, name) for name in names}
            definition |= {name: value for name, value in own.items() if value is not None}
        definition["nodes"] = list(self.nodes.values())
        definition["edges"] = [
            {"source": link.source, "target": link.target, "sourceHandle": link.handle} for link in self.edges
        ]
        definition[TRIAL] = {"step": self.step or None, "workflow": tree}
        places = {f"nodes[{at}]": self._place(step_id) for at, step_id in enumerate(self.nodes)}
        places |= {
            f"edges[{at}]": f"edges[{link.at}]" if link.at >= 0 else "edges"
            for at, link in enumerate(self.edges)
        }
        inputs = {name: value for name, value in self.known.inputs.items() if not name.startswith(PREFIX)}
        inputs |= {PREFIX + name: value for name, value in self.given.items()}
        return Trial(definition, {name: as_input(value) for name, value in inputs.items()}, places, corrects)


def _for_trials(policy: Mapping[str, Any]) -> dict[str, Any]:
    """A trial shows its failure instead of waiting as a dead letter, and cancels no execution to get a slot."""
    changed = {name: value for name, value in policy.items() if name != "on_exhausted"}
    concurrency = policy.get("concurrency")
    if isinstance(concurrency, dict) and concurrency.get("on_full") == "cancel_oldest":
        changed["concurrency"] = {**concurrency, "on_full": "queue"}
    return changed


def _check_values(lacks: Lacks) -> None:
    _check("values_missing", [Problem(name, why) for name, why in lacks.items()])


def _check(code: str, problems: list[Problem]) -> None:
    if problems:
        raise _refusal(code, problems[:told_max])


def _refusal(code: str, problems: list[Problem]) -> LoadError:
    more = f" (and {len(problems) - 1} more)" if len(problems) > 1 else ""
    return LoadError(f"{problems[0].path}: {problems[0].message}{more}", problems, code=code)
