"""Tests that clients stop waiting at their own deadlines, in virtual time."""

import asyncio
from unittest.mock import Mock

import pytest

from node.coordinator.leader.reads.result_waiters import ResultWaiters
from node.coordinator.settings import Settings
from tests.unit.coordinator.dispatch_rig import virtual


@virtual
async def test_each_wait_ends_at_its_own_deadline():
    async def waited_s(waiters, after_s, wait_s):
        await asyncio.sleep(after_s)
        loop = asyncio.get_running_loop()
        call = Mock(remaining=1, accepted={}, future=loop.create_future())
        call.stop_waiting = lambda: call.future.done() or call.future.set_result(None)
        started = loop.time()
        await waiters.wait(call, wait_s)
        return loop.time() - started

    waiters, waits = ResultWaiters(Settings()), {0: 30, 0.1: 0.1, 0.4: 0.6, 0.5: 0.5, 3: 2}
    found = await asyncio.gather(*[waited_s(waiters, *each) for each in waits.items()])
    assert (found, waiters.count) == (pytest.approx(list(waits.values()), abs=1e-3), 0)
