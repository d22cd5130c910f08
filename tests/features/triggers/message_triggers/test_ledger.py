"""Tests the edge cases of the message ledger and of partition placement, without I/O."""

from __future__ import annotations

from collections import Counter

from node.features.triggers.message_triggers import ledger
from node.features.triggers.message_triggers.ledger import LedgerPlanner, PartitionLedger
from node.features.triggers.message_triggers.placement import place_assignments
from node.features.triggers.message_triggers.rows import PARTITIONS, TriggerPartition
from node.worker.hosts.interfaces import TriggerItem


def message(value, *, id=None, problem=""):
    return TriggerItem(True, value, None, id, True, None, problem)


def opened(row, *, batch=1):
    row.open(0)
    return LedgerPlanner("", row.copy(), has_positions=False, batch=batch, salt="s", equals=False)


def started(row, ids):
    """Deliver and acknowledge these IDs in a new consumer session, and return those that start an execution."""
    planner = opened(row)
    steps = planner.plan([message(id, id=id) for id in ids])
    for each in steps:
        assert row.is_next(each.step)
        row.advance(each.step)
    planner.acknowledged(steps)
    row.release(planner.ledger.released)
    assert row == planner.ledger
    return "".join(read.value for each in steps for read in each.messages)


def test_a_ledger_step_applies_once_in_order_and_only_in_its_session():
    row = PartitionLedger()
    first, second = [each.step for each in opened(row).plan([message("a"), message("b")])]
    assert (row.is_next(first), row.is_next(second)) == (True, False)
    row.advance(first)
    assert (row.is_next(first), row.is_next(second)) == (False, True)
    opened(row)
    assert (row.is_next(first), row.is_next(second)) == (False, False)


def test_recently_acknowledged_ids_are_deduplicated_also_after_a_reload(monkeypatch):
    monkeypatch.setattr(ledger, "ACKED_IDS_MAX", 3)
    row = PartitionLedger()
    assert started(row, "abcd") == "abcd"
    row = PARTITIONS.unpack(PARTITIONS.pack(TriggerPartition("latest", row))).ledger
    assert [started(row, ids) for ids in ("bcd", "bcd", "a")] == ["", "", "a"]


def test_an_id_outlasts_one_sweep_and_not_two():
    row = PartitionLedger()
    started(row, "ab")
    row.advance(opened(row).sweep().step)
    assert started(row, "a") == ""
    row.advance(opened(row).sweep().step)
    assert started(row, "ab") == "b"


def test_a_batch_ends_before_it_is_too_big_and_an_unreadable_message_is_alone(monkeypatch):
    monkeypatch.setattr(ledger, "BATCH_BYTES_MAX", 25)
    reads = [*[message("x" * 10)] * 3, message(None, problem="too big"), message("y" * 99), message("z")]
    assert [len(each.messages) for each in opened(PartitionLedger(), batch=10).plan(reads)] == [2, 1, 1, 1, 1]


def test_a_moving_partition_is_unassigned_first_and_then_placement_is_stable():
    fitting = {("t", "s", str(number)): ("a", "b", "c") for number in range(9)}
    between = place_assignments(fitting, dict.fromkeys(fitting, "a"), {})
    after = place_assignments(fitting, between, {})
    assert (Counter(between.values()), Counter(after.values())) == ({"a": 3}, {"a": 3, "b": 3, "c": 3})
    assert place_assignments(fitting, after, {}) == after


def test_the_newest_ids_that_were_never_acknowledged_outlast_all_sweeps(monkeypatch):
    monkeypatch.setattr(ledger, "ORPHANED_IDS_MAX", 3)
    row = PartitionLedger()
    for ids in ("ab", "cd", "cd"):
        for each in opened(row).plan([message(id, id=id) for id in ids]):
            row.advance(each.step)
    for _ in range(3):
        row.advance(opened(row).sweep().step)
    assert started(row, "abcd") == "a"


def test_rejected_messages_stored_as_text_are_distinguished_by_that_text():
    row = PartitionLedger()
    row.advance(opened(row).plan([message("[1]", problem="too many")])[0].step)
    steps = opened(row).plan([message(text, problem="too many") for text in ("[2]", "[1]")])
    assert [read.value for each in steps for read in each.messages] == ["[2]"]
