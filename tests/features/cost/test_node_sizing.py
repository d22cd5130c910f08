"""Tests the recommended node count. The real scheduler runs a load on all nodes, then on the recommended number."""

from __future__ import annotations

import heapq
import random
from statistics import mean

import pytest
from msgspec.structs import replace

from node.coordinator.leader.scheduling.lanes import LaneClaim
from node.coordinator.leader.scheduling.ready_attempts import key_of
from node.coordinator.leader.scheduling.scheduler import Scheduler
from node.coordinator.leader.scheduling.worker_selection import Worker
from node.coordinator.state.cost.usage import add_quantities, per_second
from node.coordinator.state.effects import ReadyAttempt
from node.features.analytics.schema import RowBatch
from node.features.cost.sizes.analytics_queries import MeasureLoad, NodeClassLoad
from node.features.cost.sizes.nodes import NodeClassPool, SizingNode, advise_pool_size
from node.language.messages import ResourceSize
from node.language.policies.resources import GIB
from node.schema.resource_offer import ResourceOffer
from tests.features.analytics.insights.synthetic_executions import MONDAY, add
from tests.features.analytics.rig import tables_with
from tests.transcripts import transcribed
from tests.unit.coordinator.plans import Machine, chain
from tests.unit.coordinator.scheduling.test_scheduler import UnusedSink

CAPACITY = ResourceSize(8000, 16 * GIB)
NODE_RESOURCES = {"slots": 4.0, **per_second(CAPACITY)}
SPAN_S = 3600


def pool_of(count, *, voters=1, **more):
    return NodeClassPool(
        [SizingNode(f"n{each}", each < voters, NODE_RESOURCES) for each in range(count)],
        **{"days": 14, **more},
    )


def waits_on(nodes, tasks):
    """Return how long each task waits on this many nodes. A task is (arrival, seconds, size)."""
    plan = chain(1)
    machine = Machine(plan)
    x = machine.start(plan)
    program, scheduler = machine.state.definitions[x.plan].program, Scheduler()
    for each in range(nodes):
        scheduler.add_worker(worker := Worker(f"n{each}", UnusedSink(), 4, None))
        worker.slots, worker.offer = 4, ResourceOffer(CAPACITY)
    events, waits = [(task[0], place, None, None) for place, task in enumerate(tasks)], [None] * len(tasks)
    heapq.heapify(events)
    while events:
        now, place, worker, ready = heapq.heappop(events)
        if worker is None:
            attempt, size = replace(x.attempts[0], since=now), tasks[place][2]
            own = replace(x, id=str(place), attempts={0: attempt})
            scheduler.push(
                ReadyAttempt(own, own, attempt, 1, program), "default", 5, claim=size and LaneClaim(size, "")
            )
        else:
            scheduler.assignments.release(worker.id, key_of(ready))
        for worker, batch in scheduler.assign(now, at=now)[0] + scheduler.assign_sized(now, at=now)[0]:
            for ready in batch:
                place = int(ready.execution.id)
                waits[place] = now - tasks[place][0]
                heapq.heappush(events, (now + tasks[place][1], place, worker, ready))
    return waits


def measured(tmp_path, tasks, waits, nodes):
    rows, pool = RowBatch(), pool_of(nodes)
    add_quantities(pool.offered, NODE_RESOURCES, nodes * SPAN_S)
    for (arrival, seconds, size), wait in zip(tasks, waits, strict=True):
        occupied = {name: amount * seconds for name, amount in per_second(size).items()}
        add_quantities(pool.occupied, occupied)
        held = {"node_class": "", "occupied": occupied, "reserved": per_second(size) if size else {}}
        add(rows, MONDAY + arrival + wait + seconds, [("s", seconds, held)])
    with tables_with(tmp_path, rows) as tables:
        return pool, MeasureLoad({"": pool.smallest}, MONDAY).answer(tables)[""]


def at_random(count, seconds, *sizes):
    chance = random.Random(1)
    return [
        (chance.uniform(0, SPAN_S), chance.expovariate(1 / seconds), chance.choice(sizes or [None]))
        for _ in range(count)
    ]


def bursts(count, seconds, size=None):
    return [(start + 0.9, seconds, size) for start in range(0, SPAN_S, 300) for _ in range(count)]


@pytest.mark.parametrize(
    ("tasks", "would_do"),
    [
        pytest.param(at_random(750, 10), 3, id="slots"),
        pytest.param(bursts(13, 10), 4, id="bursts"),
        pytest.param(bursts(9, 20, ResourceSize(1000, 6 * GIB)), 6, id="two of which fit on a node"),
        pytest.param(
            at_random(
                600, 12, ResourceSize(500, GIB), ResourceSize(3000, 2 * GIB), ResourceSize(1000, 9 * GIB)
            ),
            7,
            id="mixed",
        ),
    ],
)
def test_the_recommended_node_count_adds_no_waiting_but_sizing_for_the_mean_does(tmp_path, tasks, would_do):
    before = waits_on(10, tasks)
    pool, load = measured(tmp_path, tasks, before, 10)
    advice = advise_pool_size(pool, load)
    assert (advice.verdict, advice.nodes) == ("fewer", would_do)
    assert mean(waits_on(advice.nodes, tasks)) <= mean(before) + 0.01
    assert pool.busy < 0.1
    assert mean(waits_on(1, tasks)) > mean(before) + 0.2


def test_nodes_that_are_seldom_busy_but_then_full_are_all_needed(tmp_path):
    tasks = bursts(60, 2)
    pool, load = measured(tmp_path, tasks, waits_on(5, tasks), 5)
    assert pool.busy == pytest.approx(0.02)
    assert (load.peak, advise_pool_size(pool, load).verdict) == (pytest.approx(5, rel=1e-3), "keep")


def test_short_tasks_that_are_reported_together_are_not_a_peak(tmp_path):
    _, load = measured(tmp_path, [(10.5, 0.001, None)] * 400, [0] * 400, 5)
    assert load.peak == pytest.approx(0.1, rel=0.01)


def test_a_summarized_loop_is_spread_over_its_duration_for_each_node_class(tmp_path):
    rows = RowBatch()
    by_class = {"spot": {"slots": 800.0}, "": {"cpu": 400.0, "memory": 100.0}}
    add(rows, MONDAY + 100, [("each", 100, {"node_class": "", "items": 9, "occupied_by_class": by_class})])
    rows.steps[0].ready_at = MONDAY * 10**6
    with tables_with(tmp_path, rows) as tables:
        loads = MeasureLoad({"": NODE_RESOURCES, "spot": NODE_RESOURCES, "idle": {}}, MONDAY).answer(tables)
    assert {kind: load.peak for kind, load in loads.items()} == {"spot": 2, "": 0.5}


LIGHT = NodeClassLoad(1000, 100.0, 0.0, 0.1, 0.2)


def test_voters_stay_and_one_without_slots_does_no_work():
    assert advise_pool_size(pool_of(5, voters=3), LIGHT).nodes == 3
    pool = pool_of(5)
    pool.nodes[0] = SizingNode("n0", True, {})
    assert advise_pool_size(pool, LIGHT).nodes == 2
    assert advise_pool_size(pool_of(2, voters=0), NodeClassLoad()).nodes == 0


def test_the_node_that_the_largest_step_needs_is_named():
    pool = pool_of(5)
    pool.nodes[4] = SizingNode("big", False, NODE_RESOURCES | {"memory": 64.0})
    advice = advise_pool_size(pool, replace(LIGHT, largest={"cpu": 1.0, "memory": 40.0}))
    assert advice.nodes == 3
    assert advice.why[-1] == transcribed("big")


def test_too_few_attempts_or_incomplete_tables_give_no_recommendation():
    advice = advise_pool_size(pool_of(5, days=2), replace(LIGHT, attempts=99))
    assert (advice.verdict, advice.nodes) == ("too_few", None)
    advice = advise_pool_size(pool_of(5, occupied={"slots": 200.0}), LIGHT)
    assert (advice.verdict, advice.nodes, "50 %" in advice.why[0]) == ("incomplete", None, True)
