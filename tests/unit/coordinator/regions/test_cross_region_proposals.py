"""Proposals that cross regions are pipelined: a batch does not wait for an earlier one to commit."""

from __future__ import annotations

import asyncio
import random
from types import SimpleNamespace

from node.coordinator.leader.admission.controller import AdmissionController
from node.coordinator.leader.proposer import Proposer
from node.coordinator.run import commands as c
from node.coordinator.settings import Settings
from node.features import schema
from raft.settings import Settings as LogSettings
from tests.unit.coordinator.dispatch_rig import virtual
from tests.unit.coordinator.scheduling.test_admission import FakeLoad

ROUND_TRIP_S = 0.08


class CrossRegionLog:
    """A log that commits each entry `ROUND_TRIP_S` after it was proposed."""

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
        self.loop.call_later(ROUND_TRIP_S, self._commit, self.proposing._next_token - 1, len(data))
        return self.loop.create_future()

    def _commit(self, token: int, size: int) -> None:
        self._bytes -= size
        items = self.proposing.take(token)
        self.proposing.notify_waiters(token, items, [None] * len(items))

    def answer(self, slot, answer) -> None:
        self.took_s.append(self.loop.time() - self._asked_at[slot])

    def fail(self, slot, error) -> None:
        """Ignore the failures of commands that were pending when the term ended."""


async def submit_burst(log: CrossRegionLog, count: int) -> None:
    for _ in range(count):
        log.submit()
        await asyncio.sleep(0.0002)


@virtual
async def test_under_load_a_command_takes_one_round_trip_and_shares_its_batch():
    pipelined, unpipelined = CrossRegionLog(ROUND_TRIP_S), CrossRegionLog(0.0)
    for log in (pipelined, unpipelined):
        await submit_burst(log, 1500)
        await asyncio.sleep(1)
        assert len(log.took_s) == 1500
    assert max(pipelined.took_s) < 1.07 * ROUND_TRIP_S < 1.9 * ROUND_TRIP_S < max(unpipelined.took_s)
    assert pipelined.proposing.proposals_total < 80


@virtual
async def test_a_single_command_is_proposed_without_a_batching_delay():
    log = CrossRegionLog(ROUND_TRIP_S)
    for _ in range(3):
        log.submit()
        await asyncio.sleep(ROUND_TRIP_S + 1e-6)
    assert [round(took, 5) for took in log.took_s] == [ROUND_TRIP_S] * 3


@virtual
async def test_in_flight_bytes_stay_within_the_log_limit_and_the_rest_follows():
    log = CrossRegionLog(ROUND_TRIP_S)
    for _ in range(50):
        log.submit(800_000)
    await asyncio.sleep(7.5 * ROUND_TRIP_S)
    assert len(log.took_s) == 50
    beside_parts = LogSettings().proposals_bytes_max - Settings().parts_max * Settings().entry_bytes_max
    assert 7e6 < log.bytes_peak <= Settings().far_bytes_max < beside_parts


@virtual
async def test_in_flight_starts_count_as_live_executions():
    log = CrossRegionLog(ROUND_TRIP_S)
    admission = AdmissionController(Settings(executions_live_max=5), log.proposing, FakeLoad())
    for _ in range(10):
        if admission.start_refusal(schema().state(), "default", 0) is None:
            log.submit()
        await asyncio.sleep(ROUND_TRIP_S / 12)
    assert admission.refused == {"executions_live_max": 5}
    await asyncio.sleep(ROUND_TRIP_S)
    assert admission.start_refusal(schema().state(), "default", 0) is None


@virtual
async def test_batches_to_a_nearby_region_leave_no_tracking_state():
    log = CrossRegionLog(0.002)
    await submit_burst(log, 5)
    await asyncio.sleep(1)
    assert (len(log.took_s), log.proposing._far) == (5, {})


@virtual
async def test_a_batching_delay_from_an_earlier_term_blocks_nothing():
    log = CrossRegionLog(ROUND_TRIP_S)
    await submit_burst(log, 5)
    log.lead_anew()
    await submit_burst(log, 5)
    await asyncio.sleep(0.01)
    assert log.proposing.inbox_commands == 0
