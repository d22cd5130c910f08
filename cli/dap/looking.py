"""What is seen at a stop: what its step sees, with the values that somebody has changed. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from copy import copy

from cli.dap.moving import Tour
from cli.dap.stops import Order, Stop
from node.coordinator.replay.booking import depth_of
from node.coordinator.replay.evaluating import value_at
from node.coordinator.replay.jobs import Reading
from node.coordinator.replay.ledger import outwards
from node.coordinator.replay.sight import Place, Sight
from node.coordinator.replay.timeline import Result
from node.replaying.change import Override
from workflow.level2.grammar import Compiled
from workflow.steps.base import RunState
from workflow.values import Value


class Look(Sight):
    """At one stop. It goes by turns, not by events: a loop that is summed up has one event for many steps."""

    def __init__(
        self,
        reading: Reading,
        tour: Tour,
        overrides: Sequence[Override],
        stop: Stop,
        until: Order | None = None,
    ) -> None:
        """`until`: nothing later is seen, for a stop that lies ahead."""
        super().__init__(reading, stop.execution)
        self.stop = stop
        self._until = stop.order if until is None else min(until, stop.order)
        self._changes = [
            (override, first.order)
            for override in overrides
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
        loop, loops = super().loop(place), self.loops(place.seq)
        for override, _ in self._of("item"):
            if loop is not None and (override.path, loops.get(override.step)) == (
                place.path,
                loops[self.stop.step],
            ):
                loop = loop | {"item": self.opened(override.value)}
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
