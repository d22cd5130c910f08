"""Models the observed load of the service that a step calls: its call rate, concurrency and latency."""

from __future__ import annotations

import math
import statistics
from bisect import bisect_left, bisect_right
from collections.abc import Sequence
from typing import Final

from node.api.shared.analytics_query import AnalyticsTables
from node.features.optimizer.simulation.concurrency_timeline import ConcurrencyTimeline
from node.features.optimizer.simulation.recording import AttemptRecording, WorkloadRecording
from node.features.optimizer.simulation.workflow_model import WorkflowModel

WINDOW_S: Final = 10.0
"""The window over which the call rate is measured."""
_TOLERANCE: Final = 1.25
"""The factor within which two loads, or two latencies, count as equal."""
_CALLS_MIN: Final = 20
"""The number of calls that a concurrency level needs to count as observed."""
_CALL_S_MIN: Final = 0.001
_QUEUE_VARIANCE_RATIO: Final = 0.7
"""A service is modelled as a queue if that leaves less than this fraction of the sharing model's variance."""
_BUSIEST_MAX: Final = 20_000

ServiceCall = tuple[float, float, int]
"""A simulated call: (start, end, execution number)."""


class LatencyCurve:
    """Maps concurrency to a slowdown factor. Beyond the last point, throughput stays constant.

    By default, calls share the service, and all slow down while there are more of them. If `has_queue` is set, the
    concurrency at the start of a call fixes its duration, and later calls wait for it.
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


class ServiceProfile:
    """The observed behaviour of one step's service. `curve` is None if latency does not depend on load."""

    def __init__(self, step: str, attempts: Sequence[AttemptRecording]) -> None:
        self.step: Final = step
        levels = ConcurrencyTimeline(attempt.span for attempt in attempts)
        loads = [max(levels.mean(*attempt.span), 1.0) for attempt in attempts]
        timed = _successful_samples(loads, attempts)
        self.concurrency: Final = _observed_concurrency(loads)
        self.median_s: Final = statistics.median(ran_s for _, ran_s in timed)
        loads_at_start = [float(max(levels.at(attempt.span[0]), 1)) for attempt in attempts]
        queued = _successful_samples(loads_at_start, attempts)
        curve, queues = _fit_curve(timed, has_queue=False), _fit_curve(queued, has_queue=True)
        if (
            queues is not None
            and _residual_variance(queued, queues)
            < _QUEUE_VARIANCE_RATIO * _residual_variance(timed, curve) - 1e-4
        ):
            loads = _queue_positions(loads_at_start, attempts)
            curve = _fit_curve(_successful_samples(loads, attempts), has_queue=True) or queues
        self.curve: Final = curve
        ends = sorted(attempt.end for attempt in attempts)
        self._calls = max(_window_counts(ends))
        self._window_s = min(WINDOW_S, max(ends[-1] - min(attempt.span[0] for attempt in attempts), 1.0))
        for load, attempt in zip(loads, attempts, strict=True):
            attempt.slowed = self.curve(load) if self.curve is not None else 1.0

    def excess_rate_reason(
        self, calls: Sequence[ServiceCall], history: ServiceLoadHistory, load_factor: float
    ) -> str:
        """Return an explanation if over 5% of the simulated calls exceed the highest observed rate, or else ""."""
        counts = sorted(_window_counts(sorted(end for _, end, _ in calls)))
        needed, seen, window_s = counts[len(counts) * 95 // 100], self._calls, self._window_s
        if needed > _TOLERANCE * load_factor * seen + 3 and (before := history.peak_calls(self.step)) > seen:
            seen, window_s = before, WINDOW_S
        if needed <= _TOLERANCE * load_factor * seen + 3:
            return ""
        return (
            f"{self.step} never exceeded {_format_rate(seen / window_s)} calls per second, but would "
            f"receive {_format_rate(needed / window_s)}"
        )

    def excess_concurrency_reason(
        self, needed: float, history: ServiceLoadHistory, load_factor: float
    ) -> str:
        """Return an explanation if the service was never seen to handle this concurrency well, or else ""."""
        seen = self.concurrency
        if needed > 1.1 * load_factor * seen + 0.5:
            timed = history.busiest(self.step, self.median_s)
            as_many = [ran_s for load, ran_s in timed if needed <= 1.1 * load + 0.5]
            if len(as_many) >= _CALLS_MIN:
                if (then_s := statistics.median(as_many)) <= _TOLERANCE * self.median_s:
                    return ""
                return (
                    f"{self.step} took {then_s / self.median_s:.1f} times as long with {needed:.0f} "
                    "concurrent calls, a load that these executions did not include"
                )
            seen = max(seen, _observed_concurrency([load for load, _ in timed]))
            return f"{self.step} never had more than {seen:.0f} concurrent calls, but would have {needed:.0f}"
        return ""


class ServiceLoadHistory:
    """Queries the calls of all versions of a workflow since a given time.

    It is used only when the replayed executions do not show enough load.
    """

    def __init__(self, tables: AnalyticsTables, workflow: str, since: float) -> None:
        self._tables = tables
        self._rows = (
            "SELECT epoch(ended_at) AS ended, ran_s, status FROM steps "
            "WHERE workflow = ? AND kind = 'run' AND execution_ended_at >= to_timestamp(?) AND step = ?"
        )
        self._values = workflow, since

    def peak_calls(self, step: str) -> int:
        """Return the highest number of successful calls in any window."""
        [(most,)] = self._tables.rows(
            f"SELECT max(n) FROM (SELECT sum(n) OVER (ORDER BY second RANGE {WINDOW_S - 1:.0f} PRECEDING) AS n "  # noqa: S608
            f"FROM (SELECT ended::BIGINT AS second, count(*) AS n FROM ({self._rows}) WHERE status = 'completed' "
            "GROUP BY 1))",
            *self._values,
            step,
        )
        return int(most or 0)

    def busiest(self, step: str, median_s: float) -> list[tuple[float, float]]:
        """Return (concurrency, duration) for the successful calls in the step's ten busiest periods."""
        stretch = f"floor(ended / {max(WINDOW_S, 10 * median_s)!r})"
        found = self._tables.rows(
            f"WITH calls AS NOT MATERIALIZED ({self._rows}) SELECT ended - ran_s, ended, status FROM calls JOIN ("  # noqa: S608
            f"SELECT {stretch} AS stretch, sum(ran_s) AS busy FROM calls GROUP BY 1 ORDER BY 2 DESC, 1 LIMIT 10"
            f") ON {stretch} = stretch ORDER BY busy DESC, 2, 1 LIMIT {_BUSIEST_MAX}",
            *self._values,
            step,
        )
        levels = ConcurrencyTimeline(row[:2] for row in found)
        return [
            (levels.mean(start, end), end - start) for start, end, status in found if status == "completed"
        ]


def services_of(recording: WorkloadRecording, model: WorkflowModel) -> dict[str, ServiceProfile]:
    """Return a profile for each step that reads or writes and is not CPU-bound."""
    found = {}
    for step, attempts in recording.attempts.items():
        durations = [attempt.ran_s for attempt in attempts if not attempt.code]
        calls = model.steps[step].effect in ("read", "write") and step not in recording.computing
        if calls and durations and statistics.median(durations) >= _CALL_S_MIN:
            found[step] = ServiceProfile(step, attempts)
    return found


def concurrency_quantile(calls: Sequence[ServiceCall], share: float) -> float:
    """Return the concurrency that this share of the calls did not exceed."""
    levels = ConcurrencyTimeline(call[:2] for call in calls)
    some = calls[:: len(calls) // 2000 + 1]
    return sorted(levels.mean(start, end) for start, end, _ in some)[int(len(some) * share)]


def concurrency_per_execution(calls: Sequence[ServiceCall]) -> float:
    """Return the 90th percentile of concurrency, counting only calls of the same execution."""
    by_run: dict[int, list[ServiceCall]] = {}
    for call in calls:
        by_run.setdefault(call[2], []).append(call)
    loads = []
    for own in list(by_run.values())[:: len(by_run) // 200 + 1]:
        levels = ConcurrencyTimeline(call[:2] for call in own)
        loads += [levels.mean(start, end) for start, end, _ in own]
    return sorted(loads)[len(loads) * 9 // 10]


def _observed_concurrency(loads: Sequence[float]) -> float:
    return sorted(loads)[-min(_CALLS_MIN, len(loads) // 2 + 1)] if loads else 0.0


def _window_counts(ends: list[float]) -> list[int]:
    return [at + 1 - bisect_left(ends, end - WINDOW_S) for at, end in enumerate(ends)]


def _format_rate(value: float) -> str:
    return f"{value:,.0f}" if value >= 10 else f"{value:.2g}"


def _successful_samples(
    loads: Sequence[float], attempts: Sequence[AttemptRecording]
) -> list[tuple[float, float]]:
    return [(load, attempt.ran_s) for load, attempt in zip(loads, attempts, strict=True) if not attempt.code]


def _queue_positions(loads_at_start: Sequence[float], attempts: Sequence[AttemptRecording]) -> list[float]:
    """Estimate the position of each call in the service's queue.

    The order in which a burst reached the service is not recorded, so the slowest call is assumed to be the last.
    """
    within_s = sorted(attempt.ran_s for attempt in attempts)[len(attempts) // 20] * 0.75
    bursts: list[list[int]] = []
    for at in sorted(range(len(attempts)), key=lambda at: attempts[at].span[0]):
        if not bursts or attempts[at].span[0] - attempts[bursts[-1][0]].span[0] > within_s:
            bursts.append([])
        bursts[-1].append(at)
    found = list(loads_at_start)
    for burst in bursts:
        by_time = sorted(burst, key=lambda at: attempts[at].ran_s)
        for at, load in zip(by_time, sorted(loads_at_start[at] for at in burst), strict=True):
            found[at] = load
    return found


def _residual_variance(timed: Sequence[tuple[float, float]], curve: LatencyCurve | None) -> float:
    """Return the variance of the log durations that the curve does not explain."""
    logs = [math.log(max(ran_s, 1e-6) / (1.0 if curve is None else curve(load))) for load, ran_s in timed]
    mean = sum(logs) / len(logs)
    return sum((each - mean) ** 2 for each in logs) / len(logs)


def _fit_curve(timed: Sequence[tuple[float, float]], *, has_queue: bool) -> LatencyCurve | None:
    """Fit a rising latency curve, or return None if latency is flat.

    A load bucket whose latency does not rise is pooled with its neighbour.
    """
    buckets: dict[int, list[tuple[float, float]]] = {}
    for load, ran_s in timed:
        buckets.setdefault(round(2 * math.log2(load)), []).append((load, math.log(max(ran_s, 1e-6))))
    pools: list[tuple[int, float, float, float]] = []  # (calls, sum of logarithms, lowest load, highest)
    squares = 0.0
    for _, some in sorted(buckets.items()):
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
    if pools[-1][1] / pools[-1][0] - least < max(math.log(_TOLERANCE), 4 * error):
        return None
    points = [(load, math.exp(logs / count - least)) for count, logs, *ends in pools for load in ends]
    return LatencyCurve(points, has_queue=has_queue)
