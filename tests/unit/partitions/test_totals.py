"""Totals over several partitions count every tenant and every node once."""

import pytest

from node.coordinator.state.cluster.tenant_homes import TenantHome
from node.coordinator.state.cost.usage import UsageRow
from node.features import schema
from node.features.cost.report.aggregation import CostReportLine, CostTotals
from node.features.cost.report.partitions import merge_reports
from node.features.cost.report.queries import CostPeriod, CostReport


@pytest.mark.parametrize(
    ("source", "target"),
    [
        (TenantHome(0, "open"), TenantHome(1, "incoming")),
        (TenantHome(1, "closed"), TenantHome(1, "incoming")),
        (TenantHome(1, "closed"), TenantHome(1, "open", is_unconfirmed=True)),
        (TenantHome(1, "released"), TenantHome(1, "open")),
        (TenantHome(1, "open"), TenantHome(1, "refused")),
    ],
)
def test_the_usage_of_a_moving_tenant_counts_in_one_partition(source, target):
    counted = []
    for home in (source, target):
        state = schema().state()
        state.tenant_homes["shop"] = home
        for tenant in ("shop", "other"):
            state.usage.rows[1, tenant, "order"] = UsageRow(executions=1)
        counted += [tenant for _, tenant, _ in state.own_usage()]
    assert sorted(counted) == ["other", "other", "shop"]


def report(node_cost, **used):
    total = sum(used.values())
    lines = [CostReportLine("used", amount, tenant=tenant) for tenant, amount in used.items()]
    sums = [*lines, CostReportLine("idle", node_cost - total)]
    totals = CostTotals(node_cost, node_cost - total)
    return CostReport(CostPeriod(1, 1, 0, 0.0, "EUR"), totals, True, sums, "", [], [], [], [(None, total)])


def test_a_merged_cost_report_has_the_most_expensive_groups_and_the_idle_cost_once():
    merged = merge_reports({"default": report(100, a=5, b=30), "eu": report(60, c=20, d=1)}, limit=2)
    assert [(line.what, line.tenant, line.billionths, line.count) for line in merged.sums] == [
        ("used", "b", 30, None),
        ("used", "c", 20, None),
        ("rest", None, 6, 2),
        ("idle", None, 44, None),
    ]
    assert (merged.totals.whole, merged.totals.idle) == (100, 44)
