"""Suggestions and simulations for workflows with compensations, `finally` steps, races and restarts."""

from __future__ import annotations

import pytest

from node.features.optimizer import rules
from node.features.optimizer.outline import WorkflowOutline
from node.features.optimizer.patches import edited_steps, set_field
from node.features.optimizer.safety import disturbs_saga, manual_review_reason
from node.features.optimizer.suggestion import AddEdge
from tests.features.optimizer.patch_rig import formula, get, stored
from tests.features.optimizer.rig import History, flow, step
from tests.features.optimizer.simulation.rig import async_columns, simulator_for

A, B, SUM = get("a"), get("b"), formula("sum", "[node.a, node.b]")
CHAIN = [("a", "b"), ("b", "sum")]
BOOK = step("book", "http", {"undo": "a"}, method="POST")
TIMER, RACE = step("timer", "delay", duration="1h"), step("first", "race")
RACING = flow(A, B, SUM, TIMER, RACE, edges=[*CHAIN, ("sum", "first"), ("timer", "first")])
COMPENSATING = flow(BOOK, A, B, SUM, edges=CHAIN)
FINALLY = flow(get("c"), A, B, SUM, edges=CHAIN, policy={"finally": "a"})


@pytest.fixture(scope="module")
def history():
    made = History()
    for _ in range(40):
        made.add(("a", 0.2), ("b", 0.2))
    return made


def test_the_same_steps_are_parallelized_only_in_the_normal_flow(history):
    payloads = [flow(A, B, SUM), RACING, COMPENSATING, FINALLY]
    assert [len(history.found("order", each, **stored(each))) for each in payloads] == [1, 0, 0, 0]


@pytest.mark.parametrize("kind", rules.KINDS)
def test_no_rule_fails_or_edits_a_handler(history, kind):
    history.found(kind, RACING, **stored(RACING))
    for payload in (COMPENSATING, FINALLY):
        for found in history.found(kind, payload, **stored(payload)):
            assert set(edited_steps(found.edits)) <= {"book", "c"}


def test_a_compensated_step_may_be_tuned_but_not_rewired():
    outline = WorkflowOutline(flow(get("c"), BOOK, A, edges=[]))
    assert not disturbs_saga(outline, [set_field("book", "policy.timeout_s", 5)])
    assert disturbs_saga(outline, [set_field("a", "policy.timeout_s", 5)])
    assert disturbs_saga(outline, [AddEdge("c", "book")])


@pytest.mark.parametrize(
    ("payload", "word"), [(RACING, "race"), (flow(A, policy={"deadline": "1h"}), "deadline")]
)
def test_a_person_reviews_timing_changes_that_could_decide_an_outcome(payload, word):
    assert word in manual_review_reason(WorkflowOutline(payload), [set_field("a", "policy.hedge", True)])


def test_a_compensation_is_not_part_of_its_loop():
    loop = step("each", "for_each", items=[1])
    outline = WorkflowOutline(flow(loop, BOOK, A, edges=[("each", "book", "item")]))
    assert [each.id for each in outline.body_of("each")] == ["book"]


def test_a_simulation_keeps_the_winner_and_leaves_out_the_finally_steps():
    def payload(*more):
        edges = [("a", "first"), ("timer", "first"), *[("first", each["id"]) for each in more]]
        return flow(A, TIMER, RACE, B, *more, edges=edges, policy={"finally": "b"})

    made = History()
    for at in range(60):
        made.add(
            ("a", 1.0, async_columns(1.0)),
            ("first", 0.001),
            ("b", 5.0, async_columns(5.0) | {"phase": "finally"}),
            at=at * 20,
        )
    with simulator_for(made, payload()) as simulate:
        outcome = simulate(definition=payload(step("pause", "delay", duration="2s")))
    assert outcome.prediction is not None, outcome.text
    assert outcome.prediction.p95_s.likely == pytest.approx(3.0, abs=0.2)
