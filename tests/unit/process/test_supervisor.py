"""Tests the backoff of the supervisor, and how long it lists a failure."""

import asyncio
from types import SimpleNamespace

import pytest

from node.supervision import supervisor as module
from node.supervision.supervisor import Supervisor, report_fault
from tests.waiting import until


@pytest.fixture
def clock(monkeypatch):
    """Replace the supervisor's clock. Each delay passes at once, and is recorded."""
    clock = SimpleNamespace(now=0.0, delays=[])

    class InstantBackoff(module.Backoff):
        def advance(self):
            clock.delays.append(super().advance())
            clock.now += clock.delays[-1]
            return 0.0

    monkeypatch.setattr(module, "Backoff", InstantBackoff)
    monkeypatch.setattr(module, "clocks", SimpleNamespace(elapsed=lambda: clock.now))
    return clock


async def stop(task):
    task.cancel()
    await asyncio.wait([task])
    assert task.cancelled()


async def test_the_delay_doubles_up_to_a_minute_and_a_stable_run_resets_it(clock):
    supervisor, run_times = Supervisor(), [0] * 8 + [60, 0]

    async def service():
        if not run_times:
            await asyncio.Event().wait()
        clock.now += run_times.pop(0)
        raise ExceptionGroup("tasks", [KeyError("row")])

    task = asyncio.create_task(supervisor.run_service("notes", service))
    await until(lambda: len(clock.delays) == 10 and supervisor.failures()[0].restarts == 2)
    assert clock.delays == [1, 2, 4, 8, 16, 32, 60, 60, 1, 2]
    assert [(each.name, each.error) for each in supervisor.failures()] == [("notes", "KeyError: 'row'")]
    clock.now += 59
    assert supervisor.figures() == {"failing": {("notes", ""): True}, "failures_total": {("notes", ""): 10}}
    clock.now += 1
    assert (supervisor.failures(), supervisor.figures()["failing"]) == ([], {("notes", ""): False})
    await stop(task)


@pytest.mark.parametrize("is_cancelled", [False, True])
async def test_a_service_that_ends_without_an_error_is_restarted(clock, is_cancelled):
    supervisor, runs = Supervisor(), []

    async def service():
        runs.append(1)
        if len(runs) > 1:
            await asyncio.Event().wait()
        if is_cancelled:
            raise asyncio.CancelledError

    task = asyncio.create_task(supervisor.run_service("notes", service))
    await until(lambda: len(runs) == 2)
    await stop(task)


async def test_an_error_during_shutdown_does_not_restart_the_service(clock):
    runs = []

    async def service():
        runs.append(1)
        try:
            await asyncio.Event().wait()
        finally:
            raise KeyError

    task = asyncio.create_task(Supervisor().run_service("notes", service))
    await until(lambda: runs)
    await stop(task)
    assert runs == [1]


async def test_the_failure_of_one_item_is_listed_without_a_restart(clock):
    supervisor = Supervisor()

    async def service():
        report_fault(KeyError("row"))
        await asyncio.Event().wait()

    task = asyncio.create_task(supervisor.run_service("notes", service))
    await until(supervisor.failures)
    assert [(each.name, each.restarts) for each in supervisor.failures()] == [("notes", 0)]
    clock.now += 60
    assert supervisor.failures() == []
    await stop(task)
