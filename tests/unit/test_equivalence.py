"""The tool in tests/equivalence reproduces what a test did to its state, and names the field that differs."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

import pytest
from msgspec import msgpack

from node.coordinator.run import commands as c
from node.coordinator.state.limits import Limits
from node.coordinator.state.store.flush import FlushJob
from node.coordinator.state.store.live import LiveStore
from node.features import schema
from tests.equivalence.__main__ import differences
from tests.equivalence.record import Recorder
from tests.equivalence.replay import Log, Replayer, describe, encode, read_log, summarize
from tests.unit.coordinator.plans import Machine, chain, done

PLAN = chain(3, level=2)


def logs_in(folder: Path) -> list[Log]:
    return [read_log(path) for path in folder.glob("*.log")]


@pytest.mark.parametrize("restart_every", [0, 1])
def test_a_replay_follows_direct_changes_and_loaded_states(tmp_path: Path, restart_every: int) -> None:
    with closing(Recorder(tmp_path)), closing(LiveStore(tmp_path / "test.db", schema())) as store:
        m = Machine(PLAN)
        m.state.level, m.state.limits = schema().level, Limits(workflows_max=0)
        m.do(c.RegisterWorkflow("w", PLAN.hash, "", ""))
        x = m.start(PLAN)
        x.priority = 9
        m.report(x, 0, done(PLAN, 0))
        job = FlushJob(m.state, index=1, term=1, ended=[], accepted_before=0)
        assert job.encode_some(m.state, count_max=10)
        store.write(job)
        m.state = store.load()[0]
        m.report(x, 1, done(PLAN, 1))

    with closing(Replayer(tmp_path, restart_every)) as replayer:
        counts = [(len(log.entries), summarize(replayer, log)["as_recorded"]) for log in logs_in(tmp_path)]
    assert sorted(counts) == [(1, 1), (4, 4)]


def test_a_difference_is_reported_with_its_batch_and_field(tmp_path: Path) -> None:
    replayer, digests, details = Replayer(tmp_path), [], []
    for priority in (1, 2):
        folder = tmp_path / str(priority)
        with closing(Recorder(folder)):
            Machine(PLAN).start(PLAN, priority=priority)
        (log,) = logs_in(folder)
        digests.append(summarize(replayer, log)["digests"])
        details.append(msgpack.decode(encode(describe(replayer, log, 1))))

    assert [old == new for old, new in zip(*digests, strict=True)] == [True, False]
    found = differences(*details)
    assert "effects.answers[0].execution.priority: 1 -> 2" in found
    assert any(line.startswith("tables.executions.put[0]") for line in found)
