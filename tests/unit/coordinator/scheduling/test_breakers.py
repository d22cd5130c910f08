"""Circuit breakers: when they open, which attempts they park, and that parked attempts do not run."""

from __future__ import annotations

import asyncio
import json
import re

import msgspec
import pytest
from msgspec.structs import replace

from node.authorization.caller import Caller, acting_as
from node.coordinator.compiler import language_compiler
from node.coordinator.definition_cache import CompiledDefinition
from node.coordinator.engine import FULL_TEST_RUN, TEST_RUN_TAG
from node.coordinator.operations import PauseOperation, ResumeOperation, TerminateOperation
from node.coordinator.settings import Settings
from node.coordinator.state.executions.execution import Stage
from node.coordinator.state.flow_control.breakers import (
    ANSWERED,
    CLOSED,
    FAILED,
    HALF_OPEN,
    NOT_CALLED,
    OPEN,
    Breaker,
    BreakerName,
    BreakerRules,
    CallWindow,
    CallWindows,
    classify_outcome,
    destinations,
    row_after_override,
    row_after_transition,
)
from node.coordinator.state.invariants import check_invariants
from node.coordinator.state.limits import Limits
from node.coordinator.state.state import executions_without_next_step
from node.errors import NotFound
from node.features.debugging.breakpoints.state import AddBreakpoint
from node.features.debugging.breakpoints.table import Breakpoint
from node.features.executions.explanations.why import explain_execution
from node.features.queues.queries import ForceBreakerState, ListBreakers
from node.language.messages import BREAKPOINT, SegmentResult, StepError, Wait
from tests.support.rigs.forwarding_rig import engine_of
from tests.transcripts import transcribed
from tests.unit.coordinator.plans import Seg, done, make_plan, retrying
from tests.unit.coordinator.rig import MemoryLog, running
from tests.waiting import until

RULES = BreakerRules(
    window_s=10.0,
    calls_min=4,
    errors=0.5,
    slow_s=2.0,
    slow=0.8,
    open_s=10.0,
    open_s_max=300.0,
    probe_s=30.0,
    probes=1,
)
NAME = BreakerName("t", "http", "api.example:443")
ANN = Caller("local:ann", "default", "admin", "local")


def http(plan, url="https://api.example/x"):
    """Return a copy of the plan in which every step has type http, and its payload."""
    plan = msgspec.structs.replace(plan, step_types=tuple("http" for _ in plan.step_ids))
    nodes = [{"id": id, "type": "http", "data": {"url": url}} for id in plan.step_ids]
    return plan, json.dumps({"nodes": nodes}).encode()


WRITE, PAYLOAD = http(make_plan([Seg(effect="write", policy=retrying(3))]))
QUICK = Settings(breaker_calls_min=4, breaker_open_s=0.2, breaker_probe_s=0.5)


class Compiler:
    """A compiler that returns `WRITE` and `PAYLOAD` for every input."""

    def __call__(self, raw, packages):
        return CompiledDefinition(WRITE.hash, PAYLOAD, WRITE, msgspec.msgpack.encode(WRITE), "w")


class Sink:
    """A service that refuses connections while it is `down`."""

    def __init__(self):
        self.down = True
        self.calls = 0

    def __call__(self, task):
        self.calls += 1
        if not self.down:
            return done(WRITE, 0)
        error = StepError("http_failed", "HTTP request failed: connection refused", "s0", retryable=True)
        return SegmentResult({}, (), None, {0: (0, 10)}, error)


async def settle():
    for _ in range(100):
        await asyncio.sleep(0)


def service(tmp_path, sink, **more):
    settings = more.pop("settings", QUICK)
    return running(tmp_path, {"plan": WRITE}, behave=sink, settings=settings, **more)


@pytest.fixture(autouse=True)
def compiler(monkeypatch):
    monkeypatch.setattr("tests.unit.coordinator.rig.Plans", lambda *_: Compiler())


# ---- the window ------------------------------------------------------------------------------------------------


def test_a_window_trips_at_the_failure_ratio_once_it_has_enough_calls():
    window = CallWindow(10.0)
    for _ in range(3):
        window.add(100.0, failed=True, slow=False)
    assert window.reason_to_open(100.0, RULES) == ""
    for _ in range(4):
        window.add(101.0, failed=False, slow=False)
    assert window.reason_to_open(101.0, RULES) == ""
    window.add(102.0, failed=True, slow=False)
    assert window.reason_to_open(102.0, RULES) == transcribed("4", "8", "10 s")


def test_calls_older_than_the_window_are_not_counted():
    window = CallWindow(10.0)
    for _ in range(9):
        window.add(100.0, failed=True, slow=False)
    assert window.counts(108.9) == (9, 9, 0)
    assert window.counts(110.0) == (0, 0, 0)
    window.add(110.0, failed=False, slow=True)
    assert window.counts(110.0) == (1, 0, 1)
    assert window.counts(1e6) == (0, 0, 0)


def test_slow_calls_open_it_too():
    window = CallWindow(10.0)
    for _ in range(5):
        window.add(1.0, failed=False, slow=True)
    assert window.reason_to_open(1.0, RULES) == transcribed("5", "2 s", "10 s")


def test_the_least_recently_used_windows_are_evicted():
    windows = CallWindows(10.0, 2)
    names = [BreakerName("t", "http", str(number)) for number in range(3)]
    for name in (names[0], names[1], names[0], names[2]):
        windows.get_or_create(name).add(1.0, failed=True, slow=False)
    assert [name for name, _ in windows.items()] == [names[0], names[2]]


# ---- the state machine -----------------------------------------------------------------------------------------


def test_a_breaker_opens_is_probed_and_closes():
    row = row_after_transition(None, NAME, OPEN, 5.0, 10.0, "why")
    assert (row.state, row.since, row.until, row.open_s, row.reason) == ("open", 5.0, 15.0, 10.0, "why")
    half = row_after_transition(row, NAME, HALF_OPEN, 15.0, 30.0, "")
    assert (half.state, half.until, half.open_s, half.reason) == ("half_open", 45.0, 10.0, "why")
    again = row_after_transition(half, NAME, OPEN, 16.0, 20.0, "the probe failed")
    assert (again.state, again.until, again.open_s) == ("open", 36.0, 20.0)
    assert row_after_transition(again, NAME, CLOSED, 40.0, 0.0, "") is None


def test_a_forced_state_lasts_until_an_operator_clears_it():
    row = row_after_override(None, NAME, OPEN, 5.0, "ann", "repair")
    assert (row.state, row.forced, row.until, row.by) == ("open", True, 0.0, "ann")
    probed = row_after_override(row, NAME, "auto", 9.0, "bob", "")
    assert (probed.state, probed.forced, probed.until) == ("open", False, 9.0)
    closed = row_after_override(row, NAME, CLOSED, 6.0, "ann", "")
    assert (closed.state, closed.forced) == ("closed", True)
    assert row_after_override(closed, NAME, "auto", 7.0, "", "") is None
    assert row_after_override(None, NAME, "auto", 7.0, "", "") is None
    plain = row_after_transition(None, NAME, OPEN, 5.0, 10.0, "")
    assert row_after_override(plain, NAME, "auto", 7.0, "", "") is plain


# ---- classifying call outcomes -----------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("error", "what"),
    [
        (None, ANSWERED),
        (StepError("http_failed", "no route", "s"), FAILED),
        (StepError("http_status", "answered 503", "s"), FAILED),
        (StepError("http_status", "answered 404", "s", False), ANSWERED),
        (StepError("http_bad_json", "not JSON", "s"), ANSWERED),
        (StepError("timeout", "too long", "s"), FAILED),
        (StepError("timeout", "too long", "another step of the segment"), NOT_CALLED),
        (StepError("url_refused", "inside", "s", False), NOT_CALLED),
        (StepError("http_not_allowed", "", "s", False), NOT_CALLED),
        (StepError("cancelled", "", None), NOT_CALLED),
        (StepError("error", "error executing node s: HTTP request returned error status: 500", "s"), FAILED),
        (
            StepError("error", "error executing node s: HTTP request returned error status: 404", "s", False),
            ANSWERED,
        ),
        (StepError("error", 'HTTP request failed: Get "http://x": EOF', "s"), FAILED),
        (StepError("error", "failed to parse JSON response: x", "s"), ANSWERED),
    ],
)
def test_errors_are_classified_by_the_health_of_the_destination(error, what):
    assert classify_outcome("http", error, "s") == what


@pytest.mark.parametrize("code", ["connection_failed", "unavailable", "rate_limited"])
def test_a_package_step_reports_an_unavailable_destination_by_its_error_code(code):
    assert classify_outcome("db.query", StepError(code, "", "s"), "s", of_package=True) == FAILED
    assert classify_outcome("db.query", StepError(code, "", "s", False), "s", of_package=True) == NOT_CALLED
    assert classify_outcome("db.query", StepError("refused", "", "s"), "s", of_package=True) == NOT_CALLED
    assert classify_outcome("mine", StepError(code, "", "s"), "s") == NOT_CALLED


def test_only_timeouts_count_as_failures_for_other_step_types():
    assert classify_outcome("mine", StepError("bug", "", "s"), "s") == NOT_CALLED
    assert classify_outcome("mine", StepError("timeout", "", "s"), "s") == FAILED
    assert classify_outcome("mine", None, "s") == ANSWERED


@pytest.mark.parametrize(
    ("data", "destination"),
    [
        ({"url": "https://api.example/x"}, "api.example:443"),
        ({"url": "http://API.example:8080"}, "api.example:8080"),
        ({"url": "https://api.example/orders/{{ inputs.id }}"}, "api.example:443"),
        ({"url": "https://api.example{{ inputs.rest }}"}, ""),
        ({"url": "https://{{ inputs.host }}/x"}, ""),
        ({"url": "{{ inputs.url }}"}, ""),
        ({"url": "/x", "client": "billing"}, "client:billing"),
    ],
)
def test_the_destination_is_derived_from_the_literal_part_of_the_definition(data, destination):
    payload = {
        "language": 2,
        "id": "w",
        "inputs": {name: {"type": "string"} for name in ("id", "rest", "host", "url")},
        "nodes": [{"id": "call", "type": "http", "data": data}],
        "edges": [],
    }
    compiled = language_compiler()(json.dumps(payload).encode())
    found = destinations(compiled.payload, compiled.control)
    own = f"{compiled.control.hash.hex()[:12]}/call"
    assert found == (("http", destination or own),)


@pytest.mark.parametrize(
    ("pin", "args", "destination"),
    [
        ("", {}, ""),
        ("project-shop==1", {"connection": "db"}, "connection:db"),
        ("code-billing==1", {}, "code-billing"),
        ("code-billing==2", {"connection": "db"}, "code-billing connection:db"),
    ],
)
def test_a_task_step_has_the_breaker_of_its_function(pin, args, destination):
    node = {"id": "call", "type": "http", "data": {"url": "https://api.example"}}
    plan = language_compiler()(json.dumps({"language": 2, "nodes": [node]}).encode()).control
    plan = replace(plan, step_types=("task",), segments=(replace(plan.segments[0], package=pin),))
    payload = json.dumps({"nodes": [node | {"type": "task", "data": {"step": "charge", "args": args}}]})
    assert destinations(payload.encode(), plan) == (("charge", destination),)


# ---- the engine ------------------------------------------------------------------------------------------------


async def open_breaker(rig, sink):
    """Start enough executions to open the breaker, and return their ids."""
    views = await rig.engine.starts.start([rig.request() for _ in range(6)])
    await until(lambda: rig.engine.replica.state.breakers.rows)
    await settle()
    return [view.id for view in views]


async def test_a_failing_service_opens_the_breaker_and_later_attempts_are_parked(tmp_path):
    sink = Sink()
    settings = msgspec_settings(open_s=60.0)
    async with service(tmp_path, sink, settings=settings) as rig:
        await open_breaker(rig, sink)
        calls = sink.calls
        (late,) = await rig.engine.starts.start([rig.request()])
        state = rig.engine.replica.state
        await until(lambda: state.breakers.count(next(iter(state.breakers.rows))) >= 1)
        assert sink.calls == calls
        attempt = state.executions[late.id].attempts[0]
        assert (attempt.stage, attempt.failures, attempt.lost) == (Stage.BREAKER, 0, 0)
        assert state.granted == {}, "what is held takes no place in the window of writes"
        check_invariants(state)
        assert executions_without_next_step(rig.engine.state) == 0
        (reason,) = (await explain_execution(rig.engine, late.id)).reasons
        assert reason.code == "breaker"
        assert re.sub(r"\b\d+ (?!s\b)", "<n> ", reason.text) == transcribed("api.example:443", "1m0s")
        assert reason.to_change == f"thaiyyal-node cluster breakers force {reason.detail['breaker']} closed"
        steps = (await rig.engine.executions.get(late.id, steps=True)).steps
        assert (steps[0].status, steps[0].waits_for) == ("waiting", "breaker")
        events = [event.type for event in await rig.engine.executions.history(late.id)]
        assert "step_held_by_breaker" in events
        (view,) = await engine_of(rig.engine).call_leader(ListBreakers())
        assert (view.state, view.destination, view.step_type) == ("open", "api.example:443", "http")
        assert re.sub(r"\b\d+ (?!s\b)", "<n> ", view.reason) == transcribed("30 s")
        assert view.parked >= 1
        assert view.calls >= 4
        assert view.reason.startswith(f"{view.failures} of {view.calls} ")


def msgspec_settings(*, open_s):
    return Settings(breaker_calls_min=4, breaker_open_s=open_s, breaker_probe_s=0.5)


async def test_probes_detect_recovery_and_all_parked_attempts_run(tmp_path):
    sink = Sink()
    async with service(tmp_path, sink) as rig:
        ids = await open_breaker(rig, sink)
        ids += [view.id for view in await rig.engine.starts.start([rig.request() for _ in range(30)])]
        await settle()
        calls = sink.calls
        rows = rig.engine.replica.state.breakers.rows
        await until(lambda: any(row.open_s > 0.2 for row in rows.values()))
        assert sink.calls == calls + 1, "one probe"
        sink.down = False
        await until(lambda: not rows)
        for id in ids[6:]:
            assert (await rig.engine.executions.get(id, wait_s=10)).status == "completed"
        assert rig.engine.replica.state.breakers.parked == {}


async def test_a_step_that_stops_at_a_breakpoint_is_no_probe(tmp_path):
    sink, stopped = Sink(), []

    def behave(task):
        if task.stops is None:
            return sink(task)
        stopped.append(task)
        return SegmentResult({}, (), None, {}, None, Wait(0, BREAKPOINT, name="bp-1"))

    async with service(tmp_path, behave) as rig:
        await open_breaker(rig, sink)
        await rig.engine.commands.propose(
            AddBreakpoint("default", "bp-1", Breakpoint("w", "s0", "", 10, 0, "", 0), 60)
        )
        await rig.engine.starts.start([rig.request() for _ in range(2)])
        await until(lambda: len(stopped) >= 2)
        assert [row.state for row in rig.engine.state.breakers.rows.values()] == [HALF_OPEN]


def request_test_run(rig):
    return msgspec.structs.replace(rig.request(), tags={TEST_RUN_TAG: FULL_TEST_RUN})


async def test_failing_test_runs_do_not_open_a_breaker(tmp_path):
    sink = Sink()
    async with service(tmp_path, sink, settings=msgspec_settings(open_s=60.0)) as rig:
        await rig.engine.starts.start([request_test_run(rig) for _ in range(6)])
        await until(lambda: sink.calls >= 6)
        await settle()
        assert await engine_of(rig.engine).call_leader(ListBreakers()) == []


async def test_a_test_run_is_parked_by_an_open_breaker_and_its_success_does_not_close_it(tmp_path):
    sink = Sink()
    settings = Settings(breaker_calls_min=4, breaker_open_s=60.0, breaker_probe_s=600.0)
    async with service(tmp_path, sink, settings=settings) as rig:
        for id in await open_breaker(rig, sink):
            await rig.engine.operations.execute(id, TerminateOperation())
        sink.down, breakers = False, rig.engine.replica.state.breakers
        (tried,) = await rig.engine.starts.start([request_test_run(rig)])
        await until(lambda: breakers.parked)
        rig.engine.cluster_clock.not_before(rig.engine.cluster_clock.now() + 61)
        rig.engine.leader.breakers.load_from_state()
        assert (await rig.engine.executions.get(tried.id, wait_s=10)).status == "completed"
        await settle()
        assert [row.state for row in breakers.rows.values()] == [HALF_OPEN]
        await rig.engine.starts.start([rig.request()])
        await until(lambda: not breakers.rows)


async def test_a_breaker_and_its_parked_attempts_survive_a_restart(tmp_path):
    sink, log = Sink(), MemoryLog()
    settings = msgspec_settings(open_s=60.0)
    async with service(tmp_path, sink, log=log, settings=settings) as rig:
        await open_breaker(rig, sink)
        (late,) = await rig.engine.starts.start([rig.request()])
        await settle()
        rows = dict(rig.engine.replica.state.breakers.rows)
        await rig.engine.replica.flush()
    calls, sink.down = sink.calls, False
    async with service(tmp_path, sink, log=log, settings=settings) as rig:
        await settle()
        state = rig.engine.replica.state
        assert state.breakers.rows == rows
        check_invariants(state)
        (id,) = rows
        assert state.breakers.count(id) >= 1
        assert sink.calls == calls
        (view,) = await engine_of(rig.engine).call_leader(
            ForceBreakerState(id, "closed", by="ann", reason="it is back")
        )
        assert (view.state, view.forced, view.by) == ("closed", True, "ann")
        assert (await rig.engine.executions.get(late.id, wait_s=5)).status == "completed"
        assert await engine_of(rig.engine).call_leader(ForceBreakerState(id, "auto")) == []


async def test_a_breaker_that_is_forced_open_stays_open_and_why_names_the_operator(tmp_path):
    sink = Sink()
    sink.down = False
    async with service(tmp_path, sink) as rig:
        await rig.run()
        (view,) = await engine_of(rig.engine).call_leader(ListBreakers())
        assert (view.state, view.calls, view.failures) == ("closed", 1, 0)
        with acting_as(ANN):
            (forced,) = await engine_of(rig.engine).call_leader(
                ForceBreakerState(view.id, "open", by="bob", reason="repair")
            )
        assert (forced.by, forced.claimed_by) == ("local:ann", "bob")
        (held,) = await rig.engine.starts.start([rig.request()])
        await settle()
        (reason,) = (await explain_execution(rig.engine, held.id)).reasons
        assert reason.text == transcribed("api.example:443", "local:ann")
        assert reason.to_change == transcribed(view.id)
        await asyncio.sleep(0.3)
        assert sink.calls == 1
        await engine_of(rig.engine).call_leader(ForceBreakerState(view.id, "auto"))
        assert (await rig.engine.executions.get(held.id, wait_s=5)).status == "completed"
        with pytest.raises(NotFound, check=transcribed("00")):
            await engine_of(rig.engine).call_leader(ForceBreakerState("00", "open"))


async def test_parked_executions_can_be_ended_and_paused(tmp_path):
    sink = Sink()
    async with service(tmp_path, sink, settings=msgspec_settings(open_s=60.0)) as rig:
        await open_breaker(rig, sink)
        views = await rig.engine.starts.start([rig.request() for _ in range(3)])
        await settle()
        state = rig.engine.replica.state
        await rig.engine.operations.execute(views[0].id, TerminateOperation())
        await rig.engine.operations.cancel(views[1].id)
        await rig.engine.operations.execute(views[2].id, PauseOperation())
        check_invariants(state)
        assert (await rig.engine.executions.get(views[1].id)).status == "cancelled"
        sink.down = False
        (id,) = state.breakers.rows
        await engine_of(rig.engine).call_leader(ForceBreakerState(id, "closed"))
        await until(lambda: not state.breakers.parked)
        check_invariants(state)
        assert (await rig.engine.executions.get(views[2].id)).status == "paused"
        await rig.engine.operations.execute(views[2].id, ResumeOperation())
        assert (await rig.engine.executions.get(views[2].id, wait_s=5)).status == "completed"


async def test_a_probe_that_is_lost_is_followed_by_another(tmp_path):
    sink = Sink()
    async with service(tmp_path, sink) as rig:
        await open_breaker(rig, sink)
        probed = sink.calls
        rig.workers.behave = lambda task: None  # never reports
        rows = rig.engine.replica.state.breakers.rows
        await until(lambda: any(row.state == HALF_OPEN for row in rows.values()))
        await until(lambda: rig.workers.running)
        assert sink.calls == probed
        await rig.engine.starts.start([rig.request() for _ in range(3)])
        await settle()
        assert len(rig.workers.running) == 1, "one probe, also where more would go"
        sink.down = False
        rig.workers.behave = sink
        await until(lambda: not rows)


async def test_a_breaker_without_traffic_closes(tmp_path):
    sink = Sink()
    async with service(tmp_path, sink) as rig:
        for id in await open_breaker(rig, sink):
            await rig.engine.operations.execute(id, TerminateOperation())
        state = rig.engine.replica.state
        assert state.breakers.parked == {}
        entries = len(rig.log.entries)
        await until(lambda: not state.breakers.rows)
        assert len(rig.log.entries) == entries + 2, "half-open, and closed"


async def test_work_continues_when_the_breaker_limit_is_reached(tmp_path):
    sink = Sink()
    settings = Settings(breaker_calls_min=4, limits=Limits(breakers_max=0))
    async with service(tmp_path, sink, settings=settings) as rig:
        await rig.engine.starts.start([rig.request() for _ in range(6)])
        await until(lambda: sink.calls >= 6)
        await settle()
        assert rig.engine.replica.state.breakers.rows == {}
        check_invariants(rig.engine.replica.state)


def test_a_row_is_read_as_it_was_written():
    row = Breaker("id", "t", "http", "h:80", "open", 1.0, 2.0, 3.0, "why", True, "ann")
    assert msgspec.msgpack.decode(msgspec.msgpack.encode(row), type=Breaker) == row
