"""Tests which edits auto mode may apply."""

import pytest

from node.features.optimizer.outline import WorkflowOutline
from node.features.optimizer.patches import set_field
from node.features.optimizer.safety import manual_review_reason
from node.features.optimizer.suggestion import DropEdge
from tests.features.optimizer.rig import flow, step
from tests.transcripts import transcribed

RETRY = {"retry": {"max_attempts": 5, "non_retryable": ["x"]}}
A, B = step("a", policy={"timeout_s": 20, **RETRY}), step("b")
WRITE = step("w", method="POST")
SIZED = step("a", "own", {"effect": "read", "resources": {"memory": "2GiB", "memory_max": "4GiB"}})
SHORTER = set_field("a", "policy.timeout_s", 2)
WIDER = set_field("l", "data.max_concurrency", 20)
SLOTS = set_field("a", "policy.concurrency.max", 8)


def looping(*body, after=(), policy=None, **data):
    edges = [("l", each["id"], "item") for each in body] + [("l", each["id"]) for each in after]
    return flow(step("l", "for_each", policy, items=[1], **data), *body, *after, edges=edges)


def limited(**concurrency):
    return step("a", policy={"concurrency": {"max": 4, **concurrency}})


@pytest.mark.parametrize(
    ("payload", "edit"),
    [
        (flow(WRITE, A, step("w2", method="POST")), SHORTER),
        (flow(WRITE, A, B, edges=[("w", "a"), ("w", "b")]), SHORTER),
        (flow(B), set_field("b", "data.timeout", "2s")),
        (flow(step("n", "number", value=1), B), set_field("b", "policy.hedge", True)),
        (flow(A), set_field("a", "policy.retry.max_attempts", 2)),
        (flow(A, language=1), set_field("a", "policy.retry.non_retryable", ["x", "y"])),
        (looping(A, after=[WRITE]), WIDER),
        (looping(A), SHORTER),
        (flow(limited()), SLOTS),
        (flow(B, policy={"concurrency": {"max": 2}}), set_field("", "policy.concurrency.max", 4)),
        (flow(SIZED), set_field("a", "policy.resources.memory", "1GiB")),
        (flow(WRITE), set_field("w", "policy.labels", {"prefer:class": "fast"})),
    ],
)
def test_auto_mode_may_apply_edits_that_cannot_change_a_result(payload, edit):
    assert manual_review_reason(WorkflowOutline(payload), [edit]) == ""
    assert manual_review_reason(WorkflowOutline(payload), [edit], is_called=True) == transcribed()


@pytest.mark.parametrize(
    ("payload", "edit", "why"),
    [
        (flow(A, B), DropEdge("a", "b"), transcribed()),
        (flow(A), set_field("a", "data.url", "https://b.example"), transcribed("`data.url`")),
        (flow(A), set_field("a", "policy.effect", "pure"), transcribed("`policy.effect`")),
        (flow(A), set_field("gone", "policy.hedge", True), transcribed()),
        (flow(A, B, edges=[("a", "b", "error")]), SHORTER, transcribed()),
        (flow(A, step("t", "try_catch")), SHORTER, transcribed()),
        (
            flow(B, step("t", "timeout", timeout="9s")),
            set_field("t", "data.timeout", "2s"),
            transcribed(),
        ),
        (flow(B, step("r", "retry")), set_field("r", "data.max_attempts", 2), transcribed()),
        (flow(A), set_field("a", "policy.on_exhausted", "pause"), transcribed("`policy.on_exhausted`")),
        (flow(step("a", policy={"timeout_s": 9, "on_exhausted": "dead_letter"})), SHORTER, transcribed()),
        (looping(A, tolerated_failures=1), SHORTER, transcribed()),
        (looping(A, after=[step("t", "try_catch")]), SHORTER, transcribed("`l`")),
        (looping(A, policy=RETRY), WIDER, transcribed()),
        (flow(WRITE), set_field("w", "data.timeout", "2s"), transcribed()),
        (flow(step("a", "of_unknown_effect")), SHORTER, transcribed()),
        (
            flow(step("a", method="PUT", policy=RETRY)),
            set_field("a", "policy.retry.max_attempts", 2),
            transcribed(),
        ),
        (flow(A), set_field("a", "policy.timeout_s", 25), transcribed()),
        (flow(A), set_field("a", "policy.timeout_s", None), transcribed()),
        (flow(B), set_field("b", "policy.timeout_s", 2), transcribed("http_failed")),
        (flow(A), set_field("a", "policy.retry.max_attempts", 6), transcribed()),
        (flow(A), set_field("a", "policy.retry.non_retryable", ["y"]), transcribed()),
        (flow(A), set_field("a", "policy.retry.initial_interval_s", 0.1), transcribed()),
        (flow(A, WRITE, edges=[]), SHORTER, transcribed()),
        (flow(A, B, WRITE, edges=[("a", "w")]), SHORTER, transcribed()),
        (flow(A, step("c", "sub_workflow", workflow_id="c"), edges=[]), SHORTER, transcribed()),
        (flow(A, step("s", "wait_signal", name="s", timeout="5s")), SHORTER, transcribed()),
        (looping(A, WRITE), SHORTER, transcribed()),
        (looping(WRITE), WIDER, transcribed()),
        (looping(step("c", "cache", cache_op="set", cache_key="k")), WIDER, transcribed()),
        (looping(step("s", "wait_signal", name="s")), WIDER, transcribed()),
        (looping(A, max_concurrency="{{ inputs.n }}"), WIDER, transcribed()),
        (looping(limited(on_full="reject")), WIDER, transcribed()),
        (looping(step("a", policy={"schedule_to_start_s": 5})), WIDER, transcribed()),
        (flow(A, policy={"concurrency": {"max": 2, "on_full": "cancel_oldest"}}), SHORTER, transcribed()),
        (flow(limited(max=1)), SLOTS, transcribed()),
        (flow(limited(key="'shop'")), SLOTS, transcribed()),
        (flow(limited(), WRITE), SLOTS, transcribed()),
        (flow(SIZED), set_field("a", "policy.resources.memory_max", "3GiB"), transcribed()),
        (flow(B), set_field("b", "policy.labels", {"zone": "a"}), transcribed()),
        (
            flow(step("m", "number", value=1), step("n", "number", value=1), A, language=1),
            set_field("n", "policy.labels", {"prefer:a": "b"}),
            transcribed(),
        ),
    ],
)
def test_edits_that_could_change_a_result_need_review(payload, edit, why):
    found = manual_review_reason(WorkflowOutline(payload), [edit])
    assert found
    assert found == why
