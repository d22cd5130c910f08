"""Tests for wait, guard, loop, `fail` and `log` steps: the waits they request and how they handle the outcome."""

from __future__ import annotations

import logging
from typing import Any

import pytest

from node.language.steps.base import RunState, Services, Step, StepFailed, Suspend
from node.language.v2.steps.control import caught_error, error_value, run_retry, run_timeout, run_try_catch
from tests.transcripts import Transcribed, transcribed
from tests.unit.language.v2.step_runs import NOW, resumed, run_step, wait_of

FAILURE = error_value("a", code="http_status", message="503", type="", attempts=3)
LATE = error_value("a", code="timeout", message="too slow", type="", attempts=1)


@pytest.mark.parametrize(
    ("kind", "data", "expected"),
    [
        ("delay", {"duration": "1.5s"}, Suspend("timer", duration_s=1.5)),
        ("delay", {"duration": 0}, None),
        ("delay", {"until": "2026-01-01T00:00:00Z"}, Suspend("until", until=1767225600.0)),
        ("delay", {"until": 5}, Suspend("until", until=5.0)),
        ("delay", {"until": "{{ dateAdd(now(), 1, 'day') }}"}, Suspend("until", until=NOW.timestamp() + 86400.0)),
        ("delay", {"until": "2026-01-01T08:00", "zone": "Asia/Bangkok"}, Suspend("until", until=1767229200.0)),
        ("delay", {"until": "2026-01-01", "zone": "{{ 'Asia/' + 'Bangkok' }}"}, Suspend("until", until=1767200400.0)),
        ("delay", {"until": "2026-01-01T00:00Z", "zone": "Asia/Bangkok"}, Suspend("until", until=1767225600.0)),
        ("delay", {"duration": "3d"}, Suspend("timer", duration_s=259200.0)),
        ("wait_signal", {"name": "paid-{{ input }}"}, Suspend("signal", name="paid-7")),
        ("wait_signal", {"name": "x", "timeout": "1m"}, Suspend("signal", duration_s=60.0, name="x")),
        ("approval", {}, Suspend("signal", name="approval:n")),
        ("approval", {"name": "ok", "timeout": 5}, Suspend("signal", duration_s=5.0, name="ok")),
        ("approval", {"approvers": ["ann"]}, Suspend("signal", name="approval:n")),
        ("approval", {"approvers": ["{{ 'a' + input }}"]}, Suspend("signal", name="approval:n", data=["a7"])),
        ("cache", {"cache_op": "get", "cache_key": "k"}, Suspend("cache_get", 300.0, name="k")),
        ("cache", {"cache_op": "set", "cache_key": "k", "ttl": 9}, Suspend("cache_set", 9.0, name="k", data=7.0)),
        ("rate_limiter", {"max_requests": 3, "per_duration": "2s"},
         Suspend("rate", name="rate_limiter:n", data={"count": 3.0, "window_s": 2.0})),
        ("throttle", {"requests_per_second": 4, "key": "k"},
         Suspend("rate", name="k", data={"count": 1.0, "window_s": 0.25})),
        ("sub_workflow", {"workflow_id": "w", "inputs": {"x": "{{ input }}"}},
         Suspend("child", name="w",
                 data={"workflow_id": "w", "version": None, "inputs": {"x": 7.0}, "on_cancel": "cancel"})),
    ],
)  # fmt: skip
def test_what_a_step_waits_for(kind: str, data: dict[str, Any], expected: Suspend | None) -> None:
    assert wait_of(kind, data, 7) == expected


@pytest.mark.parametrize(
    ("kind", "data", "inputs", "message"),
    [
        ("delay", {"until": "someday"}, (), transcribed("delay.until")),
        ("delay", {"until": "2026-01-01", "zone": "Bangkok"}, (), transcribed("Bangkok")),
        ("delay", {"until": "2026-01-01", "zone": "{{ null }}"}, (), transcribed("zone")),
        ("cache", {"cache_op": "set", "cache_key": "k"}, (), transcribed()),
        (
            "approval",
            {"needed": 2, "approvers": ["{{ 'ann' }}"]},
            (),
            transcribed("needed", "2"),
        ),
        ("for_each", {"items": "{{ 5 }}"}, (1,), transcribed("for_each")),
        ("for_each", {"items": "{{ null }}"}, ([1, 2],), transcribed()),
        ("for_each", {}, (None,), transcribed()),
        ("for_each", {"max_iterations": 1}, ([1, 2],), transcribed("1")),
        ("while_loop", {"condition": "input + 1"}, (1,), transcribed()),
    ],
)
def test_an_invalid_wait_fails(kind: str, data: Any, inputs: Any, message: Transcribed) -> None:
    # A loop cannot be planned without a body, so its functions are called directly.
    with pytest.raises(StepFailed) as failed:
        (loop_wait if kind in ("for_each", "while_loop") else wait_of)(kind, data, *inputs)
    assert failed.value.text == message


def loop_step(kind: str, data: dict[str, Any]) -> tuple[Any, Step]:
    from node.language.loading.loader import load
    from node.language.v2.step_types import V2_STEP_TYPES

    definition = load({"language": 2, "nodes": [{"id": "n", "type": kind, "data": data}]})
    return V2_STEP_TYPES[kind], definition.steps[0]


def loop_wait(kind: str, data: dict[str, Any], *inputs: Any) -> Suspend | None:
    step_type, step = loop_step(kind, data)
    found: Suspend | None = step_type.wait(step, list(inputs), RunState("e"), Services())
    return found


def loop_run(kind: str, data: dict[str, Any], state: RunState, *inputs: Any) -> Any:
    step_type, step = loop_step(kind, data)
    return step_type.run(step, list(inputs), state, Services())


@pytest.mark.parametrize(
    ("kind", "data"),
    [
        ("delay", {"duration": "{{ input }}"}),
        ("delay", {"duration": "{{ input }}000"}),
        ("wait_signal", {"name": "paid", "timeout": "{{ input }}"}),
        ("approval", {"timeout": "{{ input }}"}),
        ("approval", {"remind": "{{ input }}000"}),
        ("approval", {"approvers": ["ann"], "escalate": {"after": "{{ input }}000", "to": ["bob"]}}),
        ("cache", {"cache_op": "set", "cache_key": "k", "ttl": "{{ input }}"}),
        ("rate_limiter", {"max_requests": 1, "per_duration": "{{ input }}"}),
        ("http", {"url": "https://example.com/", "timeout": "{{ input }}"}),
    ],
)
def test_a_template_that_gives_a_duration_of_only_digits_fails(kind: str, data: dict[str, Any]) -> None:
    with pytest.raises(StepFailed, match="has no unit") as raised:
        (run_step if kind == "http" else wait_of)(kind, data, "120")
    assert not raised.value.retryable


@pytest.mark.parametrize(
    ("duration", "seconds"), [("{{ input }}s", 120), ("{{ number(input) }}", 120), ("{{ input }}ms", 0.12)]
)
def test_a_number_is_seconds_and_a_string_has_a_unit(duration: str, seconds: float) -> None:
    assert wait_of("delay", {"duration": duration}, "120") == Suspend("timer", duration_s=seconds)


def test_stored_durations_without_a_unit_stay_valid() -> None:
    data = {"name": "{{ input }}", "timeout": "1500"}
    assert wait_of("wait_signal", data, "paid") == Suspend("signal", duration_s=1.5, name="paid")
    assert run_step("delay", {"duration": "{{ input }}"}, "120")["delayed"]  # The wait is already over.


def test_for_each_spawns_iterations_and_collects_their_results() -> None:
    wait = loop_wait("for_each", {"max_concurrency": 3, "tolerated_failures": 1}, {"filtered": [1.0, 2.0]})
    assert wait == Suspend(
        "spawn", data={"items": [1.0, 2.0], "max_concurrency": 3, "tolerated_failures": 1, "carry": None}
    )
    assert loop_wait("for_each", {}, []) is None
    assert loop_run("for_each", {}, RunState("e"), [])["results"] == []
    got = loop_run("for_each", {}, resumed([None, [5, None], 1, "why"]), [1.0, 2.0])
    assert (got["results"], got["successful"], got["failed"], got["last_error"]) == ([5.0, None], 1, 1, "why")


def test_null_counts_as_no_items_if_configured() -> None:
    assert loop_wait("for_each", {"items": "{{ null }}", "null_items": "empty"}, [1.0]) is None
    assert loop_wait("for_each", {"null_items": "empty"}, None) is None
    with pytest.raises(StepFailed, check=transcribed("text")):
        loop_wait("for_each", {"items": "{{ 'a' }}", "null_items": "empty"}, [1.0])


def test_a_child_gets_the_first_input_only_if_inputs_is_omitted() -> None:
    given = {
        "{{ {} }}": {},
        None: {"card": "4711"},
    }
    for inputs, expected in given.items():
        wait = wait_of("sub_workflow", {"workflow_id": "w", "inputs": inputs}, {"card": "4711"})
        assert wait is not None
        assert wait.data["inputs"] == expected


def test_while_loop_spawns_one_iteration_at_a_time_up_to_its_limit() -> None:
    data = {"condition": "input < 3", "max_iterations": 2}
    first = loop_wait("while_loop", data, 0.0)
    assert first is not None
    assert (first.data["items"], first.data["carry"]) == ([0.0], 1.0)
    assert loop_wait("while_loop", data, 3.0) is None
    assert loop_run("while_loop", data, RunState("e"), 3.0)["iterations"] == 0
    again = loop_run("while_loop", data, resumed([1, [2], 0, None]), 0.0)
    assert again.data["carry"] == 2.0
    assert loop_run("while_loop", data, resumed([2, [9], 0, None]), 0.0)["final_value"] == 9
    with pytest.raises(StepFailed, check=transcribed("2")):
        loop_run("while_loop", data, resumed([2, [1], 0, None]), 0.0)


@pytest.mark.parametrize(
    ("kind", "data", "outcome", "expected"),
    [
        ("delay", {"duration": "1s"}, None, {"value": 7, "duration": "1s", "delayed": True}),
        ("delay", {"until": 5}, None, {"value": 7, "until": 5}),
        ("wait_signal", {"name": "x"}, {"payload": {"a": 1}}, {"payload": {"a": 1}, "path": "received"}),
        ("wait_signal", {"name": "x"}, None, {"payload": None, "timed_out": True, "path": "timeout"}),
        ("approval", {}, {"payload": {"approved": True, "by": "ann"}}, {"path": "approved", "by": "ann"}),
        ("approval", {}, {"payload": {"approved": False, "by": "ann", "claimed_by": "bob"}},
         {"path": "rejected", "approved": False, "by": "ann", "claimed_by": "bob", "comment": None}),
        ("approval", {}, None, {"path": "timeout", "timed_out": True}),
        ("approval", {"needed": 2}, {"payload": {"approved": True, "by": "b", "decisions": [{"by": "a"}, {"by": "b"}]}},
         {"path": "approved", "by": "b", "decisions": [{"by": "a"}, {"by": "b"}]}),
        ("approval", {"needed": 2}, {"decisions": [{"by": "a"}]},
         {"path": "timeout", "timed_out": True, "approved": False, "by": None, "decisions": [{"by": "a"}]}),
        ("approval", {"needed": 2}, None, {"path": "timeout", "timed_out": True, "decisions": []}),
        ("sub_workflow", {"workflow_id": "w"}, {"status": "completed", "final_output": 5, "execution_id": "x"},
         {"execution_id": "x", "status": "completed", "value": 5}),
        ("cache", {"cache_op": "get", "cache_key": "k"}, {"found": True, "value": 5}, {"found": True, "value": 5}),
        ("cache", {"cache_op": "get", "cache_key": "k"}, None, {"found": False, "value": None}),
        ("cache", {"cache_op": "set", "cache_key": "k"}, None, {"operation": "set", "value": 7}),
        ("cache", {"cache_op": "delete", "cache_key": "k"}, {"found": True}, {"deleted": True}),
        ("rate_limiter", {"max_requests": 3, "per_duration": "2s"}, None, {"value": 7, "max_requests": 3}),
        ("throttle", {"requests_per_second": 4}, None, {"value": 7, "throttled": True}),
    ],
)  # fmt: skip
def test_a_step_converts_the_outcome_of_its_wait(kind: str, data: Any, outcome: Any, expected: Any) -> None:
    got = run_step(kind, data, 7, state=resumed(outcome))
    assert {key: got[key] for key in expected} == expected


@pytest.mark.parametrize("payload", [None, True, {}, {"approved": "yes"}, {"approved": True, "more": 1}])
def test_an_approval_keeps_waiting_after_an_invalid_response(payload: Any) -> None:
    got = run_step("approval", {"timeout": 5}, 7, state=resumed({"payload": payload}))
    assert got == Suspend("signal", duration_s=5.0, name="approval:n")


@pytest.mark.parametrize(
    ("outcome", "code"),
    [(None, "sub_workflow_failed"), ({"status": "failed", "error": {"code": "mine", "message": "m"}}, "mine"),
     ({"status": "cancelled", "error": None}, "sub_workflow_failed")],
)  # fmt: skip
def test_a_sub_workflow_that_did_not_complete_fails_its_step(outcome: Any, code: str) -> None:
    with pytest.raises(StepFailed) as failed:
        run_step("sub_workflow", {"workflow_id": "w"}, state=resumed(outcome))
    assert failed.value.code == code


def guard(run: Any, value: Any, **data: Any) -> Any:
    return run(Step("g", "guard", data), [value], RunState("e"), Services())


def test_an_error_value_is_known_by_its_form() -> None:
    assert caught_error(FAILURE) == FAILURE["error"]
    for other in (5.0, {"error": {}}, {"error": "x", "failed_step": "a"}, {**FAILURE, "more": 1.0}):
        assert caught_error(other) is None


def test_guards_pass_values_through_and_reraise_failures_they_do_not_handle() -> None:
    assert guard(run_retry, 5.0) == {"value": 5.0, "success": True}
    assert guard(run_timeout, 5.0, timeout="1s")["timed_out"] is False
    assert guard(run_try_catch, 5.0) == {"value": 5.0, "error_caught": False}
    for again in (
        lambda: guard(run_retry, FAILURE),
        lambda: guard(run_timeout, FAILURE, timeout="1s", timeout_action="go on"),
        lambda: guard(run_timeout, LATE, timeout="1s"),
        lambda: guard(run_try_catch, FAILURE, continue_on_error=False),
    ):
        with pytest.raises(StepFailed) as failed:
            again()
        assert failed.value.code in ("http_status", "timeout")


def test_guards_that_catch() -> None:
    assert guard(run_timeout, LATE, timeout="1s", timeout_action="go on")["timed_out"] is True
    got = guard(run_try_catch, FAILURE, fallback_value=0.0, error_output_path="oops")
    assert (got["value"], got["error_caught"], got["error_message"], got["path"]) == (
        0.0,
        True,
        "503",
        "oops",
    )
    assert got["error"]["attempts"] == 3


def test_context_values_are_converted_only_if_they_declare_a_type() -> None:
    values = [{"name": "as_it_is", "value": ["{{ input }}"]}, {"name": "text", "value": 7, "type": "string"}]
    got = run_step("context_variable", {"context_values": [*values, {"name": "nothing"}]}, 7)
    assert got["variables"] == {"as_it_is": [7], "text": "7", "nothing": None}


def test_fail_fails_with_its_own_code_and_is_never_retried() -> None:
    with pytest.raises(StepFailed) as failed:
        run_step("fail", {"message": "no {{ input }}", "code": "mine"}, 7)
    assert (failed.value.text, failed.value.code, failed.value.retryable) == ("no 7", "mine", False)
    with pytest.raises(StepFailed, check=transcribed()):
        run_step("fail", {})


def test_log_writes_a_line_and_hands_its_input_on(caplog: pytest.LogCaptureFixture) -> None:
    with caplog.at_level(logging.INFO, "workflow.step"):
        assert run_step("log", {"message": "n is {{ input }}", "level": "warning"}, 7) == 7
    assert [(record.levelname, record.getMessage()) for record in caplog.records] == [("WARNING", "n is 7")]
