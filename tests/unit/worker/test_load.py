"""Tests for computing runner utilization from task start times and durations."""

from __future__ import annotations

import pytest

from node.worker.autoscaling.load import LoadMeter
from node.worker.messages import SegmentKind, Task, TaskFrame
from node.worker.scheduling.dispatch import Dispatch, SegmentProfile
from node.worker.supervision.runner_slot import BusyTime, RunnerSlot

IO_TASKS_MAX = 100
_TASK = Task("x", 0, (), 1, b"plan", {}, None, None, None, None, "key", None)


def dispatch(*, handed_at: float = 0.0, is_io: bool = False, cost_s: float = 0.001) -> Dispatch:
    profile = SegmentProfile(SegmentKind(is_io, "s", "t", 1, 2), cost_s * 1e6)
    return Dispatch(
        TaskFrame(_TASK, "pure"), ("x", 0, (), 1), 1.0, profile, assigned_at=handed_at, is_io=is_io
    )


def runner(*tasks: Dispatch) -> RunnerSlot:
    cpu = [task for task in tasks if not task.is_io]
    return RunnerSlot(
        tasks=dict(enumerate(tasks)),
        cpu=len(cpu),
        cpu_cost_us=sum(task.profile.cost_us for task in cpu if task.profile is not None),
        busy=BusyTime(0.0),
    )


def steady(runners: list[RunnerSlot], *, wanted: bool = False, backlog: tuple[Dispatch, ...] = ()) -> float:
    """Return the meter's steady-state reading."""
    meter = LoadMeter(0.0, IO_TASKS_MAX)
    for second in range(1, 30):
        read = meter.demand(second, runners, backlog) if wanted else meter.busy(second, runners)
    return round(read, 2)


def test_a_runner_with_a_long_task_is_busy_and_one_without_is_not():
    assert steady([runner(dispatch()), runner()]) == 1.0


def test_io_takes_its_share_of_a_runner():
    assert steady([runner(*[dispatch(is_io=True)] * 25)]) == 0.25
    assert steady([runner(dispatch(), *[dispatch(is_io=True)] * 25)]) == 1.0


def test_short_tasks_count_with_the_time_that_they_ran():
    busy = BusyTime(0.0)
    for number in range(30):
        busy.ended(0.01, 0.02 * number)
    assert busy.take(1.0, None) == pytest.approx(0.29)
    assert busy.take(2.0, None) == 0.0


def test_a_long_task_is_counted_once():
    busy = BusyTime(0.0)
    assert busy.take(10.0, 5.0) == 0.5
    busy.ended(6.0, 11.0)
    assert busy.take(20.0, None) == 0.1


def test_a_brief_spike_is_smoothed():
    meter, busy = LoadMeter(0.0, IO_TASKS_MAX), runner(dispatch())
    assert meter.busy(0.1, [busy]) < 0.06
    assert meter.busy(0.11, [busy]) == meter.busy(0.12, [busy])


def test_queued_tasks_add_demand_in_proportion_to_their_cost():
    long, short = dispatch(cost_s=10.0), dispatch(cost_s=0.0005)
    assert steady([runner(long)], wanted=True) == 1.0
    assert steady([runner(long, long)], wanted=True) == 2.0
    assert steady([runner(long)], wanted=True, backlog=(long, long)) == 3.0
    assert steady([runner(*[short] * 200)], wanted=True) == 1.1
