"""The cost per item does not grow with the number of items. Cost is counted in operations, not timed."""

from __future__ import annotations

import json
import sqlite3
import sys
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from types import FrameType, SimpleNamespace
from typing import Any

import pytest

from node.authorization.tenants import key_of
from node.coordinator.compiler import language_compiler
from node.coordinator.run import commands as c
from node.coordinator.run.apply import apply
from node.coordinator.state.audit.audit_chain import AuditRow
from node.coordinator.state.effects import Effects
from node.coordinator.state.store.flush import FinishedRow
from node.coordinator.state.store.history import HistoryFilter, HistoryReader, HistoryStore
from node.coordinator.state.store.retention_exemptions import NO_EXEMPTIONS
from node.features import schema
from node.language.messages import Concurrency, ControlPlan, SegmentResult, StepPolicy
from tests.unit.coordinator.plans import Seg, chain, done, failed, make_plan, put, spawns, start

FEW = 60


def lines_run(work: Callable[[], object]) -> int:
    """Count the lines of Python that `work` runs, including each iteration of a one-line loop."""
    count = 0

    def trace(frame: FrameType, event: str, argument: Any) -> Any:
        nonlocal count
        count += 1
        return trace

    before = sys.gettrace()
    sys.settrace(trace)
    try:
        work()
    finally:
        sys.settrace(before)
    return count


class CostCountingMachine:
    """A state machine that counts what its batches cost."""

    def __init__(self, plan: ControlPlan, **fields: Any) -> None:
        self.state = schema().state()
        self.cost = 0
        self.now = 1000.0
        self.do(put(plan))
        self.ready = self.do(start(plan, **fields)).ready

    def do(self, *commands: c.Command) -> Effects:
        self.now += 0.001
        found: list[Effects] = []
        batch = c.Batch(self.now, 0.5, 0, list(commands))
        self.cost += lines_run(lambda: found.append(apply(self.state, batch)))
        return found[0]

    def run(self, result: Callable[[int], SegmentResult], *, at_once: int = 5) -> None:
        """Complete ready attempts, `at_once` per batch, until none is left."""
        while self.ready:
            now, self.ready = self.ready[:at_once], self.ready[at_once:]
            reports = [
                c.Completed(
                    r.execution.id, r.attempt.segment, r.scope.path, r.number, result(r.attempt.segment)
                )
                for r in now
            ]
            self.ready += self.do(*reports).ready


def items_that_wait_for_slots(count: int) -> int:
    limit = StepPolicy(concurrency=Concurrency(5))
    plan = make_plan([Seg(body=1), Seg(effect="read", scope=1, policy=limit)])
    machine = CostCountingMachine(plan)
    asked = [spawns(plan, 0, [b"\x01"] * count, at_once=count)]
    machine.run(lambda segment: asked.pop() if segment == 0 and asked else done(plan, segment))
    assert not machine.state.executions
    return machine.cost


def writes_in_a_chain(count: int) -> int:
    plan = chain(count, effect="write", level=2)
    machine = CostCountingMachine(plan)
    machine.run(lambda segment: done(plan, segment))
    assert not machine.state.executions
    return machine.cost


def loops_in_a_loop(count: int) -> int:
    plan = make_plan([Seg(body=1), Seg(scope=1, body=2), Seg(effect="read", scope=2)])
    machine = CostCountingMachine(plan)
    asked = {0: 1, 1: count}

    def result(segment: int) -> SegmentResult:
        if not asked.get(segment):
            return done(plan, segment)
        asked[segment] -= 1
        return spawns(plan, segment, [b"\x01"] * (2 if segment else count), at_once=count)

    machine.run(result)
    assert not machine.state.executions
    return machine.cost


def signals_that_nobody_waits_for(count: int) -> int:
    machine = CostCountingMachine(make_plan([Seg(effect="read")]))
    for number in range(count):
        machine.do(c.Signal("x", "news", b"\x01", key=str(number)))
    return machine.cost


def dead_letters_of_one_execution(count: int) -> int:
    policy = StepPolicy(on_exhausted="dead_letter")
    plan = make_plan([Seg(effect="read", policy=policy) for _ in range(count)])
    machine = CostCountingMachine(plan, timeout_s=60.0)
    machine.run(lambda segment: failed())
    dead_letters = list(machine.state.deadletters.letters)
    assert len(dead_letters) == count
    for letter in dead_letters:
        machine.do(c.RedriveDeadLettersCommand([letter]))
    return machine.cost


def workflows_with_many_loops(count: int) -> int:
    nodes: list[dict[str, Any]] = [{"id": "n", "type": "expression", "data": {"expression": "[1]"}}]
    edges = []
    for number in range(count):
        nodes.append({"id": f"l{number}", "type": "for_each", "data": {}})
        nodes.append({"id": f"b{number}", "type": "http", "data": {"url": "http://example.org/"}})
        edges.append({"source": "n", "target": f"l{number}"})
        edges.append({"source": f"l{number}", "target": f"b{number}", "sourceHandle": "item"})
    payload = json.dumps({"language": 2, "nodes": nodes, "edges": edges}).encode()
    return lines_run(lambda: language_compiler()(payload))


@pytest.mark.parametrize(
    "cost",
    [
        items_that_wait_for_slots,
        writes_in_a_chain,
        loops_in_a_loop,
        signals_that_nobody_waits_for,
        dead_letters_of_one_execution,
        workflows_with_many_loops,
    ],
)
def test_four_times_as_many_cost_four_times_as_much(cost):
    cost(2)  # warm up patterns and caches
    assert cost(4 * FEW) < 4.2 * cost(FEW)


class PopulatedHistory:
    """A history of `count` executions over two tenants and ten shops. The first five have failed."""

    def __init__(self, path: Path, count: int) -> None:
        self.store = HistoryStore(path, keep_s=1e9, keep_count_max=count, audit_keep_max=count)
        self.add(1, count)
        self.reader = HistoryReader(path)

    def add(self, first: int, count: int) -> None:
        rows = [self._row(number) for number in range(first, first + count)]
        audited = [AuditRow(number, 1, "t", b"", b"") for number in range(first, first + count)]
        job = SimpleNamespace(
            finished=rows,
            plans={},
            now=1.0,
            audited=audited,
            recorded=[],
            recorded_events=[],
            imported=[],
            ended=[],
            exemptions=NO_EXEMPTIONS,
            index=first,
        )
        self.store.write(job)  # type: ignore[arg-type]

    @staticmethod
    def _row(number: int) -> FinishedRow:
        status = "completed" if number > 5 else "failed"
        workflow = key_of("acme" if number % 2 else "default", "w")
        tags = {"shop": str(number % 10)}
        return FinishedRow(number, str(number), status, workflow, 1.0, 1.0, 1.0, tags, None, 1, 1, b"", b"")

    def steps_of(self, wanted: HistoryFilter) -> int:
        """Return the number of instructions that SQLite runs for one page, in tens."""
        return _steps(self.reader._connection, lambda: self.reader.search(wanted, below=1 << 60, limit=3))


@pytest.fixture
def populated(tmp_path):
    """Yield a function that creates a `PopulatedHistory` of a given size."""
    with ExitStack() as opened:

        def create(count: int) -> PopulatedHistory:
            history = PopulatedHistory(tmp_path / f"{count}.db", count)
            opened.callback(history.store.close)
            opened.callback(history.reader.close)
            return history

        yield create


def _steps(connection: sqlite3.Connection, work: Callable[[], object]) -> int:
    count = 0

    def step() -> int:
        nonlocal count
        count += 1
        return 0

    connection.set_progress_handler(step, 10)
    work()
    connection.set_progress_handler(None, 0)
    return count


def test_the_cost_of_a_history_page_is_independent_of_the_history_size(populated):
    short, long = populated(500), populated(4000)
    for wanted in (
        HistoryFilter(),
        HistoryFilter(status="failed"),
        HistoryFilter(tenant="acme"),
        HistoryFilter(tag=("shop", "3")),
        HistoryFilter(tenant="acme", tag=("shop", "3"), status="completed"),
        HistoryFilter(tenant="acme", workflow_id="w"),
    ):
        assert long.steps_of(wanted) <= short.steps_of(wanted) + 5, wanted


def test_removing_the_oldest_costs_the_same_however_many_stay(populated):
    costs = []
    for count in (500, 4000):
        history = populated(count)
        connection = history.store._connection
        costs.append(_steps(connection, lambda history=history, count=count: history.add(count + 1, 100)))
        assert connection.execute("SELECT count(*), min(number) FROM executions").fetchone() == (count, 101)
        assert connection.execute("SELECT min(number) FROM tags").fetchone() == (101,)
    assert costs[1] < 2 * costs[0]


def test_retention_limits_hold_however_much_each_flush_adds(populated):
    ended = populated(100)
    for flush in range(4):
        ended.add(101 + flush * 5000, 5000)
    for table in ("executions", "audit"):
        assert ended.reader._connection.execute(f"SELECT count(*) FROM {table}").fetchone() == (100,), table
