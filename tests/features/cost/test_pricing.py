"""Tests the calculation of costs from usage and prices, and the validation of price lists."""

from collections import Counter
from decimal import Decimal

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from node.errors import RequestInvalid
from node.features.cost.money import round_preserving_sum
from node.features.cost.pricing import Bill, price_usage
from tests.features.cost.pricing_rig import DAY, bill_of, prices, up, used
from tests.transcripts import transcribed

ONE_AN_HOUR = prices({"per_hour": "1", "parts": {"cpu": "0.6", "memory": "0.4"}})
SPOT = {"class": "spot"}


def amounts_by_workflow(bill):
    """Return the amount for each workflow. Lines without a workflow are summed under `idle`."""
    assert sum(line.billionths for line in bill.lines) == bill.nodes_billionths + bill.meters_billionths
    sums = Counter()
    for line in bill.lines:
        sums[line.workflow or "idle"] += line.amount
    return {name: f"{amount.normalize():f}" for name, amount in sums.items()}


def test_each_part_of_a_price_is_split_by_what_was_occupied_and_the_rest_is_idle():
    usage = used("sized", cpu=1, memory=4) | used("slots", slots=1)
    assert amounts_by_workflow(bill_of(ONE_AN_HOUR, usage, up())) == {
        "sized": "0.35",
        "slots": "0.25",
        "idle": "0.4",
    }


def test_usage_above_capacity_is_scaled_down_and_leaves_no_idle_cost():
    usage = used("a", slots=4) | used("b", cpu=4, memory=8) | used("c", slots=4)
    assert amounts_by_workflow(bill_of(ONE_AN_HOUR, usage, up())) == {
        "a": "0.333333333",
        "b": "0.333333333",
        "c": "0.333333334",
    }


def test_slots_take_no_share_of_a_countable_part():
    with_gpu = prices({"per_hour": "1", "parts": {"cpu": "0.2", "gpu": "0.8"}})
    usage = used("slots", slots=2) | used("train", cpu=1, memory=1, gpu=1)
    assert amounts_by_workflow(bill_of(with_gpu, usage, up(gpu=2))) == {
        "slots": "0.1",
        "train": "0.45",
        "idle": "0.45",
    }


def test_nodes_of_one_kind_are_one_pool_and_other_kinds_and_days_are_not():
    listed = prices({"per_hour": "1"}, {"per_hour": "3", "labels": {"zone": "b"}})
    nodes = up(labels=SPOT) | up(labels=SPOT | {"zone": "b"}) | up(10) | up(labels=SPOT, day=DAY + 1)
    assert amounts_by_workflow(bill_of(listed, used("a", kind="spot", slots=4), nodes)) == {
        "a": "2",
        "idle": "13",
    }
    assert amounts_by_workflow(bill_of(listed, {}, nodes, range(DAY + 1, DAY + 2))) == {"idle": "1"}


def test_lost_attempts_are_lines_of_their_own():
    bill = bill_of(ONE_AN_HOUR, used("a", slots=3, lost={"slots": 1}), up())
    assert amounts_by_workflow(bill) == {"a": "0.75", "idle": "0.25"}
    assert sum(line.amount for line in bill.lines if line.is_lost) == Decimal("0.25")


@pytest.mark.parametrize(
    ("labels", "day", "cost"),
    [
        ({}, DAY, 1),
        (SPOT, DAY - 1, 2),
        (SPOT, DAY, 3),
        (SPOT | {"zone": "a"}, DAY, 3),  # A tie goes to the labels that are listed first.
        (SPOT | {"zone": "a"}, DAY + 1, 5),
        ({"zone": "a"}, DAY, 4),
    ],
)
def test_the_valid_price_row_with_the_most_labels_applies(labels, day, cost):
    listed = prices(
        {"per_hour": "1"},
        {"per_hour": "2", "labels": SPOT},
        {"per_hour": "4", "labels": {"zone": "a"}},
        {"per_hour": "3", "labels": SPOT, "valid_from": "2026-12-13"},
        {"per_hour": "5", "labels": SPOT | {"zone": "a"}, "valid_from": "2026-12-14"},
    )
    assert bill_of(listed, {}, up(labels=labels, day=day)).nodes_cost == cost


def test_meters_are_priced_per_unit_and_unpriced_items_are_listed():
    listed = prices(meters=[{"name": "tokens", "price": "3", "per": 1_000_000}])
    bill = bill_of(listed, used("a", slots=1, meters={"tokens": 1834.0, "sms": 2.0}), up(2))
    assert (bill.meters_cost, bill.nodes_cost) == (Decimal("0.005502"), 0)
    assert {line.what for line in bill.lines if not line.is_priced} == {"sms", "cpu", "memory"}
    assert bill.unpriced_nodes == {"{}": 7200}


@pytest.mark.parametrize(("sent", "received", "cost"), [("1", "5", 109), ("0", "5", 159), ("0", "0", 135)])
def test_each_token_is_charged_once(sent, received, cost):
    listed = {"llm_tokens": "3", "llm_input_tokens": sent, "llm_output_tokens": received}
    meters = {"llm_tokens": 45.0, "llm_input_tokens": 25.0, "llm_output_tokens": 12.0}
    rows = [{"name": name, "price": price} for name, price in listed.items()]
    assert bill_of(prices(meters=rows), used("a", slots=1, meters=meters), up(2)).meters_cost == cost


_HOURS = st.floats(0, 1e4)
_ROW = st.tuples(
    st.integers(0, 1), st.sampled_from(["", "spot", "gone"]), _HOURS, _HOURS, _HOURS, st.floats(0, 1e15)
)


@settings(max_examples=60, deadline=None)
@given(st.lists(_ROW, max_size=8), _HOURS, st.decimals(0, 10**6, places=12), st.integers(0, 4))
def test_lines_add_up_exactly_are_not_negative_and_depend_on_no_order(rows, hours, price, slots):
    listed = prices(
        {"per_hour": f"{price:f}", "parts": {"cpu": "0.333", "memory": "0.333", "gpu": "0.334"}},
        meters=[{"name": "m", "price": f"{price:f}", "per": 7}],
    )
    nodes = up(hours, slots=slots) | up(hours, labels=SPOT, gpu=1) | up(1, day=DAY + 1, cpu=0)
    usage = {}
    for place, (day, kind, slot, cpu, gpu, units) in enumerate(rows):
        more = {"lost": {"cpu": cpu / 3}, "meters": {"m": units}}
        usage |= used(f"w{place}", day=DAY + day, kind=kind, slots=slot, cpu=cpu, gpu=gpu, **more)
    bill, other = bill_of(listed, usage, nodes), bill_of(listed, dict(reversed(usage.items())), nodes)
    amounts_by_workflow(bill)
    assert all(line.billionths >= 0 for line in bill.lines)
    assert sorted(map(repr, bill.lines)) == sorted(map(repr, other.lines))


def test_many_rows_are_priced_in_small_batches_and_add_up_despite_concurrent_changes():
    usage, bill = {}, Bill()
    for number in range(3000):
        usage |= used(f"w{number}", slots=0.001)
    for place, portion in enumerate(price_usage(ONE_AN_HOUR, usage, up(), range(DAY, DAY + 1))):
        assert len(portion.lines) <= 1000
        bill.add(portion)
        usage.popitem()
        next(iter(usage.values())).occupied[""]["slots"] += 100
        usage[DAY, "shop", f"w{2900 - place}"].occupied[""]["slots"] += 100
    assert len(amounts_by_workflow(bill)) > 2900


@given(st.lists(st.integers(0, 10**12), max_size=30), st.integers(0, 9))
def test_rounded_amounts_add_up_to_the_rounded_sum_and_none_is_off_by_a_whole_unit(amounts, digits):
    shown, unit = round_preserving_sum(amounts, digits), 10 ** (9 - digits)
    assert abs(sum(shown) * unit - sum(amounts)) <= unit / 2
    assert all(abs(units * unit - amount) < unit for units, amount in zip(shown, amounts, strict=True))


@pytest.mark.parametrize(
    ("row", "says"),
    [
        ({"per_hour": "-0.1"}, transcribed("per_hour", "0", "1000000")),
        ({"per_hour": "1000000.01"}, transcribed("per_hour", "0", "1000000")),
        ({"per_hour": "0,12"}, transcribed("per_hour")),
        ({"per_hour": "NaN"}, transcribed("per_hour")),
        ({"per_hour": "0.0000000000001"}, transcribed("12")),
        ({"per_hour": "1", "parts": {"cpu": "0.6", "memory": "0.6"}}, transcribed("1.2")),
        ({"per_hour": "1", "parts": {}}, transcribed("0")),
        ({"per_hour": "1", "parts": {"slots": "1"}}, transcribed("slots")),
        ({"per_hour": "1", "valid_from": "01.12.2026"}, transcribed("valid_from")),
        ({"per_hour": "1", "labels": SPOT}, transcribed("nodes[0]")),
    ],
)
def test_an_invalid_row_is_rejected_with_its_position(row, says):
    with pytest.raises(RequestInvalid, match=r"^nodes\[1\]", check=says):
        prices({"per_hour": "1000000", "labels": SPOT}, row)


def test_a_list_has_a_thousand_rows_and_half_a_mebibyte_at_most():
    nodes = [{"per_hour": "1", "labels": {"n": str(number)}} for number in range(1000)]
    assert len(prices(*nodes).nodes) == 1000
    with pytest.raises(RequestInvalid, match="price_rows_max"):
        prices(*nodes, meters=[{"name": "sms", "price": "1"}])
    long = dict.fromkeys("abc", "x" * 200)
    with pytest.raises(RequestInvalid, match="prices_bytes_max"):
        prices(*(row | {"labels": row["labels"] | long} for row in nodes))
