"""Where an editor's order leads, among the stops of a recording. Pure."""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterable, Sequence

from cli.debugging.dap.stops import DebugStop, Lane, StopKey
from node.coordinator.replay.ledger import Path


class StopNavigator:
    """All stops, the end being the last. Steps pass over failures: only a filter stops at those."""

    def __init__(self, stops: Sequence[DebugStop]) -> None:
        self.stops = stops
        self.ended_branches = {stop.key[:3] for stop in stops if stop.ends_replay}
        """Execution, step and round of each branch that the recording has no answer for."""
        self._keys = {stop.key: stop for stop in stops}
        self._lanes: dict[Lane, list[int]] = defaultdict(list)
        for stop in stops:
            if stop.kind != "failed":
                self._lanes[stop.lane].append(stop.index)

    def find(self, key: StopKey) -> DebugStop | None:
        """None: this replay does not come there."""
        return self._keys.get(key)

    def first_attempt(self, execution: str, step: str, path: Path) -> DebugStop | None:
        """Of a step in a round."""
        return self._keys.get((execution, step, path, "before", 1))

    def threads(self, here: DebugStop) -> dict[Lane, DebugStop]:
        """The lanes that are there, each with the stop that it has before it."""
        found = {}
        for lane, indexes in self._lanes.items():
            at = bisect_left(indexes, here.index)
            if at < len(indexes) and self.stops[indexes[at]].since <= here.index:
                found[lane] = self.stops[indexes[at]]
        return dict(sorted((found | {here.lane: here}).items()))

    def over(self, stop: DebugStop) -> DebugStop:
        """The next step, not one within this."""
        return self._nearest(stop, range(stop.index + 1, len(self.stops)), stop.depth) or stop

    def into(self, stop: DebugStop) -> DebugStop:
        """The first step of its first round, or of its child; else as `over`."""
        return self.stops[stop.index + 1] if stop.after > stop.index + 1 else self.over(stop)

    def out(self, stop: DebugStop) -> DebugStop:
        """The step behind the loop or the child; from the root, the end."""
        return self.stops[-1] if stop.outer is None else self.over(stop.outer)

    def back(self, stop: DebugStop) -> DebugStop:
        """The step before, not one within that."""
        return self._nearest(stop, range(stop.index - 1, -1, -1), stop.depth) or stop

    def _nearest(self, stop: DebugStop, indexes: Iterable[int], depth: int) -> DebugStop | None:
        """In its own lane; where that ends or begins, in any."""
        other = None
        for index in indexes:
            each = self.stops[index]
            if each.depth > depth or each.kind == "failed":
                continue
            if each.lane == stop.lane:
                is_same_run = each.since == stop.since and each.kind != "end"
                return each if is_same_run else other or each
            other = other or each
        return other
