"""Finds the stop that each of the editor's stepping commands leads to. Pure."""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterable, Sequence

from cli.debugging.dap.stops import DebugStop, Lane, StopKey
from node.features.debugging.recordings.ledger import Path


class StopNavigator:
    """Navigates a list of stops, the last of which is the end. Stepping skips failures: only filters stop there."""

    def __init__(self, stops: Sequence[DebugStop]) -> None:
        self.stops = stops
        self.ended_branches = {stop.key[:3] for stop in stops if stop.ends_replay}
        """The execution, step and round of each branch that ended for lack of a recorded response."""
        self._keys = {stop.key: stop for stop in stops}
        self._lanes: dict[Lane, list[int]] = defaultdict(list)
        for stop in stops:
            if stop.kind != "failed":
                self._lanes[stop.lane].append(stop.index)

    def find(self, key: StopKey) -> DebugStop | None:
        """Return the stop with this key, or None if this replay does not reach it."""
        return self._keys.get(key)

    def first_attempt(self, execution: str, step: str, path: Path) -> DebugStop | None:
        """Return the stop before a step's first attempt in a round."""
        return self._keys.get((execution, step, path, "before", 1))

    def threads(self, here: DebugStop) -> dict[Lane, DebugStop]:
        """Return the active lanes, each with its next stop."""
        found = {}
        for lane, indexes in self._lanes.items():
            at = bisect_left(indexes, here.index)
            if at < len(indexes) and self.stops[indexes[at]].since <= here.index:
                found[lane] = self.stops[indexes[at]]
        return dict(sorted((found | {here.lane: here}).items()))

    def over(self, stop: DebugStop) -> DebugStop:
        """Return the next step, skipping any nested in this one."""
        return self._nearest(stop, range(stop.index + 1, len(self.stops)), stop.depth) or stop

    def into(self, stop: DebugStop) -> DebugStop:
        """Return the first step of this step's first round or child. If there is none, step over."""
        return self.stops[stop.index + 1] if stop.after > stop.index + 1 else self.over(stop)

    def out(self, stop: DebugStop) -> DebugStop:
        """Return the step after the enclosing loop or child, or the end if there is none."""
        return self.stops[-1] if stop.outer is None else self.over(stop.outer)

    def back(self, stop: DebugStop) -> DebugStop:
        """Return the previous step, skipping any nested in it."""
        return self._nearest(stop, range(stop.index - 1, -1, -1), stop.depth) or stop

    def _nearest(self, stop: DebugStop, indexes: Iterable[int], depth: int) -> DebugStop | None:
        """Return the nearest stop in the same lane, or in any lane if this one starts or ends here."""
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
