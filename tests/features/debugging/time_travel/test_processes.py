"""Tests the caching and the limits of the processes that run time travel jobs."""

from __future__ import annotations

import asyncio
import os
import signal
import sys
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from node.authorization.caller import Caller, acting_as
from node.cluster.rpc.wire import from_wire, to_wire
from node.errors import NotFound, NotRecorded, Overloaded, ThaiyyalError, TooLarge, error_location
from node.features.debugging.recordings.lineage.job import LineageJob
from node.features.debugging.recordings.process import limits
from node.features.debugging.recordings.process.pool import RecordingJobPool
from node.language import codec
from tests.features.debugging.time_travel.probes import Fail, Linger, Probe
from tests.support.rigs.classification_rig import step
from tests.support.rigs.language_v2_rig import LanguageV2Rig, v2
from tests.transcripts import transcribed

pytestmark = pytest.mark.shard("debugging")

SUM = {"nodes": [step("a", "expression", expression="1 + 2")]}
WAITS = {
    "nodes": [step("a", "wait_signal", name="a"), step("b", "wait_signal", name="b")],
    "edges": [{"source": "a", "target": "b"}],
}


@pytest.fixture
async def bench() -> AsyncIterator[LanguageV2Rig]:
    async with v2() as found:
        yield found


async def waiting_at(bench: LanguageV2Rig, id: str, name: str) -> None:
    async for event in bench.engine.executions.events(id):
        if event.step == name and "wait" in event.type:
            return


async def test_a_timeline_is_cached_until_the_execution_advances_and_only_for_authorized_readers(
    bench: LanguageV2Rig, monkeypatch: pytest.MonkeyPatch
) -> None:
    replays, id = bench.engine.singleton(RecordingJobPool), (await bench.start(WAITS)).id
    await waiting_at(bench, id, "a")
    assert replays.figures()["processes"] == 0
    first = await replays.run_job(Probe(id, timeline_s=0.25))
    assert (first.pid != os.getpid(), first.is_nice, first.has_ledger) == (True, True, True)
    assert await replays.run_job(Probe(id)) == first

    await bench.engine.signals.send(id, "a", codec.encode(1.0))
    await waiting_at(bench, id, "b")
    assert (await replays.compute(Probe(id), until=first.last - 1))[0] == first, "it was costly, and reaches"
    later, _, _ = await replays.compute(Probe(id), until=first.last + 1)
    assert (later.pid, later.timeline, later.last) == (
        first.pid,
        1,
        len(await bench.engine.executions.history(id)),
    )

    stranger = Caller("token:eve", "other", "admin", "token")
    [own] = await bench.engine.starts.start(
        [bench.rig.request('{"nodes": [{"id": "a", "data": {"value": 1}}]}', tenant="other")], wait_s=10
    )
    for job in (Probe(id), Probe(own.id, also=id)):
        with acting_as(stranger), pytest.raises(NotFound, match=id):
            await replays.run_job(job)
    assert await replays.run_job(Probe(id)) == later

    async def nothing(*_: Any, **__: Any) -> list[Any]:
        return []

    monkeypatch.setattr(bench.engine.stores, "has_recording", nothing)
    monkeypatch.setattr(bench.engine.stores, "recording", nothing)
    assert (await replays.run_job(Probe(id))).last == 0, "what the store has dropped is not shown"

    await replays.end_idle(asyncio.get_running_loop().time() + 1)
    with pytest.raises(ProcessLookupError):
        os.kill(first.pid, 0)


async def test_a_failed_job_reports_its_error_and_the_next_job_runs(
    bench: LanguageV2Rig, caplog: pytest.LogCaptureFixture
) -> None:
    replays, id = bench.engine.singleton(RecordingJobPool), (await bench.run(SUM)).id
    with pytest.raises(NotRecorded) as raised:
        await replays.run_job(Fail(id, "rule"))
    assert error_location(from_wire(to_wire(raised.value))) == {"last_event": 4, "exact_until": 5}
    with pytest.raises(TooLarge, match="memory_bytes_max"):
        await replays.run_job(Fail(id, "memory"))
    with pytest.raises(ThaiyyalError, check=transcribed()):
        await replays.run_job(Fail(id, "fault"))
    [fault] = [each.trace for each in caplog.records if getattr(each, "event", "") == "moments.fault"]
    assert fault.endswith("KeyError")

    os.kill((await replays.run_job(Probe(id))).pid, signal.SIGKILL)
    with pytest.raises(NotRecorded):
        await replays.run_job(Fail(id, "rule"))
    told = [each.execution_id for each in caplog.records if getattr(each, "event", "") == "moments.inexact"]
    assert (told, replays.figures()["inexact_total"]) == ([id], 1)


async def test_a_slow_timeline_continues_a_slow_job_is_killed_and_a_third_job_is_rejected(
    bench: LanguageV2Rig, monkeypatch: pytest.MonkeyPatch
) -> None:
    replays = bench.engine.singleton(RecordingJobPool)
    a, b, c, slow = [(await bench.run(SUM)).id for _ in range(4)]
    of_a, of_b = await asyncio.gather(replays.run_job(Probe(a)), replays.run_job(Probe(b)))
    assert of_a.pid != of_b.pid
    assert [(await replays.run_job(Probe(id))).pid for id in (b, a)] == [of_b.pid, of_a.pid]

    monkeypatch.setattr(limits, "turn_s_max", 0.05)
    jobs = (Probe(a, own_s=0.5), Probe(b, own_s=0.5), Probe(c))
    *_, third = await asyncio.gather(*map(replays.run_job, jobs), return_exceptions=True)
    assert (type(third), third.limit, replays.figures()["refused_total"]) == (
        Overloaded,
        "computations_max",
        1,
    )

    monkeypatch.setattr(limits, "job_s_max", 0.6)
    with pytest.raises(Overloaded, check=transcribed()):
        await replays.run_job(Probe(slow, timeline_s=1.0))
    monkeypatch.setattr(limits, "job_s_max", 10.0)
    again = await replays.run_job(Probe(slow, timeline_s=60))
    assert again.last > 0

    monkeypatch.setattr(limits, "job_s_max", 0.3)
    with pytest.raises(TooLarge, check=transcribed("0.3 s")):
        await replays.run_job(Probe(slow, own_s=60))
    with pytest.raises(ProcessLookupError):
        os.kill(again.pid, 0)


async def test_a_process_starts_in_any_folder_follows_deep_expressions_and_keeps_nothing_of_a_job(
    bench: LanguageV2Rig, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    replays, id = bench.engine.singleton(RecordingJobPool), (await bench.run(SUM)).id
    (tmp_path / "node.py").write_text("raise SystemExit")
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("sys.path", [path for path in sys.path if path])
    assert [await replays.run_job(Linger(id)) for _ in range(2)] == [0, 0]
    origin = await replays.run_job(LineageJob(id, "[" * 62 + "node.a" + "]" * 62))
    assert origin.lines[-1].name == "node.a"


async def test_a_job_waits_for_the_process_that_has_cached_its_expensive_timeline(
    bench: LanguageV2Rig, monkeypatch: pytest.MonkeyPatch
) -> None:
    replays, id = bench.engine.singleton(RecordingJobPool), (await bench.run(SUM)).id
    monkeypatch.setattr(limits, "turn_s_max", 0.05)
    await replays.run_job(Linger(id))
    first = asyncio.create_task(replays.run_job(Probe(id, timeline_s=0.1, own_s=1.0)))
    await asyncio.sleep(0)
    assert await replays.run_job(Probe(id)) == await first
