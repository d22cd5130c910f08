"""Canary analysis measures active time, which leaves out declared waits."""

import pytest

from node.coordinator.run import commands as c
from node.coordinator.run.commands.workflows import RegistrationDetails
from node.coordinator.state.executions.active_time import active_s
from node.coordinator.state.executions.execution import encode_execution
from node.coordinator.state.resources.releases import OutcomeTally, ReleaseTerms
from node.coordinator.state.resources.workflows import MoveAuthor
from node.features.workflows.releases import canary_analysis
from node.features.workflows.releases.baseline import baseline_outcome
from node.features.workflows.releases.state import BeginRelease
from node.language import codec
from node.schema.feature_levels import LEVEL_0_23
from tests.support.rigs.replay_checks import StateRecorder
from tests.unit.coordinator.plans import Machine, Seg, chain, done, failed, make_plan, retrying, waits

ONE = make_plan([Seg(effect="wait")], name="one")
PARALLEL = make_plan([Seg(effect="wait"), Seg(effect="wait")], name="parallel")
RETRYING = chain(1, policy=retrying(2, initial_interval_s=100.0))
HOUR = 3600.0


class Recorded(Machine):
    """A state machine whose recordings can be checked against the states that it had."""

    def __init__(self, level=LEVEL_0_23):
        self.witness = StateRecorder()
        super().__init__(ONE, PARALLEL, RETRYING)
        self.state.level = level
        self.do(c.RegisterWorkflow("child", ONE.hash, "", ""))

    def do(self, *commands, **options):
        fx = super().do(*commands, **options)
        self.witness.note(self.state, fx)
        return fx

    def active(self, x, after=0.0):
        self.now += after
        return active_s(self.state, x, self.now)

    def call(self, x, segment=0, after=0.0):
        request = codec.encode({"workflow_id": "child"})
        plan = self.state.definitions[x.plan].plan
        self.report(x, segment, waits(plan, segment, "child", data=request), after=after)
        return self.state.executions[self.attempt(x, segment).name]

    def wait_for_signal(self, x, after=0.0):
        plan = self.state.definitions[x.plan].plan
        self.report(x, 0, waits(plan, 0, "signal", name="go"), after=after)

    def signal(self, x, after=0.0):
        self.do(c.Signal(x.id, "go", codec.encode(None), None), after=after)

    def fire(self, x, after):
        self.do(c.TimerFired(x.id, 0, (), self.attempt(x, 0).number), after=after)


@pytest.fixture
def m():
    machine = Recorded()
    yield machine
    machine.witness.check()


@pytest.mark.parametrize(("level", "counted"), [(LEVEL_0_23, (2, 0)), (LEVEL_0_23 - 1, (0, 2))])
def test_an_execution_that_ends_after_a_long_wait_is_good(level, counted):
    m = Recorded(level)
    m.do(c.RegisterWorkflow("w", PARALLEL.hash, "", ""))
    m.do(c.RegisterWorkflow("w", ONE.hash, "", "", how=RegistrationDetails(ONE.hash, hold=True)))
    m.do(
        BeginRelease(
            "w",
            "live",
            1,
            MoveAuthor("ann"),
            2,
            ReleaseTerms((10_000,), 60.0, 1),
            OutcomeTally(5, took={5: 5}),
        )
    )
    signalled, delayed = [m.start(ONE, id, workflow_version=2, label="live") for id in "ab"]
    m.wait_for_signal(signalled)
    m.report(delayed, 0, waits(ONE, 0, duration_s=HOUR))
    m.fire(delayed, after=HOUR)
    m.signal(signalled)
    for x in (signalled, delayed):
        m.report(x, 0, done(ONE, 0), after=1)
    new = canary_analysis.release_tallies(m.state, "w", m.state.workflows["w"].release)[1]
    assert (new.good, new.slow) == counted


def test_a_pause_stops_the_time_once_no_step_runs(m):
    x = m.start(RETRYING)
    m.do(c.Pause("x", "ann", "", ""), after=1)
    m.report(x, 0, failed(), after=2)
    assert m.active(x, after=HOUR) == 3
    m.do(c.Resume("x", "ann", "", ""))
    assert m.active(x, after=20) == 23, "backoff is active time"


def test_a_wait_does_not_hide_a_slow_step_in_a_parallel_branch(m):
    x = m.start(PARALLEL)
    m.wait_for_signal(x, after=1)
    m.report(x, 1, done(PARALLEL, 1), after=29)
    assert m.active(x, after=HOUR) == 30


def test_a_parent_gets_the_active_time_of_its_child_without_the_waits(m):
    x = m.start(ONE)
    child = m.call(x, after=1)
    m.wait_for_signal(child, after=2)
    assert m.active(x, after=HOUR) == 3
    m.signal(child)
    assert m.active(x, after=4) == 7
    m.report(child, 0, done(ONE, 0))
    m.report(x, 0, done(ONE, 0), after=8)
    assert m.active(x, after=HOUR) == 15


def test_parallel_children_count_as_the_slowest_one(m):
    x = m.start(PARALLEL)
    children = [m.call(x, segment) for segment in (0, 1)]
    m.report(children[0], 0, done(ONE, 0), after=5)
    m.report(x, 0, done(PARALLEL, 0))
    m.report(children[1], 0, done(ONE, 0), after=2)
    assert m.active(x) == 7


def test_the_time_of_a_child_counts_when_its_parent_stops_waiting_for_it(m):
    x = m.start(ONE)
    m.call(x)
    m.do(c.Cancel("x", ""), after=50)
    assert m.active(x) == 50


def test_the_waits_of_an_execution_from_before_the_upgrade_are_unknown():
    m = Recorded(LEVEL_0_23 - 1)
    waiting, running = m.start(ONE, "a"), m.start(ONE, "b")
    m.wait_for_signal(waiting)
    m.state.level = LEVEL_0_23
    m.signal(waiting, after=HOUR)
    assert (m.active(waiting), m.active(running)) == (None, HOUR)


def test_a_failure_still_counts_while_its_retry_runs(m):
    x = m.start(ONE, workflow_version=1)
    m.report(x, 0, failed())
    m.do(c.Revive("x", encode_execution(x), "ann", "", ""))
    assert baseline_outcome(m.state, m.state.executions["x"], 1, m.now).status == "failed"
