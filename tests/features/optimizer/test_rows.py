"""Tests the numbering, declines and limits of suggestions in the replicated state."""

import pytest
from msgspec.structs import replace

from node.authorization.caller import Caller
from node.authorization.tenants import key_of
from node.coordinator.run import commands as c
from node.coordinator.run.commands.workflows import RegistrationDetails
from node.coordinator.state.feature_levels import LEVEL
from node.coordinator.state.resources.releases import ReleaseTerms
from node.features.optimizer import rows
from node.features.optimizer.rows import AnalysisSummary, Experiment, SuggestionResult
from node.features.optimizer.state import (
    SUGGESTIONS,
    EndExperimentRound,
    RecordAnalysis,
    RecordDecline,
    StartExperiment,
    suggestions_row,
)
from tests.features.optimizer.experiment_rig import found
from tests.transcripts import transcribed
from tests.unit.coordinator.plans import Machine, chain

PLANS = [chain(1), chain(2)]
ANN = Caller("token:1 (ann)", "default", "author", "token")


@pytest.fixture
def m():
    m = Machine(*PLANS)
    m.state.level = LEVEL
    register(m, "w")
    return m


def register(m, key, place=0):
    m.do(c.RegisterWorkflow(key, PLANS[place].hash, "", "", how=RegistrationDetails(PLANS[place].hash)))


def look(m, *suggestions, key="w", unseen=(), after=1.0):
    """Record an analysis, and return the stored suggestions as {number: step}."""
    seen = AnalysisSummary(m.state.workflows[key].current.version)
    m.do(RecordAnalysis(key, seen, list(suggestions), list(unseen)), after=after)
    return {each.number: each.found.steps[0] for each in suggestions_row(m.state, key).suggestions}


def many(count, name="s", **more):
    return [found(f"{name}{n}", **more) for n in range(count)]


def test_a_number_stays_with_its_change_and_is_never_given_to_another(m):
    assert look(m, found("a"), found("b")) == {1: "a", 2: "b"}
    assert look(m, found("c"), found("b", weight=99)) == {2: "b", 3: "c"}
    assert suggestions_row(m.state, "w").suggestion(2).found.evidence.weight == 99
    assert look(m, found("a"), found("b", value=5), found("c")) == {3: "c", 4: "a", 5: "b"}
    register(m, "w", 1)
    assert look(m, found("a"), replace(found("c"), title="c: from another value")) == {4: "a", 6: "c"}


def test_suggestions_of_a_rule_are_retained_if_the_rule_does_not_finish(m):
    look(m, found("a"), found("b", kind="retries"))
    assert look(m, unseen=["retries"]) == {2: "b"}


def test_a_suggestion_is_frozen_during_its_experiment(m):
    look(m, found("a"))
    m.do(
        StartExperiment(
            "w", "", Experiment(((1,),), ReleaseTerms((500, 10_000), 1.0, 1), ANN, "", False, 0.0)
        )
    )
    assert look(m, found("a", value=9)) == look(m) == {1: "a"}
    assert suggestions_row(m.state, "w").suggestion(1).found == found("a")


def test_a_declined_suggestion_returns_only_when_its_evidence_has_doubled(m):
    look(m, found("a", weight=10))
    [line] = m.do(RecordDecline("w", "k", 1, "ann", "a secret reason"), by=ANN).audited
    assert b"declineSuggestion" in bytes(repr(line), "utf-8")
    assert "secret" not in repr(line)
    register(m, "w", 1)
    assert look(m, found("a", value=5, weight=19)) == {}
    assert look(m, found("a", weight=20)) == {2: "a"}


def test_a_kind_whose_predictions_fail_is_suppressed_for_a_while(m):
    for number in range(1, 5):
        assert look(m, found(f"s{number}")) == {number: f"s{number}"}
        m.do(
            StartExperiment(
                "w", "", Experiment(((number,),), ReleaseTerms((500, 10_000), 1.0, 1), ANN, "", False, 0.0)
            )
        )
        m.do(EndExperimentRound("w", 0, (SuggestionResult(number, rows.BROKEN, ""),), "", "", True))
    register(m, key_of("other", "w"))
    assert look(m, found("a"), found("b", kind="retries")) == {5: "b"}
    assert look(m, found("a"), key=key_of("other", "w")) == {1: "a"}
    assert look(m, found("a"), after=rows.TRACK_RECORD_S) == {6: "a"}


def test_a_workflow_has_at_most_50_entries_and_drops_outcomes_before_declines(m):
    assert len(look(m, *many(70))) == 50
    for number in range(1, 26):
        m.do(RecordDecline("w", "", number, "ann", ""))
    assert len(look(m, *many(70))) == 15
    book = suggestions_row(m.state, "w")
    assert (len(book.answers), len(book.outcomes), book.entries) == (25, 10, 50)


def test_large_suggestions_reach_the_workflow_limit_sooner(m):
    assert len(look(m, *many(20, assumes=("x" * 30_000,)))) == 8


@pytest.mark.parametrize(
    ("bound", "most"), [("entries_max", 30), ("suggested_bytes_max", 30 * rows.size_of(found("s1")))]
)
def test_a_tenant_that_fills_the_cluster_loses_its_own_suggestions(m, monkeypatch, bound, most):
    monkeypatch.setattr(rows, bound, most)
    small, large = key_of("small", "w"), [key_of("large", f"w{n}") for n in range(6)]
    for key in (*large[:3], small, *large[3:]):
        register(m, key)
        look(m, *many(9), key=key)
    assert [len(suggestions_row(m.state, key).suggestions) for key in (small, *large)] == [
        9,
        0,
        0,
        0,
        0,
        9,
        9,
    ]


def test_nothing_is_tried_where_no_version_is_live(m):
    m.do(c.RegisterWorkflow("held", PLANS[0].hash, "", "", how=RegistrationDetails(PLANS[0].hash, hold=True)))
    look(m, found("a"), key="held")
    wish = StartExperiment(
        "held", "", Experiment(((1,),), ReleaseTerms((500, 10_000), 1.0, 1), ANN, "", False, 0.0)
    )
    assert m.do(wish).answers[0].message == transcribed()


def test_suggestions_are_deleted_with_their_workflow(m):
    look(m, found("a"), found("b"))
    m.do(RecordDecline("w", "", 1, "ann", ""), c.DeleteWorkflow("w"))
    assert not SUGGESTIONS.of(m.state)
    assert m.do(RecordAnalysis("w", AnalysisSummary(1), [found("a")], [])).answers[0].code == "not_found"
