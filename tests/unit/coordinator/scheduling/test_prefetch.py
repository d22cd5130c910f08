"""The prefetch window: short tasks and I/O fill the worker, while long tasks stay queued in order at the leader."""

from __future__ import annotations

import heapq

import pytest
from msgspec.structs import replace

from node.coordinator.leader.scheduling.prefetch import IDLE_S, START_PER_SLOT, PrefetchWindow
from node.coordinator.settings import Settings
from node.language.messages import Usage
from tests.unit.coordinator.plans import chain, done, waits
from tests.unit.coordinator.rig import running
from tests.waiting import until

TARGET = 0.05


def simulate_worker(
    window: PrefetchWindow,
    *,
    slots: int,
    task_s: float,
    tasks: int,
    lag_s: float = 0.001,
    credits_max: int = 640,
    is_io: bool = False,
) -> tuple[float, float]:
    """Simulate a worker that runs `slots` tasks at a time and always has a full prefetch window.

    Return the total seconds, and the longest wait among the second half of the tasks.
    """
    now = 0.0
    free = [0.0] * slots
    in_flight: list[tuple[float, float]] = []  # (end time, dispatch time)
    waits = []
    left = tasks
    while left or in_flight:
        while left and len(in_flight) < min(window.size, credits_max):
            begins = max(heapq.heappop(free), now)
            heapq.heappush(free, begins + task_s)
            heapq.heappush(in_flight, (begins + task_s, now))
            left -= 1
        ends, handed_at = heapq.heappop(in_flight)
        now = ends
        waits.append(ends - handed_at - task_s)
        if is_io:
            window.on_io_attempt_ended(handed_at, len(in_flight) + 1, now)
        else:
            window.on_attempt_ended(waits[-1] + lag_s, task_s, handed_at, len(in_flight) + 1, now)
    return now, max(waits[len(waits) // 2 :])


@pytest.mark.parametrize("task_s", [0.0002, 0.002, 0.02, 0.2, 2.0])
@pytest.mark.parametrize("slots", [1, 2, 16])
def test_slots_stay_busy_and_nothing_waits_long_at_the_worker(task_s, slots):
    window = PrefetchWindow(slots, TARGET)
    took, wait = simulate_worker(window, slots=slots, task_s=task_s, tasks=3000)
    assert took <= 1.05 * 3000 * task_s / slots + 0.1
    assert wait <= 2 * TARGET + 2 * task_s


@pytest.mark.parametrize("task_s", [0.002, 0.01, 0.02])
def test_waits_measured_under_a_smaller_window_do_not_grow_it_past_its_target(task_s):
    window = PrefetchWindow(2, TARGET)
    window.on_attempt_ended(4 * TARGET, task_s, 0.0, 16, 1.0)
    for _ in range(40):
        window.on_attempt_ended(0.0, task_s, 2.0, int(window.size), 2.0)
    assert window.size == pytest.approx(2 * (1 + TARGET / task_s))


def test_short_tasks_keep_their_window_when_reports_are_processed_late():
    """A busy leader overestimates every wait by its own delay. Small batches would make it busier."""
    window = PrefetchWindow(2, TARGET)
    simulate_worker(window, slots=2, task_s=0.0001, tasks=3000, lag_s=0.2)
    assert window.size >= 150


def test_io_bound_tasks_fill_the_worker():
    """Nothing waits at the worker, so the window grows to all of its credits."""
    window = PrefetchWindow(2, TARGET)
    simulate_worker(window, slots=512, task_s=0.1, tasks=5000)
    assert window.size >= 512


def test_io_is_not_throttled_when_reports_are_processed_late():
    """Round-trip time does not count as time spent in a queue."""
    window = PrefetchWindow(2, TARGET)
    simulate_worker(window, slots=512, task_s=0.5, tasks=5000, lag_s=0.2, is_io=True)
    assert window.size >= 512


def test_concurrent_io_does_not_let_long_computations_pile_up_at_the_worker():
    window = PrefetchWindow(2, TARGET)
    simulate_worker(window, slots=2, task_s=0.5, tasks=200)
    for _ in range(100):
        window.on_io_attempt_ended(0.0, int(window.size), 60.0)
    assert window.size <= 5


def test_the_window_shrinks_when_short_tasks_give_way_to_long_ones():
    window = PrefetchWindow(2, TARGET)
    simulate_worker(window, slots=2, task_s=0.0002, tasks=3000)
    assert window.size > 100
    simulate_worker(window, slots=2, task_s=0.5, tasks=1000)
    assert window.size <= 5


def test_adding_slots_raises_the_target_before_the_next_report():
    window = PrefetchWindow(2, TARGET)
    simulate_worker(window, slots=2, task_s=0.01, tasks=100)
    before = window.aim
    window.resize(6)
    assert window.aim == 3 * before > 0


def test_the_window_resets_after_an_idle_period():
    window = PrefetchWindow(2, TARGET)
    simulate_worker(window, slots=2, task_s=0.0002, tasks=3000)
    window.reset_if_idle(1.0)
    assert window.size > 2 * START_PER_SLOT
    window.reset_if_idle(2.0 + IDLE_S)
    assert window.size == 2 * START_PER_SLOT


async def test_a_high_priority_task_overtakes_a_backlog_because_prefetch_is_limited(tmp_path):
    plan = chain(1, effect="read")
    settings = Settings()
    async with running(tmp_path, {"plan": plan}, behave=lambda task: None, settings=settings) as rig:
        rig.engine.leader.roster.detach("w1", "replaced")
        rig.engine.leader.roster.attach("w1", rig.workers, capacity=640, slots=2)
        await rig.engine.starts.start([rig.request(priority=0) for _ in range(200)])
        assert len(rig.workers.running) == 2 * START_PER_SLOT
        [high] = await rig.engine.starts.start([rig.request(priority=9)])
        first = next(iter(rig.workers.running.values()))
        rig.workers.behave = lambda task: done(plan, task.segment)
        rig.workers.finish(first.task, done(plan, 0))
        ended = await rig.engine.executions.get(high.id, wait_s=5.0)
        assert ended.status == "completed"
        seen = [task.execution_id for task in rig.workers.seen]
        assert seen.index(high.id) <= 2 * START_PER_SLOT


async def test_tasks_that_only_start_a_wait_widen_the_window(tmp_path):
    plan = chain(1, effect="read")
    async with running(tmp_path, {"plan": plan}, behave=lambda task: None) as rig:
        rig.engine.leader.roster.detach("w1", "replaced")
        rig.engine.leader.roster.attach("w1", rig.workers, capacity=640, slots=2)
        await rig.engine.starts.start([rig.request() for _ in range(200)])
        first = next(iter(rig.workers.running.values()))
        rig.workers.finish(first.task, replace(waits(plan, 0, "signal", name="go"), usage=Usage(wall_us=10)))
        await until(lambda: len(rig.workers.running) > 4 * START_PER_SLOT)
