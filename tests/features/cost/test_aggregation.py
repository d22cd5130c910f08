"""Tests how cost reports aggregate the lines of a bill, and split them using the real analytics tables."""

import msgspec
import pytest

from node.features.analytics.schema import ExecutionRow, RowBatch, StepRow
from node.features.cost.money import format_fixed_point
from node.features.cost.report.aggregation import CostAggregator, allocate_cost
from node.features.cost.report.analytics_queries import SplitCharges
from tests.features.analytics.rig import tables_with
from tests.features.cost.pricing_rig import DAY, HOUR, bill_of, prices, up, used

SPOT = {"class": "spot"}
# One slot-hour costs 0.25 on the first day, 0.50 on the second, and 0.05 on spot nodes.
PRICES = prices(
    {"per_hour": "1"},
    {"per_hour": "2", "valid_from": "2026-12-14"},
    {"per_hour": "0.2", "labels": SPOT},
    meters=[{"name": "sms", "price": "0.1"}],
)
NODES = up(24) | up(24, day=DAY + 1) | up(24, labels=SPOT)
USAGE = (
    used("order", slots=4, lost={"slots": 1}, meters={"sms": 3.0})
    | used("order", day=DAY + 1, slots=2)
    | used("loop", slots=1)
    | used("train", tenant="lab", cpu=2, memory=4)
)
USAGE[DAY, "shop", "loop"].occupied["spot"] = {"slots": 2 * HOUR}
BILL = bill_of(PRICES, USAGE, NODES)


def add_execution(rows, id, workflow, *steps, tenant="shop", **tags):
    """Add an execution to `rows`.

    Each step is (ID, start hour, end hour, other columns). Hours count from the start of the first day.
    """
    ended = int((DAY + 5) * 86_400e6)
    rows.executions.append(
        ExecutionRow(id, 1, tenant, workflow, 1, "run", "completed", 0, ended, 1.0, tags=tags)
    )
    for step, *hours, more in steps:
        times = [int((DAY * 24 + hour) * HOUR * 1e6) for hour in hours]
        more = {"node_class": "", "occupied": {"slots": (hours[1] - hours[0]) * HOUR}} | more
        rows.steps.append(
            StepRow(
                id, tenant, workflow, 1, "run", ended, 1, step, "t", (), 1, "completed", *times, 1.0, **more
            )
        )


@pytest.fixture(scope="module")
def tables(tmp_path_factory):
    """Tables that lack one hour of `order` on the second day, because that execution is still running."""
    rows = RowBatch()
    pay = [("pay", 1, 2, {"lost": True}), ("pay", 2, 3, {"meters": {"sms": 3.0}})]
    add_execution(rows, "x1", "order", *pay, team="red")
    add_execution(rows, "x2", "order", ("ship", 22, 25, {}), team="it's")
    by_class = {"": {"slots": HOUR}, "spot": {"slots": 2 * HOUR}}
    add_execution(
        rows, "x3", "loop", ("each", 1, 3, {"occupied": {"slots": 3 * HOUR}, "occupied_by_class": by_class})
    )
    sized = {"occupied": {"cpu": 2 * HOUR, "memory": 4 * HOUR}, "reserved": {"cpu": 2.0, "memory": 4.0}}
    add_execution(rows, "x4", "train", ("fit", 23, 24, sized), tenant="lab", team="red")
    add_execution(rows, "x5", "order", ("pay", 1, 2, {}), tenant="not asked for", team="red")
    with tables_with(tmp_path_factory.mktemp("sums"), rows) as found:
        yield found


def report(by, *, tables=None, limit=100, tag="team"):
    summing = CostAggregator(by)
    summing.add(BILL.lines)
    sums = [each for some in summing.sums(limit) for each in some]
    if summing.charges:
        charges = msgspec.json.encode(list(summing.charges.values())).decode()
        shares = SplitCharges(charges, DAY, by, tag, limit).answer(tables)
        sums = allocate_cost(summing.totals.whole - summing.totals.idle, shares, by_tag=by == "tag") + sums
    assert sum(each.billionths for each in sums) == summing.totals.whole == 77_100_000_000
    return [describe_line(each) for each in sums]


def describe_line(each):
    name = each.name or each.workflow or each.tenant or each.what
    words = (each.day and each.day - DAY, name, each.count, format_fixed_point(each.billionths).rstrip("0"))
    return " ".join(str(word) for word in words if word is not None)


def test_the_most_expensive_have_their_own_lines_and_the_rest_share_one():
    assert report("workflow") == ["order 2.3", "train 0.5", "loop 0.35", "idle 73.95"]
    assert report("workflow", limit=1) == ["order 2.3", "rest 2 0.85", "idle 73.95"]
    assert report("tenant") == ["shop 2.65", "lab 0.5", "idle 73.95"]


def test_grouping_by_day_and_workflow_lists_the_most_expensive_across_all_days():
    assert sorted(report("day", limit=1)) == ["0 idle 26.95", "0 used 2.15", "1 idle 47.", "1 used 1."]
    by_both = ["0 idle 26.95", "0 order 1.3", "0 rest 2 0.85", "1 idle 47.", "1 order 1."]
    assert sorted(report("day,workflow", limit=1)) == by_both


def test_costs_are_split_at_each_day_and_class_price_and_missing_usage_gets_a_line(tables):
    end = ["not_in_tables 0.5", "idle 73.95"]
    assert report("step", tables=tables) == ["ship 1.", "pay 0.8", "fit 0.5", "each 0.35", *end]
    assert report("execution", tables=tables, limit=2) == ["x2 1.", "x1 0.8", "rest 2 0.85", *end]
    assert report("tag", tables=tables) == ["red 1.3", "it's 1.", "untagged 0.35", *end]
    assert report("tag", tables=tables, tag="'] {x} $1 --") == ["untagged 2.65", *end]
