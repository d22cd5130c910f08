"""Runs the optimizer rules on a workflow: on request, and once an hour if the workflow was used."""

from __future__ import annotations

import logging
from collections import Counter
from collections.abc import Awaitable, Callable
from itertools import accumulate
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from node.api.shared.analytics_query import BEHIND, GAP_REASONS, AnalyticsResult, Freshness, TenantScope
from node.authorization.tenants import name_of
from node.coordinator.leader.chunked_scan import scan_in_chunks
from node.coordinator.leader.versions.registry import find_registered
from node.coordinator.state.cost.usage import DAY_S
from node.coordinator.state.resources.workflows import StoredWorkflow
from node.coordinator.state.state import State
from node.coordinator.state.tables import encode
from node.errors import Conflict, NotLeader, RequestInvalid, TooLarge, Unavailable
from node.features.optimizer import rules
from node.features.optimizer.analytics_queries import (
    FindSuggestions,
    other_versions_bytes_max,
    other_versions_max,
)
from node.features.optimizer.experiments.analytics_queries import CountTraffic, WorkflowTraffic
from node.features.optimizer.lifecycle import TEXT_CHARS, is_suppressed
from node.features.optimizer.node_offers import offers_of
from node.features.optimizer.rows import (
    AnalysisSummary,
    entries_of_workflow_max,
    size_of,
    suggested_bytes_of_workflow_max,
    suggestion_bytes_max,
)
from node.features.optimizer.simulation.queries import nodes_of
from node.features.optimizer.state import RecordAnalysis, suggestions_row, track_record_of
from node.features.optimizer.suggestion import HISTORY_DAYS, RuleFinding
from node.language.runtime.input_digest import EdgeInputUsage

if TYPE_CHECKING:
    from node.api.shared.analytics import AnalyticsQueryService
    from node.coordinator.coordinator import Coordinator

log: Final = logging.getLogger(__name__)

ANALYSIS_INTERVAL_S: Final = 3600.0
EXECUTIONS_MIN: Final = 20
"""A workflow with fewer executions is not analyzed automatically."""
_USUAL_LAG_S: Final = 30.0  # The tables of a busy node always lag. That does not affect days of data.
_LAG_TOLERANCE_S: Final = 1.0  # With more lag, an analysis misses some of the counted usage.


class NoSpareCpu(Exception):
    """Raised to postpone an automatic analysis while the node is busy."""


def recent_usage(state: State, key: str, now: float) -> tuple[tuple[int, int], int]:
    """Return the value for `AnalysisSummary.used`, and the execution count of the analyzed period.

    Both come from the replicated usage totals, so no analytics query is needed.
    """
    today, name = int(now // DAY_S), name_of(key)
    found = [
        (day, row)
        for day in range(today - HISTORY_DAYS, today + 1)
        if (row := state.usage.rows.get((day, *name)))
    ]
    last = (found[-1][0], found[-1][1].attempts) if found else (0, 0)
    return last, sum(row.executions for _, row in found)


def is_stale(state: State, key: str, now: float) -> bool:
    """Return whether a new analysis could find something different.

    A few more executions within the hour do not count.
    """
    suggestions, (used, _) = suggestions_row(state, key), recent_usage(state, key, now)
    summary = suggestions.seen
    if not suggestions.looked_at or summary.version != state.workflows[key].current.version:
        return True
    if used == summary.used:
        return now >= suggestions.looked_at + DAY_S
    has_grown = used[0] != summary.used[0] or used[1] >= 1.1 * summary.used[1]
    return has_grown or now >= suggestions.looked_at + ANALYSIS_INTERVAL_S


async def workflows_due(leader: Coordinator) -> list[str]:
    """Return the workflows that were last analyzed at least an hour ago, and have been used since.

    The list is ordered round-robin by tenant.
    """
    state, now = leader.state, leader.cluster_clock.now()
    found = []
    async for key, workflow in scan_in_chunks(state.workflows.items()):
        suggestions = suggestions_row(state, key)
        if now >= max(suggestions.looked_at, workflow.versions[0].created_at) + ANALYSIS_INTERVAL_S:
            used, executions = recent_usage(state, key, now)
            if used != suggestions.seen.used and executions >= EXECUTIONS_MIN:
                found.append((suggestions.looked_at, key))
    turns: Counter[str] = Counter()
    ordered = []
    for at, key in sorted(found):
        turns[name_of(key)[0]] += 1
        ordered.append((turns[name_of(key)[0]], at, key))
    return [key for _, _, key in sorted(ordered)]


class AnalyticsTablesUnavailable(Unavailable):
    """Raised when no voter responds to an analytics query."""


async def fetch_traffic(
    leader: Coordinator, tables: AnalyticsQueryService, key: str
) -> AnalyticsResult[WorkflowTraffic]:
    """Return the recent traffic of the live version. Raises `NotFound` and analytics errors."""
    tenant, id = name_of(key)
    version = find_registered(leader.state, tenant, id).current.version
    try:
        return await tables.run_query(
            CountTraffic(id, version, leader.cluster_clock.now() - HISTORY_DAYS * DAY_S), TenantScope(tenant)
        )
    except Unavailable as error:
        raise AnalyticsTablesUnavailable(
            f"suggestions require the analytics tables, which are not responding: {error.message}; "
            "`thaiyyal-node analytics status` shows each voter"
        ) from None


class WorkflowAnalysis:
    """One run of all rules on one workflow.

    `has_spare_cpu` is checked before each query. It is None if a user is waiting for the result.
    """

    def __init__(
        self,
        leader: Coordinator,
        tables: AnalyticsQueryService,
        counts: Counter[str],
        key: str,
        has_spare_cpu: Callable[[], Awaitable[bool]] | None = None,
    ) -> None:
        self._leader, self._tables, self._counts = leader, tables, counts
        self._key, self._has_spare_cpu = key, has_spare_cpu
        self._findings: list[RuleFinding] = []
        self._incomplete_kinds: list[str] = []
        self._problems: list[str] = []

    async def run(self) -> None:
        """Run the rules and commit their findings.

        Raises `NoSpareCpu`, `NotFound`, `Conflict`, and the errors of analytics queries and proposals.
        """
        leader, key, (tenant, id) = self._leader, self._key, name_of(self._key)
        await self._check_can_continue()
        state, now = leader.state, leader.cluster_clock.now()
        workflow = find_registered(state, tenant, id)
        live, used = workflow.current, recent_usage(state, key, now)[0]
        definition, others = state.definitions[live.plan], _other_definitions(state, workflow)
        traffic = await fetch_traffic(leader, self._tables, key)
        until = traffic.freshness.complete_until
        self._note_gaps(traffic.freshness)
        if until < now - _LAG_TOLERANCE_S:
            used = (0, 0)  # The next analysis will see more data.
        if traffic.value.executions:
            query = FindSuggestions(
                *(id, live.version, definition.payload, "", until - HISTORY_DAYS * DAY_S, until),
                control=definition.plan,
                others=others,
                has_callers=await leader.callers.is_called(tenant, id),
                offers=offers_of(state, now),
                takes=await _step_input_usage(leader, definition.payload, live.plan),
                nodes=nodes_of(state),
            )
            for kind in rules.KINDS:
                if not track_record_of(leader.state, key).hides(kind, now):
                    await self._check_can_continue()
                    await self._run_rule(replace(query, kind=kind))
        summary = AnalysisSummary(
            live.version, used, traffic.value.executions, traffic.value.rate, tuple(self._problems)
        )
        command = RecordAnalysis(key, summary, self._best_findings(), self._incomplete_kinds)
        await leader.commands.propose(command, size=len(encode(command)))
        self._counts["looks_total"] += 1

    def _note_gaps(self, freshness: Freshness) -> None:
        for gap in freshness.gaps:
            text = f"some executions are missing: {GAP_REASONS.get(gap.why, gap.why)}"
            is_usual_lag = gap.why == BEHIND and gap.until - gap.since < _USUAL_LAG_S
            if not is_usual_lag and text not in self._problems:
                self._problems.append(text)

    async def _check_can_continue(self) -> None:
        if not self._leader.is_leading:
            raise NotLeader("this node is no longer the leader")
        if self._has_spare_cpu is not None and not await self._has_spare_cpu():
            raise NoSpareCpu

    async def _run_rule(self, query: FindSuggestions) -> None:
        kind = query.kind
        try:
            response = await self._tables.run_query(query, TenantScope(name_of(self._key)[0]))
        except (TooLarge, Unavailable) as error:
            self._record_fault(kind, error.message)
            self._incomplete_kinds.append(kind)
            self._problems.append(f"the rule {kind} did not finish: {error.message}"[:TEXT_CHARS])
            return
        findings = response.value
        self._note_gaps(response.freshness)
        for fault in findings.faults:
            self._record_fault(kind, fault)
        if findings.is_cut:
            self._incomplete_kinds.append(kind)
            self._problems.append(
                f"the rule {kind} ran out of time before it analyzed every step (limit: rule_s_max)"
            )
        if findings.has_raised:
            self._incomplete_kinds.append(kind)
            self._problems.append(f"the rule {kind} failed; see the leader's log (optimizing.rule_fault)")
        for each in findings.found:
            if (size := size_of(each)) > suggestion_bytes_max:
                self._record_fault(kind, f"a suggestion has {size} bytes (limit: suggestion_bytes_max)")
            else:
                self._findings.append(each)

    def _record_fault(self, kind: str, text: str) -> None:
        self._counts[f"fault.{kind}"] += 1
        tenant, id = name_of(self._key)
        log_fields = {"tenant": tenant, "workflow": id, "rule": kind, "error": text[:TEXT_CHARS]}
        log.warning("a suggestion rule failed", extra={"event": "optimizing.rule_fault", **log_fields})

    def _best_findings(self) -> list[RuleFinding]:
        """Return the findings that fit the limits, with the largest relative improvement first.

        Suggestions are numbered in this order.
        """
        suggestions = suggestions_row(self._leader.state, self._key)
        found = [each for each in self._findings if not is_suppressed(suggestions, each)]
        found.sort(
            key=lambda each: each.promise.high / each.promise.before if each.promise.before > 0 else 1.0
        )
        sizes = accumulate(map(size_of, found[:entries_of_workflow_max]))
        return found[: sum(size <= suggested_bytes_of_workflow_max for size in sizes)]


async def _step_input_usage(leader: Coordinator, payload: bytes, plan: bytes) -> dict[str, EdgeInputUsage]:
    try:
        return dict((await leader.definition_cache.compiled(payload, plan)).takes)
    except Conflict, RequestInvalid:  # This node lacks some of the step types.
        return {}


def _other_definitions(state: State, workflow: StoredWorkflow) -> dict[int, bytes]:
    found, left = {}, other_versions_bytes_max
    newest = [each for each in reversed(workflow.versions) if each is not workflow.current]
    for version in newest[:other_versions_max]:
        payload = state.definitions[version.plan].payload
        if (left := left - len(payload)) < 0:
            break
        found[version.version] = payload
    return found
