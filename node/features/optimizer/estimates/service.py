"""Fetches typical durations when the leader needs them. There is no timer; all work is on demand."""

from __future__ import annotations

import asyncio
import logging
from collections import Counter
from collections.abc import Awaitable, Callable, Mapping
from typing import Any, Final, NamedTuple, Self

import msgspec

from node.api.shared.analytics import AnalyticsQueryService
from node.api.shared.analytics_query import CATCHING_UP, AnalyticsResult, TenantScope
from node.cluster.background import BackgroundService, NodeContext
from node.coordinator.coordinator import Coordinator
from node.coordinator.leader.reads.duration_cache import (
    CachedDurations,
    DurationDetail,
    DurationKey,
    DurationStats,
)
from node.coordinator.prediction.run_sample import runs_min, runs_read_max
from node.coordinator.prediction.step_stats import attempts_min
from node.coordinator.state.cost.usage import DAY_S, UsageKey, UsageRow
from node.coordinator.state.executions.program import Program
from node.errors import ThaiyyalError
from node.features.optimizer.estimates.analytics_queries import (
    DurationsRequest,
    ReadTypicalDurations,
    TaskDescriptor,
)
from node.features.optimizer.estimates.eta import EtaEstimator, is_open_ended

log = logging.getLogger(__name__)

usual_days_max: Final = 60
"""The days of history that typical durations are based on. A nightly workflow needs twenty nights."""
FRESH_S: Final = 60.0
"""The age at which durations are fetched again on demand. Those based on few executions expire sooner."""
FEW_EXECUTIONS: Final = 200
FEW_FRESH_S: Final = 5.0
_REFRESH_RATIO: Final = 20
_SLOW_REFRESH_S: Final = 900.0
"""The refresh interval while there is less than one new execution for every `_REFRESH_RATIO` sampled ones."""
_BATCH_SIZE: Final = 4
_PAUSE_FACTOR: Final = 1.0
"""The pause after a query, as a multiple of its duration.

The result stays fresh for at least `_FRESHNESS_FACTOR` times that duration.
"""
_FRESHNESS_FACTOR: Final = 10.0
_NO_DURATIONS: Final = DurationStats()

DurationsReader = Callable[
    [ReadTypicalDurations, TenantScope], Awaitable[AnalyticsResult[list[DurationStats]]]
]


class RecentWorkflowUsage(NamedTuple):
    """A workflow's usage according to the replicated totals.

    Either enough executions started after `since`, or none started before it.
    """

    executions: int
    attempts: int
    since: float


def workflow_usage(
    rows: Mapping[UsageKey, UsageRow], subject: DurationKey, now: float
) -> RecentWorkflowUsage:
    """Return the recent usage, which shows without a query whether there is data, and which days to read."""
    today = first = int(now // DAY_S)
    executions = attempts = 0
    for day in range(today, today - usual_days_max, -1):
        if (row := rows.get((day, subject.tenant, subject.workflow))) is not None:
            if day < today - 1 and executions >= 2 * runs_read_max:  # Today's may all still be running.
                break
            executions, attempts, first = executions + row.executions, attempts + row.attempts, day
    return RecentWorkflowUsage(executions, attempts, first * DAY_S)


def tasks_of(program: Program) -> list[TaskDescriptor]:
    """Describe the program's tasks by step ID, which is how the analytics tables identify them."""
    ids = program.plan.step_ids
    return [
        TaskDescriptor(
            tuple(ids[step] for step in segment.steps),
            program.last_types[segment.index] if len(segment.steps) == 1 else "",
            not is_open_ended(program, segment.index),
            _outermost_loop(program, segment.index),
        )
        for segment in program.segments
    ]


def _outermost_loop(program: Program, segment: int) -> int:
    loop = -1
    while (body := program.scope_of[segment]) in program.loop_of:
        if body in program.handler_of:
            return -1
        loop = segment = program.loop_of[body]
    return loop


class DurationFetcher(BackgroundService):
    """Fetches typical durations, and gives the leader its `EtaEstimator`. It has work only on the leader."""

    @classmethod
    def of(cls, node: NodeContext) -> Self:
        """Create the service for a node."""
        return cls(
            node.coordinator, lambda query, scope: node.service(AnalyticsQueryService).run_query(query, scope)
        )

    def __init__(self, coordinator: Coordinator | None, run_query: DurationsReader) -> None:
        self._coordinator = coordinator
        self._run_query = run_query
        self._counts: Counter[str] = Counter()
        self._problem = ""
        if coordinator is not None:
            coordinator.leader.eta = EtaEstimator(
                coordinator.leader, coordinator.authorizer.has_rules_or_grants
            )

    async def run(self) -> None:
        """Serve the leader's requests for durations until cancelled."""
        if self._coordinator is None:
            return await super().run()
        times = self._coordinator.leader.durations
        while True:
            took_s = await self.fetch(await times.next_requests(_BATCH_SIZE))
            await asyncio.sleep(min(took_s * _PAUSE_FACTOR, FRESH_S))

    async def fetch(self, subjects: Mapping[DurationKey, DurationDetail]) -> float:
        """Fetch the durations for subjects of one tenant, and return how many seconds the query took.

        None of the subjects is pending afterwards.
        """
        coordinator = self._coordinator
        assert coordinator is not None, "only a leader wants any"
        times, started_at = coordinator.leader.durations, coordinator.cluster_clock.now()
        requests = {
            subject: each
            for subject, use in subjects.items()
            if (each := self._prepare_request(coordinator, subject, use, started_at)) is not None
        }
        if not requests:
            return 0.0
        query = ReadTypicalDurations([request for request, _, _ in requests.values()])
        self._counts["queries_total"] += 1
        try:
            response = await self._run_query(query, TenantScope(next(iter(requests)).tenant))
        except ThaiyyalError as error:
            self._log_problem(error.message)
            response = None
        now = coordinator.cluster_clock.now()
        took_s = max(now - started_at, 0.0)
        for index, (subject, (_, used, use)) in enumerate(requests.items()):
            cached = times.entries.get(subject)
            usual = response.value[index] if response else cached.usual if cached else _NO_DURATIONS
            is_few = usual.executions < FEW_EXECUTIONS and response is not None
            stale_at = now + (FEW_FRESH_S if is_few else max(FRESH_S, took_s * _FRESHNESS_FACTOR))
            is_complete = response is not None and _is_complete(response, started_at)
            size = len(msgspec.msgpack.encode(usual))
            times.put(subject, CachedDurations(usual, size, stale_at, used, use, not is_complete, started_at))
        if response is not None:
            self._problem = ""
        return took_s

    def figures(self) -> Mapping[str, Any]:
        """Return the metric values."""
        if self._coordinator is None:
            return {}
        times = self._coordinator.leader.durations
        return {"usual_queries_total": self._counts["queries_total"], "usual_bytes": times.bytes}

    def _prepare_request(
        self, coordinator: Coordinator, subject: DurationKey, use: DurationDetail, now: float
    ) -> tuple[DurationsRequest, RecentWorkflowUsage, DurationDetail] | None:
        """Return the request for a subject, or None if the tables have nothing new.

        This avoids starting a query process for no benefit.
        """
        state, times = coordinator.state, coordinator.leader.durations
        definition, cached = state.definitions.get(subject.plan), times.entries.get(subject)
        if definition is None or not definition.program.segments or not coordinator.is_leading:
            times.drop_request(subject)
            return None
        used = workflow_usage(state.usage.rows, subject, now)
        use = use if cached is None else max(use, cached.use)
        if cached is not None and cached.use == use and not _needs_refresh(cached, used, now):
            times.put(subject, msgspec.structs.replace(cached, old_at=now + FEW_FRESH_S))
            return None
        since = None
        if used.executions >= runs_min or (use >= DurationDetail.STEPS and used.attempts >= attempts_min):
            since = used.since
        elif use == DurationDetail.TYPES and not coordinator.authorizer.has_rules_or_grants(subject.tenant):
            since = _since_for_types(state.usage.rows, subject.tenant, now)
        if since is None:
            times.put(subject, CachedDurations(_NO_DURATIONS, 0, now + 1.0, None, use))
            return None
        tasks, since = tasks_of(definition.program), min(since, used.since)
        return (
            DurationsRequest(subject.workflow, subject.version, tasks, since, use == DurationDetail.TYPES),
            used,
            use,
        )

    def _log_problem(self, problem: str) -> None:
        if not self._problem:
            log_fields = {"event": "optimizing.times_unknown", "error": problem}
            log.warning(
                "typical durations cannot be read; ETAs may be missing or out of date", extra=log_fields
            )
        self._problem = problem


def _needs_refresh(cached: CachedDurations, used: RecentWorkflowUsage, now: float) -> bool:
    """Return whether enough has changed to justify another query.

    Without this check, a polling client would never let the query process go idle.
    """
    then = cached.change_token
    if cached.is_partial or not isinstance(then, RecentWorkflowUsage):
        return True
    if used == then:
        return False
    attempts_each = used.attempts / max(used.executions, 1) or 1.0
    new = max(abs(used.executions - then.executions), abs(used.attempts - then.attempts) / attempts_each)
    return new >= cached.usual.executions // _REFRESH_RATIO or now - cached.at >= _SLOW_REFRESH_S


def _since_for_types(rows: Mapping[UsageKey, UsageRow], tenant: str, now: float) -> float | None:
    """Return the start of yesterday if the tenant has had enough attempts since then, and otherwise None."""
    yesterday, attempts = int(now // DAY_S) - 1, 0
    for (day, row_tenant, _), row in rows.items():
        if (
            day >= yesterday
            and row_tenant == tenant
            and (attempts := attempts + row.attempts) >= attempts_min
        ):
            return yesterday * DAY_S
    return None


def _is_complete(response: AnalyticsResult[Any], started_at: float) -> bool:
    """Return whether repeating the query would give the same result, unless more executions end."""
    freshness = response.freshness
    is_catching_up = any(gap.why in CATCHING_UP for gap in freshness.gaps)
    return freshness.complete_until >= started_at - 0.01 and not is_catching_up
