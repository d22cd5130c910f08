"""The leader's task counters and histograms, which node/telemetry/metrics.py exports.

They are plain numbers in memory and are never reset, so a node that regains the leadership continues counting. This
module limits the cardinality of the labels.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from typing import Any, Final

from node.coordinator.state.executions.execution import Attempt
from node.coordinator.state.executions.program import Program
from node.language.messages import StepError
from node.telemetry.histograms import TASK_BUCKETS, Histogram
from node.telemetry.metrics import OTHER, OUTCOMES

PAIRS_MAX: Final = 100
"""Maximum number of (queue, step type) pairs with their own histograms.

All further pairs share one series. Each histogram adds about 25 lines to /metrics.
"""
_Pair = tuple[str, str]

EXECUTION_BUCKETS_S: Final = (0.01, 0.1, 1.0, 10.0, 60.0, 600.0, 3600.0, 86_400.0)
"""Histogram buckets for execution durations, from one quick task to a day of waiting."""


class TaskSeries:
    """The metrics of one queue and step type."""

    __slots__ = ("outcomes", "retries", "runs", "step_type", "waits")

    def __init__(self, step_type: str) -> None:
        self.step_type = step_type
        self.waits = Histogram(TASK_BUCKETS)
        self.runs = Histogram(TASK_BUCKETS)
        self.outcomes = dict.fromkeys(OUTCOMES, 0)
        self.retries = 0


class TaskMetrics:
    """Collects the leader's task metrics. A program caches the series of its segments, to avoid a lookup per task."""

    def __init__(self) -> None:
        self.dispatches = Histogram(TASK_BUCKETS)
        self.executions = Histogram(EXECUTION_BUCKETS_S)
        # Live executions by status, as of the last complete scan.
        self.statuses: Counter[str] = Counter()
        self._seen: Counter[str] = Counter()  # The counts of the current scan.
        self.cleanups: Counter[str] = Counter()  # Cleanups that wait for a person, by `cleanup_problem`.
        self._cleanups_seen: Counter[str] = Counter()
        self.cleanups_given_up = 0
        self._series: dict[_Pair, TaskSeries] = {}

    def _find(self, program: Program, segment: int) -> TaskSeries:
        policy = program.policies[segment]
        queue = OTHER if policy is not None and "queue" in policy.computed else program.queues[segment]
        pair = (queue, program.last_types[segment])
        if pair not in self._series and len(self._series) >= PAIRS_MAX:
            pair = (OTHER, OTHER)
        series = program.series[segment] = self._series.setdefault(pair, TaskSeries(pair[1]))
        return series

    def record_dispatch(self, program: Program, attempt: Attempt, waited_s: float) -> None:
        """Record that a task was sent to a worker."""
        series: TaskSeries = program.series[attempt.segment] or self._find(program, attempt.segment)
        series.waits.observe(waited_s if waited_s > 0 else 0.0)
        if attempt.failures or attempt.losses or attempt.lost:
            series.retries += 1

    def record_result(
        self, program: Program, segment: int, error: StepError | None, ran_s: float | None
    ) -> None:
        """Record the outcome and run time that a worker reported for an attempt."""
        series: TaskSeries = program.series[segment] or self._find(program, segment)
        if ran_s is not None:
            series.runs.observe(ran_s)
        outcome = "completed"
        if error is not None:
            outcome = error.code if error.code in ("timeout", "cancelled") else "failed"
        series.outcomes[outcome] += 1

    def record_loss(self, program: Program, segment: int) -> None:
        """Record that a started attempt will never have a result."""
        series: TaskSeries = program.series[segment] or self._find(program, segment)
        series.outcomes["lost"] += 1

    def record_status(self, status: str, executions: int = 1) -> None:
        """Count live executions with this status in the current scan."""
        self._seen[status] += executions

    def record_cleanup(self, problem: str) -> None:
        """Count a live execution in the current scan, if its cleanup has a problem."""
        if problem:
            self._cleanups_seen[problem] += 1

    def end_round(self) -> None:
        """Publish the status counts after all live executions were scanned."""
        self.statuses, self._seen = self._seen, Counter()
        self.cleanups, self._cleanups_seen = self._cleanups_seen, Counter()

    def snapshot(self) -> Mapping[str, Any]:
        """Return the values under the names that the metrics table uses."""
        attempts: Counter[_Pair] = Counter()
        retries: Counter[str] = Counter()
        for series in self._series.values():
            retries[series.step_type] += series.retries
            for outcome, count in series.outcomes.items():
                attempts[series.step_type, outcome] += count
        return {
            "waits": {pair: series.waits for pair, series in self._series.items()},
            "runs": {pair: series.runs for pair, series in self._series.items()},
            "dispatches": self.dispatches,
            "executions": self.executions,
            "attempts": attempts,
            "retries": retries,
            "cleanups": self.cleanups,
            "cleanups_given_up": self.cleanups_given_up,
        }
