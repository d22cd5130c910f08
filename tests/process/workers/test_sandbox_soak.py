"""Runs many permission sets on a few sandboxed runners, while policies change, tasks are cancelled and runners die."""

from __future__ import annotations

import asyncio
import os
import random

import pytest

from node.language import codec
from node.worker.sandbox import slot_allocator
from tests.process.worker_pool import result_of
from tests.support.rigs.sandbox_rig import SANDBOX_POLICY, needs_sandbox, sandboxed_pool
from tests.waiting import until

pytestmark = [
    needs_sandbox,
    pytest.mark.slow,
]

OTHER = 'permit (principal in Workflow::"w1", action == Action::"connect", resource == Host::"a.example:25");'


async def test_each_task_has_one_outcome_no_process_serves_two_tenants_and_nothing_is_left(monkeypatch):
    monkeypatch.setattr(slot_allocator, "TIME_SLICE_S", 0.3)
    errors = []
    asyncio.get_running_loop().set_exception_handler(lambda _, context: errors.append(context))
    chance, tenants = random.Random(1), {}
    descriptors = len(os.listdir("/proc/self/fd"))
    async with sandboxed_pool(slots=2, walled_runners_max=3, walled_reserve=1, walled_idle_s=1.0) as pool:
        for _ in range(3000):
            await asyncio.sleep(0.01)
            tenant, workflow = f"t{chance.randrange(5)}", f"w{chance.randrange(2)}"
            step, data = (
                chance.choice(("whoami", "await_whoami")),
                {"sleep_s": chance.choice((0, 0.002, 0.03))},
            )
            tenants[pool.submit(step, data=data, tenant=tenant, workflow=workflow)] = tenant
            runners, what = pool.pool.sandboxes.runners(), chance.randrange(400)
            assert len(runners) <= 3
            if what < 10:
                pool.pool.cancel(*chance.choice(pool.pool.running()))
            elif what == 10:
                pool.rules = chance.choice((SANDBOX_POLICY, SANDBOX_POLICY + OTHER))
            elif what == 11 and runners:
                chance.choice(runners).process.kill()
            elif what == 12:
                pool.pool.resize(chance.choice((1, 2, 3)))
        while pool.pool.running():
            await pool.outcome(pool.pool.running()[0])
        await until(lambda: not pool.pool.stats().walled)
    served = {}
    for key, outcome in pool.outcomes.items():
        for output in result_of(outcome).outputs.values() if outcome.result is not None else ():
            found = codec.decode(output)
            assert found["is_walled"]
            assert served.setdefault(found["process"], tenants[key]) == tenants[key]
    assert pool.outcomes.keys() == tenants.keys()
    assert len(served) > 10
    assert (errors, len(os.listdir("/proc/self/fd"))) == ([], descriptors)
