"""The job behind `POST /v1/executions/{id}/origin`."""

from __future__ import annotations

from node.coordinator.replay.evaluating import compiled, value_at
from node.coordinator.replay.jobs import Job, Reading
from node.coordinator.replay.origins.clues import Clue, Found, Read, is_passed_on, reads_of
from node.coordinator.replay.origins.lines import Origin
from node.coordinator.replay.origins.tree import Tree
from node.coordinator.replay.sight import Sight
from workflow.level2.noting import NotingScope


class FindOrigin(Job[Origin], frozen=True):
    """Where the value came from that `expression` has at an event."""

    expression: str
    at: int | None = None  # None: the last event that can be shown
    path: tuple[int, ...] | None = None  # None: the event's own round
    step: str | None = None  # whose `input` it sees

    def answer(self, reading: Reading) -> Origin:
        """Raises what `Evaluate` does."""
        expression = compiled(self.expression)
        sight = Sight(reading, self.id)
        place = sight.place(self.at, self.path, self.step, expression.nodes)
        value, scope = value_at(sight, place, expression), sight.scope(place, expression)
        trace, text = NotingScope(scope).noted(self.expression), self.expression.strip()
        first: Clue = Read(sight, place, trace.path or (), value)
        if not is_passed_on(trace, value):
            below = reads_of(sight, place, trace)
            first = Found(self.id, text, value, place.step, place.path, place.seq, "expression", text, below)
        return Origin(place.seq, Tree(reading, sight).lines(first, text))
