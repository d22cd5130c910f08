"""What a step at some place of an execution sees at some event. Pure.

Its names are made by the code that makes them for a runner (`scope_of`, `StepPlan.inputs_of`), at level 1 too. There
are no secrets and no links, and `now()` is the time of the event. A value is opened when it is read, and not before.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from copy import copy
from datetime import UTC, datetime
from typing import Final, NamedTuple, cast

from node.coordinator.replay.booking import depth_of, ledger_of, loops_of_steps, step_of
from node.coordinator.replay.jobs import Reading
from node.coordinator.replay.ledger import Edit, Path, Round, Run, Write, outwards
from node.coordinator.replay.player import Base
from node.coordinator.replay.shared import Shared, has_set
from node.coordinator.replay.timeline import Result
from node.errors import NoSuchEvent, NotRecorded, RequestInvalid
from node.values.references import fields_of
from workflow import codec
from workflow.definition import LoadError
from workflow.inputs import bind_inputs, numbers_of_level
from workflow.level2.evaluate import scope_of
from workflow.level2.grammar import Compiled
from workflow.level2.plan import ITEM
from workflow.level2.scope import Scope
from workflow.plan import Plan, StepPlan
from workflow.steps.base import RunState, Services
from workflow.trials.given import GIVEN, INDEXES, begin, take_given
from workflow.values import Bytes, Value

OF_ROUND: Final = frozenset({"item", "index", "loop"})
OF_STATE: Final = frozenset({"variables", "context"})
_OF_EXECUTION: Final = frozenset({"inputs", "execution"})
_ITEM_KEY: Final = codec.encode("item")

SHOWN_PARTS_MAX: Final = 200_000
"""Fields, elements and thousands of characters of a value that is put together for an answer. The node has to write
each as JSON, beside all else that it does: millions would hold it up for seconds."""
SHOWN_BYTES_MAX: Final = 8 * 1024 * 1024
"""Of all those of one moment: as much as any answer has of big values."""
TOO_BIG: Final = "[too big to be shown here]"
"""Stands for one beyond these, and is among the masks."""
_FIELDS_MAX: Final = 1000
_SMALL_BYTES: Final = 256  # such a value is shown whatever came before it


class Place(NamedTuple):
    """After event `seq`, in a round or at the root. With `run`: as the step saw things when it began there."""

    seq: int
    round: Round | None
    step: str | None = None
    run: Run | None = None

    @property
    def path(self) -> Path:
        """Of its round."""
        return () if self.round is None else self.round.path


class _Then(NamedTuple):
    """What one definition says. `plan` is None, and `steps` empty, where it is not kept any more."""

    loops: dict[str, str]
    plan: Plan | None
    steps: dict[str, StepPlan]


class Sight:
    """Of one execution, for one job: it keeps what it has opened."""

    def __init__(self, reading: Reading, id: str) -> None:
        """Raises what `Reading.timeline` does."""
        self.reading = reading
        self.timeline = reading.timeline(id)
        self.ledger = ledger_of(self.timeline)
        self._opened: dict[bytes, Value] = {}
        self._thens: dict[bytes, _Then] = {}
        self._first_states: dict[bytes, RunState] = {}
        self._shared: tuple[RunState, Shared] | None = None  # the last one asked for, and what it began as
        self._shown_bytes = 0

    # ---- places

    def checked(self, at: int | None) -> int:
        """An event that can be shown; None: the last such. Raises NoSuchEvent, NotRecorded."""
        timeline, id = self.timeline, self.timeline.record.id
        last, count, wrong = timeline.last, len(timeline.events), timeline.exact_until
        if at is not None and not 1 <= at <= count:
            raise NoSuchEvent(
                f"execution {id} has no event {at}: they count from 1 to {count}", last_event=last
            )
        if last and (at is None or at <= last):
            return last if at is None else at
        if wrong is not None:
            why = f"from event {wrong} on, what this version computes is not what the history has"
        elif last:
            why = f"its recording ends with event {last}"
        else:
            why = "it has no recording: that was not made, or is not kept any more"
        what = "no event" if at is None or not last else f"event {at}"
        can = "cannot" if at is not None and last else "can"
        raise NotRecorded(
            f"{what} of execution {id} {can} be shown: {why}", last_event=last, exact_until=wrong
        )

    def place(
        self, at: int | None, path: Path | None, step: str | None, named: Collection[str] = ()
    ) -> Place:
        """What a request means. Round and step are those of the event unless they are given. Where loops side by side
        have a round of this path, it is that around the `named` steps. Raises as `checked`, and RequestInvalid."""
        seq = self.checked(at)
        found = self.find(seq, path, step, named)
        if found is not None:
            return found
        loops = self.loops(seq)
        if step is not None and step not in loops:
            raise RequestInvalid(f"step: at event {seq} the workflow has no step {step!r}")
        where = f"the loop {loops[step]}" if step is not None and loops[step] else "the execution"
        if step is not None and path is not None and len(path) < depth_of(loops, step):
            raise RequestInvalid(
                f"path: step {step} stands in {where}: name a round of that, or leave `path` out"
            )
        if step is not None and not path:
            return Place(seq, None, step)  # no round of its loop has begun
        raise RequestInvalid(f"path: at event {seq} {where} has no round {'.'.join(map(str, path or ()))}")

    def find(
        self, seq: int, path: Path | None, step: str | None, named: Collection[str] = ()
    ) -> Place | None:
        """As `place`, at an event that can be shown. None: there is no such place then."""
        loops, event = self.loops(seq), self.timeline.events[seq - 1]
        own_step = step_of(loops, event)
        own_loop = loops.get(own_step or "")
        own = self.ledger.round(own_loop, event.path, seq) if own_loop else None
        if step is None:
            round = own if path is None else self._round_at(seq, path, own, {loops.get(id) for id in named})
            if path and round is None:
                return None
            return Place(seq, round, own_step if round is own else None)
        if step not in loops:
            return None
        loop = loops[step]
        if not loop:
            round = None
        elif path is not None:
            round = self.ledger.round(loop, path[: depth_of(loops, step)], seq)
        else:
            around = [each for each in outwards(own) if each is not None and each.loop == loop]
            round = around[0] if around else self._last_round(seq, loop, step, own)
        return None if loop and round is None else Place(seq, round, step)

    def place_of(self, result: Result) -> Place:
        """Where a result was made. Without `run` if nothing ran for it."""
        rounds = self.ledger.by_path.get(result.path, ()) if result.path else ()
        round = next(
            (each for each in rounds if result in self.ledger.results.get((each, result.step), ())), None
        )
        runs = self.ledger.runs.get((round, result.step), ())
        run = next((each for each in reversed(runs) if each.turn == result.turn), None)
        return Place(min(result.seq, self.timeline.last), round, result.step, run)

    def _round_at(self, seq: int, path: Path, own: Round | None, loops: set[str | None]) -> Round | None:
        found = [each for each in self.ledger.by_path.get(path, ()) if each.is_there(seq)]
        near = {each.loop for each in outwards(own) if each is not None}

        def fit(round: Round) -> tuple[int, int, int]:
            around = {each.loop for each in outwards(round) if each is not None}
            return len(around & loops), len(around & near), round.began

        return max(found, key=fit, default=None)

    def _last_round(self, seq: int, loop: str, step: str, own: Round | None) -> Round | None:
        """One in which the step has run without a result, else that of its last result, else that begun last; inside of
        `own` if there is one."""

        def fit(round: Round) -> tuple[bool, bool, int, int]:
            result = self.ledger.result(round, step, seq)
            has_failed = result is None and self.ledger.run(round, step, seq) is not None
            return own in outwards(round), has_failed, 0 if result is None else result.turn + 1, round.turn

        found = [each for each in self.ledger.rounds if each.loop == loop and each.is_there(seq)]
        return max(found, key=fit, default=None)

    # ---- the definition of then

    def base(self, seq: int) -> Base:
        """The record that has the inputs of then, and its definition."""
        return self.timeline.turns[self.timeline.turn_of(seq)].base

    def loops(self, seq: int) -> dict[str, str]:
        """For each step the innermost loop around it; "" for none."""
        return self._then(seq).loops

    def plan(self, place: Place) -> Plan | None:
        """None: it is not kept any more."""
        return self._then(place.seq).plan

    def step(self, place: Place) -> StepPlan | None:
        """That of the place."""
        return self._then(place.seq).steps.get(place.step or "")

    def _then(self, seq: int) -> _Then:
        definition = self.base(seq).definition
        if definition.plan.hash not in self._thens:
            plan = self.reading.plan(definition.payload) if definition.payload else None
            steps = {} if plan is None else {step.id: step for step in plan.steps}
            self._thens[definition.plan.hash] = _Then(loops_of_steps(definition.program), plan, steps)
        return self._thens[definition.plan.hash]

    # ---- values

    def opened(self, encoded: bytes) -> Value:
        """To be read only."""
        if encoded not in self._opened:
            self._opened[encoded] = self.reading.opened(encoded)
        return self._opened[encoded]

    def shown(self, value: Value) -> bytes:
        """Sealed for a moment, which has to open however big a variable is. Of an object the fields that fit."""
        if not self._fits(value):
            self.reading.masked.add(TOO_BIG)
            is_small_object = type(value) is dict and len(value) <= _FIELDS_MAX
            fields = value.items() if is_small_object else ()
            value = {name: each if self._fits(each) else TOO_BIG for name, each in fields} or TOO_BIG
        return self.reading.sealed(value)

    def _fits(self, value: Value) -> bool:
        if not is_within(value, SHOWN_PARTS_MAX):
            return False
        size = len(codec.encode(value))
        if size > _SMALL_BYTES and self._shown_bytes + size > SHOWN_BYTES_MAX:
            return False
        self._shown_bytes += size
        return True

    def result(self, place: Place, step: str) -> Result | None:
        """That of a step in the round of the place, or in one around it. An edit does not change it."""
        if place.run is not None and step == place.step:
            return None
        for round in outwards(place.round):
            found = self.ledger.result(round, step, place.seq)
            if found is not None:
                return found
        return None

    def encoded(self, place: Place, step: str) -> bytes | None:
        """What `node.<step>` gives there, as it is stored."""
        edit = self.edit(place)
        if edit is not None and edit.source == step:
            return edit.value
        result = self.result(place, step)
        return None if result is None else result.value

    def edit(self, place: Place) -> Edit | None:
        """What somebody has given the step of the place instead of its input."""
        if place.run is not None:
            return place.run.edit
        return None if place.step is None else self.ledger.edit(place.round, place.step, place.seq)

    def loop(self, place: Place) -> dict[str, Value] | None:
        """`{item, index, outer}`; None at the root, and where the item is not known."""
        if place.round is None or place.round.item is None:
            return None
        found, edit = self.opened(place.round.item), self.edit(place)
        loop = {"item": None, "index": float(place.path[-1]), "outer": None}
        loop |= found if type(found) is dict else {"item": found}  # a mask
        plan = self.plan(place)
        if plan is not None and GIVEN in plan.definition.step_types:
            loop = _at_indexes(loop, self.first_state(place.seq).given.get(INDEXES, ()))
        return loop | {"item": self.opened(edit.value)} if edit is not None and edit.source == ITEM else loop

    def item(self, place: Place) -> bytes | None:
        """That of `loop`, for an answer: as it is stored, where it is stored apart."""
        if place.round is None or place.round.item is None:
            return None
        edit = self.edit(place)
        if edit is not None and edit.source == ITEM:
            return edit.value
        stored = dict(fields_of(place.round.item) or ()).get(_ITEM_KEY)
        return stored or self.shown((self.loop(place) or {})["item"])

    def sources(self, place: Place) -> list[str]:
        """The steps whose results the edges bring to the step of the place, in their order; ITEM for the item."""
        step, results = self.step(place), _Results(self, place)
        if (edit := self.edit(place)) is not None:  # whatever port the value had come by
            return [edit.source]
        if step is None or step.inputs_of(step.sources, results) is None:
            return []
        if self.base(place.seq).definition.plan.level == 1:
            return [source for source, _ in step.sources if source in results]
        return [edge[0] for edge in step.sources if step.inputs_of((edge,), results)]

    def inputs(self, place: Place) -> list[Value]:
        """Their values."""
        step = self.step(place)
        if (edit := self.edit(place)) is not None:
            return [self.opened(edit.value)]
        return [] if step is None else step.inputs_of(step.sources, _Results(self, place)) or []

    def write(self, place: Place) -> Write | None:
        """The last change of what steps share."""
        return self.ledger.write(place.seq) if place.run is None else place.run.shared

    def writer(self, place: Place, name: str) -> Result | None:
        """Of the step that has last set `counter`, `accumulator`, `variables.<name>` or `context.<name>`."""
        write, constant = self.write(place), None
        while write is not None:
            if write.result is not None and has_set(write, self.opened(write.result.value), name):
                if write.type != "context_constant":
                    return write.result
                constant = constant or write.result  # a variable hides it, whichever was set first
            write = write.before
        return constant

    def shared(self, place: Place) -> Shared:
        """To be read only. From one event to the next this takes only the writes between them."""
        first = self.first_state(place.seq)
        known = self._shared[1] if self._shared is not None and self._shared[0] is first else Shared(first)
        write, writes = self.write(place), []
        while write is not None and write is not known.write:
            writes.append(write)
            write = write.before
        if write is not known.write:
            known = Shared(first)
        self._shared = first, known.after(writes[::-1], self.opened) if writes else known
        return self._shared[1]

    def first_state(self, seq: int) -> RunState:
        """What a runner makes of the inputs of then, before any step. To be read only."""
        record, plan = self.base(seq).record, self._then(seq).plan
        if record.plan not in self._first_states:
            state = self._first_states[record.plan] = RunState(record.id)
            given = {} if record.context is None else self.opened(record.context)
            if type(given) is not dict:
                state.inputs = given or {}  # a mask
                return state
            is_trial = plan is not None and GIVEN in plan.definition.step_types
            state.inputs = _bound(plan, take_given(state, given) if is_trial else given)
            for name, value in state.inputs.items():
                state.set_context(name, value, constant=True)
            if is_trial:
                begin(state, is_fresh=True)
        return self._first_states[record.plan]

    def state(self, place: Place, names: Collection[str] | None = None) -> RunState:
        """As a step function gets it; to be read only. With `names`: only what these names of expressions need."""
        if names is None or not OF_STATE.isdisjoint(names):
            state = copy(self.shared(place).state)
        else:
            state = (
                copy(self.first_state(place.seq)) if "inputs" in names else RunState(self.timeline.record.id)
            )
        state.results = cast("dict[str, Value]", _Results(self, place))
        if names is None or not OF_ROUND.isdisjoint(names):
            state.loop = self.loop(place)
        if names is None and place.run is not None and place.run.task.resume is not None:
            state.resumed = self.opened(place.run.task.resume)
        return state

    def scope(self, place: Place, compiled: Compiled | None = None) -> Scope:
        """For any expression; with `compiled`, for that one only."""
        time = self.timeline.events[place.seq - 1].time
        services = Services(now=lambda: datetime.fromtimestamp(time, UTC))
        inputs = self.inputs(place) if compiled is None or reads_input(compiled, place) else []
        state = self.state(place, None if compiled is None else compiled.names)
        scope = scope_of(inputs, state, services)
        if place.round is not None and place.round.item is None:
            del scope.names["item"]
        return scope


def is_within(value: Value, parts_max: int) -> bool:
    """Has it fewer than so many fields, elements and thousands of characters? No more than these are looked at."""
    left, waiting = parts_max, [value]
    while waiting and left > 0:
        each = waiting.pop()
        if isinstance(each, list | dict):
            left -= len(each)
            waiting += () if left <= 0 else each.values() if isinstance(each, dict) else each
        elif isinstance(each, str | Bytes):
            left -= len(each if isinstance(each, str) else each.data) // 1000
    return left > 0


def reads_input(compiled: Compiled, place: Place) -> bool:
    """By its name, as the `item` of the root, or as a field of it."""
    others = compiled.names - OF_STATE - _OF_EXECUTION
    return compiled.begins_with_sign or bool(others if place.round is None else others - OF_ROUND)


class _Results(Mapping[str, Value]):
    """`RunState.results` of a place."""

    def __init__(self, sight: Sight, place: Place) -> None:
        self._sight, self._place = sight, place

    def __getitem__(self, step: str) -> Value:
        if step == ITEM and (loop := self._sight.loop(self._place)) is not None:
            return loop["item"]
        encoded = self._sight.encoded(self._place, step)
        if encoded is None:
            raise KeyError(step)
        return self._sight.opened(encoded)

    def __contains__(self, step: object) -> bool:
        if step == ITEM:
            return self._place.round is not None and self._place.round.item is not None
        return isinstance(step, str) and self._sight.encoded(self._place, step) is not None

    def __iter__(self) -> Iterator[str]:
        return (step for step in self._sight.loops(self._place.seq) if step in self)

    def __len__(self) -> int:
        return sum(1 for _ in self)


def _at_indexes(loop: dict[str, Value], indexes: Value) -> dict[str, Value]:
    """In a trial a loop has one round, which stands for another: `trials.given.begin` tells its steps so."""
    loops = [dict(loop)]
    while type(outer := loops[0].get("outer")) is dict:
        loops.insert(0, dict(outer))
        loops[1]["outer"] = loops[0]
    for each, index in zip(loops, indexes if type(indexes) in (list, tuple) else (), strict=False):
        each["index"] = index
    return loops[-1]


def _bound(plan: Plan | None, given: dict[str, Value]) -> dict[str, Value]:
    if plan is None:
        return given
    try:
        return bind_inputs(plan.definition, given)
    except LoadError:  # a mask stands for a number; or the first step fails of it
        defaults = {name: spec.default for name, spec in plan.definition.inputs.items() if spec.has_default}
        return defaults | numbers_of_level(plan.level, dict(given))
