"""A circuit breaker can be read and forced from any node while a step's host is down and the leader is killed.

The logs, coordinators and engines are real and share one process. Peer connections are in memory.
"""

from __future__ import annotations

import json
from pathlib import Path

import msgspec
import pytest

import tests.scenario.test_forwarding as forwarding
from node.coordinator.definition_cache import CompiledDefinition
from node.coordinator.engine import StartRequest
from node.coordinator.state.executions.execution import Stage
from node.coordinator.state.invariants import check_invariants
from node.features.queues.queries import ForceBreakerState, ListBreakers
from node.language.messages import SegmentResult, StepError, Task
from tests.scenario.test_forwarding import running
from tests.unit.coordinator.plans import Seg, done, make_plan, retrying
from tests.waiting import until

PLAN = msgspec.structs.replace(
    make_plan([Seg(effect="write", policy=retrying(2, initial_interval_s=0.01))]), step_types=("http",)
)
PAYLOAD = json.dumps(
    {"nodes": [{"id": "s0", "type": "http", "data": {"url": "https://api.example/x"}}]}
).encode()


class Sink:
    """A service that refuses connections while it is `down`, and counts the calls of each execution."""

    def __init__(self) -> None:
        self.down = True
        self.calls: dict[str, int] = {}

    def __call__(self, task: Task) -> SegmentResult:
        self.calls[task.execution_id] = self.calls.get(task.execution_id, 0) + 1
        if not self.down:
            return done(PLAN, 0)
        error = StepError("http_failed", "HTTP request failed: connection refused", "s0")
        return SegmentResult({}, (), None, {0: (0, 10)}, error)


@pytest.fixture
def sink(monkeypatch: pytest.MonkeyPatch) -> Sink:
    sink = Sink()
    monkeypatch.setattr(forwarding, "behave", sink)
    compiled = CompiledDefinition(PLAN.hash, PAYLOAD, PLAN, msgspec.msgpack.encode(PLAN), "w")
    monkeypatch.setattr(forwarding, "Plans", lambda *_: lambda raw, packages: compiled)
    return sink


async def test_an_open_breaker_and_its_parked_attempts_survive_a_leader_failure(
    tmp_path: Path, sink: Sink
) -> None:
    async with running(tmp_path) as cluster:
        engine = cluster.nodes["w"].engine
        requests = [StartRequest(execution_id=f"{n:026x}", workflow=b"two") for n in range(1, 41)]
        await engine.start(requests[:20])
        leader = await cluster.leader()
        assert leader.coordinator is not None
        old = leader.coordinator.replica.state
        await until(lambda: old.breakers.rows)
        late = [view.id for view in await engine.start(requests[20:]) if not isinstance(view, Exception)]
        assert len(late) == 20
        (id,) = old.breakers.rows
        await until(lambda: old.breakers.count(id) >= 20)
        asked = dict(sink.calls)
        assert not set(late) & set(asked), "what is held was not tried"

        await cluster.kill(leader)
        leader = await cluster.leader()
        assert leader.coordinator is not None
        state = leader.coordinator.replica.state
        view = next(view for view in await engine.call_leader(ListBreakers()) if view.id == id)
        assert (view.state, view.forced) == ("open", False)
        assert view.parked >= 20
        for execution_id in late:
            attempt = state.executions[execution_id].attempts[0]
            assert (attempt.stage, attempt.failures, attempt.lost) == (Stage.BREAKER, 0, 0)
        assert sink.calls == asked, "the new leader has asked nobody"
        check_invariants(state)

        sink.down = False
        (forced,) = await engine.call_leader(ForceBreakerState(id, "closed", by="ann", reason="it is back"))
        assert (forced.state, forced.forced, forced.by) == ("closed", True, "ann")
        for execution_id in late:
            assert (await engine.get(execution_id, wait_s=10)).status == "completed"
            assert sink.calls[execution_id] == 1
        assert state.breakers.parked == {}
        await engine.call_leader(ForceBreakerState(id, "auto"))
        await until(lambda: not state.breakers.rows)
        check_invariants(state)
