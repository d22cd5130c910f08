"""A standing is made of two counts: of the tables, and of the live executions of a replica."""

from __future__ import annotations

import math
from collections.abc import Sequence

from msgspec import Struct
from msgspec.structs import replace

from node.coordinator.engine import is_test_run
from node.coordinator.leader.chunked_scan import scan_in_chunks
from node.coordinator.state.state import State
from node.features.analytics.slos.analytics_queries import SloCountRequest, SloCountResult
from node.features.analytics.slos.burn_rate import WINDOWS_S, SloCount, SloStatus, SloTerms


class OverdueCounts(Struct, array_like=True, frozen=True):
    """Of a replica that has applied everything up to the cluster time `applied`."""

    applied: float
    counted: list[SloCountResult]


def build_count_request(
    tenant: str, terms: SloTerms, now: float, *, whole_s: float = math.inf
) -> SloCountRequest:
    """The whole time, then the windows. `whole_s`: no more than so much of the whole time is needed."""
    spans_s = (min(terms.over_s, whole_s), *WINDOWS_S.values())
    return SloCountRequest(tenant, terms.workflow, terms.within_s, tuple(now - span_s for span_s in spans_s))


async def count_overdue(state: State, requests: Sequence[SloCountRequest], now: float) -> OverdueCounts:
    """Those that are live at the call, and too late at `now`. Others have their turns meanwhile."""
    applied = state.now
    indexes: dict[tuple[str, str], list[int]] = {}
    for index, each in enumerate(requests):
        if each.within_s and each.tenant in state.tenants:
            indexes.setdefault((each.tenant, each.workflow), []).append(index)
    counts, last = [[0] * len(each.since) for each in requests], [0.0] * len(requests)
    async for x in scan_in_chunks(state.executions.values() if indexes else ()):
        for index in indexes.get((x.tenant, x.workflow_id), ()):
            due = x.created_at + requests[index].within_s
            if due < now and not is_test_run(x.workflow_id, x.tags):
                last[index] = max(last[index], due)
                for span, since in enumerate(requests[index].since):
                    counts[index][span] += due >= since
    counted = [
        SloCountResult(tuple(SloCount(late=late) for late in each), missed_at=at)
        for each, at in zip(counts, last, strict=True)
    ]
    return OverdueCounts(applied, counted)


def build_slo_status(terms: SloTerms, ended: SloCountResult, live: SloCountResult) -> SloStatus:
    """Of what `wanted_for` has asked."""
    whole, *windows = (
        replace(count, late=late.late) for count, late in zip(ended.counts, live.counts, strict=True)
    )
    is_last_missed = max(ended.missed_at, live.missed_at) > ended.met_at
    return SloStatus(terms, whole, dict(zip(WINDOWS_S, windows, strict=True)), is_last_missed)
