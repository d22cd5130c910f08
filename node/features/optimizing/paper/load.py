"""What the service behind a step was seen to bear: calls a second, calls at once, and its times under them."""

from __future__ import annotations

import math
import statistics
from bisect import bisect_left, bisect_right
from collections.abc import Sequence
from typing import Final

from node.features.optimizing.paper.course import Course
from node.features.optimizing.paper.levels import Levels
from node.features.optimizing.paper.recording import Recording, Try
from node.inquiry import Tables

WINDOW_S: Final = 10.0
"""Calls a second are counted over so long."""
_MORE: Final = 1.25
"""So much more load is the same load, and so much longer times are flat."""
_CALLS_MIN: Final = 20
"""At a number of calls at once, for it to count as seen."""
_CALL_S_MIN: Final = 0.001
_BETTER: Final = 0.7
"""A service has a queue if that leaves at most this part of the scatter of its times that sharing leaves."""
_BUSIEST_MAX: Final = 20_000

Call = tuple[float, float, int]
"""(begin, end, the number of its execution), in a replay."""


class Curve:
    """How much longer calls take with so many at once. Beyond the last point the service does no more than there.

    Calls share a service, and each goes on more slowly while there are more. `has_queue`: instead, those that a call
    meets at its beginning decide its time, and later ones wait behind it.
    """

    def __init__(self, points: Sequence[tuple[float, float]], *, has_queue: bool) -> None:
        self.has_queue: Final = has_queue
        self._levels = [level for level, _ in points]
        self._factors = [factor for _, factor in points]

    def __call__(self, level: float) -> float:
        levels, factors = self._levels, self._factors
        at = bisect_right(levels, level)
        if not at:
            return factors[0]
        if at == len(levels):
            return factors[-1] * level / levels[-1]
        part = (level - levels[at - 1]) / (levels[at] - levels[at - 1])
        return factors[at - 1] + part * (factors[at] - factors[at - 1])


class Service:
    """Of one step. `curve`: None where its times are flat."""

    def __init__(self, step: str, tries: Sequence[Try]) -> None:
        self.step: Final = step
        levels = Levels(made.span for made in tries)
        loads = [max(levels.mean(*made.span), 1.0) for made in tries]
        timed = _timed(loads, tries)
        self.at_once: Final = _seen(loads)
        self.usual_s: Final = statistics.median(ran_s for _, ran_s in timed)
        met = [float(max(levels.at(made.span[0]), 1)) for made in tries]
        queued = _timed(met, tries)
        curve, queues = _curve_of(timed, has_queue=False), _curve_of(queued, has_queue=True)
        if queues is not None and _scatter(queued, queues) < _BETTER * _scatter(timed, curve) - 1e-4:
            loads = _in_line(met, tries)
            curve = _curve_of(_timed(loads, tries), has_queue=True) or queues
        self.curve: Final = curve
        ends = sorted(made.end for made in tries)
        self._calls = max(_in_windows(ends))
        self._window_s = min(WINDOW_S, max(ends[-1] - min(made.span[0] for made in tries), 1.0))
        for load, made in zip(loads, tries, strict=True):
            made.slowed = self.curve(load) if self.curve is not None else 1.0

    def why_too_often(self, calls: Sequence[Call], history: History, beyond: float) -> str:
        """If more than 5 of 100 calls of a replay come more often than any ever did."""
        counts = sorted(_in_windows(sorted(end for _, end, _ in calls)))
        needed, seen, window_s = counts[len(counts) * 95 // 100], self._calls, self._window_s
        if needed > _MORE * beyond * seen + 3 and (before := history.calls(self.step)) > seen:
            seen, window_s = before, WINDOW_S
        if needed <= _MORE * beyond * seen + 3:
            return ""
        return (
            f"{self.step} was never above {_number(seen / window_s)} calls a second, and would get "
            f"{_number(needed / window_s)}"
        )

    def why_too_many(self, needed: float, history: History, beyond: float) -> str:
        """If it was never seen with so many calls at once."""
        seen = self.at_once
        if needed > 1.1 * beyond * seen + 0.5:
            timed = history.busiest(self.step, self.usual_s)
            as_many = [ran_s for load, ran_s in timed if needed <= 1.1 * load + 0.5]
            if len(as_many) >= _CALLS_MIN:
                if (then_s := statistics.median(as_many)) <= _MORE * self.usual_s:
                    return ""
                return (
                    f"{self.step} took {then_s / self.usual_s:.1f} times as long when it had {needed:.0f} calls at "
                    "once, which was not among these executions"
                )
            seen = max(seen, _seen([load for load, _ in timed]))
            return f"{self.step} never had more than {seen:.0f} calls at once, and would have {needed:.0f}"
        return ""


class History:
    """Of all versions of a workflow, since a time. It is asked only where the replayed executions do not suffice."""

    def __init__(self, tables: Tables, workflow: str, since: float) -> None:
        self._tables = tables
        self._rows = (
            "SELECT epoch(ended_at) AS ended, ran_s, status FROM steps "
            "WHERE workflow = ? AND kind = 'run' AND execution_ended_at >= to_timestamp(?) AND step = ?"
        )
        self._values = workflow, since

    def calls(self, step: str) -> int:
        """The most that went well in a window."""
        [(most,)] = self._tables.rows(
            f"SELECT max(n) FROM (SELECT sum(n) OVER (ORDER BY second RANGE {WINDOW_S - 1:.0f} PRECEDING) AS n "  # noqa: S608
            f"FROM (SELECT ended::BIGINT AS second, count(*) AS n FROM ({self._rows}) WHERE status = 'completed' "
            "GROUP BY 1))",
            *self._values,
            step,
        )
        return int(most or 0)

    def busiest(self, step: str, usual_s: float) -> list[tuple[float, float]]:
        """(calls at once, seconds) of those that went well, in its ten busiest stretches."""
        stretch = f"floor(ended / {max(WINDOW_S, 10 * usual_s)!r})"
        found = self._tables.rows(
            f"WITH calls AS NOT MATERIALIZED ({self._rows}) SELECT ended - ran_s, ended, status FROM calls JOIN ("  # noqa: S608
            f"SELECT {stretch} AS stretch, sum(ran_s) AS busy FROM calls GROUP BY 1 ORDER BY 2 DESC, 1 LIMIT 10"
            f") ON {stretch} = stretch ORDER BY busy DESC, 2, 1 LIMIT {_BUSIEST_MAX}",
            *self._values,
            step,
        )
        levels = Levels(row[:2] for row in found)
        return [
            (levels.mean(begin, end), end - begin) for begin, end, status in found if status == "completed"
        ]


def services_of(recording: Recording, course: Course) -> dict[str, Service]:
    """Steps that read or write, and do not compute for most of their time."""
    found = {}
    for step, tries in recording.tries.items():
        well = [made.ran_s for made in tries if not made.code]
        calls = course.steps[step].effect in ("read", "write") and step not in recording.computing
        if calls and well and statistics.median(well) >= _CALL_S_MIN:
            found[step] = Service(step, tries)
    return found


def at_once(calls: Sequence[Call], share: float) -> float:
    """This share of the calls had no more at once."""
    levels = Levels(call[:2] for call in calls)
    some = calls[:: len(calls) // 2000 + 1]
    return sorted(levels.mean(begin, end) for begin, end, _ in some)[int(len(some) * share)]


def at_once_alone(calls: Sequence[Call]) -> float:
    """What nine of ten calls have at once, of their own execution."""
    by_run: dict[int, list[Call]] = {}
    for call in calls:
        by_run.setdefault(call[2], []).append(call)
    loads = []
    for own in list(by_run.values())[:: len(by_run) // 200 + 1]:
        levels = Levels(call[:2] for call in own)
        loads += [levels.mean(begin, end) for begin, end, _ in own]
    return sorted(loads)[len(loads) * 9 // 10]


def _seen(loads: Sequence[float]) -> float:
    return sorted(loads)[-min(_CALLS_MIN, len(loads) // 2 + 1)] if loads else 0.0


def _in_windows(ends: list[float]) -> list[int]:
    return [at + 1 - bisect_left(ends, end - WINDOW_S) for at, end in enumerate(ends)]


def _number(value: float) -> str:
    return f"{value:,.0f}" if value >= 10 else f"{value:.2g}"


def _timed(loads: Sequence[float], tries: Sequence[Try]) -> list[tuple[float, float]]:
    return [(load, made.ran_s) for load, made in zip(loads, tries, strict=True) if not made.code]


def _in_line(met: Sequence[float], tries: Sequence[Try]) -> list[float]:
    """The tables do not know in which order the calls of a burst reached the service: the longest came last."""
    within_s = sorted(made.ran_s for made in tries)[len(tries) // 20] * 0.75
    bursts: list[list[int]] = []
    for at in sorted(range(len(tries)), key=lambda at: tries[at].span[0]):
        if not bursts or tries[at].span[0] - tries[bursts[-1][0]].span[0] > within_s:
            bursts.append([])
        bursts[-1].append(at)
    found = list(met)
    for burst in bursts:
        by_time = sorted(burst, key=lambda at: tries[at].ran_s)
        for at, load in zip(by_time, sorted(met[at] for at in burst), strict=True):
            found[at] = load
    return found


def _scatter(timed: Sequence[tuple[float, float]], curve: Curve | None) -> float:
    """The variance of the logarithms of times that the curve does not explain."""
    logs = [math.log(max(ran_s, 1e-6) / (1.0 if curve is None else curve(load))) for load, ran_s in timed]
    mean = sum(logs) / len(logs)
    return sum((each - mean) ** 2 for each in logs) / len(logs)


def _curve_of(timed: Sequence[tuple[float, float]], *, has_queue: bool) -> Curve | None:
    """Classes of load whose times do not rise are pooled with their neighbours."""
    classes: dict[int, list[tuple[float, float]]] = {}
    for load, ran_s in timed:
        classes.setdefault(round(2 * math.log2(load)), []).append((load, math.log(max(ran_s, 1e-6))))
    pools: list[tuple[int, float, float, float]] = []  # (calls, sum of logarithms, lowest load, highest)
    squares = 0.0
    for _, some in sorted(classes.items()):
        if len(some) < _CALLS_MIN:
            continue
        count, logs = len(some), sum(log for _, log in some)
        low = high = sum(load for load, _ in some) / count
        squares += sum(log * log for _, log in some) - logs * logs / count
        while pools and pools[-1][1] / pools[-1][0] >= logs / count:
            before = pools.pop()
            count, logs, low = count + before[0], logs + before[1], before[2]
        pools.append((count, logs, low, high))
    if len(pools) < 2:
        return None
    least = pools[0][1] / pools[0][0]
    error = math.sqrt(max(squares, 0.0) / len(timed) * (1 / pools[0][0] + 1 / pools[-1][0]))
    if pools[-1][1] / pools[-1][0] - least < max(math.log(_MORE), 4 * error):
        return None
    points = [(load, math.exp(logs / count - least)) for count, logs, *ends in pools for load in ends]
    return Curve(points, has_queue=has_queue)
