"""Dispatch order: priorities, fair shares of flows, and aging. Compared with a simple model where one exists."""

from __future__ import annotations

import random
import time
from collections import Counter

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from node.coordinator.leader.scheduling.lanes import labels_of
from node.coordinator.leader.scheduling.ready_attempts import key_of
from node.coordinator.leader.scheduling.scheduler import Scheduler
from node.coordinator.leader.scheduling.worker_selection import Worker
from node.coordinator.run import commands as c
from node.coordinator.run.apply import apply
from node.coordinator.state.effects import ReadyAttempt
from tests.unit.coordinator.plans import Machine, chain, start

PLAN = chain(1)


class UnusedSink:
    def submit(self, tasks):
        raise AssertionError("the scheduler does not submit")

    def cancel(self, *key):
        raise AssertionError("the scheduler does not cancel")


def attempts(count: int, *, since: float = 1000.0) -> list[ReadyAttempt]:
    """Attempts of executions "0", "1" …, ready since `since`."""
    machine = Machine(PLAN, now=since)
    commands = [start(PLAN, str(number)) for number in range(count)]
    return apply(machine.state, c.Batch(since, 0.5, 0, commands)).ready


def one_worker(capacity: int = 1, **options: object) -> Scheduler:
    made = Scheduler(**options)  # type: ignore[arg-type]
    made.add_worker(Worker("w", UnusedSink(), capacity, None, {"zone": "a", "disk": "ssd"}))
    return made


def taken(made: Scheduler, now: float = 0.0) -> list[str]:
    """Run one dispatch pass, release its tasks at once, and return their execution ids."""
    found = []
    for worker, batch in made.assign(now)[0]:
        for ready in batch:
            made.assignments.release(worker.id, key_of(ready))
            found.append(ready.execution.id)
    return found


def drained(made: Scheduler, now: float = 0.0) -> list[str]:
    order = []
    while len(made):
        order += taken(made, now)
    return order


@given(
    st.lists(st.tuples(st.integers(0, 9), st.sampled_from(["", "zone", "disk"])), min_size=1, max_size=60),
    st.integers(1, 7),
)
@settings(deadline=None)
def test_a_priority_is_exact_across_label_lanes_and_first_in_first_out_within_one(waiting, capacity):
    labels = {"": {}, "zone": {"zone": "a"}, "disk": {"disk": "ssd"}}
    made = one_worker(capacity)
    for ready, (priority, label) in zip(attempts(len(waiting)), waiting, strict=True):
        made.push(ready, "default", priority, labels=labels_of(labels[label]), flow="t")
    numbered = [(-priority, number) for number, (priority, _) in enumerate(waiting)]
    assert drained(made) == [str(number) for _, number in sorted(numbered)]


def test_a_task_that_a_worker_cannot_take_does_not_block_lower_priorities():
    made = one_worker()
    high, low = attempts(2)
    made.push(high, "default", 9, labels=labels_of({"zone": "elsewhere"}))
    made.push(low, "default", 0)
    assert taken(made) == ["1"]
    made.add_worker(Worker("there", UnusedSink(), 1, None, {"zone": "elsewhere"}))
    assert taken(made) == ["0"]


@pytest.mark.parametrize(
    "weights", [{"a": 1.0, "b": 1.0}, {"a": 3.0, "b": 1.0}, {"a": 5.0, "b": 2.0, "c": 1.0, "d": 0.5}]
)
@pytest.mark.parametrize("lanes", [False, True])
def test_flows_get_their_shares_within_five_percent_over_a_thousand_tasks(weights, lanes):
    """Every flow has a backlog, and a random number of slots frees up. With `lanes`, each flow waits in
    several lanes.
    """
    rng = random.Random(7)
    made = one_worker(0)
    flow_of = {}
    ready = iter(attempts(1200 * len(weights)))
    for number in range(1200):
        for flow, weight in weights.items():
            item = next(ready)
            flow_of[item.execution.id] = flow
            labels = labels_of({"zone": "a"} if lanes and number % 3 else {})
            made.push(item, "default", 5, labels=labels, flow=flow, weight=weight)
    got: Counter[str] = Counter()
    while sum(got.values()) < 1000:
        made.workers["w"].capacity = rng.randint(1, 8)
        got.update(flow_of[id] for id in taken(made))
    total = sum(got.values())
    for flow, weight in weights.items():
        share = total * weight / sum(weights.values())
        assert abs(got[flow] - share) <= 0.05 * share + 1, f"{flow}: {got[flow]} of {share:.0f}"


def test_a_flow_that_sends_one_at_a_time_gets_no_more_than_its_share():
    """The flow is empty after each of its tasks, which must not move it to the front each time."""
    made = one_worker()
    items = attempts(2000)
    for item in items[:1500]:
        made.push(item, "default", 5, flow="heavy", weight=3.0)
    light = iter(items[1500:])
    waiting = next(light)
    made.push(waiting, "default", 5, flow="light", weight=1.0)
    got = 0
    for _ in range(1000):
        if taken(made) == [waiting.execution.id]:
            got += 1
            waiting = next(light)
            made.push(waiting, "default", 5, flow="light", weight=1.0)
    assert abs(got - 250) <= 13


def test_an_idle_flow_accumulates_no_credit():
    made = one_worker()
    items = attempts(300)
    made.push(items[0], "default", 5, flow="late")
    for item in items[1:200]:
        made.push(item, "default", 5, flow="busy")
    for _ in range(100):
        taken(made)
    for item in items[200:]:
        made.push(item, "default", 5, flow="late")
    got = Counter("late" if int(taken(made)[0]) >= 200 else "busy" for _ in range(40))
    assert abs(got["late"] - 20) <= 1


def test_a_new_flow_waits_at_most_one_round_regardless_of_other_backlogs():
    made = one_worker()
    items = attempts(1001)
    for item in items[:1000]:
        made.push(item, "default", 5, flow="long")
    taken(made)
    made.push(items[1000], "default", 5, flow="new")
    assert items[1000].execution.id in [*taken(made), *taken(made)]


def test_fairness_is_within_a_priority_never_across():
    made = one_worker()
    items = attempts(20)
    for item in items[:10]:
        made.push(item, "default", 5, flow="a")
    for item in items[10:]:
        made.push(item, "default", 6, flow="b")
    assert drained(made) == [str(number) for number in (*range(10, 20), *range(10))]


def test_the_lowest_priority_starts_within_its_bound_under_a_full_load_of_the_highest():
    """The task starts within four dispatches after `aging_s`.

    There is one slot, one task per second, and a constant backlog at priority 9.
    """
    made = one_worker(aging_s=60.0, aging_every=4)
    low, *rest = attempts(500)
    made.push(low, "default", 0, flow="low")
    feed = iter(rest)
    for second in range(200):
        for _ in range(2):
            item = next(feed)
            item.attempt.since = 1000.0 + second
            made.push(item, "default", 9, flow="high")
        if "0" in taken(made, 1000.0 + second):
            assert 60 <= second <= 64
            assert made.aged_total == 1
            return
    raise AssertionError("it was starved")


def test_priority_decides_three_of_four_dispatches_when_the_whole_backlog_has_aged():
    made = one_worker(aging_s=10.0, aging_every=4)
    items = attempts(200)
    for item in items[:100]:
        made.push(item, "default", 1, flow="t")
    for item in items[100:]:
        item.attempt.since = 2000.0
        made.push(item, "default", 9, flow="t")
    first = [int(taken(made, 2000.0)[0]) for _ in range(100)]
    assert sum(number < 100 for number in first) == 25
    assert [number for number in first if number < 100] == list(range(25)), "the longest waiting first"
    assert [number for number in first if number >= 100] == list(range(100, 175))


def test_aged_tasks_get_their_turns_within_one_dispatch_pass_and_across_lanes():
    made = one_worker(8, aging_s=10.0, aging_every=4)
    items = attempts(28)
    for item in items[:8]:
        made.push(item, "default", 1, labels=labels_of({"zone": "a"}))
    for item in items[8:]:
        item.attempt.since = 2000.0
        made.push(item, "default", 9)
    assert taken(made, 2000.0) == ["0", "8", "9", "10", "1", "11", "12", "13"]


def test_aging_uses_ready_time_rather_than_arrival_order():
    """After a leader change, attempts arrive in a different order. Only their waiting time counts."""
    made = one_worker(aging_s=10.0, aging_every=1)
    old, new, high = attempts(3)
    old.attempt.since = 900.0
    made.push(high, "default", 9)
    made.push(new, "default", 0)
    made.push(old, "default", 0)
    assert taken(made, 915.0) == ["0"]
    assert taken(made, 1005.0) == ["2"]


def test_a_requeued_task_goes_first_within_its_priority():
    made = one_worker(0)
    first, second, third = attempts(3)
    made.push(first, "default", 5, flow="a")
    made.push(second, "default", 5, flow="b", in_front=True)
    made.push(third, "default", 6, flow="a")
    made.workers["w"].capacity = 3
    assert taken(made) == ["2", "1", "0"]


@given(st.lists(st.tuples(st.sampled_from("pwt"), st.integers(0, 3), st.integers(0, 2)), max_size=200))
@settings(deadline=None)
def test_counts_are_right_and_nothing_is_lost_whatever_is_pushed_withdrawn_and_taken(operations):
    made = one_worker(aging_s=5.0, aging_every=2)
    fresh = iter(attempts(len(operations)))
    waiting: dict[str, ReadyAttempt] = {}
    for now, (operation, priority, flow) in enumerate(operations):
        if operation == "p":
            item = next(fresh)
            item.attempt.since = float(now)
            waiting[item.execution.id] = item
            labels = labels_of({"zone": "a"} if priority == 2 else {})
            made.push(item, "default", priority, labels=labels, flow=str(flow), weight=flow + 1.0)
        elif operation == "w" and waiting:
            item = waiting.pop(list(waiting)[priority % len(waiting)])
            assert made.withdraw(key_of(item)) is item
        elif operation == "t":
            for id in taken(made, float(now)):
                del waiting[id]
        assert len(made) == len(waiting) == sum(made.inspector.backlog().values())
        assert sum(sum(reason.by_priority.values()) for reason in made.inspector.waiting_reasons()) == len(
            waiting
        )
    assert sorted(drained(made)) == sorted(waiting)


def test_the_queue_position_of_an_attempt_is_reported():
    made = one_worker(0, aging_s=30.0)
    items = attempts(6)
    for item, priority, flow in zip(items, (9, 9, 5, 5, 5, 1), "aabaac", strict=True):
        made.push(item, "default", priority, flow=flow)
    standing = made.inspector.queue_position(key_of(items[4]))
    assert standing is not None
    assert (standing.ahead_priority, standing.ahead_flow, standing.waiting_priority) == (2, 1, 3)
    assert standing.ages_at == 1030.0
    assert (standing.workers_fitting, standing.slots_fitting) == (1, 0)
    made.withdraw(key_of(items[0]))
    made.withdraw(key_of(items[3]))
    standing = made.inspector.queue_position(key_of(items[4]))
    assert standing is not None
    assert (standing.ahead_priority, standing.ahead_flow) == (1, 0)
    assert made.inspector.queue_position(key_of(items[0])) is None


def test_withdrawn_attempts_do_not_accumulate_in_memory():
    made = one_worker(0)
    items = attempts(8_000)
    made.push(items[0], "default", 9)
    for item in items[1:]:
        made.push(item, "default", 1)
        made.withdraw(key_of(item))
    [lane] = made._busy.values()
    assert len(lane.ages) < 5000
    assert sum(len(line.entries) for level in lane.levels if level for line in level.lines.values()) < 5000


def test_many_flows_that_come_and_go_are_not_remembered():
    made = one_worker()
    for number, item in enumerate(attempts(5_000)):
        made.push(item, "default", 5, flow=str(number))
        taken(made)
    [queue] = made._queues.values()
    assert len(queue.ledger_of(5).accounts) <= 2048


def test_a_dispatch_costs_about_the_same_with_five_thousand_flows_waiting():
    """Measure from the first push to the last dispatch. The margin allows for the heap of flows and their memory."""
    items = attempts(5_000)

    def cost(flows: int) -> float:
        made = one_worker(32)
        began = time.thread_time()
        for number, item in enumerate(items):
            made.push(item, "default", 5, flow=str(number % flows))
        assert len(drained(made)) == 5_000
        return time.thread_time() - began

    assert min(cost(5_000) for _ in range(3)) < 6 * min(cost(1) for _ in range(3))
