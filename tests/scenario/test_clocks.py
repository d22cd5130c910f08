"""A date timer fires when a majority of the voters' clocks reach the date, even if some clocks are wrong."""

from __future__ import annotations

import time
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from node.coordinator.engine import StartRequest
from node.language.messages import SegmentResult, Task
from tests.support.rigs.cluster_rig import Node, Rig
from tests.transcripts import transcribed
from tests.unit.coordinator.plans import Seg, done, make_plan, waits
from tests.unit.coordinator.rig import FakeWorkers, Plans
from tests.waiting import until

DATE = make_plan([Seg(effect="wait")], name="date")


@pytest.fixture
async def rig(tmp_path: Path) -> AsyncIterator[Rig]:
    """Three voters."""
    made = Rig(tmp_path)
    made.compile_payload = Plans(("date", DATE))
    await made.found("n1")
    await made.join("n2")
    await made.join("n3")
    await made.until_voters("n1", "n2", "n3")
    yield made
    await made.close()


def work(node: Node, date: float) -> None:
    """Attach a worker to the node, which runs the step that waits until `date`."""

    def behave(task: Task) -> SegmentResult:
        return waits(DATE, 0, "until", until=date) if task.resume is None else done(DATE, 0)

    node.coordinator.leader.roster.attach("w1", FakeWorkers(node.coordinator, behave), capacity=9)


async def clock_warning(leader: Node, name: str) -> str:
    """Wait until the only warning about a node is that its clock is off by an hour, and return that text."""

    async def find() -> str:
        detail = {member.id: member.detail for member in await leader.control.members()}[name]
        return detail if "3600.0" in detail and "; " not in detail else ""

    return await until(find, what=f"a warning about the clock of {name}")


async def test_a_leader_whose_clock_is_an_hour_ahead_starts_nothing_early(rig: Rig) -> None:
    first = await rig.leader()
    wrong, other = (node for node in rig.nodes.values() if node is not first)
    date = time.time() + 1800.0
    work(first, date)
    (view,) = await first.coordinator.starts.start([StartRequest(execution_id=f"{1:026x}", workflow=b"date")])
    assert not isinstance(view, Exception)
    await until(lambda: first.coordinator.stats()["timers"] == 1)
    wrong.clock.ahead_s = 3600.0
    await first.control.transfer_leadership(wrong.name)
    leader = await rig.leader()
    assert leader is wrong
    work(leader, date)
    assert await clock_warning(leader, wrong.name) == transcribed()
    assert abs(leader.coordinator.consensus_wall_time() - time.time()) < 600.0
    assert (await leader.coordinator.executions.get(view.id)).status == "waiting"

    other.clock.ahead_s = 3600.0  # now two of three clocks are past the date
    assert (await leader.coordinator.executions.get(view.id, wait_s=10.0)).status == "completed"


async def test_a_leader_whose_clock_is_an_hour_behind_starts_nothing_late(rig: Rig) -> None:
    leader = await rig.leader()
    leader.clock.ahead_s = -3600.0
    assert await clock_warning(leader, leader.name) == transcribed()
    date = time.time() - 1.0
    work(leader, date)
    (view,) = await leader.coordinator.starts.start(
        [StartRequest(execution_id=f"{1:026x}", workflow=b"date")], wait_s=10.0
    )
    assert not isinstance(view, Exception)
    assert view.status == "completed"
