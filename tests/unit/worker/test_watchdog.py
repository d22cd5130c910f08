"""Tests for the watchdog's verdicts on runners, based on their shared memory pages."""

from __future__ import annotations

import pytest

from node.worker.messages import SegmentKind, Task, TaskFrame
from node.worker.scheduling.dispatch import Dispatch, SegmentProfile
from node.worker.settings import WorkerSettings
from node.worker.shared_page import (
    CPU_STARTED_NS,
    CPU_TICKET,
    LOOP_DEADLINE_NS,
    LOOP_POLLED_NS,
    LOOP_TICKET,
    LOOP_TURN_NS,
    PAGE_BYTES,
)
from node.worker.supervision.runner_slot import RunnerSlot
from node.worker.supervision.watchdog import RunnerHealth, blocked_s, check_runner

NOW_NS = 1000 * 10**9
SETTINGS = WorkerSettings(steal_after_s=0.02, stop_grace_s=0.1)
FINE, SLOW = RunnerHealth.FINE, RunnerHealth.SLOW


def page(*, cpu=(0, 0.0), loop=(0, 0.0), overdue_s=-100.0, polled_s=None) -> memoryview:
    """Build a shared page. `cpu` and `loop` are each (ticket, seconds since it started or was resumed)."""
    words = memoryview(bytearray(PAGE_BYTES)).cast("Q")
    words[CPU_TICKET], words[LOOP_TICKET] = cpu[0], loop[0]
    times = {
        CPU_STARTED_NS: cpu[1],
        LOOP_TURN_NS: loop[1],
        LOOP_DEADLINE_NS: overdue_s,
        LOOP_POLLED_NS: polled_s,
    }
    for index, seconds in times.items():
        words[index] = 0 if seconds is None else NOW_NS - int(seconds * 1e9)
    return words


def verdict(words: memoryview, *, is_io: bool = False) -> tuple[RunnerHealth, bool]:
    """Return the health of a runner whose task 7 has a limit of 1 s, and whether that task is overdue."""
    task = Task("e", 0, (), 1, b"", {}, None, None, None, None, "", None)
    profile = SegmentProfile(SegmentKind(is_io, "it", "mine", 1, 1))
    dispatch = Dispatch(TaskFrame(task), ("e", 0, (), 1), 1.0, profile, ticket=7, is_io=is_io)
    runner = RunnerSlot(is_io, tasks={7: dispatch}, cpu=0 if is_io else 1)
    health, overdue = check_runner(runner, words, NOW_NS, SETTINGS)
    return health, overdue is dispatch


def test_a_runner_that_has_not_started_its_task_is_fine():
    assert verdict(page()) == verdict(page(), is_io=True) == (FINE, False)


def test_a_cpu_task_is_slow_after_a_while_and_overdue_after_its_limit():
    assert verdict(page(cpu=(7, 0.019))) == (FINE, False)
    assert verdict(page(cpu=(7, 0.021))) == (SLOW, False)
    assert verdict(page(cpu=(7, 0.999))) == (SLOW, False)
    assert verdict(page(cpu=(7, 1.001))) == (SLOW, True)


def test_an_unknown_ticket_is_never_overdue():
    assert verdict(page(cpu=(8, 100.0))) == (SLOW, False)


def test_an_event_loop_is_slow_whether_one_task_blocks_it_or_several():
    assert verdict(page(loop=(7, 0.4), polled_s=0.4), is_io=True) == (FINE, False)
    assert verdict(page(loop=(7, 0.6)), is_io=True) == (SLOW, False)
    assert verdict(page(loop=(7, 0.1), polled_s=0.6), is_io=True) == (SLOW, False)


def test_a_callback_that_blocks_the_loop_is_noticed_too():
    words = page(loop=(0, 12.0), polled_s=11.0)
    assert verdict(words, is_io=True) == (SLOW, False)
    assert blocked_s(words, NOW_NS) == pytest.approx(11.0)
    assert blocked_s(page(loop=(0, 12.0)), NOW_NS) == 0.0


def test_an_io_task_beyond_its_limit_is_left_to_its_runner_unless_it_holds_the_loop():
    assert verdict(page(overdue_s=0.2), is_io=True) == (FINE, False)
    assert verdict(page(loop=(7, 0.05), overdue_s=0.2), is_io=True) == (FINE, False)
    assert verdict(page(loop=(7, 0.2), overdue_s=0.2), is_io=True) == (FINE, True)
