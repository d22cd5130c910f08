"""What is refused, and what is odd, about an approval that asks for more than yes or no."""

from __future__ import annotations

import json
from typing import Any

import pytest

from tests.transcripts import transcribed
from workflow import codec
from workflow.definition import LoadError
from workflow.execute import run_segment_now
from workflow.level2.findings import odd_fields
from workflow.level2.questions import form_fields_max, shown_max, title_chars_max
from workflow.messages import SegmentResult, Task
from workflow.payload import load
from workflow.plan import Plan, compile_plan
from workflow.steps.base import Services


def plan_of(data: dict[str, Any], *ways: str, tell: dict[str, Any] | None = None) -> Plan:
    """`ways`: ports of the approval that lead to a step `tell`."""
    nodes = [{"id": "boss", "type": "approval", "data": data}]
    nodes += [{"id": "tell", "type": "set", "data": {"values": tell or {}}}] if ways else []
    edges = [{"source": "boss", "sourceHandle": way, "target": "tell"} for way in ways]
    return compile_plan(load(json.dumps({"language": 2, "nodes": nodes, "edges": edges})))


def begun(data: dict[str, Any]) -> SegmentResult:
    plan = plan_of(data)
    return run_segment_now(
        plan, Task("x", 0, (), 1, plan.hash, {}, None, None, None, None, "", None), Services()
    )


@pytest.mark.parametrize(
    ("data", "place", "text"),
    [
        *[({"form": {name: {}}}, f"form.{name}", "needs the name") for name in ("by", "path", "output_path")],
        ({"form": {"a": {"type": "colour"}}}, "form.a.type", "must be one of"),
        ({"form": {"a": 1}}, "form.a", "must be an object"),
        ({"form": {"a": {"default": "{{ 1 }}"}}}, "form", "takes no template"),
        ({"form": {f"f{n}": {} for n in range(form_fields_max + 1)}}, "form", "limit form_fields_max"),
        (
            {"form": {"a": {"required_when": "rejected"}}, "choices": ["x"]},
            "form.a.required_when",
            "one of x",
        ),
        ({"form": {"a": {"required_when": [{}]}}}, "form.a.required_when", "one of approved, rejected"),
        ({"choices": []}, "choices", "must be 1 to 20"),
        ({"choices": ["a", "a"]}, "choices[1]", "twice"),
        ({"choices": ["timeout"]}, "choices[0]", "a port of every approval"),
        ({"show": {str(n): n for n in range(shown_max + 1)}}, "show", "limit shown_max"),
        ({"link": True, "needed": 2}, "link", "a link has no login"),
        ({"link": True, "not_starter": True}, "link", "a link has no login"),
        ({"remind": 0}, "remind", "at least 1s"),
        ({"escalate": {"after": "1h"}}, "escalate.to", "is missing"),
        ({"escalate": {"after": "soon", "to": ["a"]}}, "escalate.after", "must be a duration"),
        ({"escalate": {"after": "1h", "to": []}}, "escalate.to", "1 to 100 names"),
        ({"escalate": {"afer": "1h"}}, "escalate", "takes `after` and `to`"),
        ({"text": "{{ secrets.KEY }}"}, "", "may read a secret"),
    ],
)
def test_a_fault_is_refused_at_load_with_its_place(data: dict[str, Any], place: str, text: str) -> None:
    with pytest.raises(LoadError) as error:
        plan_of(data)
    assert text in error.value.text
    assert not place or error.value.problems[0].path == f"nodes[0].data.{place}"


def test_choices_take_the_place_of_yes_and_no() -> None:
    with pytest.raises(LoadError, check=transcribed("approved", "a, b, timeout, remind")):
        plan_of({"choices": ["a", "b"]}, "approved")


def test_a_reminder_stands_apart_from_what_follows_the_answer() -> None:
    with pytest.raises(LoadError, check=transcribed("boss")):
        plan_of({}, "remind", "approved")
    with pytest.raises(LoadError, check=transcribed()):
        plan_of({}, "remind", tell={"a": "{{ node.boss }}"})


def test_a_title_is_one_line_and_bounded() -> None:
    wait = begun({"title": "a\n b" + "c" * 1000}).wait
    assert wait is not None
    assert wait.ask is not None
    assert codec.decode(wait.ask.title or b"") == "a b" + "c" * (title_chars_max - 4) + "…"


def test_deputies_that_are_computed_are_checked_when_it_begins_to_wait() -> None:
    error = begun({"escalate": {"after": "1h", "to": "{{ [] }}"}}).error
    assert error is not None
    assert error.message == transcribed("approval.escalate.to", "100")


@pytest.mark.parametrize(
    ("data", "ways", "places"),
    [
        ({"remind": "1h", "timeout": "2h"}, ["remind"], []),
        ({"remind": "1h"}, [], ["remind"]),
        ({"remind": "2h", "timeout": "2h"}, ["remind"], ["remind"]),
        ({"escalate": {"after": "3h", "to": ["a"]}, "timeout": "2h"}, [], ["escalate.after"]),
        ({"choices": ["a", "b"], "needed": 2}, [], ["needed"]),
    ],
)
def test_what_never_happens_is_told(data: dict[str, Any], ways: list[str], places: list[str]) -> None:
    found = [problem.path for problem in odd_fields(plan_of(data, *ways))]
    assert found == [f"nodes[0].data.{place}" for place in places]
