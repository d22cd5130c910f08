"""Tests labels and releases in the replicated state."""

import random
from collections import Counter

import pytest
from msgspec.structs import replace

from node.authorization.tenants import name_of
from node.coordinator.run import commands as c
from node.coordinator.run.commands import workflows
from node.coordinator.run.commands.workflows import RegistrationDetails
from node.coordinator.state.effects import CommandRefused
from node.coordinator.state.executions.execution import decode_execution
from node.coordinator.state.feature_levels import LEVEL
from node.coordinator.state.resources.releases import OutcomeTally, ReleaseTerms
from node.coordinator.state.resources.workflows import MoveAuthor, draw_of, resolve
from node.features.privacy.protection.inherited_classes import inherited_classification
from node.features.workflows.releases import canary_analysis
from node.features.workflows.releases import state as r
from node.language.messages import Concurrency, WorkflowClassification
from tests.unit.coordinator.plans import Machine, chain, done, failed, put
from tests.unit.coordinator.plans import start as starting

PLANS = [chain(count) for count in range(1, 6)]
ANN = MoveAuthor("ann")


def register(m, place, *, id="w", **how):
    plan = PLANS[place].hash
    return m.do(c.RegisterWorkflow(id, plan, "", "", how=RegistrationDetails(plan, **how))).answers[0]


def releasing(*shares):
    """Start a release from version 1 to the one-step version 2. Return the state machine and the workflow."""
    m = Machine(*PLANS)
    m.state.level = LEVEL
    register(m, 1)
    register(m, 0, hold=True)
    m.do(r.BeginRelease("w", "live", 1, ANN, 2, ReleaseTerms(shares, 60.0, 1), OutcomeTally(5, took={5: 5})))
    return m, m.state.workflows["w"]


def start(m, id, label="live"):
    return m.start(PLANS[0], id, workflow_version=2, label=label)


def judged(m, action, after=0.0):
    command = r.ApplyCanaryVerdict("w", m.state.workflows["w"].release.number, 2, action)
    return not isinstance(m.do(command, after=after).answers[0], CommandRefused)


def test_at_level_1_the_newest_version_is_live_and_can_later_be_rolled_back():
    m = Machine(*PLANS)
    m.state.level = 1
    for place in (0, 1, 0):
        m.do(c.RegisterWorkflow("w", PLANS[place].hash, "", ""))
    workflow = m.state.workflows["w"]
    assert (workflow.current.version, workflow.labels, workflow.moves) == (2, None, [])
    m.state.level = LEVEL
    m.do(r.RollBack("w", "live", 2, ANN))
    assert workflow.current.version == 1


def test_a_share_gets_its_exact_fraction_of_draws():
    _, workflow = releasing(500, 10_000)
    assert sum(resolve(workflow, "w", None, draw).version.version == 2 for draw in range(10_000)) == 500


def test_each_execution_counts_once_and_only_those_of_the_label():
    m, workflow = releasing(10_000)
    xs = {id: start(m, id) for id in ("good", "failed", "terminated", "cancelled", "hung", "late", "open")}
    m.report(start(m, "by number", ""), 0, failed())
    m.report(xs["good"], 0, done(PLANS[0], 0))
    m.report(xs["failed"], 0, failed())
    m.do(c.Terminate("terminated", "", "", ""), c.Cancel("cancelled", ""))
    m.report(xs["cancelled"], 0, failed())
    m.do(r.CountSlow(["hung", "hung", "gone"]), after=11)
    m.report(xs["hung"], 0, failed())
    m.report(xs["late"], 0, done(PLANS[0], 0))
    assert canary_analysis.release_tallies(m.state, "w", workflow.release)[1] == OutcomeTally(
        1, 1, 0, 1, 2, 1
    )


def test_a_queued_execution_counted_as_slow_takes_no_slot_from_a_start_in_the_same_batch():
    m, _ = releasing(10_000)
    queueing = replace(chain(6), concurrency=Concurrency(1))
    rejecting = replace(chain(7), concurrency=Concurrency(2, None, "reject"))
    m.do(put(queueing), put(rejecting))
    m.start(queueing, "runs", workflow_version=2, label="live")
    waits = m.start(queueing, "waits", workflow_version=2, label="live")
    fx = m.do(r.CountSlow(["waits"]), starting(rejecting, "new"))
    assert not isinstance(fx.answers[1], CommandRefused)
    images = [move for recording, _, move in fx.moves if recording == waits.recording]
    assert [decode_execution(each.record).release for each in images] == [0]


def test_a_release_watches_one_more_interval_after_all_starts_have_moved():
    m, workflow = releasing(500, 10_000)
    m.report(start(m, "x"), 0, done(PLANS[0], 0))
    assert not judged(m, "grow", 59)
    assert judged(m, "grow", 1)
    assert not judged(m, "complete", 59)
    assert judged(m, "complete", 1)
    assert (workflow.current.version, workflow.running) == (2, None)


def test_executions_of_an_earlier_release_do_not_count_against_the_next():
    m, workflow = releasing(10_000)
    x = start(m, "x")
    m.do(r.RollBack("w", "live", 2, ANN))
    m.do(r.BeginRelease("w", "live", 1, ANN, 2, ReleaseTerms((10_000,), 60.0, 1), OutcomeTally()))
    m.report(x, 0, failed())
    assert canary_analysis.release_tallies(m.state, "w", workflow.running)[1] == OutcomeTally()


@pytest.mark.parametrize(("shares", "live"), [((500, 10_000), 1), ((10_000,), 2)])
def test_after_thirty_days_only_a_version_that_has_all_starts_stays(shares, live):
    m, workflow = releasing(*shares)
    assert judged(m, "expire", canary_analysis.release_s_max)
    assert (workflow.current.version, workflow.release.status) == (live, "expired")


def test_the_tenant_that_deletes_most_forgets_its_oldest_numbers(monkeypatch):
    monkeypatch.setattr(workflows, "deleted_retained_max", 3)
    m, _ = releasing(10_000)
    for id in ("quiet/a", "busy/a", "busy/b", "busy/c"):
        register(m, 0, id=id)
        m.do(c.DeleteWorkflow(id), after=1)
    assert sorted(m.state.deleted_workflows) == ["busy/b", "busy/c", "quiet/a"]


@pytest.mark.parametrize("seed", range(10))
def test_labels_stay_valid_and_version_numbers_unique_in_any_order_of_changes(seed):
    rng, (m, _), meant = random.Random(seed), releasing(500, 10_000), {}
    for _ in range(150):
        workflow = m.state.workflows.get("w")
        if workflow is None or rng.random() < 0.3:
            found = register(m, rng.randrange(5), hold=rng.random() < 0.4)
            assert (
                isinstance(found, CommandRefused) or meant.setdefault(found.version, found.plan) == found.plan
            )
            continue
        label, number = rng.choice(["live", "live", "own"]), rng.choice(workflow.versions).version
        head = "w", label, workflow.displayed_version(label), ANN
        moves = [
            r.RollBack(*head),
            r.BeginRelease(
                *head, number, ReleaseTerms(rng.choice([(1, 10_000), (10_000,)]), 1.0, 1), OutcomeTally()
            ),
            r.SteerRelease(*head, rng.random() < 0.2, workflow.moved),
            r.SetLabel("w", "own", workflow.displayed_version("own"), ANN, rng.choice([0, number])),
            c.DropVersions("w", [number]),
            c.DeleteWorkflow("w"),
        ]
        m.do(*rng.choices(moves, [5, 8, 10, 4, 3, 1]))


@pytest.mark.parametrize("form", ["{}", "customer-{:06}", "{}@example.org", "01019b6a{:018x}"])
def test_sequential_keys_are_distributed_evenly(form):
    twentieths = Counter(draw_of(form.format(n)) // 500 for n in range(20_000))
    assert sorted(twentieths) == list(range(20))
    assert all(880 < count < 1120 for count in twentieths.values())  # four standard deviations


def test_a_deleted_version_that_was_rolled_back_still_passes_its_data_classes_on():
    marks = WorkflowClassification(inputs={"email": ("contact",)})
    plain, classified, later = PLANS[0], replace(PLANS[1], marks=marks), PLANS[2]
    m = Machine(plain, classified, later)
    m.state.level = LEVEL
    register(m, 0)
    register(m, 1)
    m.do(r.RollBack("w", "live", 2, ANN))
    register(m, 2)
    m.do(c.DropVersions("w", [2]))
    assert [each.version for each in m.state.workflows["w"].versions] == [1, 3]
    m.state.vault.has_class_keys = True
    for plan in (plain, later):
        assert inherited_classification(m.state, *name_of("w"), plan.hash) == marks
