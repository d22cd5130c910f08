"""From a part of a result to what made it: its step's expression, somebody outside, or another execution."""

from __future__ import annotations

import re
from dataclasses import replace
from itertools import islice
from typing import Final

from node.coordinator.engine import ExecutionEvent
from node.coordinator.replay.ledger import Round
from node.coordinator.replay.origins import outside
from node.coordinator.replay.origins.clues import (
    OF_THE_MOMENT,
    VISITS_MAX,
    Clue,
    Found,
    Part,
    Read,
    Sights,
    id_of,
    is_passed_on,
    of_part,
    part_of,
    reads_of,
    same,
)
from node.coordinator.replay.origins.lines import Kind
from node.coordinator.replay.origins.steps import SHARED, Making, trace_of
from node.coordinator.replay.sight import Place, Sight
from node.coordinator.replay.timeline import Result
from node.errors import ThaiyyalError
from workflow.level2.grammar import Compiled, compile_expression
from workflow.level2.http import READ_METHODS
from workflow.level2.noting import NotingScope
from workflow.level2.plan import ITEM
from workflow.level2.templates import Data
from workflow.level2.traces import UNKNOWN, Path, Trace
from workflow.level2.types import shape_of
from workflow.plan import StepPlan
from workflow.references import ReferenceFinder, texts_in
from workflow.steps.base import Step
from workflow.steps.registry import LEVEL1
from workflow.trials.given import GIVEN, KEPT, PICK
from workflow.values import Value

_LOOKED_AT_MAX: Final = 100
"""Of what a line has read: so many are looked at for a clock or a mask."""
_OF_STATE: Final = re.compile(r"\b(variables?|context|const)\.([A-Za-z_][A-Za-z0-9_]*)")
"""As expressions and templates of level 1 name it."""
_CONSTANTS: Final = frozenset({"number", "text_input", "boolean_input", "date_input", "datetime_input"})
_OF_TRIALS: Final[dict[str, tuple[Kind, str]]] = {
    GIVEN: ("given", "given to this trial: pinned, or computed before it began"),
    KEPT: ("kept", "taken by this trial from an earlier execution"),
    PICK: ("given", "the item that this trial was started for"),
}


class Results:
    """Keeps what it has evaluated, for one job."""

    def __init__(self, sights: Sights) -> None:
        self._sights = sights
        self._traces: dict[tuple[str, int, str, tuple[int, ...]], tuple[Making, Trace | None]] = {}
        self._by_place: dict[str, dict[tuple[str, tuple[int, ...]], list[Result]]] = {}

    def behind(self, part: Part) -> Clue:
        """The next clue."""
        sight, result, keys, value = part
        line = of_part(part)
        if not same(part_of(sight.opened(result.value), keys), value):
            return replace(line, value=UNKNOWN).being(
                "unknown", "what was read is not what the recording has here"
            )
        if result.how in ("given", "kept"):
            return outside.as_given(line, sight.timeline, result) or self._kept(part, line)
        place = sight.place_of(result)
        step, plan = sight.step(place), sight.plan(place)
        if step is None or plan is None:
            return line.being("unknown", "the definition that it has run by is not kept")
        if step.type in _OF_TRIALS:
            return line.being(*_OF_TRIALS[step.type])
        if result.how == "caught":
            line = line.being("error", f"the failure of this {step.type} step")
            if plan.level == 1 or place.run is None:
                return line
            return replace(line, below=reads_of(sight, place, self._got(self.making(sight, place, None))))
        if plan.level == 1:
            return self._at_level_1(part, line, place, step)
        key = id_of(sight), result.turn, result.step, result.path
        if key not in self._traces:
            making = self.making(sight, place, sight.opened(result.value))
            self._traces[key] = making, trace_of(making) if shape_of(step.step) is not None else None
        making, trace = self._traces[key]
        found = self._from_elsewhere(part, line, place, making)
        return found or self.judged(
            replace(line, text=step.type), sight, place, making, trace and trace.at(keys)
        )

    def making(self, sight: Sight, place: Place, result: Value) -> Making:
        """The step of a place, as it saw things there."""
        step = sight.step(place)
        assert step is not None, "it has its definition"
        paths: list[Path] = [("item",) if each == ITEM else ("node", each) for each in sight.sources(place)]
        inputs = [Trace(value, path=path) for path, value in zip(paths, sight.inputs(place), strict=True)]
        writer = sight.writer(place, step.type) if step.type in ("counter", "accumulator") else None
        before = writer and Trace(part_of(sight.opened(writer.value), ("value",)), path=(SHARED, step.type))
        scope = NotingScope(sight.scope(place, _naming_all(step.step)))
        return Making(step.step, scope, inputs, result, id_of(sight), before)

    def judged(self, line: Found, sight: Sight, place: Place, making: Making, trace: Trace | None) -> Clue:
        """What a trace says of a line's value, as far as the recorded one bears that out. The line's text stands where
        the trace has none."""
        if trace is None:
            return replace(line, kind="step", below=reads_of(sight, place, self._got(making)))
        if is_passed_on(trace, line.value):
            return Read(sight, place, trace.path or (), line.value)
        read, is_same = _first_read(trace), same(trace.value, line.value)
        if self._sights.reading.masked and (not is_same or self._has_mask(read)):
            text = f"{trace.text or line.text} (of masked values: below is all that the step may have read)"
            return replace(line, kind="step", text=text, below=reads_of(sight, place, _may_read(making)))
        unrecorded = sorted(
            {str(each.path[0]) for each in read if each.path and each.path[0] in OF_THE_MOMENT}
        )
        if unrecorded and trace.path is not None and not trace.because:
            if unrecorded == ["secrets"]:
                return line.being("secret", "a secret, which was taken out of the result")
            return line.being("runtime", f"{unrecorded[0]}, as it was then")
        if trace.is_constant and is_same:
            return line.being("constant", "")
        text = trace.text or line.text
        if unrecorded and unrecorded != ["secrets"]:
            text += f" (the value is the recorded one: {unrecorded[0]} gives another each time)"
        elif trace.value is UNKNOWN and not unrecorded:
            text += " (it cannot be evaluated once more in full: it may have read more)"
        elif not is_same and not unrecorded and not making.step.type.startswith("context_"):  # those convert
            text += " (the value is the recorded one: evaluated once more, this gives another)"
        is_written = trace.text and any(
            trace.text in each.text or each.text in trace.text for each in _expressions_of(making.step)
        )
        kind: Kind = "expression" if is_written else "step"
        return replace(line, kind=kind, text=text, below=reads_of(sight, place, trace))

    def _got(self, making: Making, *, with_edges: bool = True) -> Trace:
        """All that its edges brought and its templates read."""
        read = [making.scope.noted(each.text) for each in _expressions_of(making.step)]
        if self._sights.reading.masked and self._has_mask(_first_read(Trace(None, "", read))):
            return _may_read(making, with_edges=with_edges)
        return Trace(None, "", [*(making.inputs if with_edges else ()), *read])

    def _has_mask(self, traces: list[Trace]) -> bool:
        return any(type(each.value) is str and each.value in self._sights.reading.masked for each in traces)

    def _from_elsewhere(self, part: Part, line: Found, place: Place, making: Making) -> Found | None:
        sight, step, field = part.sight, making.step, part.keys[:1]
        if shape_of(step) is None or step.type == "task":
            plan, name = sight.plan(place), making.data["step"] if step.type == "task" else step.type
            package = plan.definition.package_of(step) if plan is not None else ""
            text = f"step {name} of package {package}" if package else f"Python step {name}"
            return replace(line, kind="python", text=text, below=reads_of(sight, place, self._got(making)))
        if step.type in ("http", "analytics") or (step.type == "cache" and making.data["cache_op"] != "set"):
            method, what = outside.request_of(making) if step.type == "http" else ("GET", "")
            whose = {"http": f"{method} {what}", "analytics": "the tables of analytics", "cache": "the cache"}
            got = self._got(making, with_edges=False)
            below = None if got.is_constant else reads_of(sight, place, got)
            text = f"answer of {whose[step.type]}{_attempt_of(part)}"
            return replace(line, kind="answer", text=text, below=below, is_folded=method in READ_METHODS)
        if step.type == "sub_workflow":
            return self._of_child(part, line, making.result)
        if step.type in ("wait_signal", "approval") and field != ("value",):
            if part_of(making.result, ("timed_out",)) is True:
                return line.being("runtime", "its time was over before a signal came")
            return outside.as_signal(line, sight.timeline, part.result)
        return None

    def _at_level_1(self, part: Part, line: Found, place: Place, step: StepPlan) -> Found:
        sight, plan = part.sight, part.sight.plan(place)
        assert plan is not None
        if step.type == "http":
            return line.being(
                "answer", f"answer of GET {outside.path_of(str((step.step.data or {}).get('url')))}"
            )
        state = sight.state(place)
        named = sorted(ReferenceFinder(each.id for each in plan.steps).find(step.step) - {step.id})
        got = [
            Trace(state.results[source], path=("node", source))
            for source in (*sight.sources(place), *named)
            if source in state.results
        ]
        wanted = [found for text in texts_in(step.step.raw) for found in _OF_STATE.findall(text)]
        if step.type == "variable" and (step.step.data or {}).get("var_op") == "get":
            wanted.append(("variables", (step.step.data or {})["var_name"]))
        for word, name in wanted:
            for root, values in (("variables", state.variables), ("context", state.context)):
                if name in values and (root == "context" or word[0] == "v"):
                    got.append(Trace(values[name], path=(root, name)))
                    break
        writer = sight.writer(place, step.type) if step.type in ("counter", "accumulator") else None
        if writer is not None:
            got.append(Trace(part_of(sight.opened(writer.value), ("value",)), path=(SHARED, step.type)))
        if step.type in _CONSTANTS:
            return line.being("constant", "")
        below = reads_of(sight, place, Trace(None, "", got))
        if step.type in LEVEL1:
            return replace(line, kind="step", text=step.type, below=below)
        return replace(line, kind="python", text=f"Python step {step.type}", below=below)

    # --- other executions -----------------------------------------------------------------------------------

    def _of_child(self, part: Part, line: Found, result: Value) -> Found:
        child = str(part_of(result, ("execution_id",)))
        if part.keys[:1] not in ((), ("value",)):
            return line.being("runtime", f"of the execution {child}, which the step has started")
        text, keys = f"output of execution {child}", part.keys[1:]
        value = part.value if part.keys else part_of(result, ("value",))
        try:
            sight = self._sights.of(child)
            plan = sight.timeline.definition.plan
            found = self._first(sight, [plan.step_ids[step] for step in plan.terminals], (), keys, value)
        except ThaiyyalError as error:
            return line.being("child", f"{text}, which cannot be looked into: {error}")
        if found is None:
            return line.being("child", f"{text}, whose recording does not have it")
        return line.being("child", text, found)

    def given_to_child(self, child: Sight, line: Found, keys: Path) -> Found:
        """Of an input of a child. Raises what `Sights.of` does."""
        parent = child.timeline.record.parent
        assert parent is not None
        sight = self._sights.of(parent.id)
        place = _place_of_start(sight, id_of(child))
        if place is None or sight.step(place) is None:
            return line.being("input", f"given by execution {parent.id}, whose recording does not have it")
        making = self.making(sight, place, None)
        given = making.input if making.data.get("inputs") is None else making.field("inputs")
        found = self.judged(line, sight, place, making, given.at(keys))
        text = f"given by {place.step} of execution {parent.id}"
        if not isinstance(found, Found):
            return line.being("input", text, found)
        return replace(found, kind="input", text=f"{text}: {found.text or 'a constant of its definition'}")

    def _kept(self, part: Part, line: Found) -> Found:
        sight, result = part.sight, part.result
        origin = sight.timeline.record.origin
        if origin is None or result.turn:
            return line.being("kept", "brought by a migration")
        try:
            other = self._sights.of(origin)
            found = self._first(other, [result.step], result.path, (), sight.opened(result.value))
        except ThaiyyalError as error:
            return line.being("kept", f"kept from execution {origin}, which cannot be looked into: {error}")
        if found is not None:
            return line.being(
                "kept", f"kept from execution {origin}", Part(other, found.result, part.keys, part.value)
            )
        if other.timeline.last < len(other.timeline.events):
            return line.being("kept", f"kept from execution {origin}, whose recording ends before it")
        return line.being("given", f"given when this was forked from execution {origin}")

    # --- loops ----------------------------------------------------------------------------------------------

    def of_round(
        self, sight: Sight, loop: Place, path: tuple[int, ...], keys: Path, value: Value
    ) -> Part | None:
        """The result of the last step of a round: here, or in the execution that it was kept from."""
        plan, step = sight.plan(loop), sight.step(loop)
        if plan is None or step is None:
            return None
        body = next(segment.body for segment in plan.segments if step.index in segment.steps)
        ends = [plan.steps[end].id for each in plan.bodies if each.index == body for end in each.terminals]
        while (found := self._first(sight, ends, path, keys, value)) is None:
            origin = sight.timeline.record.origin
            try:
                if origin is None:
                    return None
                sight = self._sights.of(origin)
            except ThaiyyalError:
                return None
        return found

    def kept_item(self, sight: Sight, line: Found, round: Round, keys: Path) -> Found:
        """Of a loop that had begun when its execution was forked."""
        origin = sight.timeline.record.origin or ""
        text = f"an item of {round.loop}, kept from execution {origin}"
        try:
            other = self._sights.of(origin)
        except ThaiyyalError as error:
            return line.being("kept", f"{text}, which cannot be looked into: {error}")
        for each in reversed(other.ledger.by_path.get(round.path, ())):
            if (
                each.loop == round.loop
                and each.item
                and same(part_of(other.opened(each.item), ("item", *keys)), line.value)
            ):
                place = Place(min(each.began, other.timeline.last), each)
                return line.being("kept", text, Read(other, place, ("item", *keys), line.value))
        return line.being("kept", f"{text}, where its round has not begun")

    def failure_in(self, sight: Sight, path: tuple[int, ...], loop: str) -> ExecutionEvent | None:
        """The last of a step in that round of a loop."""
        program = sight.timeline.definition.program
        bodies = [
            body
            for body, at in program.loop_of.items()
            if program.plan.step_ids[program.segments[at].steps[0]] == loop
        ]
        steps = {step for body in bodies for step in program.steps_in(body)}
        failures = (
            event
            for event in reversed(sight.timeline.events)
            if event.type == "step_failed" and event.path == path and event.step in steps
        )
        return next(failures, None)

    def _first(
        self, sight: Sight, steps: list[str], path: tuple[int, ...], keys: Path, value: Value
    ) -> Part | None:
        """Of the first of these steps that has had this value in its result."""
        if id_of(sight) not in self._by_place:
            places = self._by_place[id_of(sight)] = {}
            for result in sight.timeline.results:
                places.setdefault((result.step, result.path), []).append(result)
        for step in steps:
            for result in reversed(self._by_place[id_of(sight)].get((step, path), ())):
                if result.how != "failed" and same(part_of(sight.opened(result.value), keys), value):
                    return Part(sight, result, keys, value)
        return None


def _expressions_of(step: Step) -> tuple[Compiled, ...]:
    return step.data.expressions if isinstance(step.data, Data) else ()


def _first_read(trace: Trace) -> list[Trace]:
    return [each for each in islice(trace.made_of(VISITS_MAX), _LOOKED_AT_MAX) if each is not None]


def _may_read(making: Making, *, with_edges: bool = True) -> Trace:
    """Whatever its expressions name, evaluated or not."""
    expressions, scope = _expressions_of(making.step), making.scope
    found: list[Trace] = list(making.inputs if with_edges else ())
    for name in sorted({name for each in expressions for name in each.nodes}):
        found += [Trace(scope.nodes[name], path=("node", name))] if name in scope.nodes else []
    for name in sorted({name for each in expressions for name in each.names}):
        found += [Trace(scope.names[name], path=(name,))] if name in scope.names else making.inputs[:1]
    return Trace(None, "", found)


def _naming_all(step: Step) -> Compiled:
    """An expression with all the names of a step's own: nothing else is opened for them."""
    expressions = _expressions_of(step)
    return compile_expression("input")._replace(
        names=frozenset(["input"]).union(*[e.names for e in expressions])
    )


def _place_of_start(parent: Sight, child: str) -> Place | None:
    """As the step saw things that has started this child."""
    for (round, step), children in parent.ledger.children.items():
        for seq in [seq for seq, id in children if id == child]:
            return Place(min(seq, parent.timeline.last), round, step, parent.ledger.run(round, step, seq))
    return None


def _attempt_of(part: Part) -> str:
    """Which one has counted, if not the first."""
    result, timeline = part.result, part.sight.timeline
    event = timeline.events[min(result.seq, timeline.last) - 1]
    is_its_own = (event.step, event.path) == (result.step, result.path)
    return f", at attempt {event.attempt}" if is_its_own and (event.attempt or 1) > 1 else ""
