"""Tests SLOs without a node: burn rates, counts from real files and from a replica, and breaches in the state."""

from __future__ import annotations

import asyncio
import random

import pytest
from msgspec.structs import replace

from node.coordinator.run.commands import RegisterWorkflow
from node.coordinator.state.effects import CommandRefused
from node.features.analytics.schema import DAY_S, ExecutionRow, RowBatch
from node.features.analytics.slos import state
from node.features.analytics.slos.analytics_queries import CountSloOutcomes
from node.features.analytics.slos.burn_rate import WINDOW_PAIRS, WINDOWS_S, SloCount, SloStatus, SloTerms
from node.features.analytics.slos.monitor import build_notification_request
from node.features.analytics.slos.state import (
    QUIET_S,
    SLOS,
    PutSlo,
    RecordSloBurn,
    RecordSloNotification,
    RecordSloQuiet,
)
from node.features.analytics.slos.status import build_count_request, count_overdue
from tests.features.analytics.rig import tables_with
from tests.unit.coordinator.plans import Machine, chain

TERMS = SloTerms("order", 60.0, 0.99, 28.0 * DAY_S)
FAST, SLOW = WINDOW_PAIRS
NOW = 20_000.0 * DAY_S + 100


def slo_status(*ages, terms=TERMS, met_before=0):
    """Build an SLO status from `ages`, whose items are (seconds ago, met, missed)."""

    def count(span_s):
        some = [each for each in ages if each[0] <= span_s]
        return SloCount(sum(each[1] for each in some), sum(each[2] for each in some))

    whole = count(terms.over_s)
    windows = {name: count(span_s) for name, span_s in WINDOWS_S.items()}
    return SloStatus(terms, replace(whole, met=whole.met + met_before), windows, bool(ages and min(ages)[2]))


def test_the_thirty_day_thresholds_match_the_sre_workbook():
    found = slo_status(terms=replace(TERMS, share=0.999, over_s=30.0 * DAY_S))
    assert [found.threshold(pair) for pair in WINDOW_PAIRS] == [14.4, 6.0]


@pytest.mark.parametrize("share", [0.01, 0.5, 0.9, 0.99, 0.999999])
@pytest.mark.parametrize("days", [1 / 24, 1, 28, 366])
def test_any_slo_burns_when_all_executions_fail_and_none_when_it_is_exactly_met(share, days):
    terms = SloTerms("order", 0.0, share, days * DAY_S)
    assert all(slo_status((10, 0, 100), terms=terms).burns(pair) for pair in WINDOW_PAIRS)
    met = round(share * 10**7)
    just = slo_status((10, met, 10**7 - met), terms=terms)
    assert (just.burning, just.budget_left) == (None, 0.0)


def test_a_burn_needs_the_short_and_the_long_window_together():
    assert slo_status((10, 10, 10), (2000, 1000, 0)).burning is None, "too short to cost much"
    assert slo_status((10, 100, 0), (2000, 0, 500)).burning is None, "over"
    assert slo_status((10, 10, 10), (2000, 50, 50)).burning == FAST
    assert slo_status((10, 93, 7), (10_000, 930, 70)).burning == SLOW


def test_two_misses_are_no_breach_but_the_third_night_of_a_nightly_workflow_is():
    assert slo_status((10, 0, 2)).burning is None
    assert slo_status((10, 0, 3)).burning == FAST
    nights = (10, 0, 1), (DAY_S, 0, 1), (2 * DAY_S, 0, 1)
    assert slo_status(*nights, met_before=25).burning == FAST
    assert slo_status(*nights, met_before=1000).burning is None, "there is budget left"


def test_recovery_needs_an_execution_that_meets_the_slo_not_just_a_pause():
    assert not slo_status((2000, 0, 5)).is_quiet
    assert slo_status((1900, 1, 0), (2000, 0, 5)).is_quiet
    assert slo_status((7 * 3600, 0, 5)).is_quiet


def row(ago_s, duration_s, status="completed", **more):
    ended = int((NOW - ago_s) * 1e6)
    accepted = ended - int(duration_s * 1e6)
    made = ExecutionRow(f"x{ago_s}", 1, "shop", "order", 1, "run", status, accepted, ended, duration_s)
    return replace(made, **more)


def test_a_finished_execution_counts_as_met_failed_slow_or_not_at_all(tmp_path):
    rows = [
        row(1, 50),
        row(9, 60),
        row(2, 1, "failed"),
        *(row(3, 61, status) for status in ("completed", "failed", "cancelled", "terminated")),
        *(row(4, 1, status) for status in ("cancelled", "terminated")),
        row(5, 1, "failed", kind="trial"),
        row(6, 1, "failed", tenant="other"),
        row(7, 1, "failed", workflow="refund"),
        row(8, 2500),  # Its deadline passed 41 minutes ago.
        row(27 * DAY_S, 1),
        row(29 * DAY_S, 1, "failed"),
    ]
    terms = TERMS, replace(TERMS, within_s=0.0), replace(TERMS, workflow="it's none")
    wanted = [build_count_request("shop", each, NOW) for each in terms]
    with tables_with(tmp_path, RowBatch(rows)) as tables:
        timed, untimed, none = CountSloOutcomes(wanted, NOW, NOW).answer(tables)
        behind, *_ = CountSloOutcomes(wanted, NOW - 5, NOW).answer(tables)
    recent, hour = SloCount(2, 1, 4), SloCount(2, 1, 5)
    assert timed.counts == (SloCount(3, 1, 5), recent, recent, hour, hour)
    assert (timed.met_at, timed.missed_at) == (NOW - 1, NOW - 2)
    assert untimed.counts[:2] == (SloCount(5, 2), SloCount(4, 2))
    assert none.counts == (SloCount(),) * 5
    assert behind.counts[0] == SloCount(3, 1, 1), "a replica that is behind has counted four as late"


def test_running_executions_are_late_after_their_deadline_except_test_runs():
    machine = Machine(chain(1))
    for id, more in {"a": {}, "b": {"tags": {"trial": "*"}}, "c": {"workflow_id": "refund"}}.items():
        machine.start(chain(1), id, **{"workflow_id": "order", **more})
    began, tenant = machine.state.executions["a"].created_at, machine.state.executions["a"].tenant

    def late(after_s, terms=TERMS):
        wanted = [build_count_request(tenant, terms, began + after_s)]
        [counted] = asyncio.run(count_overdue(machine.state, wanted, began + after_s)).counted
        return [count.late for count in counted.counts]

    assert late(59) == late(400, replace(TERMS, within_s=0.0)) == [0, 0, 0, 0, 0]
    assert late(61) == [1, 1, 1, 1, 1]
    assert late(400) == [1, 0, 1, 1, 1]


BURNS = slo_status((10, 0, 5))


class SloState:
    """A replicated state with one SLO. Times are relative to the SLO's creation."""

    def __init__(self):
        self.machine = Machine(chain(1))
        self.key = "default", "order"
        for workflow in ("order", "tell"):
            self.machine.do(RegisterWorkflow(workflow, chain(1).hash, "", ""))
        self.put()
        self.began = self.goal.changed_at

    @property
    def goal(self):
        return SLOS.of(self.machine.state)[self.key]

    def put(self, terms=TERMS, name="order"):
        return self.machine.do(PutSlo("default", name, terms, "tell", "ann")).answers[-1]

    def burn(self, at, id, seen=BURNS):
        self.machine.do(RecordSloBurn(*self.key, self.began + at, seen, id))
        return self.goal.open_breach and self.goal.open_breach.id

    def quiet(self, at):
        self.machine.do(RecordSloQuiet(*self.key, self.began + at, TERMS))
        return self.goal.open_breach is None

    def started(self, id, execution_id, problem=""):
        self.machine.do(RecordSloNotification(*self.key, id, execution_id, problem))
        return self.goal.breach.execution_id, self.goal.breach.problem


def test_a_breach_ends_after_a_quiet_period_and_a_stale_observation_does_not_reopen_it():
    decided = SloState()
    assert decided.burn(-3600, "from before the goal") is None
    assert decided.burn(10, "first") == decided.burn(100, "second") == decided.burn(50, "third") == "first"
    decided.started("first", "x1")
    assert not decided.quiet(99 + QUIET_S)
    assert decided.quiet(100 + QUIET_S)
    assert decided.burn(120, "lags") is None
    assert decided.burn(101 + QUIET_S, "") is None, "it was not quiet, but did not burn"
    assert decided.burn(101 + QUIET_S, "next") == "next"
    assert decided.started("first", "x1") == ("", "")


def test_a_breach_stays_open_until_its_alert_is_attempted_and_retains_the_execution_id():
    decided = SloState()
    decided.burn(10, "first")
    assert not decided.quiet(10 * QUIET_S)
    assert decided.started("first", "", "it is gone") == ("", "it is gone")
    assert decided.goal.unnotified_breach is not None
    assert decided.started("first", "x1") == decided.started("first", "", "late news") == ("x1", "")
    assert decided.goal.unnotified_breach is None


def test_a_changed_slo_retains_its_breach_and_ignores_observations_of_its_old_terms():
    decided, looser = SloState(), replace(TERMS, share=0.9)
    assert decided.burn(10, "old", replace(BURNS, terms=looser)) is None
    decided.burn(10, "first")
    decided.started("first", "x1")
    before = build_notification_request(decided.key, "tell", decided.goal.breach)
    assert (decided.put().revision, decided.put(looser).revision) == (1, 2)
    after = build_notification_request(decided.key, "tell", decided.goal.breach)
    assert (after.idempotency_key, after.inputs) == (before.idempotency_key, before.inputs)
    assert not decided.quiet(10 * QUIET_S)
    assert decided.put(replace(TERMS, workflow="tell")).breach is None


def test_voters_that_lag_by_up_to_a_quarter_of_an_hour_make_one_breach_of_each_fault():
    rng, decided, ids = random.Random(1), SloState(), set()
    faults = (1000, 1400), (1500, 2000), (5000, 5300)  # The first two are one flapping fault.
    for now in range(0, 7000, 45):
        for lag_s in (5, 60, 900):
            as_of = now - rng.uniform(0, lag_s)
            if any(since <= as_of < until for since, until in faults):
                ids.add(id := decided.burn(as_of, str(as_of)))
                decided.started(id or "", "x")
            else:
                decided.quiet(as_of)
    assert len(ids - {None}) == 2
    assert decided.goal.open_breach is None


def test_a_tenant_at_its_slo_limit_can_update_slos_but_not_add_any():
    decided = SloState()
    answers = [decided.put(name=f"g{number}") for number in range(state.goals_max)]
    assert [each.limit for each in answers if isinstance(each, CommandRefused)] == ["goals_max"]
    assert decided.put(replace(TERMS, share=0.9)).revision == 2
