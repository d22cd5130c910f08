"""Tests for tasks on a runner's event loop: completion, cancellation races, and tasks that do not stop."""

from __future__ import annotations

import asyncio
import queue
import socket
import threading
from collections.abc import Awaitable, Callable, Iterator
from contextlib import nullcontext
from contextvars import ContextVar
from typing import Any

import pytest

from node.language.loading.loader import load
from node.language.messages import SegmentResult
from node.language.plan import compile_plan
from node.worker.messages import RunnerSettings, SegmentKind, Task, ToStop
from node.worker.runtime.attempts import RunnerOutbox, RunningAttempt
from node.worker.runtime.io_tasks import IoTasks
from node.worker.runtime.segment_executor import LoadedPlan
from node.worker.shared_page import LAST_STARTED, LOOP_TICKET, PAGE_BYTES
from tests.transcripts import transcribed

DONE = SegmentResult({}, (), None, {})
SETTINGS = RunnerSettings(0, (), (), {}, 0, 0, 0, 0, 0, 0.05, 1000, 1000)
WAIT_S = 10.0


class Harness:
    """Runs `IoTasks` with one segment for each ticket, and collects the outcomes in a queue."""

    def __init__(self, outbox: RunnerOutbox) -> None:
        self.segments: dict[int, Callable[[], Awaitable[SegmentResult]]] = {}
        self.ended: queue.SimpleQueue[tuple[int, Any, int]] = queue.SimpleQueue()
        self.stuck: queue.SimpleQueue[int] = queue.SimpleQueue()
        self.withdrawn: set[int] = set()
        self.flushed = threading.Event()
        self.loop = asyncio.new_event_loop()
        self.words = memoryview(bytearray(PAGE_BYTES)).cast("Q")
        self._outbox = outbox
        plan = compile_plan(load(b'{"nodes":[{"id":"it","type":"number","data":{"value":1}}]}'))
        kinds = [SegmentKind(True, "it", "number", 1, 1, is_turn=is_turn) for is_turn in (False, True)]
        self._loaded = LoadedPlan(plan, kinds)
        self.batches = 0
        self.io = IoTasks(
            self.loop,
            words=self.words,
            claim=lambda attempt: attempt.ticket not in self.withdrawn,
            run_segment=lambda attempt: self.segments[attempt.ticket](),
            finished=lambda attempt, outcome, wall_us, cpu_us: self.ended.put(
                (attempt.ticket, outcome, cpu_us)
            ),
            flush=self.flushed.set,
            stuck=self.stuck.put,
            stop_grace_s=0.05,
            around_turns=self._count_batch,
        )
        self._thread = threading.Thread(target=self.loop.run_forever)
        self._thread.start()

    def _count_batch(self) -> nullcontext[None]:
        self.batches += 1
        return nullcontext()

    def close(self) -> None:
        """Cancel the remaining tasks and close the loop."""

        async def cancel_all() -> None:
            others = asyncio.all_tasks() - {asyncio.current_task()}
            for other in others:
                other.cancel()
            await asyncio.gather(*others, return_exceptions=True)

        asyncio.run_coroutine_threadsafe(cancel_all(), self.loop).result(WAIT_S)
        self.loop.call_soon_threadsafe(self.loop.stop)
        self._thread.join()
        self.loop.close()

    def start(
        self,
        ticket: int,
        segment: Callable[[], Awaitable[SegmentResult]],
        wall_s: float = 100.0,
    ) -> RunningAttempt:
        self.segments[ticket] = segment
        task = Task("e", 0, (), 1, b"", {}, None, None, None, None, "", None)
        attempt = RunningAttempt(ticket, wall_s, task, self._loaded, self._outbox, SETTINGS, self.words)
        self.io.start([attempt])
        return attempt

    def start_turns(self, inputs: dict[int, bytes], segment: Callable[[], Awaitable[SegmentResult]]) -> None:
        """Start one turn for each ticket and `CallHistory.turn_input`, all in one message."""
        self.segments |= dict.fromkeys(inputs, segment)
        tasks = {
            ticket: Task("e", 1, (), 1, b"", {}, None, None, None, each, "", None)
            for ticket, each in inputs.items()
        }
        self.io.start(
            [
                RunningAttempt(ticket, 100.0, task, self._loaded, self._outbox, SETTINGS, self.words)
                for ticket, task in tasks.items()
            ]
        )

    def next_end(self) -> tuple[int, Any]:
        ticket, outcome, _ = self.ended.get(timeout=WAIT_S)
        return ticket, outcome


@pytest.fixture
def harness() -> Iterator[Harness]:
    ours, theirs = socket.socketpair()
    with ours, theirs:
        harness = Harness(RunnerOutbox(ours))
        yield harness
        harness.close()


async def forever() -> SegmentResult:
    await asyncio.Event().wait()
    return DONE


async def at_once() -> SegmentResult:
    return DONE


def test_a_task_ends_with_its_result_and_the_results_are_flushed(harness: Harness):
    harness.start(1, at_once)
    assert harness.next_end() == (1, DONE)
    assert harness.flushed.wait(WAIT_S)


def test_a_task_that_is_withdrawn_before_its_first_turn_never_runs(harness: Harness):
    harness.withdrawn.add(1)
    harness.start(1, at_once)
    harness.start(2, at_once)
    assert harness.next_end() == (2, DONE)


def test_an_exception_from_a_segment_is_its_outcome(harness: Harness):
    async def broken() -> SegmentResult:
        raise ValueError("no")

    harness.start(1, broken)
    ticket, outcome = harness.next_end()
    assert (ticket, type(outcome)) == (1, ValueError)


def test_a_stop_cancels_and_the_attempt_knows_why(harness: Harness):
    attempt = harness.start(1, forever)
    harness.start(2, at_once)
    assert harness.next_end() == (2, DONE)
    stop = ToStop(1, "cancelled", "because")
    harness.io.request_stop(stop)
    ticket, outcome = harness.next_end()
    assert (ticket, type(outcome)) == (1, asyncio.CancelledError)
    assert attempt.stop == stop


def test_time_in_which_another_task_blocks_the_loop_does_not_count_against_a_limit(harness: Harness):
    async def waits() -> SegmentResult:
        for _ in range(3):
            await asyncio.sleep(0.03)
        return DONE

    async def blocks_the_loop() -> SegmentResult:
        assert harness.words[LOOP_TICKET] == 2
        threading.Event().wait(0.6)
        return DONE

    harness.start(1, waits, wall_s=0.5)
    harness.start(2, blocks_the_loop)
    assert dict([harness.next_end(), harness.next_end()]) == {1: DONE, 2: DONE}


def test_a_stop_for_a_task_that_has_ended_changes_nothing(harness: Harness):
    harness.start(1, at_once)
    harness.next_end()
    harness.io.request_stop(ToStop(1, "cancelled", "because"))
    harness.start(2, at_once)
    assert harness.next_end() == (2, DONE)


def test_a_task_beyond_its_time_is_stopped(harness: Harness):
    attempt = harness.start(1, forever, wall_s=0.01)
    ticket, outcome = harness.next_end()
    assert (ticket, type(outcome)) == (1, asyncio.CancelledError)
    assert attempt.stop == ToStop(1, "timeout", transcribed("0.01 s"))


def test_a_task_that_swallows_its_cancellation_is_reported_as_stuck(harness: Harness):
    begun, swallowed = threading.Event(), threading.Event()

    async def stubborn() -> SegmentResult:
        begun.set()
        try:
            await asyncio.Event().wait()
        except asyncio.CancelledError:
            swallowed.set()
        return await forever()

    harness.start(1, stubborn)
    assert begun.wait(WAIT_S)
    harness.io.request_stop(ToStop(1, "cancelled", "because"))
    assert swallowed.wait(WAIT_S)
    assert harness.stuck.get(timeout=WAIT_S) == 1
    assert harness.ended.empty()


def test_only_the_turns_of_a_task_count_as_its_cpu_time(harness: Harness):
    async def waits_and_works() -> SegmentResult:
        await asyncio.sleep(0.05)
        sum(range(200_000))
        await asyncio.sleep(0.05)
        return DONE

    harness.start(1, waits_and_works)
    _, outcome, cpu_us = harness.ended.get(timeout=WAIT_S)
    assert outcome == DONE
    assert 100 < cpu_us < 90_000
    assert harness.words[LOOP_TICKET] == 0


def test_the_turns_of_suspended_functions_run_as_one_batch_without_tasks(harness: Harness):
    variable, seen = ContextVar("variable", default=0), []

    async def turn() -> SegmentResult:
        seen.append((harness.words[LOOP_TICKET], asyncio.current_task() is not None, variable.get()))
        variable.set(1)
        return DONE

    first, suspended = b"\x94\xc0", b"\x94\xa1s"
    harness.withdrawn.add(3)
    harness.start_turns({1: first, 2: suspended, 3: suspended, 4: suspended}, turn)
    assert [harness.next_end() for _ in range(3)] == [(1, DONE), (2, DONE), (4, DONE)]
    assert (harness.batches, seen) == (1, [(1, True, 0), (2, False, 0), (4, False, 0)])
    assert harness.flushed.wait(WAIT_S)


def test_turns_do_not_overtake_tasks_with_lower_tickets(harness: Harness):
    """After a crash, the node counts every ticket up to `LAST_STARTED` as started."""
    started = []

    async def record() -> SegmentResult:
        started.append(harness.words[LAST_STARTED])
        return DONE

    first, suspended = b"\x94\xc0", b"\x94\xa1s"
    both_sent = threading.Event()
    harness.loop.call_soon_threadsafe(both_sent.wait)
    harness.start(1, record)
    harness.start_turns({2: suspended, 3: first, 4: suspended, 5: first}, record)
    both_sent.set()
    for _ in range(5):
        harness.next_end()
    assert started == [1, 2, 3, 4, 5]
