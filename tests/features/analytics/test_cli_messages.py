"""Tests the output of the commands and `doctor` for conditions that take weeks or a broken disk to occur."""

from __future__ import annotations

import random
from datetime import UTC, datetime

import pytest

from cli.analytics.common import print_freshness
from cli.analytics.comparison import print_comparison
from cli.analytics.formatting import seconds_text, share_text
from cli.analytics.health import AnalyticsHealth, findings
from cli.analytics.insights import path_text, print_anomalies
from node.api.responses.json_types import render
from node.api.shared.analytics_query import Freshness
from node.features.analytics.insights import responses
from node.features.analytics.insights.anomalies import Anomaly, AnomalyReport
from node.features.analytics.insights.comparison import compare_scopes
from node.features.analytics.insights.outlier_detection import OutlierHour, SuspectedRelease
from node.features.analytics.insights.scope import InsightScope
from node.features.analytics.schema import RowBatch
from tests.features.analytics.insights.synthetic_executions import MONDAY, add
from tests.features.analytics.rig import tables_with
from tests.transcripts import transcribed

NOW = datetime(2026, 12, 30, 12, tzinfo=UTC)
GAP = {
    "since": "2026-12-29T08:00:00Z",
    "until": "2026-12-29T09:00:00Z",
    "why": "not_taken",
    "text": "they left",
}
VOTER = {
    "node": "n1", "is_heard": True, "problem": None, "complete_until": "2026-12-30T11:59:58Z", "untaken": 3,
    "gaps": [], "damaged": [],
}  # fmt: skip
SLO = {
    "name": "quick", "tenant": "shop", "workflow": "order", "notify": "tell", "burning": False, "breach": None,
    "standing": {"executions": 100, "share": 0.9, "budget_left": 0.5, "burns": []},
}  # fmt: skip


def compared(folder, capsys, before, after):
    """Return the summary lines of `compare` for two weeks, whose executions have the steps `before` and `after`."""
    rows, chance, week = RowBatch(), random.Random(1), 7 * 86400
    for since, steps in ((MONDAY, before), (MONDAY + week, after)):
        for at in range(200):
            add(rows, since + at, [(step, s * chance.uniform(0.9, 1.1), *more) for step, s, *more in steps])
    a, b = (
        InsightScope("order", MONDAY, MONDAY + week),
        InsightScope("order", MONDAY + week, MONDAY + 2 * week),
    )
    with tables_with(folder, rows) as tables:
        found = responses.comparison_response(compare_scopes(tables, a, b), a, b, Freshness("n1", b.until))
        print_comparison(responses.round_floats(render(found)))
    return capsys.readouterr().out.partition("\n\n")[0].splitlines()


def test_bigger_orders_are_not_called_a_slower_step(tmp_path, capsys):
    first, cause, mix = compared(tmp_path, capsys, [("item", 1)] * 2, [("item", 1)] * 5)
    assert first == transcribed("order")
    assert cause == transcribed("5", "2")
    assert mix == transcribed()


def test_causes_are_sorted_by_size_and_negligible_ones_are_omitted(tmp_path, capsys):
    before, after = [("log", 0.01), ("pay", 1)], [("log", 0.02), ("pay", 2), ("fraud", 3)]
    _, first, second = compared(tmp_path, capsys, before, after)
    assert first == transcribed("fraud")
    assert second == transcribed("pay")


def test_a_step_overtaken_by_a_slower_parallel_step_contributes_negatively(tmp_path, capsys):
    beside = {"critical": False}
    before, after = [("stock", 2), ("pay", 1, beside)], [("stock", 2, beside), ("pay", 4)]
    _, pay, stock = compared(tmp_path, capsys, before, after)
    assert stock == transcribed("stock")
    assert [round(float(line.split()[0])) for line in (pay, stock)] == [4, -2]


def test_equal_weeks_show_no_difference(tmp_path, capsys):
    [only] = compared(tmp_path, capsys, [("pay", 1)], [("pay", 1)])
    assert only == transcribed("order")


def test_a_repeated_activity_of_an_event_log_is_collapsed():
    assert path_text({"steps": ["a", "b", "b", "a"], "loops": []}) == "a > b ×2 > a"
    assert path_text({"steps": ["a", "b"], "loops": [{"step": "b", "min": 1, "max": 4}]}) == "a > b ×1–4"


def test_numbers_have_three_digits_and_a_share_is_never_rounded_to_100_percent():
    seconds = (0, 0.0004321, 0.99996, 61.26, -150, 86400 * 3)
    assert list(map(seconds_text, seconds)) == ["0 ms", "0.432 ms", "1 s", "61.3 s", "-2.5 min", "3 d"]
    assert list(map(share_text, (0, 0.00002, 0.125, 0.99996, 1))) == [
        "0 %",
        "0.002 %",
        "12.5 %",
        "99.996 %",
        "100 %",
    ]


@pytest.mark.parametrize("as_json", [False, True])
def test_a_gap_is_reported_in_every_output_format(capsys, as_json):
    print_freshness("2026-12-30T11:59:58Z", [GAP], as_json=as_json)
    out, err = capsys.readouterr()
    assert out == ""
    assert err.splitlines()[-1] == transcribed("2026-12-29T08:00:00Z", "2026-12-29T09:00:00Z")


def test_doctor_ignores_healthy_tables_and_voters_that_do_not_support_analytics():
    earlier = {**VOTER, "node": "n2", "is_heard": False, "complete_until": None, "problem": "no such method"}
    assert findings(AnalyticsHealth([VOTER, earlier]), NOW, ["n1"]) == []
    [found] = findings(AnalyticsHealth([VOTER, earlier]), NOW, ["n1", "n2"])
    assert found.text == transcribed("n2")


@pytest.mark.parametrize(
    ("fields", "verdict", "text"),
    [
        ({"complete_until": "2026-12-30T11:00:00Z"}, "warn", transcribed("60 min", "3")),
        ({"problem": "the disk is\x1b full"}, "warn", transcribed("disk", "full")),
        (
            {"damaged": [{"file": "a.parquet", "is_mended": False}], "gaps": [{**GAP, "why": "damaged"}]},
            "warn",
            transcribed("a.parquet"),
        ),
        ({"damaged": [{"file": "a.parquet", "is_mended": True}]}, "unknown", transcribed()),
        ({"gaps": [GAP]}, "warn", transcribed()),
        ({"gaps": [{**GAP, "until": "2026-12-01T00:00:00Z"}]}, "unknown", transcribed()),
        ({"gaps": [{**GAP, "why": "taking_over"}]}, "unknown", transcribed()),
    ],
)
def test_doctor_names_what_is_wrong_with_tables_and_what_to_do(fields, verdict, text):
    [found] = findings(AnalyticsHealth([{**VOTER, **fields}]), NOW, ["n1"])
    assert (found.check, found.verdict, bool(found.what_to_do)) == ("analytics", verdict, True)
    assert found.text == text


def test_doctor_reports_an_open_breach_whose_alert_failed():
    breach = {"until": None, "problem": "the quota is used up"}
    burns, untold = findings(AnalyticsHealth(slos=[{**SLO, "burning": True, "breach": breach}]), NOW, [])
    assert burns.what_to_do == transcribed("THAIYYAL_TENANT=shop", "quick")
    assert untold.text == transcribed("shop/quick", "tell", "quota")
    [well] = findings(
        AnalyticsHealth(slos=[{**SLO, "breach": {**breach, "until": "2026-12-30T10:00:00Z"}}]), NOW, []
    )
    assert well.verdict == "ok"
    [spent] = findings(
        AnalyticsHealth(slos=[{**SLO, "standing": {**SLO["standing"], "budget_left": -1}}]), NOW, []
    )
    assert spent.text == transcribed()


def test_anomaly_output_shows_statistics_or_reports_missing_history(capsys):
    worst = OutlierHour(500_000, 1200, 2.5, 0.5, 0.02, [(499_496, 0.48, 990)])
    slow = Anomaly(
        "order", "pay", "time", 1.8e9, 1.8e9 + 3600, worst, [("x1", 9.0)], SuspectedRelease(4, 3, 1.8e9)
    )
    print_anomalies(render(AnomalyReport([slow], 1, 168, 0)))
    title, numbers, slowest = capsys.readouterr().out.splitlines()
    assert title == transcribed("order", "pay", "2027-01-15 08:00", "2027-01-15 09:00")
    assert (numbers, slowest) == (transcribed("4"), "  x1  9 s")
    print_anomalies(render(AnomalyReport([], 0, 0, 5)))
    assert capsys.readouterr().err == transcribed()
