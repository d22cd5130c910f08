"""Invariants of the state machine, checked with random plans and random histories."""

from __future__ import annotations

import tempfile
from pathlib import Path

import msgspec
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from node.coordinator.run import commands as c
from node.coordinator.run.apply import apply
from node.coordinator.run.approvals.decisions import waiting_attempt_key
from node.coordinator.state.effects import CommandRefused, FinishedExecution
from node.coordinator.state.executions.deadletters import DeadLetterLimits
from node.coordinator.state.executions.execution import Stage, decode_execution, encode_execution
from node.coordinator.state.executions.scopes import scopes_of
from node.coordinator.state.feature_levels import LEVEL
from node.coordinator.state.invariants import check_invariants
from node.coordinator.state.state import Limits, State
from node.coordinator.state.store.flush import FlushJob
from node.coordinator.state.store.live import LiveStore
from node.features import schema
from node.language import codec
from node.language.messages import ApproverRequirements, RetryPolicy, StepPolicy
from tests.seeds import examples
from tests.unit.coordinator.plans import (
    Machine,
    Seg,
    done,
    failed,
    image,
    make_plan,
    put,
    retrying,
    spawns,
    start,
    waits,
)

APPROVERS = codec.encode(["ann", "bob"])
FAST = settings(max_examples=examples(150), deadline=None)


POLICIES = [
    None,
    retrying(1),
    retrying(3, initial_interval_s=5.0),
    StepPolicy(timeout_s=4.0),
    StepPolicy(timeout_s=2.0, retry=RetryPolicy(max_attempts=2)),
    StepPolicy(on_exhausted="dead_letter", retry=RetryPolicy(max_attempts=2)),
    StepPolicy(on_exhausted="pause", queue="slow"),
]


@st.composite
def plans(draw, *, loops=True, max_segments=7):
    """A random DAG: some edges conditional or order only, some segments loops, some loops nested."""
    count = draw(st.integers(0, max_segments))
    segments: list[Seg] = []
    body = 0
    for index in range(count):
        after = []
        for source in range(index):
            kind = draw(st.sampled_from(["", "", "", "flow", "if", "order"]))
            if kind and segments[source].scope == 0:
                after.append((source, kind))
        effect = draw(st.sampled_from(["pure", "read", "write", "wait"]))
        policy = draw(st.sampled_from(POLICIES))
        segments.append(Seg(steps=draw(st.integers(1, 2)), effect=effect, after=after, policy=policy))
    if loops:
        for outer in [i for i in range(count) if draw(st.integers(0, 3)) == 0]:
            body += 1
            segments[outer].body = body
            first = len(segments)
            segments.append(Seg(effect=draw(st.sampled_from(["pure", "write"])), scope=body))
            if draw(st.booleans()):
                segments.append(Seg(after=[(first, draw(st.sampled_from(["flow", "if"])))], scope=body))
            if draw(st.booleans()):
                scope = body
                body += 1
                segments.append(Seg(after=[(first, "flow")], scope=scope, body=body))
                segments.append(Seg(effect=draw(st.sampled_from(["read", "write"])), scope=body))
    plan = make_plan(segments, level=draw(st.sampled_from([1, 2])))
    type = draw(st.sampled_from(["step", "approval", "approval", "while_loop"]))
    deciders = {}
    if type == "approval" and draw(st.booleans()):
        asked = ApproverRequirements(draw(st.integers(1, 3)), draw(st.booleans()))
        deciders = {segment.steps[0]: asked for segment in plan.segments}
    with_body = {segment.steps[0] for segment in plan.segments if segment.body is not None}
    types = [
        "for_each" if type == "approval" and at in with_body else type for at in range(len(plan.step_ids))
    ]
    return replace(plan, step_types=tuple(types), deciders=deciders)


def decision(by: str, approved: bool) -> bytes:
    """Encode a decision in the form that the leader proposes."""
    return codec.encode({"approved": approved, "by": by})


class Driver:
    """Applies the actions that a byte script selects, and then completes all remaining work without faults."""

    def __init__(self, plan, script: bytes) -> None:
        self.script = list(script)
        level = [1, 19, LEVEL, LEVEL][self.byte(4)]
        if level < LEVEL:  # older levels reject multiple approvers
            plan = replace(plan, deciders={})
        self.plan = plan
        self.machine = Machine(plan)
        self.machine.do(
            c.Configure(
                Limits(
                    write_window=2,
                    dedupe_keys_max=3,
                    journal_max=2000,
                    nesting_max=2,
                    dead_letters=DeadLetterLimits(keep_s=30.0, count_max=3),
                )
            )
        )
        self.started = 0
        self.revived = 0
        if level > 1:
            self.machine.do(c.MemberUp("n1", "a:1", "a:2", "voter", "1", 1, None, {}, level))
            self.machine.do(c.RaiseLevel(level))
        if self.byte(4):
            self.machine.do(c.RegisterWorkflow("self", plan.hash, "", ""))

    def byte(self, below: int) -> int:
        return self.script.pop(0) % below if self.script else 0

    def attempts(self):
        return [
            (x, scope, attempt)
            for x in self.machine.state.executions.values()
            for scope in scopes_of(x)
            for attempt in scope.attempts.values()
        ]

    def play(self) -> None:
        self.start()
        while self.script:
            self.act()
        self.end()
        assert len(self.machine.finished) == self.machine.state.accepted - self.revived >= self.started

    def end(self) -> None:
        """Run all executions to their end without faults."""
        for _ in range(4000):
            self.continue_children()
            found = self.attempts()
            if not found:
                break
            self.fair(*next(one for one in found if one[2].stage not in (Stage.LOOP, Stage.CHILD)))
        assert self.machine.state.executions == {}, "everything ends"

    def continue_children(self) -> None:
        """Send the record of each ended child whose step was retried, as the leader does."""
        machine = self.machine
        while machine.ended_children:
            child = machine.ended_children.pop(0)
            ended = machine.finished.pop(child.child_id, None)
            if self.plan.hash not in machine.state.definitions:
                machine.do(put(self.plan))
            machine.do(c.ContinueChild(child, encode_execution(ended) if ended is not None else b""))
            if ended is None:
                continue
            if ended.id in machine.state.executions or ended.id in machine.finished:
                self.revived += 1
            else:
                machine.finished[ended.id] = ended

    def retry(self, number: int) -> None:
        """Retry a failed execution, if there is one."""
        finished = self.machine.finished
        found = [x for x in finished.values() if x.status == "failed"]
        if found:
            x = finished.pop(found[0].id)
            self.machine.do(c.Revive(x.id, encode_execution(x), "ann", "", f"k{number}"))

    def start(self) -> None:
        key = [None, "a", "b"][self.byte(3)]
        fx = self.machine.do(
            start(self.plan, f"x{self.started}", key=key, timeout_s=[0.0, 500.0][self.byte(2)])
        )
        answer = fx.answers[0]
        self.started += bool(getattr(answer, "execution", None) is not None and not answer.deduplicated)

    def act(self) -> None:
        self.continue_children()
        found = self.attempts()
        kind = self.byte(16)
        if kind == 0 or not found:
            self.start()
            return
        x, scope, attempt = found[self.byte(len(found))]
        key = (x.id, attempt.segment, scope.path, attempt.number)
        do = self.machine.do
        if kind == 1:
            do(c.Cancel(x.id, "why"))
        elif kind == 2:
            do(c.Lost(*key, "runner_died", "signal 9", bool(self.byte(2))))
        elif kind == 3:
            stale = attempt.number + [-1, 1][self.byte(2)]
            fx = do(c.Completed(x.id, attempt.segment, scope.path, stale, done(self.plan, attempt.segment)))
            assert fx.dropped == 1, "a report of another attempt was taken"
        elif kind == 4:
            stage, due, wall = attempt.stage, attempt.due, attempt.wall
            do(c.TimerFired(*key), after=float(self.byte(8)))
            if due > self.machine.now and not wall:
                assert attempt.stage == stage, "a timer fired early"
        elif kind == 5:
            value, name = bytes([self.byte(128)]), [None, "1", "2", "3"][self.byte(4)]
            if self.plan.deciders and value[0] % 8:
                value = decision(
                    ["local:ann", "jwt:ann", "local:bob", "local:eve"][value[0] % 4], value[0] > 30
                )
            to = waiting_attempt_key(scope, attempt) if self.byte(3) == 0 else None
            segments = [attempt.segment] if to is None and self.byte(2) else None
            before = len(x.journal)
            fx = do(c.Signal(x.id, "go", value, name, ["", "local:ann"][self.byte(2)], to, segments))
            if isinstance(fx.answers[0], CommandRefused):
                assert len(x.journal) == before, "what was refused has changed nothing"
        elif kind == 6:
            do(c.TimerFired(x.id, -1, (), 0), after=[1.0, 600.0][self.byte(8) == 0])
        elif kind == 7:
            do(c.GrantWrites([key]), c.DropDefinitions([self.plan.hash]))
        elif kind in (14, 15) and attempt.dead:
            self.decide(attempt.dead)
        elif kind == 8 and (x.ending or scope.failed):
            do(c.Withdrawn(*key))
        else:
            self.report(x, scope, attempt, kind)

    def decide(self, number: int) -> None:
        """Apply a random operator action to a dead letter. Some actions are rejected."""
        kind = self.byte(4)
        if kind == 0:
            self.machine.do(c.PurgeDeadLettersCommand([number, 0]))
        elif kind == 1:
            self.machine.do(c.ResolveDeadLetterCommand(number, bytes([self.byte(128)])))
        else:
            edited = bytes([self.byte(128)]) if kind == 2 else None
            self.machine.do(c.RedriveDeadLettersCommand([number], edited))

    def report(self, x, scope, attempt, kind: int) -> None:
        segment = attempt.segment
        if kind == 9:
            result = failed(None, retryable=bool(self.byte(2)))
        elif kind == 10 and attempt.resume is None:
            result = waits(self.plan, segment, duration_s=float(self.byte(20)))
        elif kind == 11 and attempt.resume is None:
            limit, data = [None, 3.0][self.byte(2)], [None, APPROVERS][self.byte(2)]
            result = waits(self.plan, segment, "signal", name="go", duration_s=limit, data=data)
        elif kind == 12 and attempt.resume is None:
            result = self.keyed(segment)
        elif kind == 13 and attempt.resume is None:
            on_cancel = ["cancel", "abandon"][self.byte(2)]
            request = codec.encode({"workflow_id": "self", "inputs": {"n": 1.0}, "on_cancel": on_cancel})
            result = waits(self.plan, segment, "child", name="self", data=request)
        else:
            result = self.fair_result(attempt)
        self.machine.do(c.Completed(x.id, segment, scope.path, attempt.number, result), after=0.5)

    def keyed(self, segment: int):
        name = ["a", "b"][self.byte(2)]
        kind = ["cache_set", "cache_get", "cache_delete", "rate"][self.byte(4)]
        data = (
            {"count": 1.0 + self.byte(2), "window_s": 0.5 + self.byte(3)} if kind == "rate" else self.byte(9)
        )
        more = {} if kind == "rate" else {"duration_s": float(self.byte(4))}
        return waits(self.plan, segment, kind, name=name, data=codec.encode(data), **more)

    def fair_result(self, attempt):
        segment = self.plan.segments[attempt.segment]
        if segment.body is not None and attempt.resume is None:
            items = [bytes([n]) for n in range(self.byte(4))]
            return spawns(self.plan, segment.index, items, at_once=1 + self.byte(3), tolerated=self.byte(2))
        live = [edge for edge in segment.edges_out if self.byte(2) == 0]
        return done(self.plan, segment.index, bytes([self.byte(128)]), live=live)

    def fair(self, x, scope, attempt) -> None:
        key = (x.id, attempt.segment, scope.path, attempt.number)
        if attempt.stage == Stage.ACTIVE:
            result = self.fair_result(attempt)
            self.machine.do(c.Completed(*key, result), after=0.1)
        elif attempt.stage == Stage.QUEUED:
            self.machine.do(c.GrantWrites([key]))
        elif attempt.stage == Stage.HELD:
            self.machine.do(c.Resume(x.id, "me", "", ""))
        elif attempt.dead and not attempt.due:
            self.machine.do(c.PurgeDeadLettersCommand([attempt.dead]))
        elif attempt.stage == Stage.SIGNAL:
            value = decision(f"local:u{x.held}", False) if self.plan.deciders else b"\x01"
            self.machine.do(c.Signal(x.id, attempt.name or "", value))
        else:
            wait = max(attempt.due - self.machine.now, 0.0)
            self.machine.do(c.TimerFired(*key), after=wait + 0.001)


def test_a_keyed_signal_that_arrives_during_a_flush_is_not_part_of_that_flush():
    plan = make_plan([Seg(effect="wait"), Seg(effect="pure")], name="two")
    machine = Machine(plan)
    machine.do(start(plan, "x"))
    state = machine.state
    job = FlushJob(state, index=1, term=1, ended=[], accepted_before=0)
    machine.do(c.Signal("x", "go", b"\x01", "key"))
    assert job.encode_some(state, count_max=10)
    ((_, row),) = job.rows
    assert decode_execution(row).signal_ids is None


def replay(log: list[bytes], state: State | None = None) -> State:
    state = state or schema().state()
    for data in log:
        batch = schema().decode(data)
        assert isinstance(batch, c.Batch)
        apply(state, batch)
    return state


@given(plans(), st.binary(min_size=20, max_size=300))
@FAST
def test_every_execution_ends_once_and_invariants_hold_after_every_apply(plan, script):
    Driver(plan, script).play()


@given(plans(), st.binary(min_size=20, max_size=300))
@FAST
def test_whatever_has_failed_can_be_retried_and_ends_again(plan, script):
    driver = Driver(plan, script)
    driver.start()
    while driver.script:
        driver.act()
        if driver.byte(6) == 1:
            driver.retry(len(driver.script))
    driver.end()
    assert driver.machine.state.held == 0


@given(plans(), st.binary(min_size=20, max_size=300))
@FAST
def test_replaying_the_log_gives_an_equal_state(plan, script):
    driver = Driver(plan, script)
    driver.start()
    while driver.script:
        driver.act()
    assert image(replay(driver.machine.log)) == image(driver.machine.state)


@given(
    plans(), st.binary(min_size=20, max_size=300), st.lists(st.integers(0, 60), max_size=4), st.integers(0, 5)
)
@settings(max_examples=examples(60), deadline=None)
def test_the_store_plus_the_tail_of_the_log_give_an_equal_state(plan, script, flushes, slice_size):
    """Flushes begin at some entries and are encoded in slices while further entries are applied."""
    driver = Driver(plan, script)
    driver.start()
    while driver.script:
        driver.act()
    log = driver.machine.log
    with tempfile.TemporaryDirectory(dir="/dev/shm" if Path("/dev/shm").exists() else None) as directory:
        store = LiveStore(Path(directory) / "live.db", schema())
        try:
            state = schema().state()
            ended: list[FinishedExecution] = []
            job: FlushJob | None = None
            accepted = 0
            for index, data in enumerate(log, start=1):
                batch = schema().decode(data)
                assert isinstance(batch, c.Batch)
                ended += apply(state, batch).finished
                if job is not None and job.encode_some(state, count_max=slice_size):
                    store.write(job)
                    job = None
                if job is None and index in flushes:
                    job = FlushJob(state, index=index, term=1, ended=ended, accepted_before=accepted)
                    accepted = state.accepted
                    ended = []
            loaded, index, _ = store.load()
            check_invariants(loaded)
            assert image(replay(log[index:], loaded)) == image(driver.machine.state)
            snapshot_index, chunks = store.begin_snapshot()
            copy = LiveStore(Path(directory) / "copy.db", schema())
            try:
                restored, restored_index = copy.install([b"".join(chunks)])
                assert restored_index == snapshot_index == index
                assert image(replay(log[index:], restored)) == image(driver.machine.state)
            finally:
                copy.close()
        finally:
            store.close()


@given(plans(loops=False, max_segments=9), st.randoms(use_true_random=False))
@FAST
def test_what_runs_does_not_depend_on_the_order_of_completion(plan, rng):
    """Compare with a naive model that walks the segments in order and decides each from its sources."""
    live = {edge.index for edge in plan.edges if rng.random() < 0.5}
    ran: set[int] = set()
    for segment in plan.segments:
        flows = [plan.edges[e] for e in segment.edges_in if plan.edges[e].kind == "flow"]
        active = [e for e in flows if e.source_segment in ran and (e.live_by_default or e.index in live)]
        if not flows or active:
            ran.add(segment.index)
    expected = {step for index in ran for step in plan.segments[index].steps}

    machine = Machine(plan)
    machine.do(c.Configure(Limits(write_window=100)))
    x = machine.start(plan)
    while not x.status:
        attempt = rng.choice(list(x.attempts.values()))
        machine.report(x, attempt.segment, done(plan, attempt.segment, live=sorted(live)))
    assert x.status == "completed"
    assert set(x.outputs) == expected


@given(st.lists(st.tuples(st.floats(0, 1e6), st.integers(0, 3)), max_size=40))
def test_timers_fire_once_never_early_and_in_bounded_time(script):
    from node.coordinator.leader.timer_wheel import TimerWheel
    from node.coordinator.state.timers import TimerKey

    wheel = TimerWheel()
    alive: dict[TimerKey, float] = {}
    now = 0.0
    for number, (at, kind) in enumerate(script):
        key = TimerKey(str(number), 0, (), 1)
        if kind < 2:
            wheel.set(key, at)
            alive[key] = at
        elif kind == 2 and alive:
            gone, due = next(iter(alive.items()))
            wheel.clear(gone, due)
            del alive[gone]
        else:
            now = max(now, at)
            while fired := wheel.pop_due(now, count_max=3):
                for key in fired:
                    assert alive.pop(key) <= now
        assert len(wheel) == len(alive)
        next_due = wheel.next_due()
        assert (next_due is None) == (not alive)
        if next_due is not None:
            assert 0 <= next_due - min(alive.values()) <= 0.011
    for key in wheel.pop_due(2e6, count_max=1000):
        alive.pop(key)
    assert alive == {}


@given(st.binary(max_size=300))
def test_a_replica_refuses_bytes_that_are_no_command(data):
    try:
        entry = schema().decode(data)
    except msgspec.DecodeError:
        return
    assert schema().decode(c.encode(entry)) == entry
