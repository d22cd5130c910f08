"""Provides the values that a step sees at a given event and round of an execution. Pure.

Names are built by the same code that a runner uses (`scope_of`, `StepPlan.inputs_of`), including in language version 1.
Secrets and signed links are unavailable, and `now()` is the time of the event. Values are decrypted only when they are
read.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from copy import copy
from datetime import UTC, datetime
from typing import Final, NamedTuple, cast

from node.errors import NoSuchEvent, NotRecorded, RequestInvalid
from node.features.debugging.recordings.jobs import RecordingReader
from node.features.debugging.recordings.ledger import (
    UNDO,
    InputEdit,
    LoopRound,
    Path,
    RecordedStepRun,
    SharedStateWrite,
    enclosing_rounds,
)
from node.features.debugging.recordings.ledger_builder import depth_of, ledger_of, loops_of_steps, step_of
from node.features.debugging.recordings.player import MoveBase
from node.features.debugging.recordings.shared_state import SharedStateView, has_set
from node.features.debugging.recordings.timeline import TimelineResult
from node.language import codec
from node.language.definition import LoadError
from node.language.inputs import bind_inputs, convert_for_language_version
from node.language.mocks.provided_results import GIVEN, INDEXES, apply_provided_state, extract_provided_values
from node.language.plan import Plan, StepPlan
from node.language.steps.base import RunState, Services
from node.language.v2.expressions.grammar import CompiledExpression
from node.language.v2.expressions.scope import ExpressionScope
from node.language.v2.plan import ITEM
from node.language.v2.steps.expression_steps import scope_of
from node.language.values import Bytes, Value
from node.values.references import fields_of

ROUND_NAMES: Final = frozenset({"item", "index", "loop"})
SHARED_STATE_NAMES: Final = frozenset({"variables", "context"})
_EXECUTION_NAMES: Final = frozenset({"inputs", "execution"})
_ITEM_KEY: Final = codec.encode("item")

SHOWN_PARTS_MAX: Final = 200_000
"""The size limit of a value assembled for a response, in fields, elements and thousands of characters.

The node serializes each part to JSON alongside its other work, so millions would stall it for seconds.
"""
SHOWN_BYTES_MAX: Final = 8 * 1024 * 1024
"""The total size of the assembled values for one event. It equals the limit on large values in any response."""
TOO_BIG: Final = "[too big to be shown here]"
"""The placeholder for a value that exceeds these limits. It is reported as a mask."""
_FIELDS_MAX: Final = 1000
_SMALL_BYTES: Final = 256  # values this small are exempt from the total


class ExecutionPosition(NamedTuple):
    """A position after event `seq`, in a round or in the root scope.

    If `run` is set, values are those that the step saw when that run started.
    """

    seq: int
    round: LoopRound | None
    step: str | None = None
    run: RecordedStepRun | None = None

    @property
    def path(self) -> Path:
        """The path of the position's round."""
        return () if self.round is None else self.round.path


class _DefinitionInfo(NamedTuple):
    """Lookup tables for one definition. If it is no longer stored, `plan` is None and `steps` is empty."""

    loops: dict[str, str]
    plan: Plan | None
    steps: dict[str, StepPlan]


class ExecutionInspector:
    """Reads the values of one execution. It caches decrypted values, so it must serve only one job."""

    def __init__(self, reader: RecordingReader, id: str) -> None:
        """Load the execution's timeline. Raises the errors of `RecordingReader.timeline`."""
        self.reader = reader
        self.timeline = reader.timeline(id)
        self.ledger = ledger_of(self.timeline)
        self._decrypted: dict[bytes, Value] = {}
        self._definitions: dict[bytes, _DefinitionInfo] = {}
        self._initial_states: dict[bytes, RunState] = {}
        # the initial state and the most recently requested state
        self._shared: tuple[RunState, SharedStateView] | None = None
        self._shown_bytes = 0

    # ---- positions

    def resolve_event(self, at: int | None) -> int:
        """Return `at` if that event can be shown, or the last such event for None.

        Raises `NoSuchEvent` or `NotRecorded`.
        """
        timeline, id = self.timeline, self.timeline.record.id
        last, count, wrong = timeline.last, len(timeline.events), timeline.exact_until
        if at is not None and not 1 <= at <= count:
            raise NoSuchEvent(
                f"execution {id} has no event {at}: its events are numbered from 1 to {count}",
                last_event=last,
            )
        if last and (at is None or at <= last):
            return last if at is None else at
        if wrong is not None:
            why = f"from event {wrong} on, the state that this version computes does not match the history"
        elif last:
            why = f"its recording ends with event {last}"
        elif timeline.record.pending_start is not None:
            why = "it is still combining starts, and its recording begins after that"
        else:
            why = "it was not recorded, or its recording is no longer stored"
        what = "no event" if at is None or not last else f"event {at}"
        can = "cannot" if at is not None and last else "can"
        raise NotRecorded(
            f"{what} of execution {id} {can} be shown: {why}", last_event=last, exact_until=wrong
        )

    def position(
        self, at: int | None, path: Path | None, step: str | None, named: Collection[str] = ()
    ) -> ExecutionPosition:
        """Resolve the position that a request refers to.

        The round and step default to those of the event. If parallel loops both have a round at `path`, the one that
        encloses the `named` steps is chosen. Raises `RequestInvalid` and the errors of `resolve_event`.
        """
        seq = self.resolve_event(at)
        found = self.find(seq, path, step, named)
        if found is not None:
            return found
        loops = self.loops(seq)
        if step is not None and step not in loops:
            raise RequestInvalid(f"step: at event {seq} the workflow has no step {step!r}")
        where = f"the loop {loops[step]}" if step is not None and loops[step] else "the execution"
        if step is not None and path is not None and len(path) < depth_of(loops, step):
            raise RequestInvalid(
                f"path: step {step} is inside {where}: specify one of its iterations, or omit `path`"
            )
        if step is not None and not path:
            return ExecutionPosition(seq, None, step)  # no round of its loop has started
        raise RequestInvalid(
            f"path: at event {seq} {where} has no iteration {'.'.join(map(str, path or ()))}"
        )

    def find(
        self, seq: int, path: Path | None, step: str | None, named: Collection[str] = ()
    ) -> ExecutionPosition | None:
        """Resolve a position like `position`, but return None if it does not exist. `seq` must be a valid event."""
        loops, event = self.loops(seq), self.timeline.events[seq - 1]
        own_step = step_of(loops, event)
        own_loop = loops.get(own_step or "")
        own = self.ledger.round(own_loop, event.path, seq) if own_loop else None
        if step is None:
            round = own if path is None else self._round_at(seq, path, own, {loops.get(id) for id in named})
            if path and round is None:
                return None
            return ExecutionPosition(seq, round, own_step if round is own else None)
        if step not in loops:
            return None
        loop = loops[step]
        if not loop:
            round = None
        elif path is not None:
            round = self.ledger.round(loop, path[: depth_of(loops, step)], seq)
        else:
            enclosing = [each for each in enclosing_rounds(own) if each is not None and each.loop == loop]
            round = enclosing[0] if enclosing else self._last_round(seq, loop, step, own)
        return None if loop and round is None else ExecutionPosition(seq, round, step)

    def position_of(self, result: TimelineResult) -> ExecutionPosition:
        """Return the position at which a result was produced. Its `run` is None if no step ran for it."""
        rounds = self.ledger.by_path.get(result.path, ()) if result.path else ()
        round = next(
            (each for each in rounds if result in self.ledger.results.get((each, result.step), ())), None
        )
        runs = self.ledger.runs.get((round, result.step), ())
        run = next((each for each in reversed(runs) if each.turn == result.turn), None)
        return ExecutionPosition(min(result.seq, self.timeline.last), round, result.step, run)

    def _round_at(
        self, seq: int, path: Path, own: LoopRound | None, loops: set[str | None]
    ) -> LoopRound | None:
        found = [each for each in self.ledger.by_path.get(path, ()) if each.exists_at(seq)]
        near = {each.loop for each in enclosing_rounds(own) if each is not None}

        def fit(round: LoopRound) -> tuple[int, int, int]:
            enclosing = {each.loop for each in enclosing_rounds(round) if each is not None}
            return len(enclosing & loops), len(enclosing & near), round.began

        return max(found, key=fit, default=None)

    def _last_round(self, seq: int, loop: str, step: str, own: LoopRound | None) -> LoopRound | None:
        """Return the loop's most relevant round for a step, inside `own` if possible.

        A round in which the step ran without a result is preferred, then the round of its last result, then the round
        that started last.
        """

        def fit(round: LoopRound) -> tuple[bool, bool, int, int]:
            result = self.ledger.result(round, step, seq)
            has_failed = result is None and self.ledger.run(round, step, seq) is not None
            return (
                own in enclosing_rounds(round),
                has_failed,
                0 if result is None else result.turn + 1,
                round.turn,
            )

        found = [each for each in self.ledger.rounds if each.loop == loop and each.exists_at(seq)]
        return max(found, key=fit, default=None)

    # ---- the definition at an event

    def base(self, seq: int) -> MoveBase:
        """Return the definition at event `seq`, and the record that holds the inputs at that time."""
        return self.timeline.turns[self.timeline.turn_of(seq)].base

    def loops(self, seq: int) -> dict[str, str]:
        """Map each step to its innermost enclosing loop, or to "" if it has none."""
        return self._definition_at(seq).loops

    def plan(self, position: ExecutionPosition) -> Plan | None:
        """Return the plan at the position, or None if its definition is no longer stored."""
        return self._definition_at(position.seq).plan

    def step(self, position: ExecutionPosition) -> StepPlan | None:
        """Return the plan of the position's step."""
        return self._definition_at(position.seq).steps.get(position.step or "")

    def _definition_at(self, seq: int) -> _DefinitionInfo:
        definition = self.base(seq).definition
        if definition.plan.hash not in self._definitions:
            plan = self.reader.plan(definition.payload) if definition.payload else None
            steps = {} if plan is None else {step.id: step for step in plan.steps}
            self._definitions[definition.plan.hash] = _DefinitionInfo(
                loops_of_steps(definition.program), plan, steps
            )
        return self._definitions[definition.plan.hash]

    # ---- values

    def decrypt(self, encoded: bytes) -> Value:
        """Return the decrypted value. It is cached, so do not modify it."""
        if encoded not in self._decrypted:
            self._decrypted[encoded] = self.reader.decrypt(encoded)
        return self._decrypted[encoded]

    def encode_for_response(self, value: Value) -> bytes:
        """Encode and encrypt a value for a response, replacing oversized parts with `TOO_BIG`.

        The state at an event must load however large a variable is. An object retains the fields that fit.
        """
        if not self._fits(value):
            self.reader.masked.add(TOO_BIG)
            is_small_object = type(value) is dict and len(value) <= _FIELDS_MAX
            fields = value.items() if is_small_object else ()
            value = {name: each if self._fits(each) else TOO_BIG for name, each in fields} or TOO_BIG
        return self.reader.encrypt(value)

    def _fits(self, value: Value) -> bool:
        if not is_within_size(value, SHOWN_PARTS_MAX):
            return False
        size = len(codec.encode(value))
        if size > _SMALL_BYTES and self._shown_bytes + size > SHOWN_BYTES_MAX:
            return False
        self._shown_bytes += size
        return True

    def result(self, position: ExecutionPosition, step: str) -> TimelineResult | None:
        """Return the step's result in the position's round or an enclosing one. Input edits are ignored."""
        if position.run is not None and step == position.step:
            return None
        for round in enclosing_rounds(position.round):
            found = self.ledger.result(round, step, position.seq)
            if found is not None:
                return found
        return None

    def encoded(self, position: ExecutionPosition, step: str) -> bytes | None:
        """Return the value of `node.<step>` at the position, in its stored form."""
        edit = self.edit(position)
        if edit is not None and edit.source == step:
            return edit.value
        result = self.result(position, step)
        return None if result is None else result.value

    def edit(self, position: ExecutionPosition) -> InputEdit | None:
        """Return the edit that replaces the input of the position's step, if any."""
        if position.run is not None:
            return position.run.edit
        return (
            None if position.step is None else self.ledger.edit(position.round, position.step, position.seq)
        )

    def loop(self, position: ExecutionPosition) -> dict[str, Value] | None:
        """Return `{item, index, outer}`, or None in the root scope or if the item is unknown."""
        if position.round is None or position.round.item is None:
            return None
        found, edit = self.decrypt(position.round.item), self.edit(position)
        loop = {"item": None, "index": float(position.path[-1]), "outer": None}
        loop |= found if type(found) is dict else {"item": found}  # a mask
        plan = self.plan(position)
        if plan is not None and GIVEN in plan.definition.step_types:
            loop = _at_indexes(loop, self.initial_state(position.seq).given.get(INDEXES, ()))
        return loop | {"item": self.decrypt(edit.value)} if edit is not None and edit.source == ITEM else loop

    def item(self, position: ExecutionPosition) -> bytes | None:
        """Return the loop item for a response, in its stored form if it is stored separately."""
        if position.round is None or position.round.item is None:
            return None
        edit = self.edit(position)
        if edit is not None and edit.source == ITEM:
            return edit.value
        stored = dict(fields_of(position.round.item) or ()).get(_ITEM_KEY)
        return stored or self.encode_for_response((self.loop(position) or {})["item"])

    def sources(self, position: ExecutionPosition) -> list[str]:
        """Return the steps that supply inputs to the position's step, in edge order. `ITEM` is the loop item.

        For the first step of a compensation, these are the sources of `input.input`.
        """
        step, results = self.step(position), _Results(self, position)
        if (edit := self.edit(position)) is not None:  # regardless of the port that the value came through
            return [edit.source]
        if (compensated := self.compensated_step(position)) is not None:
            return self.sources(position._replace(step=compensated, run=None))
        if step is None or step.inputs_of(step.sources, results) is None:
            return []
        if self.base(position.seq).definition.plan.language_version == 1:
            return [source for source, _ in step.sources if source in results]
        return [edge[0] for edge in step.sources if step.inputs_of((edge,), results)]

    def compensated_step(self, position: ExecutionPosition) -> str | None:
        """Return the step whose input and result are the input of the position's step, which starts a compensation."""
        step, loop = self.step(position), self.loops(position.seq).get(position.step or "", "")
        owner = loop.removesuffix(UNDO)
        return owner if step is not None and owner != loop and step.sources[-1:] == ((owner, None),) else None

    def inputs(self, position: ExecutionPosition) -> list[Value]:
        """Return the input values of the position's step, in the order of `sources`."""
        step = self.step(position)
        if (edit := self.edit(position)) is not None:
            return [self.decrypt(edit.value)]
        return [] if step is None else step.inputs_of(step.sources, _Results(self, position)) or []

    def write(self, position: ExecutionPosition) -> SharedStateWrite | None:
        """Return the latest shared-state write that is visible at the position."""
        return self.ledger.write(position.seq) if position.run is None else position.run.shared

    def writer(self, position: ExecutionPosition, name: str) -> TimelineResult | None:
        """Return the result of the step that last set `counter`, `accumulator`, `variables.<name>` or
        `context.<name>`.
        """
        write, constant = self.write(position), None
        while write is not None:
            if write.result is not None and has_set(write, self.decrypt(write.result.value), name):
                if write.type != "context_constant":
                    return write.result
                constant = constant or write.result  # a variable shadows it, whichever was set first
            write = write.before
        return constant

    def shared(self, position: ExecutionPosition) -> SharedStateView:
        """Return the shared state, which must not be modified. Moving forward applies only the new writes."""
        first = self.initial_state(position.seq)
        known = (
            self._shared[1]
            if self._shared is not None and self._shared[0] is first
            else SharedStateView(first)
        )
        write, writes = self.write(position), []
        while write is not None and write is not known.write:
            writes.append(write)
            write = write.before
        if write is not known.write:
            known = SharedStateView(first)
        self._shared = first, known.after(writes[::-1], self.decrypt) if writes else known
        return self._shared[1]

    def initial_state(self, seq: int) -> RunState:
        """Return the state that a runner builds from the inputs at `seq`, before any step. Do not modify it."""
        record, plan = self.base(seq).record, self._definition_at(seq).plan
        if record.plan not in self._initial_states:
            state = self._initial_states[record.plan] = RunState(record.id)
            given = {} if record.context is None else self.decrypt(record.context)
            if type(given) is not dict:
                state.inputs = given or {}  # a mask
                return state
            is_test_run = plan is not None and GIVEN in plan.definition.step_types
            state.inputs = _bind_inputs_leniently(
                plan, extract_provided_values(state, given) if is_test_run else given
            )
            for name, value in state.inputs.items():
                state.set_context(name, value, constant=True)
            if is_test_run:
                apply_provided_state(state, is_fresh=True)
        return self._initial_states[record.plan]

    def state(self, position: ExecutionPosition, names: Collection[str] | None = None) -> RunState:
        """Return the state as a step function receives it. Do not modify it.

        If `names` is given, only the parts that those expression names need are filled in.
        """
        if names is None or not SHARED_STATE_NAMES.isdisjoint(names):
            state = copy(self.shared(position).state)
        else:
            state = (
                copy(self.initial_state(position.seq))
                if "inputs" in names
                else RunState(self.timeline.record.id)
            )
        state.results = cast("dict[str, Value]", _Results(self, position))
        if names is None or not ROUND_NAMES.isdisjoint(names):
            state.loop = self.loop(position)
        if names is None and position.run is not None and position.run.task.resume is not None:
            state.resumed = self.decrypt(position.run.task.resume)
        return state

    def scope(
        self, position: ExecutionPosition, compiled: CompiledExpression | None = None
    ) -> ExpressionScope:
        """Return a scope for evaluating any expression, or only `compiled` if that is given."""
        time = self.timeline.events[position.seq - 1].time
        services = Services(now=lambda: datetime.fromtimestamp(time, UTC))
        inputs = self.inputs(position) if compiled is None or reads_input(compiled, position) else []
        state = self.state(position, None if compiled is None else compiled.names)
        scope = scope_of(inputs, state, services)
        if position.round is not None and position.round.item is None and not position.round.is_handler:
            del scope.names["item"]
        return scope


def is_within_size(value: Value, parts_max: int) -> bool:
    """Return whether the value has fewer than `parts_max` fields, elements and thousands of characters.

    Counting stops at the limit.
    """
    left, waiting = parts_max, [value]
    while waiting and left > 0:
        each = waiting.pop()
        if isinstance(each, list | dict):
            left -= len(each)
            waiting += () if left <= 0 else each.values() if isinstance(each, dict) else each
        elif isinstance(each, str | Bytes):
            left -= len(each if isinstance(each, str) else each.data) // 1000
    return left > 0


def reads_input(compiled: CompiledExpression, position: ExecutionPosition) -> bool:
    """Return whether the expression reads the step's input: by name, as the root scope's `item`, or by a field."""
    others = compiled.names - SHARED_STATE_NAMES - _EXECUTION_NAMES
    return compiled.begins_with_sign or bool(
        others if position.round is None or position.round.item is None else others - ROUND_NAMES
    )


class _Results(Mapping[str, Value]):
    """A lazy `RunState.results` for a position."""

    def __init__(self, inspector: ExecutionInspector, position: ExecutionPosition) -> None:
        self._inspector, self._position = inspector, position

    def __getitem__(self, step: str) -> Value:
        if step == ITEM and (loop := self._inspector.loop(self._position)) is not None:
            return loop["item"]
        encoded = self._inspector.encoded(self._position, step)
        if encoded is None:
            raise KeyError(step)
        return self._inspector.decrypt(encoded)

    def __contains__(self, step: object) -> bool:
        if step == ITEM:
            return self._position.round is not None and self._position.round.item is not None
        return isinstance(step, str) and self._inspector.encoded(self._position, step) is not None

    def __iter__(self) -> Iterator[str]:
        return (step for step in self._inspector.loops(self._position.seq) if step in self)

    def __len__(self) -> int:
        return sum(1 for _ in self)


def _at_indexes(loop: dict[str, Value], indexes: Value) -> dict[str, Value]:
    """Apply a test run's loop indexes. Its loops run a single round, which represents the round at that index."""
    loops = [dict(loop)]
    while type(outer := loops[0].get("outer")) is dict:
        loops.insert(0, dict(outer))
        loops[1]["outer"] = loops[0]
    for each, index in zip(loops, indexes if type(indexes) in (list, tuple) else (), strict=False):
        each["index"] = index
    return loops[-1]


def _bind_inputs_leniently(plan: Plan | None, given: dict[str, Value]) -> dict[str, Value]:
    if plan is None:
        return given
    try:
        return bind_inputs(plan.definition, given, is_stored=True)
    except LoadError:  # a number is masked, or the inputs are invalid and fail the first step
        defaults = {name: spec.default for name, spec in plan.definition.inputs.items() if spec.has_default}
        return defaults | convert_for_language_version(plan.language_version, dict(given))
