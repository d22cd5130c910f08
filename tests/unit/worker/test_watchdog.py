"""Tests for the watchdog's verdicts on runners, based on their shared memory pages."""

from __future__ import annotations

from typing import Any

from node.worker.messages import SegmentKind, Task, TaskFrame
from node.worker.scheduling.dispatch import Dispatch, SegmentProfile
from node.worker.settings import WorkerSettings
from node.worker.shared_page import (
    CPU_LAST_STARTED,
    CPU_STARTED_NS,
    CPU_TICKET,
    LOOP_TICKET,
    LOOP_TURN_NS,
    PAGE_BYTES,
)
from node.worker.supervision.runner_slot import KillReason, RunnerSlot
from node.worker.supervision.watchdog import RunnerHealth, check_runner
from tests.transcripts import transcribed

NOW_S = 1000.0
SETTINGS = WorkerSettings(steal_after_s=0.02, loop_stall_s_max=10.0, stop_grace_s=0.1)


def runner_with(*, is_io: bool, wall_s: float, handed_s_ago: float = 0.0) -> RunnerSlot:
    task = Task("e", 0, (), 1, b"", {}, None, None, None, None, "", None)
    dispatch = Dispatch(TaskFrame(task), ("e", 0, (), 1), wall_s)
    dispatch.profile = SegmentProfile(SegmentKind(is_io, "it", "mine", 1, 1))
    dispatch.ticket = 7
    dispatch.assigned_at = NOW_S - handed_s_ago
    return RunnerSlot(0, tasks={7: dispatch}, cpu=0 if is_io else 1)


def page(**slots: tuple[int, float]) -> memoryview:
    """Build a shared page. `cpu` and `loop` are each (ticket, seconds since it started)."""
    words = memoryview(bytearray(PAGE_BYTES)).cast("Q")
    for name, (ticket, seconds) in slots.items():
        began_ns = int((NOW_S - seconds) * 1e9)
        if name == "cpu":
            words[CPU_TICKET], words[CPU_STARTED_NS], words[CPU_LAST_STARTED] = ticket, began_ns, ticket
        else:
            words[LOOP_TICKET], words[LOOP_TURN_NS] = ticket, began_ns
    return words


def verdict(runner: RunnerSlot, words: memoryview) -> Any:
    return check_runner(runner, words, int(NOW_S * 1e9), SETTINGS)


def test_a_runner_that_does_nothing_is_fine():
    assert verdict(runner_with(is_io=False, wall_s=1.0), page()) is RunnerHealth.FINE


def test_a_cpu_task_is_slow_after_a_while_and_overdue_after_its_limit():
    runner = runner_with(is_io=False, wall_s=1.0)
    assert verdict(runner, page(cpu=(7, 0.019))) is RunnerHealth.FINE
    assert verdict(runner, page(cpu=(7, 0.021))) is RunnerHealth.SLOW
    assert verdict(runner, page(cpu=(7, 0.999))) is RunnerHealth.SLOW
    sentence = verdict(runner, page(cpu=(7, 1.001)))
    assert isinstance(sentence, KillReason)
    assert sentence.ticket == 7
    assert sentence.error is not None
    assert sentence.error.code == "timeout"


def test_an_unknown_ticket_is_ignored():
    assert verdict(runner_with(is_io=False, wall_s=1.0), page(cpu=(8, 100.0))) is RunnerHealth.FINE


def test_an_io_task_must_not_block_the_event_loop():
    runner = runner_with(is_io=True, wall_s=1000.0)
    assert verdict(runner, page(loop=(7, 9.9))) is RunnerHealth.FINE
    sentence = verdict(runner, page(loop=(7, 10.1)))
    assert isinstance(sentence, KillReason)
    assert sentence.code == "runner_hung"


def test_an_io_task_beyond_its_limit_is_left_to_its_runner_unless_it_holds_the_loop():
    runner = runner_with(is_io=True, wall_s=1.0, handed_s_ago=1.2)
    assert verdict(runner, page()) is RunnerHealth.FINE
    assert verdict(runner, page(loop=(7, 0.05))) is RunnerHealth.FINE
    sentence = verdict(runner, page(loop=(7, 0.2)))
    assert isinstance(sentence, KillReason)
    assert sentence.error is not None
    assert sentence.error.message == transcribed("error executing node it:", "1 s")
