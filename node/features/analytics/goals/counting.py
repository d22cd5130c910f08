"""A standing is made of two counts: of the tables, and of the live executions of a replica."""

from __future__ import annotations

import math
from collections.abc import Sequence

from msgspec import Struct
from msgspec.structs import replace

from node.coordinator.engine import is_trial
from node.coordinator.leader.slowly import slowly
from node.coordinator.state.state import State
from node.features.analytics.goals.burning import WINDOWS_S, Count, Standing, Terms
from node.features.analytics.goals.inquiries import Counted, Wanted


class Late(Struct, array_like=True, frozen=True):
    """Of a replica that has applied everything up to the cluster time `applied`."""

    applied: float
    counted: list[Counted]


def wanted_for(tenant: str, terms: Terms, now: float, *, whole_s: float = math.inf) -> Wanted:
    """The whole time, then the windows. `whole_s`: no more than so much of the whole time is needed."""
    spans_s = (min(terms.over_s, whole_s), *WINDOWS_S.values())
    return Wanted(tenant, terms.workflow, terms.within_s, tuple(now - span_s for span_s in spans_s))


async def count_late(state: State, wanted: Sequence[Wanted], now: float) -> Late:
    """Those that are live at the call, and too late at `now`. Others have their turns meanwhile."""
    applied = state.now
    places: dict[tuple[str, str], list[int]] = {}
    for place, each in enumerate(wanted):
        if each.within_s and each.tenant in state.tenants:
            places.setdefault((each.tenant, each.workflow), []).append(place)
    counts, last = [[0] * len(each.since) for each in wanted], [0.0] * len(wanted)
    async for x in slowly(state.executions.values() if places else ()):
        for place in places.get((x.tenant, x.workflow_id), ()):
            due = x.created_at + wanted[place].within_s
            if due < now and not is_trial(x.workflow_id, x.tags):
                last[place] = max(last[place], due)
                for span, since in enumerate(wanted[place].since):
                    counts[place][span] += due >= since
    counted = [
        Counted(tuple(Count(late=late) for late in each), missed_at=at)
        for each, at in zip(counts, last, strict=True)
    ]
    return Late(applied, counted)


def standing_of(terms: Terms, ended: Counted, live: Counted) -> Standing:
    """Of what `wanted_for` has asked."""
    whole, *windows = (
        replace(count, late=late.late) for count, late in zip(ended.counts, live.counts, strict=True)
    )
    is_last_missed = max(ended.missed_at, live.missed_at) > ended.met_at
    return Standing(terms, whole, dict(zip(WINDOWS_S, windows, strict=True)), is_last_missed)
