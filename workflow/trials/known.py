"""Which value each step of a drawing has: the pinned one, else that of a run, else one computed on the spot.

Only built-in steps that do nothing outside are computed, by the engine's own functions. Beside its value a step is
known to be reached, known to be passed by, or neither. One that is passed by still gets a value, as if its branch
were taken: whoever works on that branch wants to see it.
"""

from __future__ import annotations

from collections.abc import Callable, Coroutine, Iterable, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any, Final

from workflow.definition import LoadError, Problem
from workflow.errors import WorkflowError
from workflow.level2.control import caught_error, error_value
from workflow.level2.plan import ERROR_PORT
from workflow.steps.base import RunState, Services, Step, StepFailed, StepType, Suspend
from workflow.trials.asked import Asked, Fed, Feed, Lacks, Outcome, TooMuchWork
from workflow.trials.drawing import SAMPLES, Link, reach
from workflow.trials.given import no_such_item
from workflow.trials.runs import Path, Run, is_apart
from workflow.trials.sampled import SAMPLE_ID
from workflow.trials.stand_ins import harmless_services, notice
from workflow.trials.uses import Uses
from workflow.values import Value, with_floats

steps_computed_max: Final = 5000
"""For one question, each round of a loop counted: a tenth of a second for usual steps."""
NO_VALUE: Final[Any] = object()
_ONLY_WAIT: Final = frozenset({"delay", "rate_limiter", "throttle", "for_each", "while_loop"})
_ALL_INPUTS: Final = frozenset({"operation", "text_operation", "join", "parallel", "zip", "transform"})
_TOO_MUCH: Final = "it is too much work to be computed beside the editor; try it, or pin a value"
_TOO_BIG: Final = "its value is too big to be computed with beside the editor; try the step"


@dataclass
class _Shared:
    """Of all scopes of one question."""

    asked: Asked
    computed: int = 0
    apart: dict[int, tuple[Value, bool]] = field(default_factory=dict)

    @cached_property
    def inputs(self) -> dict[str, Value]:
        drawing = self.asked.drawing
        if self.asked.bound_inputs is not None:
            return self.asked.bound_inputs
        found = drawing.defaults | next((run.inputs for run in self.asked.runs if run.inputs), {})
        try:
            found = found if drawing.level == 2 else with_floats(found)
        except OverflowError as error:
            raise LoadError(f"inputs: {error}", [Problem("inputs", str(error))]) from None
        found |= drawing.value_of(dict(drawing.samples("inputs")), f"{SAMPLES}.inputs")
        return found | drawing.value_of(dict(self.asked.inputs or {}), "inputs")  # type: ignore[no-any-return]

    def is_apart(self, value: Value) -> bool:
        if id(value) not in self.apart:
            self.apart[id(value)] = (value, value is not NO_VALUE and is_apart(value))
        return self.apart[id(value)][1]


class Known:
    """The steps outside all loops, or those of one body for one item."""

    def __init__(
        self, asked: Asked, *, _outer: Known | None = None, _loop: str = "", _index: int = 0
    ) -> None:
        self.asked = asked
        self.drawing = asked.drawing
        self.outer = _outer
        self.loop = _loop
        self.path: Path = (*_outer.path, _index) if _outer is not None else ()
        self.item = Outcome(NO_VALUE, True)
        self._shared: _Shared = _outer._shared if _outer is not None else _Shared(asked)
        self._outcomes: dict[str, Outcome] = {}
        self._open: set[str] = set()

    @property
    def inputs(self) -> dict[str, Value]:
        """Those of the execution."""
        return self._shared.inputs

    @cached_property
    def services(self) -> Services:
        """A clock, and samples in the place of secrets and links."""
        return harmless_services(self.asked.now)

    def around(self, step_id: str) -> Known:
        """The scope in which a step stands, for the items that were asked for."""
        known = self
        for depth, loop in enumerate(self.drawing.loops_around(step_id)):
            index = self.asked.item[depth] if depth < len(self.asked.item) else 0
            known = known._body(loop, index, known._item_of(loop, index))
        return known

    def _body(self, loop: str, index: int, item: Outcome) -> Known:
        body = Known(self.asked, _outer=self, _loop=loop, _index=index)
        body.item = item
        return body

    def bring(self, ids: Iterable[str]) -> None:
        """These will be asked for: what runs have of them is fetched together."""
        left = [each for each in ids if not self.drawing.is_pinned(each)]
        for run in self.asked.runs:
            run.bring([each for each in left if run.has(each)])
            left = [each for each in left if not run.has(each)]

    # --- outcomes

    def outcome(self, step_id: str) -> Outcome:
        """Of a step of this scope, or of one around it."""
        if self.drawing.scope[step_id] != self.loop:
            if self.outer is not None:
                return self.outer.outcome(step_id)
            return Outcome(NO_VALUE, None, {step_id: "it stands in the body of another loop"})
        if step_id in self._open:
            return Outcome(NO_VALUE, None, {step_id: "it waits for its own result: it is on a cycle"})
        waiting = [step_id]  # no recursion: a chain may have thousands of steps
        while waiting:
            last = waiting[-1]
            if last not in self._outcomes and last not in self._open:
                self._open.add(last)
                waiting += [each for each in self._first_needed(last) if each not in self._open]
                continue
            if last not in self._outcomes:
                self._outcomes[last] = self._outcome(last)
                self._open.discard(last)
            waiting.pop()
        return self._outcomes[step_id]

    def _first_needed(self, step_id: str) -> list[str]:
        drawing = self.drawing
        if self._recorded_by(step_id) is not None:
            return []
        is_computed = not drawing.is_pinned(step_id) and self._is_harmless(step_id)
        needs = drawing.needs(step_id) if is_computed else [link.source for link in drawing.into[step_id]]
        return [each for each in needs if drawing.scope[each] == self.loop]

    def _recorded_by(self, step_id: str) -> Run | None:
        for run in self.asked.runs:
            if run.in_loops.get(step_id, (None,))[0] == self.path if self.loop else run.has(step_id):
                return run
        return None

    def _is_harmless(self, step_id: str) -> bool:
        kind = self.drawing.built_in(step_id)
        return kind is not None and (kind.effect == "pure" or kind.name in _ONLY_WAIT)

    def _outcome(self, step_id: str) -> Outcome:
        run = self._recorded_by(step_id)
        if self.drawing.is_pinned(step_id):
            return Outcome(self.drawing.pinned(step_id), run is not None or self.fed(step_id).is_reached)
        if run is not None:
            return Outcome(run.in_loops[step_id][1] if self.loop else run.result(step_id), True, {}, True)
        fed = self.fed(step_id)
        if not self._is_harmless(step_id):
            return Outcome(NO_VALUE, fed.is_reached, {step_id: "it has no result yet; try it, or pin one"})
        return self._computed(step_id, fed, self._run)

    def _computed(
        self, step_id: str, fed: Fed, run: Callable[[Step, list[Value], RunState], Value]
    ) -> Outcome:
        step = self.drawing.loaded(step_id)
        if isinstance(step, LoadError):
            return Outcome(NO_VALUE, fed.is_reached, {step_id: f"it has a fault: {step.problems[0].message}"})
        state, lacks = self.state_for(step_id, self.drawing.uses(step_id), fed)
        if lacks:
            return Outcome(NO_VALUE, fed.is_reached, lacks)
        try:
            return Outcome(run(step, fed.inputs, state), fed.is_reached)
        except _Lacking as lacking:
            return Outcome(NO_VALUE, fed.is_reached, lacking.lacks)
        except StepFailed as error:
            if not self._is_handled(step_id):
                return Outcome(NO_VALUE, fed.is_reached, {step_id: f"it fails: {error.text}"})
            failure = error_value(step_id, code=error.code, message=error.text, type=error.type, attempts=1)
            return Outcome(failure, fed.is_reached)

    def _is_handled(self, step_id: str) -> bool:
        drawing = self.drawing
        has_port = drawing.level == 2 and any(link.handle == ERROR_PORT for link in drawing.out_of[step_id])
        guards = reach(drawing.guards_of(step_id), drawing.guards_of)
        return has_port or any(drawing.steps[each].type == "try_catch" for each in guards)

    # --- running a step here

    def _count(self, step_id: str) -> None:
        self._shared.computed += 1
        if self._shared.computed > steps_computed_max:
            raise _Lacking({step_id: _TOO_MUCH})

    def _call(self, function: Callable[..., Any], step: Step, inputs: list[Value], state: RunState) -> Any:
        """Raises StepFailed, _Lacking."""
        self._count(step.id)
        try:
            with self.asked.bounded():
                found = function(step, inputs, state, self.services)
                return _awaited(found) if isinstance(found, Coroutine) else found
        except (TooMuchWork, MemoryError, RecursionError):
            raise _Lacking({step.id: _TOO_MUCH}) from None
        except StepFailed:
            raise
        except (WorkflowError, ArithmeticError, LookupError, TypeError, ValueError) as error:
            raise _Lacking({step.id: f"it fails: {error}"}) from None

    def _type_of(self, step: Step) -> StepType:
        kind = self.drawing.built_in(step.id)
        assert kind is not None
        if step.data is None and kind.needs_data:
            raise _Lacking({step.id: "it has no data"})
        return kind

    def _run(self, step: Step, inputs: list[Value], state: RunState) -> Value:
        kind = self._type_of(step)
        if not self.drawing.is_loop(step.id):
            return self._call(kind.run, step, inputs, state)
        assert kind.wait is not None
        value = self._call(kind.wait, step, inputs, state) or self._call(kind.run, step, inputs, state)
        while type(value) is Suspend:
            results = [self._round(step.id, *each) for each in enumerate(value.data["items"])]
            state.resumed = [value.data["carry"], results, 0.0, None]
            value = self._call(kind.run, step, inputs, state)
        return value

    def _round(self, loop: str, index: int, item: Value) -> Value:
        """What the body gives for one item. Raises _Lacking."""
        self._count(loop)
        drawing, body = self.drawing, self._body(loop, index, Outcome(item, True))
        inside = [each for each in drawing.body_of(loop) if drawing.scope[each] == loop]
        named = {name for each in drawing.body_of(loop) for name in drawing.references(each)}
        ends = [each for each in inside if all(map(drawing.is_entry, drawing.out_of[each]))]
        for end in sorted(ends, key=named.__contains__):
            found = body.outcome(end)
            if found.is_reached is not False:
                if found.lacks:
                    raise _Lacking({loop: "it has no result yet; try it, or pin one"})
                return found.value
        return None

    def _item_of(self, loop: str, index: int) -> Outcome:
        fed = self.fed(loop)
        if not self.drawing.is_loop(loop):
            return Outcome(notice(self.drawing, loop, index), fed.is_reached)

        def run(step: Step, inputs: list[Value], state: RunState) -> Value:
            if step.type == "while_loop":
                item = inputs[0] if inputs else None
                for _ in range(index):
                    item = self._round(loop, 0, item)
                return item
            wait = self._type_of(step).wait
            assert wait is not None
            try:
                spawn = self._call(wait, step, inputs, state)
            except StepFailed as error:
                raise _Lacking({loop: f"it fails: {error.text}"}) from None
            items = spawn.data["items"] if spawn is not None else []
            if index >= len(items):
                raise _Lacking({loop: no_such_item(index, len(items))})
            return items[index]

        return self._computed(loop, fed, run)

    # --- what a step gets

    def fed(self, step_id: str) -> Fed:
        """By the edges that are live; where none is, by those that might be; else as if they were."""
        drawing, links = self.drawing, self.drawing.into[step_id]
        if not links:
            return Fed([], True, {})
        sources = [self.item if drawing.is_entry(link) else self.outcome(link.source) for link in links]
        edges = [
            (link, source, self._is_live(link, source)) for link, source in zip(links, sources, strict=True)
        ]
        lives = {is_live for _, _, is_live in edges}
        is_reached = True if True in lives else None if None in lives else False
        if drawing.level == 1:  # every source that ran counts, whichever port it took
            edges = [(link, source, source.is_reached) for link, source, _ in edges]
        taken = [edge for edge in edges if edge[2] or (edge[2] is None and not edge[1].lacks)]
        taken = taken or [edge for edge in edges if edge[2] is None]
        takes_all = drawing.steps[step_id].type in _ALL_INPUTS or bool(drawing.python_step(step_id))
        feeds = [self._feed(link, source) for link, source, _ in taken or edges]
        if not taken and not takes_all:
            feeds.sort(key=lambda feed: bool(feed[1]))
        lacks = {name: why for _, found in feeds[: None if takes_all else 1] for name, why in found.items()}
        return Fed([] if lacks else [feed for feed, found in feeds if not found], is_reached, lacks)

    def _is_live(self, link: Link, source: Outcome) -> bool | None:
        if source.is_reached is False or self.drawing.is_entry(link):
            return source.is_reached
        if not source.lacks and not self._shared.is_apart(source.value):
            return source.is_reached if self.drawing.is_live(link, source.value) else False
        if link.handle == ERROR_PORT and self.drawing.level == 2:
            return False
        return source.is_reached if link.handle is None else None

    def _feed(self, link: Link, source: Outcome) -> tuple[Feed, Lacks]:
        drawing, name = self.drawing, link.source
        if drawing.is_entry(link):
            return Feed(name, source.value, is_result=False), source.lacks
        has_failed = drawing.level == 2 and is_failure(name, source.value)
        if drawing.level == 2 and link.handle == ERROR_PORT and not has_failed:
            example = error_value(name, code="failed", message="an example of a failure", type="", attempts=1)
            return Feed(name, example, is_result=False), {}
        if has_failed and not drawing.is_live(link, source.value):
            return Feed(name, NO_VALUE), {name: "it has failed; try it, or pin a result"}
        return Feed(name, source.value), source.lacks

    def state_for(
        self, step_id: str, uses: Uses, fed: Fed, *, is_for_trial: bool = False
    ) -> tuple[RunState, dict[str, str]]:
        """What a step that reads so much finds when it runs, and what of that lacks. `is_for_trial`: values that are
        too big for here will do."""
        drawing, runs = self.drawing, self.asked.runs
        state, lacks = RunState(runs[0].id if runs else SAMPLE_ID), dict(fed.lacks if uses.input else {})
        read = {feed.source: feed.value for feed in fed.feeds if uses.input}
        for name in sorted(uses.steps):
            found = None if drawing.why_unseen(step_id, name) else self.outcome(name)
            if found is not None and (found.is_reached is not False or fed.is_reached is False):
                lacks |= found.lacks
                if not found.lacks:
                    state.results[name] = read[name] = found.value
        if uses.inputs:
            state.inputs = self.inputs
            for name, value in self.inputs.items():
                state.set_context(name, value, constant=True)
            for name in sorted(uses.input_names):
                if name in self.inputs:
                    read[f"inputs.{name}"] = self.inputs[name]
                elif name in drawing.declared and drawing.declared[name].required:
                    lacks[f"inputs.{name}"] = "this input has no value yet; pin one"
        state.loop = self.frame()
        if uses.item and self.loop:
            lacks |= self.item.lacks
            read[self.loop] = self.item.value
        if uses.state:
            lacks |= self._replay(drawing.state_before(step_id), state)
        if not is_for_trial:
            lacks |= {name: _TOO_BIG for name, value in read.items() if self._shared.is_apart(value)}
        return state, lacks

    def frame(self) -> dict[str, Value] | None:
        """`loop` of expressions; an item that lacks is null."""
        if self.outer is None:
            return None
        item = None if self.item.lacks else self.item.value
        index = self.drawing.index_in(self.loop, self.path[-1])
        return {"item": item, "index": index, "outer": self.outer.frame()}

    def _replay(self, ids: Sequence[str], state: RunState) -> Lacks:
        """Run the steps that share state, as far as they were reached."""
        for step_id in ids:
            found, step = self.outcome(step_id), self.drawing.loaded(step_id)
            if found.is_reached is False:
                continue
            if found.lacks or isinstance(step, LoadError):
                return found.lacks or {step_id: "it has a fault"}
            fed = self.root.fed(step_id)
            uses = self.drawing.uses(step_id)._replace(state=False)
            if step.type == "variable" and type(found.value) is dict and "value" in found.value:
                fed = Fed(
                    [Feed(step_id, found.value["value"])], True, {}
                )  # also where its input is not known
            own, lacks = self.root.state_for(step_id, uses, fed)
            if lacks:
                return lacks
            seen, state.results = state.results, own.results
            state.inputs = state.inputs or own.inputs
            try:
                self._run(step, fed.inputs, state)
            except _Lacking as lacking:
                return lacking.lacks
            except StepFailed as error:
                return {step_id: f"it fails: {error.text}"}
            finally:
                state.results = seen
        return {}

    @property
    def root(self) -> Known:
        """The scope outside all loops."""
        return self if self.outer is None else self.outer.root


def is_failure(step_id: str, value: Value) -> bool:
    """Whether a step's result is its failure, which an error port or a guard has taken."""
    return caught_error(value) is not None and value["failed_step"] == step_id


class _Lacking(Exception):
    def __init__(self, lacks: Lacks) -> None:
        self.lacks = lacks


def _awaited(work: Coroutine[Any, Any, Value]) -> Value:
    try:
        work.send(None)
    except StopIteration as stop:
        return stop.value
    work.close()
    raise TooMuchWork
