"""Batches on their way to another region: none waits for the commit of one before it."""

from __future__ import annotations

import asyncio
import random
from types import SimpleNamespace

from node.coordinator.leader.admission.controller import AdmissionController
from node.coordinator.leader.proposer import Proposer
from node.coordinator.run import commands as c
from node.coordinator.settings import Settings
from node.coordinator.state.state import State
from raft.settings import Settings as LogSettings
from tests.unit.coordinator.dispatch_rig import virtual
from tests.unit.coordinator.test_admission import Figures

WAY_S = 0.08


class FarLog:
    """Each entry is committed WAY_S after it was proposed."""

    def __init__(self, way_s: float) -> None:
        self.loop = asyncio.get_running_loop()
        self.took_s: list[float] = []
        self.bytes_peak = self._bytes = 0
        self._asked_at: list[float] = []
        self._timers: list[asyncio.TimerHandle] = []
        clock = SimpleNamespace(now=self.loop.time)
        self.proposing = Proposer(Settings(), clock, random.Random(1), self._later, lambda data: None)
        self.proposing.way_s = way_s
        self.proposing.open(self)

    def _later(self, delay_s, act):
        self._timers.append(self.loop.call_later(delay_s, act))

    def lead_anew(self) -> None:
        self.proposing.close()
        for timer in self._timers:
            timer.cancel()
        self.proposing.open(self)

    def submit(self, size: int = 0) -> None:
        self._asked_at.append(self.loop.time())
        self.proposing.submit(c.MemberDown("x" * size), size=size, waiter=self, slot=len(self._asked_at) - 1)

    def propose_nowait(self, data: bytes):
        self._bytes += len(data)
        self.bytes_peak = max(self.bytes_peak, self._bytes)
        self.loop.call_later(WAY_S, self._commit, self.proposing._next_token - 1, len(data))
        return self.loop.create_future()

    def _commit(self, token: int, size: int) -> None:
        self._bytes -= size
        items = self.proposing.take(token)
        self.proposing.notify_waiters(token, items, [None] * len(items))

    def answer(self, slot, answer) -> None:
        self.took_s.append(self.loop.time() - self._asked_at[slot])

    def fail(self, slot, error) -> None:
        """Of those that waited when the office ended."""


async def crowd(log: FarLog, count: int) -> None:
    for _ in range(count):
        log.submit()
        await asyncio.sleep(0.0002)


@virtual
async def test_under_load_a_command_takes_one_round_trip_and_shares_its_batch():
    told, untold = FarLog(WAY_S), FarLog(0.0)
    for log in (told, untold):
        await crowd(log, 1500)
        await asyncio.sleep(1)
        assert len(log.took_s) == 1500
    assert max(told.took_s) < 1.07 * WAY_S < 1.9 * WAY_S < max(untold.took_s)
    assert told.proposing.proposals_total < 80


@virtual
async def test_a_command_that_comes_alone_waits_for_no_gap():
    log = FarLog(WAY_S)
    for _ in range(3):
        log.submit()
        await asyncio.sleep(WAY_S + 1e-6)
    assert [round(took, 5) for took in log.took_s] == [WAY_S] * 3


@virtual
async def test_no_more_bytes_are_under_way_than_the_log_takes_and_the_rest_follows():
    log = FarLog(WAY_S)
    for _ in range(50):
        log.submit(800_000)
    await asyncio.sleep(7.5 * WAY_S)
    assert len(log.took_s) == 50
    beside_parts = LogSettings().proposals_bytes_max - Settings().parts_max * Settings().entry_bytes_max
    assert 7e6 < log.bytes_peak <= Settings().far_bytes_max < beside_parts


@virtual
async def test_starts_on_their_way_count_as_live():
    log = FarLog(WAY_S)
    admission = AdmissionController(Settings(executions_live_max=5), log.proposing, Figures())
    for _ in range(10):
        if admission.start_refusal(State(), "default", 0) is None:
            log.submit()
        await asyncio.sleep(WAY_S / 12)
    assert admission.refused == {"executions_live_max": 5}
    await asyncio.sleep(WAY_S)
    assert admission.start_refusal(State(), "default", 0) is None


@virtual
async def test_nothing_is_kept_of_batches_to_a_region_next_door():
    log = FarLog(0.002)
    await crowd(log, 5)
    await asyncio.sleep(1)
    assert (len(log.took_s), log.proposing._far) == (5, {})


@virtual
async def test_a_gap_of_an_earlier_office_holds_up_nothing():
    log = FarLog(WAY_S)
    await crowd(log, 5)
    log.lead_anew()
    await crowd(log, 5)
    await asyncio.sleep(0.01)
    assert log.proposing.inbox_commands == 0
