"""Tests the scaling decisions of `cluster autoscale` without starting processes."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import pytest

from cli.queues.autoscaler import Autoscaler, ScalingActions, plan_scaling
from cli.queues.fleets import CommandFleet
from node.worker.autoscaling.scaler import ScalingLimits
from tests.transcripts import transcribed
from tests.unit.cli.conftest import Command
from thaiyyal.api.cluster import Member
from thaiyyal.client import Unreachable


def worker(id: str, *, running: int = 0, status: str = "up", joined: int = 1, **others: Any) -> Member:
    fields: dict[str, Any] = {
        "id": id,
        "address": f"{id}:7411",
        "api_address": f"{id}:7410",
        "role": "worker",
        "vote": "none",
        "status": status,
        "gossip": "alive",
        "draining": False,
        "drained": False,
        "version": "1",
        "slots": 1,
        "running": running,
        "queues": None,
        "labels": {},
        "joined_at": f"2026-01-0{joined}T00:00:00Z",
    }
    return Member(**(fields | others))


@pytest.mark.parametrize(
    ("wanted", "count", "leaving", "todo"),
    [
        (3, 3, (), ScalingActions()),
        (5, 3, (), ScalingActions(add=2)),
        (2, 3, (), ScalingActions(drain=("idle",))),
        (1, 3, (), ScalingActions(drain=("idle", "young"))),
        (2, 3, ("idle",), ScalingActions()),
        (3, 3, ("idle",), ScalingActions(undrain=("idle",))),
        (4, 3, ("idle", "busy"), ScalingActions(undrain=("busy", "idle"), add=1)),
        (2, 3, ("idle", "busy"), ScalingActions(undrain=("busy",))),
    ],
)
def test_the_least_busy_worker_is_drained_first_and_the_busiest_is_undrained_first(
    wanted, count, leaving, todo
):
    mine = [worker("busy", running=9), worker("young", running=1, joined=2), worker("idle")]
    assert plan_scaling(wanted, count, mine, leaving) == todo


def test_unresponsive_workers_are_drained_first_and_ties_go_to_the_newest():
    mine = [worker("old"), worker("young", joined=2), worker("deaf", running=3, status="deaf")]
    assert plan_scaling(1, 3, mine, ()).drain == ("deaf", "young")


class Cluster:
    """A fake client that reports the given load and workers."""

    def __init__(self, load: float, workers: Sequence[Member]) -> None:
        self.load = load
        self.workers = list(workers)
        self.drained: list[tuple[str, bool]] = []
        self.is_there = True
        self.cluster = self

    async def autoscale(self, queue: str | None) -> dict[str, Any]:
        if not self.is_there:
            raise Unreachable("nobody answers")
        of = {"load": self.load, "backlog": 5, "slots": 1 + len(self.workers)}
        return {"total": of, "queues": {"gpu": of}}

    async def members(self) -> tuple[Member, ...]:
        return tuple(self.workers)

    async def drain(self, node: str, *, on: bool = True) -> None:
        self.drained.append((node, on))


class Fleet:
    def __init__(self, count: int) -> None:
        self.count = count
        self.ended: list[str] = []

    def reap_exited(self, client: Any) -> None: ...

    def own_members(self, members: Sequence[Member]) -> list[Member]:
        return list(members)

    async def add(self, client: Any, members: Any, count: int) -> None:
        self.count += count

    async def end(self, client: Any, drained: Sequence[Member], staying: int = 0) -> bool:
        self.ended += [member.id for member in drained]
        self.count -= len(drained)
        return True


def scaler(fleet: Fleet, queue: str | None = None) -> Autoscaler:
    bounds = ScalingLimits(least=1, most=4, grow_after_s=2.0, shrink_after_s=5.0)
    return Autoscaler(fleet, bounds, queue, None)  # type: ignore[arg-type]


async def test_workers_are_added_under_load_and_drained_before_they_stop() -> None:
    cluster, fleet = Cluster(9.0, [worker("a")]), Fleet(1)
    scale = scaler(fleet)
    for now in range(4):
        await scale.poll(cluster, float(now))  # type: ignore[arg-type]
    assert fleet.count == 4
    cluster.workers = [worker(name, running=name != "b") for name in "abcd"]
    cluster.load = 2.0
    for now in range(4, 12):
        await scale.poll(cluster, float(now))  # type: ignore[arg-type]
    assert (cluster.drained[:1], fleet.ended) == ([("b", True)], [])
    cluster.workers = [worker("b", drained=True, draining=True), worker("a"), worker("c"), worker("d")]
    await scale.poll(cluster, 12.0)  # type: ignore[arg-type]
    assert fleet.ended == ["b"]


async def test_an_unreachable_cluster_pauses_scaling_and_is_reported_once(
    capsys: pytest.CaptureFixture[str],
) -> None:
    cluster, fleet = Cluster(9.0, [worker("a")]), Fleet(1)
    scale = scaler(fleet, "gpu")
    await scale.poll(cluster, 0.0)  # type: ignore[arg-type]
    cluster.is_there = False
    for now in range(1, 9):
        await scale.poll(cluster, float(now))  # type: ignore[arg-type]
    cluster.is_there = True
    await scale.poll(cluster, 9.0)  # type: ignore[arg-type]
    assert fleet.count == 1, "what was before the silence does not count"
    assert capsys.readouterr().out.splitlines() == [transcribed()]


async def test_the_exec_command_gets_the_count_and_drained_workers_and_is_retried_on_failure(
    tmp_path,
) -> None:
    calls_file, fail = tmp_path / "told", tmp_path / "fail"
    command = f'test ! -e {fail} && echo "$THAIYYAL_WORKERS [$THAIYYAL_DRAINED] $THAIYYAL_ADDRESSES" >> {calls_file}'
    members = [worker("a"), worker("b"), worker("gone", status="down"), worker("other", queues=("mail",))]
    fleet = CommandFleet(command, "gpu", members)
    assert fleet.count == 2
    await fleet.add(None, members, 3)  # type: ignore[arg-type]
    assert fleet.count == 5
    assert await fleet.end(None, members[:2])  # type: ignore[arg-type]
    fail.touch()
    assert not await fleet.end(None, members[:1])  # type: ignore[arg-type]
    assert fleet.count == 3
    assert calls_file.read_text().splitlines() == ["5 [] ", "3 [a b] a:7411 b:7411"]


async def test_invalid_options_are_rejected(command: Command) -> None:
    for arguments, text in (
        (("--min", "3", "--max", "2"), transcribed("--min 3", "--max 2")),
        (("--exec", "true", "--", "--load", "x"), transcribed("--exec")),
        (("--grow-after", "soon"), transcribed("soon")),
    ):
        result = await command("cluster", "autoscale", *arguments)
        assert result.status == 2
        assert result.err == text
