"""What is seen at a stop: what its step sees, with the values that somebody has changed. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from copy import copy

from msgspec import Struct

from cli.dap.moving import Tour
from cli.dap.stops import Order, Stop
from node.bundles.bundle import Bundle
from node.bundles.reading import ReadingOfBundle
from node.coordinator.replay.booking import depth_of
from node.coordinator.replay.evaluating import value_at
from node.coordinator.replay.jobs import Reading
from node.coordinator.replay.ledger import Edit, Path, outwards
from node.coordinator.replay.sight import Place, Sight
from node.coordinator.replay.timeline import Result
from node.coordinator.state.state import decode_execution
from node.replaying.change import Override
from workflow.level2.grammar import Compiled
from workflow.level2.plan import ITEM
from workflow.steps.base import RunState
from workflow.values import Value


class Edited(Struct, frozen=True):
    """The input that somebody gave a step at a breakpoint of the cluster."""

    execution: str
    step: str
    path: Path
    value: bytes


class Overlay(Struct, frozen=True):
    """What the steps of a replay have got, and its recording does not have."""

    overrides: tuple[Override, ...] = ()
    edits: tuple[Edited, ...] = ()


def edits_of(bundle: Bundle, renamed: Mapping[str, str]) -> tuple[Edited, ...]:
    """`renamed`: steps of the execution itself."""
    reading, found = ReadingOfBundle(bundle), []
    for id, source in bundle.sources.items():
        if not decode_execution(source.record).times_stopped:
            continue
        for (_, step), runs in Sight(reading, id).ledger.runs.items():
            run, name = runs[-1], renamed.get(step, step) if id == bundle.id else step
            if run.edit is not None and run.task.stops is not None and run.task.stops.edited:
                found.append(Edited(id, name, run.task.path, run.edit.value))
    return tuple(found)


class Look(Sight):
    """At one stop. It goes by turns, not by events: a loop that is summed up has one event for many steps."""

    def __init__(
        self,
        reading: Reading,
        tour: Tour,
        overlay: Overlay,
        stop: Stop,
        until: Order | None = None,
    ) -> None:
        """`until`: nothing later is seen, for a stop that lies ahead."""
        super().__init__(reading, stop.execution)
        self.stop = stop
        self._until = stop.order if until is None else min(until, stop.order)
        self._edits = [
            each for each in overlay.edits if (each.execution, each.step, each.path) == stop.key[:3]
        ]
        self._changes = [
            (override, first.order)
            for override in overlay.overrides
            if override.execution == stop.execution
            and (first := tour.first_try(override.execution, override.step, override.path)) is not None
            and first.order <= stop.order
        ]

    def value(self, expression: Compiled) -> Value:
        """Raises ExpressionInvalid."""
        return value_at(self, self.stop.place, expression)

    def own(self) -> dict[str, Value]:
        """`input`, and in a round `item` and `index`."""
        inputs, loop = self.inputs(self.stop.place), self.loop(self.stop.place)
        found = {"input": inputs[0]} if inputs else {}
        return found | ({} if loop is None else {"item": loop["item"], "index": loop["index"]})

    def names(self) -> dict[str, Mapping[str, Value]]:
        """What else expressions can read. `context` only where it has more than the inputs."""
        state = self.state(self.stop.place)
        inputs = state.inputs if isinstance(state.inputs, Mapping) else {}  # else a mask
        found = {"node": state.results, "inputs": inputs, "variables": state.variables}
        return found | ({"context": state.context} if state.context.keys() - inputs.keys() else {})

    def result(self, place: Place, step: str) -> Result | None:
        """See Sight."""
        if step == place.step:
            return None
        for round in outwards(place.round):
            for result in reversed(self.ledger.results.get((round, step), ())):
                if self._is_before(result, self._until):
                    return result if result.value else None
        return None

    def edit(self, place: Place) -> Edit | None:
        """See Sight."""
        found, definition = super().edit(place), self.stop.definition
        if found is not None or not self._edits:
            return found
        ids = definition.plan.step_ids
        source = definition.program.input_place(ids.index(self.stop.step))
        if not isinstance(source, int):
            return None
        return Edit(place.seq, ITEM if source < 0 else ids[source], self._edits[-1].value)

    def encoded(self, place: Place, step: str) -> bytes | None:
        """See Sight."""
        found, loops = super().encoded(place, step), self.loops(place.seq)
        for override, _ in self._of("node") if found is not None else ():
            if (
                override.name == step
                and override.path[: (depth := depth_of(loops, step))] == place.path[:depth]
            ):
                found = override.value
        return found

    def loop(self, place: Place) -> dict[str, Value] | None:
        """See Sight."""
        loop = super().loop(place)
        for override, _ in self._of("item") if loop is not None else ():
            if place.path[: len(override.path)] == override.path:
                loop = _with_item(loop, len(place.path) - len(override.path), self.opened(override.value))
        return loop

    def state(self, place: Place, names: Collection[str] | None = None) -> RunState:
        """See Sight. A variable that is changed holds until a step sets it."""
        state = copy(super().state(place, names))
        for override, _ in self._of("inputs"):
            state.inputs = {**state.inputs, override.name: self.opened(override.value)}
            state.context, state.context_consts = dict(state.context), dict(state.context_consts)
            state.set_context(override.name, state.inputs[override.name], constant=True)
        for override, since in self._of("variables"):
            writer = self.writer(place, f"variables.{override.name}")
            if writer is None or self._is_before(writer, since):
                state.variables = {**state.variables, override.name: self.opened(override.value)}
        return state

    def _of(self, what: str) -> Iterator[tuple[Override, Order]]:
        """The last one counts."""
        found = [change for change in self._changes if change[0].what == what]
        return iter(sorted(found, key=lambda change: change[1]))

    def _is_before(self, result: Result, order: Order) -> bool:
        if result.turn != order[0]:
            return result.turn < order[0]
        return self.timeline.turns[result.turn].base.definition.plan.step_ids.index(result.step) < order[1]


def _with_item(loop: Value, outwards_by: int, item: Value) -> Value:
    if type(loop) is not dict:
        return loop
    return loop | (
        {"outer": _with_item(loop["outer"], outwards_by - 1, item)} if outwards_by else {"item": item}
    )
