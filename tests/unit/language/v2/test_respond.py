"""The `respond` step: its result, the headers that it refuses, and its place in a plan."""

from __future__ import annotations

import json

import pytest

from node.coordinator.payload_validation import check_payload
from node.language.loading.loader import load
from node.language.plan import compile_plan
from node.language.steps.base import StepFailed, StepType
from node.worker.python_steps.user_steps import BUILTIN_NAMES
from tests.support.rigs.classified_data import flow, step
from tests.support.rigs.language_v2_rig import output, v2
from tests.unit.language.v2.step_runs import run_step


def problem_paths(workflow):
    return [each.path for each in check_payload(json.dumps(workflow)).problems]


def test_the_result_is_the_response_with_its_defaults():
    assert run_step("respond", {}) == {"status": 200, "headers": {}, "body": None}
    data = {"status": "{{ input }}", "headers": {"Retry-After": 5, "X-None": "{{ null }}"}, "body": [1]}
    assert run_step("respond", data, 429) == {"status": 429, "headers": {"Retry-After": "5"}, "body": [1]}


@pytest.mark.parametrize(
    "headers",
    [
        {"X-A": "a\r\nSet-Cookie: a=b"},
        {"X-A": "a\nb"},
        {"X-A": "a\x00"},
        {"X-A": "a\u2028b"},
        {"X-A": ["a"]},
        {"X-A\r\nX-B": "a"},
        {"X-A: b": "a"},
        {"X-A": "a" * 9000},
        {"set-COOKIE": "a=b"},
        {"Content-Length": 0},
        {"Transfer_Encoding": "chunked"},
        {"Content-Security-Policy": "default-src *"},
        {"Access-Control-Allow-Origin": "*"},
        {"X-Accel-Redirect": "/internal"},
        {"Content-Type": "text/plain, Application/JavaScript"},
    ],
)
def test_an_unsafe_header_is_refused_when_it_is_written_and_when_it_is_computed(headers):
    assert problem_paths(flow(step("a", "respond", headers=headers))) == ["nodes[0].data.headers"]
    with pytest.raises(StepFailed) as failure:
        run_step("respond", {"headers": "{{ input }}"}, headers)
    assert (failure.value.code, failure.value.retryable) == ("invalid_data", False)


@pytest.mark.parametrize("status", [101, 600, 200.5])
def test_a_status_that_is_not_a_final_response_is_refused(status):
    assert problem_paths(flow(step("a", "respond", status=status))) == ["nodes[0].data.status"]


def test_a_secret_can_only_be_the_key_of_an_hmac():
    assert problem_paths(flow(step("a", "respond", body="{{ hmac(secrets.KEY, 'text') }}"))) == []
    for body in ("{{ secrets.KEY }}", "{{ hmac('key', secrets.KEY) }}"):
        assert problem_paths(flow(step("a", "respond", body=body))) == ["nodes[0].data"]


def test_the_step_cannot_be_in_a_loop():
    loop = flow(step("each", "for_each", items=[1]), step("a", "respond"), edges="each.item>a")
    assert problem_paths(loop) == ["nodes[1]"]


def test_the_response_is_committed_before_the_next_step_runs():
    steps = step("a", "set", values={}), step("b", "respond"), step("c", "http", url="https://example.org/")
    plan = compile_plan(load(flow(*steps, edges="a>b b>c"))).control()
    assert ([each.steps for each in plan.segments], plan.responders) == ([(0, 1), (2,)], (1,))


async def test_the_step_does_not_replace_a_custom_type_of_its_name():
    own = {"respond": StepType("respond", (), "write", lambda step, *_: dict(step.data), needs_data=False)}
    async with v2(step_types=own) as old:
        assert output(await old.run(flow(step("a", "respond", status="sent")))) == {"status": "sent"}
    assert "respond" not in BUILTIN_NAMES
