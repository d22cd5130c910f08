"""Tests that periodic jobs with different periods wake together (on a beat), and never later than requested."""

from __future__ import annotations

import asyncio
import time
from types import SimpleNamespace

import pytest

from node.system.beat import next_beat, until_beat
from node.system.event_loop import EventLoop
from tests.unit.coordinator.dispatch_rig import virtual


@pytest.mark.parametrize(
    ("now", "within_s", "due"),
    [
        (10.25, 1.0, 11.25),
        (10.249, 1.0, 11.25),
        (10.4, 1.0, 11.25),
        (11.2, 1.0, 11.25),
        (10.4, 0.5, 10.75),
        (10.75, 0.5, 11.25),
        (10.4, 5.0, 15.25),
        (10.4, 0.2, 10.6),
    ],
)
def test_the_last_beat_within_the_interval_is_chosen(now, within_s, due):
    assert next_beat(SimpleNamespace(time=lambda: now, phase_s=0.25), within_s) == pytest.approx(due)


def test_beats_of_a_node_loop_align_with_whole_seconds_of_system_time():
    loop = EventLoop()
    try:
        unix_time = next_beat(loop) - time.monotonic() + time.time()
    finally:
        loop.close()
    assert unix_time == pytest.approx(round(unix_time), abs=0.1)


@virtual
async def test_a_wait_ends_at_its_beat_or_when_its_event_is_set():
    loop, event = asyncio.get_running_loop(), asyncio.Event()
    await asyncio.sleep(0.3)
    await until_beat()
    began = loop.time()
    assert began == pytest.approx(round(began))
    loop.call_later(0.1, event.set)
    await until_beat(unless=event)
    assert loop.time() - began == pytest.approx(0.1)
    event.clear()
    await asyncio.sleep(2)
    assert not event.is_set()
