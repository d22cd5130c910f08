"""Tests the limits and validation of saved queries and dashboards.

`test_slo_and_saved_query_api.py` tests the routes.
"""

from __future__ import annotations

import pytest

from node.coordinator.state.effects import CommandRefused
from node.features.analytics.saved_queries import state
from node.features.analytics.saved_queries.analytics_queries import CheckQueries
from node.features.analytics.saved_queries.state import (
    DashboardPanel,
    DeleteSavedQuery,
    PutDashboard,
    PutSavedQuery,
)
from node.features.analytics.schema import RowBatch
from tests.features.analytics.rig import tables_with
from tests.transcripts import transcribed
from tests.unit.coordinator.plans import Machine


def query(name, sql="select 1", tenant="shop"):
    return PutSavedQuery(tenant, name, sql, "", "ann")


def dashboard(name, sql="select 1", tenant="shop"):
    return PutDashboard(tenant, name, "", (DashboardPanel("", "", sql, "table"),), "ann")


def limits(machine, *commands):
    return [each.limit for each in machine.do(*commands).answers if isinstance(each, CommandRefused)]


@pytest.mark.parametrize(("put", "limit"), [(query, "saved_queries_max"), (dashboard, "dashboards_max")])
def test_a_tenant_at_its_limit_can_update_its_items_and_does_not_affect_other_tenants(put, limit):
    machine = Machine()
    assert limits(machine, *(put(f"n{number}") for number in range(getattr(state, limit)))) == []
    assert limits(machine, put("more")) == [limit]
    assert limits(machine, put("n0", "select 2"), put("more", tenant="other")) == []


@pytest.mark.parametrize("put", [query, dashboard])
def test_bytes_are_counted_and_not_characters(put):
    machine, half = Machine(), "é" * (state.saved_bytes_max // 4)
    assert limits(machine, put("a", half), put("b", half), put("b", "è" + half[1:])) == []
    assert limits(machine, put("c", "1")) == ["saved_bytes_max"]


def test_only_dashboards_of_the_same_tenant_prevent_deleting_a_query():
    machine, panels = Machine(), (DashboardPanel("", "q", "", "bars"),)
    machine.do(query("q"), query("q", tenant="other"))
    machine.do(*(PutDashboard("shop", f"d{number}", "", panels, "ann") for number in range(7)))
    held, gone = machine.do(DeleteSavedQuery("shop", "q"), DeleteSavedQuery("other", "q")).answers
    assert (held.code, held.message.partition(";")[0]) == ("conflict", "the query q is in use")
    assert gone is None


def test_sql_is_bound_and_not_run(tmp_path):
    expected = {
        "select step, median(ran_s) from steps group by all": "",
        "select error('it ran') from range(1)": "",
        "select sum(hash(range)) from range(1000000000000)": "",
        "selec 1": "syntax error",
        "select durations from executions": "duration_s",
        "select * from step": "does not exist",
    }
    forbidden = ["select 1; select 2", "drop view steps", "select * from read_text('x')", "-- nothing"]
    with tables_with(tmp_path, RowBatch()) as tables:
        faults = CheckQueries(list(expected)).answer(tables)
        assert list(CheckQueries(forbidden).answer(tables)) == [transcribed()] * 4
    for (sql, words), fault in zip(expected.items(), faults, strict=True):
        assert words in fault if words else not fault, (sql, fault)
