"""Provides the values that a step sees at a stop, including those that the user changed. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from copy import copy

from msgspec import Struct

from cli.debugging.dap.navigation import StopNavigator
from cli.debugging.dap.stops import DebugStop, StopOrder
from node.coordinator.state.executions.execution import decode_execution
from node.features.debugging.bundles.format.bundle import DebugBundle
from node.features.debugging.bundles.format.reader import BundleRecordingReader
from node.features.debugging.recordings.evaluation import evaluate_at
from node.features.debugging.recordings.inspector import ExecutionInspector, ExecutionPosition
from node.features.debugging.recordings.jobs import RecordingReader
from node.features.debugging.recordings.ledger import InputEdit, Path, enclosing_rounds
from node.features.debugging.recordings.ledger_builder import depth_of
from node.features.debugging.recordings.timeline import TimelineResult
from node.features.debugging.replay.change import ValueOverride
from node.language.steps.base import RunState
from node.language.v2.expressions.grammar import CompiledExpression
from node.language.v2.plan import ITEM
from node.language.values import Value


class BreakpointInputEdit(Struct, frozen=True):
    """An input that a user gave a step at a cluster breakpoint."""

    execution: str
    step: str
    path: Path
    value: bytes


class ReplayOverlay(Struct, frozen=True):
    """The values that a replay's steps received but its recording does not contain."""

    overrides: tuple[ValueOverride, ...] = ()
    edits: tuple[BreakpointInputEdit, ...] = ()


def edits_of(bundle: DebugBundle, renamed: Mapping[str, str]) -> tuple[BreakpointInputEdit, ...]:
    """Return the inputs that were edited at breakpoints. `renamed` applies only to the root execution."""
    reader, found = BundleRecordingReader(bundle), []
    for id, source in bundle.sources.items():
        if not decode_execution(source.record).times_stopped:
            continue
        for (_, step), runs in ExecutionInspector(reader, id).ledger.runs.items():
            run, name = runs[-1], renamed.get(step, step) if id == bundle.id else step
            if run.edit is not None and run.task.stops is not None and run.task.stops.edited:
                found.append(BreakpointInputEdit(id, name, run.task.path, run.edit.value))
    return tuple(found)


class StopInspector(ExecutionInspector):
    """Reads values at one stop. It orders by turn, because a summarized loop has one event for many steps."""

    def __init__(
        self,
        reader: RecordingReader,
        navigator: StopNavigator,
        overlay: ReplayOverlay,
        stop: DebugStop,
        until: StopOrder | None = None,
    ) -> None:
        """Create an inspector. For a stop that is not reached yet, `until` hides all later results."""
        super().__init__(reader, stop.execution)
        self.stop = stop
        self._until = stop.order if until is None else min(until, stop.order)
        self._edits = [
            each for each in overlay.edits if (each.execution, each.step, each.path) == stop.key[:3]
        ]
        self._changes = [
            (override, first.order)
            for override in overlay.overrides
            if override.execution == stop.execution
            and (first := navigator.first_attempt(override.execution, override.step, override.path))
            is not None
            and first.order <= stop.order
        ]

    def value(self, expression: CompiledExpression) -> Value:
        """Evaluate an expression. Raises `ExpressionInvalid`."""
        return evaluate_at(self, self.stop.position, expression)

    def step_scope(self) -> dict[str, Value]:
        """Return `input`, and inside a loop also `item` and `index`."""
        inputs, loop = self.inputs(self.stop.position), self.loop(self.stop.position)
        found = {"input": inputs[0]} if inputs else {}
        return found | ({} if loop is None else {"item": loop["item"], "index": loop["index"]})

    def named_scopes(self) -> dict[str, Mapping[str, Value]]:
        """Return the other names that expressions can read. `context` is included only if it adds to the inputs."""
        state = self.state(self.stop.position)
        inputs = state.inputs if isinstance(state.inputs, Mapping) else {}  # else a mask
        found = {"node": state.results, "inputs": inputs, "variables": state.variables}
        return found | ({"context": state.context} if state.context.keys() - inputs.keys() else {})

    def result(self, position: ExecutionPosition, step: str) -> TimelineResult | None:
        """Return the step's latest result before this stop."""
        if step == position.step:
            return None
        for round in enclosing_rounds(position.round):
            for result in reversed(self.ledger.results.get((round, step), ())):
                if self._is_before(result, self._until):
                    return result if result.value else None
        return None

    def edit(self, position: ExecutionPosition) -> InputEdit | None:
        """Return the step's input edit, from the recording or the overlay."""
        found, definition = super().edit(position), self.stop.definition
        if found is not None or not self._edits:
            return found
        ids = definition.plan.step_ids
        source = definition.program.paused_input_source(ids.index(self.stop.step))
        if not isinstance(source, int):
            return None
        return InputEdit(position.seq, ITEM if source < 0 else ids[source], self._edits[-1].value)

    def encoded(self, position: ExecutionPosition, step: str) -> bytes | None:
        """Return the value of `node.<step>`, with overrides applied."""
        found, loops = super().encoded(position, step), self.loops(position.seq)
        for override, _ in self._overrides_of("node") if found is not None else ():
            if (
                override.name == step
                and override.path[: (depth := depth_of(loops, step))] == position.path[:depth]
            ):
                found = override.value
        return found

    def loop(self, position: ExecutionPosition) -> dict[str, Value] | None:
        """Return the loop values, with item overrides applied."""
        loop = super().loop(position)
        for override, _ in self._overrides_of("item") if loop is not None else ():
            if position.path[: len(override.path)] == override.path:
                loop = _with_item(loop, len(position.path) - len(override.path), self.decrypt(override.value))
        return loop

    def state(self, position: ExecutionPosition, names: Collection[str] | None = None) -> RunState:
        """Return the state with overrides applied. A variable override lasts until a step sets the variable."""
        state = copy(super().state(position, names))
        for override, _ in self._overrides_of("inputs"):
            state.inputs = {**state.inputs, override.name: self.decrypt(override.value)}
            state.context, state.context_consts = dict(state.context), dict(state.context_consts)
            state.set_context(override.name, state.inputs[override.name], constant=True)
        for override, since in self._overrides_of("variables"):
            writer = self.writer(position, f"variables.{override.name}")
            if writer is None or self._is_before(writer, since):
                state.variables = {**state.variables, override.name: self.decrypt(override.value)}
        return state

    def _overrides_of(self, what: str) -> Iterator[tuple[ValueOverride, StopOrder]]:
        """Return the overrides of one kind in order, so that the last one wins."""
        found = [change for change in self._changes if change[0].what == what]
        return iter(sorted(found, key=lambda change: change[1]))

    def _is_before(self, result: TimelineResult, order: StopOrder) -> bool:
        if result.turn != order[0]:
            return result.turn < order[0]
        return self.timeline.turns[result.turn].base.definition.plan.step_ids.index(result.step) < order[1]


def _with_item(loop: Value, outwards_by: int, item: Value) -> Value:
    if type(loop) is not dict:
        return loop
    return loop | (
        {"outer": _with_item(loop["outer"], outwards_by - 1, item)} if outwards_by else {"item": item}
    )
