"""Tests which worker gets an attempt when workers are in several regions. The leader is in `home`."""

from __future__ import annotations

import heapq
from collections import Counter
from typing import Any

import pytest

from node.coordinator.leader.scheduling.lanes import LaneClaim, labels_of
from node.coordinator.leader.scheduling.prefetch import PrefetchWindow
from node.coordinator.leader.scheduling.ready_attempts import key_of
from node.coordinator.leader.scheduling.scheduler import Scheduler
from node.coordinator.leader.scheduling.worker_selection import Worker
from node.coordinator.state.effects import ReadyAttempt
from node.coordinator.state.executions.execution import Attempt
from node.features.regions.scheduling.selection import HOLD_S_MAX, MultiRegionContext
from node.language.messages import ResourceSize
from node.language.policies.policy import parse_policy
from node.language.policies.regions import REGION
from node.language.policies.resources import GIB
from node.schema.resource_offer import ResourceOffer
from tests.unit.coordinator.plans import Machine, chain
from tests.unit.coordinator.scheduling.test_scheduler import UnusedSink

WAYS_S = {"farthest": 0.2, "far": 0.08, "home": 0.0}
PREFETCH_S = 0.05


class World:
    """A worker in each region, named after it, and tasks of one step."""

    def __init__(self, *, slots: int = 2, credits: int = 1000, regions: Any = WAYS_S) -> None:
        self.scheduler = scheduler = Scheduler()
        self.selector = scheduler.selector = MultiRegionContext(scheduler.workers, scheduler, PREFETCH_S)
        for region in regions:
            window = PrefetchWindow(slots, PREFETCH_S)
            worker = Worker(region, UnusedSink(), credits, None, {REGION: region}, window)
            worker.slots, worker.offer = slots, ResourceOffer(ResourceSize(2000, 4 * GIB), 4 * GIB)
            worker.way_s = window.way_s = WAYS_S[region]
            scheduler.add_worker(worker)
        plan = chain(1)
        machine = Machine(plan)
        self._x = machine.start(plan, "x")
        self.program = machine.state.definitions[plan.hash].program
        self._number = 0

    def push(
        self, count: int, policy: Any = None, *, now: float = 0.0, claim: LaneClaim | None = None
    ) -> None:
        labels = labels_of(parse_policy(policy or {}).labels)
        for _ in range(count):
            self._number += 1
            attempt = Attempt(0, self._number, since=now)
            scope = type(self._x)(**{name: getattr(self._x, name) for name in self._x.__struct_fields__})
            scope.attempts = {0: attempt}
            ready = ReadyAttempt(scope, scope, attempt, self._number, self.program)
            self.scheduler.push(ready, "default", 5, labels=labels, claim=claim)

    def given(self, count: int, policy: Any = None, *, now: float = 0.0) -> dict[str, int]:
        self.push(count, policy, now=now)
        return {worker.id: len(batch) for worker, batch in self.scheduler.assign(now, at=now)[0]}


def test_free_slots_are_taken_from_home_outwards_and_then_all_windows_fill_alike() -> None:
    world = World()
    assert [world.given(2) for _ in range(3)] == [{"home": 2}, {"far": 2}, {"farthest": 2}]
    assert world.given(12) == {"home": 4, "far": 4, "farthest": 4}


def test_a_required_region_gets_all_and_the_rest_waits() -> None:
    world = World(credits=3)
    assert world.given(5, {"region": "farthest"}) == {"farthest": 3}
    assert world.given(1) == {"home": 1}
    assert len(world.scheduler) == 2


def test_preferred_regions_are_filled_in_their_order_and_then_the_nearest() -> None:
    world, policy = World(credits=3), {"prefer": ["nowhere", "farthest", "far"]}
    assert [world.given(3, policy) for _ in range(3)] == [{"farthest": 3}, {"far": 3}, {"home": 3}]


def test_a_preferred_label_outranks_distance_but_not_a_preferred_region() -> None:
    world, wish = World(), {"labels": {"prefer:disk": "ssd"}}
    world.scheduler.workers["farthest"].labels["disk"] = "ssd"
    assert world.given(1, wish) == {"farthest": 1}
    assert world.given(1, wish | {"prefer": ["far"]}) == {"far": 1}


def test_a_short_task_waits_for_a_nearby_worker_only_briefly_and_in_a_short_queue() -> None:
    world = World(regions=["farthest", "home"])
    world.program.record_duration(0, 0.001)
    assert world.given(20) == {"home": 16}
    assert world.selector.has_held_back
    assert world.given(0, now=0.3) == {"farthest": 4}, "what home has is overdue"

    world = World(regions=["farthest", "home"])
    world.program.record_duration(0, 0.001)
    assert world.given(1000) == {"home": 16, "farthest": 16}

    world = World(regions=["farthest", "home"])
    world.program.record_duration(0, 0.001)
    world.given(16)
    world.push(1, now=-HOLD_S_MAX - 0.1)
    assert world.given(0) == {"farthest": 1}


def test_one_long_task_keeps_one_slot_and_the_short_ones_stay_beside_it() -> None:
    world = World()
    assert world.given(1) == {"home": 1}
    world.program.record_duration(0, 0.001)
    assert world.given(10) == {"home": 10}


def test_tasks_that_only_await_stay_at_home_until_its_window_is_full() -> None:
    world = World()
    world.program.record_duration(0, 2.0, is_io=True)
    assert world.given(20) == {"home": 16, "far": 4}


def test_steps_with_resources_follow_the_same_order() -> None:
    world, claim = World(), LaneClaim(ResourceSize(2000, GIB), "")
    world.push(1, {"prefer": ["farthest"]}, claim=claim)
    world.push(2, claim=claim)
    assert [worker.id for worker, _ in world.scheduler.assign_sized(0.0)[0]] == ["farthest", "home", "far"]


def test_a_hedge_goes_to_the_nearest_other_worker() -> None:
    world = World()
    world.given(1)
    world.scheduler.workers["far"].capacity = 1
    [key] = world.scheduler.assignments.running_keys()
    assert world.scheduler.assignments.hedge_worker_for(key, "default", ()).id == "far"


def worked(world: World, task_s: float, seconds: float, *, waiting: int) -> Counter[str]:
    """Simulate a constant load of `waiting` tasks. Return the tasks completed per region in the second half."""
    scheduler, now, done = world.scheduler, 0.0, Counter[str]()
    free = {id: [0.0] * worker.slots for id, worker in scheduler.workers.items()}
    reports: list[tuple[float, str, Any]] = []
    while now < seconds:
        world.push(waiting - len(scheduler) - scheduler.running, now=now)
        for worker, batch in scheduler.assign(now, at=now)[0]:
            for ready in batch:
                ends = max(heapq.heappop(free[worker.id]), now + worker.way_s / 2) + task_s
                heapq.heappush(free[worker.id], ends)
                heapq.heappush(reports, (ends + worker.way_s / 2, worker.id, key_of(ready)))
        now, id, key = heapq.heappop(reports)
        worker = scheduler.workers[id]
        handed_at, in_flight = worker.dispatched[key][0], len(worker.running)
        scheduler.assignments.release(id, key)
        world.program.record_duration(0, task_s)
        worker.window.on_attempt_ended(now - handed_at - task_s, task_s, handed_at, in_flight, now)
        done[id] += now > seconds / 2
    return +done


@pytest.mark.parametrize("task_s", [0.01, 0.1])
def test_far_workers_do_as_much_as_near_ones_under_a_backlog(task_s: float) -> None:
    seconds = task_s * 200
    done = worked(World(), task_s, seconds, waiting=300)
    assert done == pytest.approx(dict.fromkeys(WAYS_S, seconds / task_s), rel=0.05)


def test_what_home_can_do_in_time_stays_at_home() -> None:
    assert worked(World(), 0.002, 1.0, waiting=30).keys() == {"home"}


@pytest.mark.parametrize("name", ["", "=placer"])
def test_a_step_label_that_resembles_a_pseudo_label_matches_no_worker(name: str) -> None:
    assert World().given(1, {"labels": {name: "gpu"}}) == {}


def test_a_label_without_a_name_is_listed_as_a_reason_for_waiting() -> None:
    world = World()
    world.push(1, {"labels": {"": "gpu"}})
    assert [each.labels for each in world.scheduler.inspector.waiting_reasons()] == [{"": "gpu"}]
