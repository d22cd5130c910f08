"""Runs the programs while a process is killed with SIGKILL at every call.

The results and effects must be those that `test_peers.py` requires of all three engines without faults.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import signal
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path
from typing import NamedTuple

from tests.process.code.driver import expected_outcome, run_programs
from tests.process.code.killer import Killer
from tests.process.code.scenarios import SCENARIOS
from tests.process.code.service import Call, Service, running_service
from tests.process.code.thaiyyal_engine import OPTIONS, Thaiyyal, programs_on
from tests.support.nodes.cluster_load import check_engines, check_logs, restart
from tests.support.nodes.cluster_process import Cluster, running_cluster
from tests.waiting import until

INSTANT_CALLS = [("restart", 2), ("restart", 2), ("signals", 3)]
"""The calls that do not wait for anything: two restarts, and a signal that is already buffered."""
DOUBTFUL = [name for name, scenario in SCENARIOS.items() if scenario.in_doubt_after_kill]


class Report(NamedTuple):
    writes: list[Call]
    calls_without_kill: list[tuple[str, int]]
    resolved: list[str]
    """The programs that needed an operator."""


async def resolve_doubt(engine: Thaiyyal, service: Service, program: str) -> None:
    """Act as the operator, if the compensations of the program wait for one."""
    while True:
        await asyncio.sleep(0.3)
        cleanup = program in engine.ids and (await engine.client.get(engine.ids[program])).cleanup
        if cleanup and cleanup.compensation == "blocked" and cleanup.in_doubt:
            [write], account = cleanup.in_doubt, service.accounts[program]
            took_effect = account.scenario.in_doubt_after_kill in account.effects
            await engine.client.resolve(
                engine.ids[program], write.step, path=write.path, took_effect=took_effect
            )
            return


async def run_with_kills(
    cluster: Cluster, kill: Callable[[Service], object], recover: Callable[[list[Call]], Awaitable[object]]
) -> Report:
    """Run all programs, and check that each has its usual result, and that each write takes effect once."""
    async with (
        running_service(SCENARIOS, holds_calls=True) as service,
        programs_on(cluster.alive()) as engine,
    ):
        killer = Killer(engine, service, lambda: kill(service), recover)
        async with asyncio.TaskGroup() as group:
            killing = group.create_task(killer.run())
            operators = [group.create_task(resolve_doubt(engine, service, name)) for name in DOUBTFUL]
            outcomes = await run_programs(engine, service, before_action=killer.before_action, timeout_s=200)
            resolved = [name for name, task in zip(DOUBTFUL, operators, strict=True) if task.done()]
            for task in (killing, *operators):
                task.cancel()
        assert outcomes == {name: expected_outcome(scenario) for name, scenario in SCENARIOS.items()}
        writes = [
            call for account in service.accounts.values() for call in account.calls.values() if call.is_write
        ]
        assert [call for call in writes if not call.was_killed] == []
        missed = await killer.calls_without_kill()
    check_engines(cluster)
    check_logs(cluster)
    return Report(writes, missed, resolved)


async def check_single_node(
    cluster: Cluster, kill: Callable[[Service], object], *, restarts: bool = False
) -> None:
    async def recover(held: list[Call]) -> None:
        holds = {id(call.hold) for call in held if call.is_write}
        await until(
            lambda: not any(id(call.hold) in holds for call in held),
            what="the loss of the writes",
            every_s=0.02,
        )
        if restarts:
            await asyncio.to_thread(restart, cluster, "v0")

    report = await run_with_kills(cluster, kill, recover)
    assert report.calls_without_kill == INSTANT_CALLS
    assert report.resolved == DOUBTFUL
    # Each write was sent again, except that `cancel_write` may cancel its upload before the repeat is due.
    assert {call.what for call in report.writes if call.arrivals < 2} <= {"upload"}


def kill_all(pids: Sequence[int]) -> None:
    for pid in pids:
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)


def step_processes(parent: int) -> list[int]:
    """Return the child processes that are runners or their templates."""
    found = []
    with contextlib.suppress(OSError):
        for pid in Path(f"/proc/{parent}/task/{parent}/children").read_text().split():
            with contextlib.suppress(OSError):
                if b"worker.runner" in Path(f"/proc/{pid}/cmdline").read_bytes():
                    found.append(int(pid))
    return found


async def test_programs_have_the_same_outcomes_when_all_step_processes_are_killed_at_every_call(tmp_path):
    with running_cluster(tmp_path, voters=1, options=OPTIONS) as cluster:
        await check_single_node(cluster, lambda _: kill_all(step_processes(cluster.nodes["v0"].pid)))


async def test_programs_have_the_same_outcomes_when_the_runners_are_killed_at_every_call(tmp_path):
    """The templates survive. A delayed call meets only one kill, because a task that ends three runners fails."""
    with running_cluster(tmp_path, voters=1, options=OPTIONS) as cluster:

        def kill(service: Service) -> None:
            templates, spared = step_processes(cluster.nodes["v0"].pid), service.pids_of_delayed_calls()
            kill_all([pid for each in templates for pid in step_processes(each) if pid not in spared])

        await check_single_node(cluster, kill)


async def test_programs_have_the_same_outcomes_when_the_node_is_killed_at_every_call(tmp_path):
    with running_cluster(tmp_path, voters=1, options=OPTIONS) as cluster:
        await check_single_node(cluster, lambda _: cluster.nodes["v0"].kill(), restarts=True)


async def test_programs_have_the_same_outcomes_when_a_clusters_leader_is_killed_at_every_write(tmp_path):
    """The other two nodes continue while the leader restarts, so a timer can start and end between two kills."""
    with running_cluster(tmp_path, voters=3, options=OPTIONS) as cluster:

        def rejoin() -> None:
            restart(cluster, *(name for name, node in cluster.nodes.items() if node not in cluster.alive()))
            cluster.wait_formed(voters=3, up=3)

        await run_with_kills(cluster, lambda _: cluster.leader().kill(), lambda _: asyncio.to_thread(rejoin))
