"""Tests the runners, limits and termination of tasks that declare resources, in a real pool."""

from __future__ import annotations

import asyncio
import os
import resource
import subprocess
import sys
from typing import Any

import msgspec
import pytest

from node.language import codec
from node.language.messages import ResourceSize
from node.worker.messages import TaskKey
from node.worker.resource_limits.limiter import ResourceLimiter
from node.worker.settings import WorkerSettings
from tests.process.worker_pool import PoolUnderTest, is_alive, key_of, running_pool, usage_of
from tests.support.resource_limits import supervisor_scenarios
from tests.support.rigs.sandbox_rig import needs_sandbox, sandboxed_pool
from tests.transcripts import transcribed
from tests.waiting import DEADLINE_S, until

MIB = 1024 * 1024
OFFERING: dict[str, Any] = {
    "load": ("tests.support.resource_limits.steps",),
    "resources": {"cpu": 4000, "memory": 1024 * MIB, "gpu": 1},
}


def submit(
    rig: PoolUnderTest, step_type: str, mib: int = 128, gpu: int = 0, millicpu: int = 1000, **options: Any
) -> TaskKey:
    size = ResourceSize(millicpu, mib * MIB, (("gpu", gpu),) if gpu else ())
    frame = msgspec.structs.replace(rig.frame(step_type, **options), size=size)
    rig.pool.submit([frame])
    return key_of(frame)


async def value_of(rig: PoolUnderTest, key: TaskKey) -> Any:
    result = await rig.result(key)
    assert result.error is None, result.error
    return codec.decode(*result.outputs.values())


async def error_of(rig: PoolUnderTest, key: TaskKey) -> str:
    error = (await rig.result(key)).error
    assert error is not None
    return f"{error.code}: {error.message}"


@pytest.mark.parametrize("scene", supervisor_scenarios.ANYWHERE, ids=lambda scene: scene.__name__)
def test_resource_limits_under_a_supervisor(scene):
    scene(ResourceLimiter(WorkerSettings(), 1))


def test_killing_a_node_also_kills_the_detached_children_of_its_steps():
    code = (
        "from tests.support.resource_limits.supervisor_scenarios import *\n"
        "limiter = ResourceLimiter(WorkerSettings(), 1)\n"
        "program = Program(limiter, 64, shell='(setsid sleep 60 & echo $!); sleep 60')\n"
        "print(program.line(), flush=True); input()"
    )
    with subprocess.Popen(
        [sys.executable, "-c", code], stdin=subprocess.PIPE, stdout=subprocess.PIPE
    ) as node:
        child = int(node.stdout.readline())
        assert is_alive(child)
        node.kill()
    asyncio.run(until(lambda: not is_alive(child)))


async def test_a_limited_runner_gets_its_cpus_and_full_address_space_and_usage_is_reported():
    async with running_pool(**OFFERING) as rig:
        looks, greedy = (
            submit(rig, "look_around"),
            submit(rig, "await_occupy", data={"mib": 200, "sleep_s": 20}),
        )
        seen = await value_of(rig, looks)
        assert seen["address_space"] == resource.getrlimit(resource.RLIMIT_AS)[1]
        is_watched = bool(ResourceLimiter(WorkerSettings(), 1).offer.why_watched)
        assert seen["processors"] == (1 if is_watched else len(os.sched_getaffinity(0)))
        assert "out_of_memory: " in await error_of(rig, greedy)
        used = usage_of(await rig.outcome(greedy))
        assert used.memory_peak_bytes >= 128 * MIB
        assert used.cpu_us > 0
        # Sent while the runners were starting.
        assert {each.execution_id for each in rig.heartbeats} == {
            looks[0],
            greedy[0],
        }
        assert (rig.pool.stats().held, rig.pool.stats().lost, rig.pool.busy()) == (0, 0, 0)
        assert (await rig.run("look_around")).error is not None  # Runs in an ordinary slot.


async def test_tasks_beyond_capacity_wait_and_tasks_that_can_never_fit_are_returned(tmp_path):
    async with running_pool(**OFFERING) as rig:
        first = submit(rig, "occupy", gpu=1, data={"says": f"{tmp_path}/has", "until": f"{tmp_path}/go"})
        await until((tmp_path / "has").exists)
        second, third = (submit(rig, "await_occupy", gpu=1) for _ in range(2))
        lost = (await rig.outcome(submit(rig, "await_occupy", gpu=2))).lost
        assert (lost.code, lost.started) == ("not_taken", False)
        assert "2 gpu" in lost.reason
        assert (rig.pool.stats().held, rig.pool.stats().backlog) == (1, 2)
        assert {first, second, third} <= set(rig.pool.running())
        rig.pool.cancel(*third)
        assert (await error_of(rig, third)).startswith("cancelled")
        (tmp_path / "go").touch()
        assert (await value_of(rig, first))["pid"] != (await value_of(rig, second))["pid"]


async def test_an_outcome_is_reported_only_after_detached_children_have_exited(tmp_path):
    async with running_pool(**OFFERING) as rig:
        alive_then = {}
        deliver = rig.pool._output._on_results

        def on_results(outcomes):
            for each in outcomes:
                alive_then[each.execution_id] = is_alive(int(says[each.execution_id].read_text()))
            deliver(outcomes)

        rig.pool._output._on_results = on_results
        ways = {
            "return": {},
            "crash": {},
            "late": {"deadline_s": 0.5},
            "cancel": {},
            "lease": {},
            "close": {"effect": "read"},
        }
        keys, says = {}, {}
        for way, options in ways.items():
            data = {"says": str(tmp_path / way), "then": way if way in ("return", "crash") else "stay"}
            keys[way] = submit(rig, "leave_a_child", data=data, **options)
            says[keys[way][0]] = tmp_path / way
        await until(lambda: all(each.exists() for each in says.values()))
        rig.pool.cancel(*keys["cancel"])
        await value_of(rig, keys["return"])
        assert (await error_of(rig, keys["late"])).startswith("timeout")
        assert (await error_of(rig, keys["cancel"])).startswith("cancelled")
        lost = (await rig.outcome(keys["crash"])).lost
        assert (lost.code, lost.at_fault, "SIGSEGV" in lost.reason) == ("runner_died", True, True)
        assert rig.pool.lose_writes("no_leader", "alone") == 1
        lost = (await rig.outcome(keys["lease"])).lost
        assert (lost.code, lost.started) == ("no_leader", True)
    lost = rig.outcomes[keys["close"]].lost
    assert (lost.code, lost.started) == ("pool_closed", True)
    assert list(alive_then.values()) == [False] * len(ways)


async def test_a_write_never_begins_in_a_runner_that_is_ready_too_late(tmp_path):
    async with running_pool(**OFFERING) as rig:
        data = {"says": str(tmp_path / "began")}
        stopped = submit(rig, "occupy", data=data)
        await until(lambda: rig.pool.stats().held == 1)
        rig.pool.lose_writes("no_leader", "alone")
        rig.may_write_until = 0.0
        for key in (stopped, submit(rig, "occupy", data=data)):
            lost = (await rig.outcome(key)).lost
            assert (lost.code, lost.started) == ("no_leader", False)
        assert (rig.pool.stats().held, (tmp_path / "began").exists()) == (0, False)


async def test_modules_that_exceed_the_limit_or_no_longer_load_are_reported(tmp_path, monkeypatch):
    module = tmp_path / "heavy_steps.py"
    module.write_text("")
    monkeypatch.syspath_prepend(tmp_path)
    async with running_pool(
        **{**OFFERING, "load": ("tests.support.resource_limits.steps", "heavy_steps")}
    ) as rig:
        module.write_text("import time\nmodel = b'x' * (100 << 20)\ntime.sleep(20)\n")
        assert await error_of(rig, submit(rig, "occupy", 64)) == transcribed("out_of_memory")
        module.write_text("raise ValueError('broken since')")
        lost = (await rig.outcome(submit(rig, "occupy"))).lost
        assert (lost.code, lost.started, "broken since" in lost.reason) == ("not_taken", False, True)


async def test_small_steps_start_no_more_runners_at_once_than_there_are_processors(tmp_path, monkeypatch):
    """Ten runners starting on one CPU would each take ten times as long, and all would time out."""
    module = tmp_path / "slow_steps.py"
    module.write_text("")
    monkeypatch.syspath_prepend(tmp_path)
    offering = {
        "load": ("tests.support.resource_limits.steps", "slow_steps"),
        "resources": {"cpu": 1000, "memory": 1024 * MIB},
    }
    async with running_pool(**offering) as rig:
        module.write_text(f"import os, time\nwhile not os.path.exists('{tmp_path}/go'): time.sleep(0.01)\n")
        keys = [submit(rig, "await_occupy", millicpu=100, data={"sleep_s": 20}) for _ in range(3)]
        await rig.until(lambda: {each.execution_id for each in rig.heartbeats} == {key[0] for key in keys})
        assert rig.pool.stats().held == 1
        (tmp_path / "go").touch()
        await until(lambda: rig.pool.stats().running_cpu == 3)


async def test_a_task_that_waits_for_capacity_sends_heartbeats(tmp_path):
    async with running_pool(**OFFERING) as rig:
        submit(rig, "occupy", gpu=1, data={"until": f"{tmp_path}/never"})
        await until(lambda: rig.pool.stats().held == 1)
        waits = submit(rig, "await_occupy", gpu=1)
        await rig.until(lambda: waits[0] in {each.execution_id for each in rig.heartbeats})


async def test_a_plan_is_not_evicted_while_its_runner_starts():
    async with running_pool(**OFFERING, plans_max=2) as rig:
        key = submit(rig, "await_occupy")
        async with asyncio.timeout(DEADLINE_S):
            while key not in rig.outcomes:
                await rig.value("await_occupy", data={"sleep_s": len(rig.outcomes) / 1e6})
        await value_of(rig, key)
        assert rig.pool.stats().runners_started == 3, "one each for CPU tasks, I/O tasks and this task"


@pytest.mark.parametrize("pool", [running_pool, pytest.param(sandboxed_pool, marks=needs_sandbox)])
async def test_usage_between_two_samples_is_counted(pool):
    async with pool(**OFFERING) as rig:
        key = submit(rig, "flare", data={"mib": 40})
        cpu_s, used = await value_of(rig, key), usage_of(await rig.outcome(key))
        assert (used.memory_peak_bytes > 56 * MIB, used.cpu_us / 1e6 > cpu_s - 0.03) == (True, True), used


@needs_sandbox
async def test_a_task_is_sandboxed_and_limited_if_policies_arrive_while_its_runner_starts():
    async with sandboxed_pool(**OFFERING) as rig:
        rules, rig.rules = rig.rules, ""
        looks = submit(rig, "look_around")
        await until(lambda: rig.pool.stats().held == 1)
        rig.rules = rules
        greedy = submit(rig, "await_occupy", data={"mib": 200, "sleep_s": 20})
        assert (await value_of(rig, looks))["is_walled"]
        assert "out_of_memory: " in await error_of(rig, greedy)
        assert rig.pool.stats().walled == 0
