"""Computes an SLO's status from ended executions in the tables and running executions on a replica."""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from node.coordinator.engine import is_test_run
from node.coordinator.leader.chunked_scan import scan_in_chunks, scan_lazily
from node.coordinator.state.executions.sleeping_rows import SleepingEntry
from node.coordinator.state.state import State
from node.features.analytics.slos.analytics_queries import SloCountRequest, SloCountResult
from node.features.analytics.slos.burn_rate import WINDOWS_S, SloCount, SloStatus, SloTerms

_OLD_IN_A_ROW_MAX: Final = 1000


class OverdueCounts(Struct, array_like=True, frozen=True):
    """Counts of overdue executions, from a replica that has applied everything up to the cluster time `applied`."""

    applied: float
    counted: list[SloCountResult]


def build_count_request(
    tenant: str, terms: SloTerms, now: float, *, whole_s: float = math.inf
) -> SloCountRequest:
    """Return the request to count an SLO's whole period, and then each window. `whole_s` caps the whole period."""
    spans_s = (min(terms.over_s, whole_s), *WINDOWS_S.values())
    return SloCountRequest(tenant, terms.workflow, terms.within_s, tuple(now - span_s for span_s in spans_s))


async def count_overdue(state: State, requests: Sequence[SloCountRequest], now: float) -> OverdueCounts:
    """Count the executions that are running at the call and overdue at `now`. Yields to other tasks as it scans."""
    applied = state.now
    indexes: dict[tuple[str, str], list[int]] = {}
    for index, each in enumerate(requests):
        if each.within_s and each.tenant in state.tenants:
            indexes.setdefault((each.tenant, each.workflow), []).append(index)
    counts, last = [[0] * len(each.since) for each in requests], [0.0] * len(requests)

    def count(workflow: tuple[str, str], created_at: float) -> None:
        for index in indexes[workflow]:
            due = created_at + requests[index].within_s
            if due < now:
                last[index] = max(last[index], due)
                for span, since in enumerate(requests[index].since):
                    counts[index][span] += due >= since

    awake = dict(state.executions.awake) if indexes else {}
    async for x in scan_in_chunks(awake.values()):
        if (x.tenant, x.workflow_id) in indexes and not is_test_run(x.workflow_id, x.tags):
            count((x.tenant, x.workflow_id), x.created_at)
    for workflow, of_workflow in indexes.items():
        oldest = min([min(requests[index].since) - requests[index].within_s for index in of_workflow])
        async for entry in scan_lazily(_sleeping_since(state, workflow, oldest)):
            if entry.id not in awake:
                count(workflow, entry.created_at)
    counted = [
        SloCountResult(tuple(SloCount(late=late) for late in each), missed_at=at)
        for each, at in zip(counts, last, strict=True)
    ]
    return OverdueCounts(applied, counted)


def _sleeping_since(state: State, workflow: tuple[str, str], since: float) -> Iterator[SleepingEntry]:
    """Yield a workflow's sleeping executions, newest first, until they were created before `since`.

    A retried execution is out of order, so the scan ends only after many old ones in a row.
    """
    old_in_a_row = 0
    for entry in state.executions.sleeping.entries(
        lambda group: (group.tenant, group.workflow_id) == workflow,
        beyond=state.accepted + 1,
        newest_first=True,
    ):
        yield entry
        old_in_a_row = old_in_a_row + 1 if entry.created_at < since else 0
        if old_in_a_row == _OLD_IN_A_ROW_MAX:
            return


def build_slo_status(terms: SloTerms, ended: SloCountResult, live: SloCountResult) -> SloStatus:
    """Combine the counts of ended and running executions for a request from `build_count_request`."""
    whole, *windows = (
        replace(count, late=late.late) for count, late in zip(ended.counts, live.counts, strict=True)
    )
    is_last_missed = max(ended.missed_at, live.missed_at) > ended.met_at
    return SloStatus(terms, whole, dict(zip(WINDOWS_S, windows, strict=True)), is_last_missed)
