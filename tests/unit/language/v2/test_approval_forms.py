"""Tests for the errors and warnings of approvals with forms, choices, reminders and escalation."""

from __future__ import annotations

import json
from typing import Any

import pytest

from node.language import codec
from node.language.definition import LoadError
from node.language.loading.loader import load
from node.language.messages import SegmentResult, Task
from node.language.plan import Plan, compile_plan
from node.language.runtime.executor import run_segment_now
from node.language.steps.base import Services
from node.language.v2.lint.checks import check_approvals
from node.language.v2.steps.approval_forms import form_fields_max, shown_max, title_chars_max
from tests.transcripts import Transcribed, transcribed


def plan_of(data: dict[str, Any], *ways: str, tell: dict[str, Any] | None = None) -> Plan:
    """Plan an approval whose ports in `ways` lead to the step `tell`."""
    nodes = [{"id": "boss", "type": "approval", "data": data}]
    nodes += [{"id": "tell", "type": "set", "data": {"values": tell or {}}}] if ways else []
    edges = [{"source": "boss", "sourceHandle": way, "target": "tell"} for way in ways]
    return compile_plan(load(json.dumps({"language": 2, "nodes": nodes, "edges": edges})))


def start_approval(data: dict[str, Any]) -> SegmentResult:
    plan = plan_of(data)
    return run_segment_now(
        plan, Task("x", 0, (), 1, plan.hash, {}, None, None, None, None, "", None), Services()
    )


@pytest.mark.parametrize(
    ("data", "place", "text"),
    [
        *[({"form": {name: {}}}, f"form.{name}", transcribed()) for name in ("by", "path", "output_path")],
        ({"form": {"a": {"type": "colour"}}}, "form.a.type", transcribed()),
        ({"form": {"a": 1}}, "form.a", transcribed()),
        ({"form": {"a": {"default": "{{ 1 }}"}}}, "form", transcribed()),
        ({"form": {f"f{n}": {} for n in range(form_fields_max + 1)}}, "form", transcribed("form_fields_max")),
        (
            {"form": {"a": {"required_when": "rejected"}}, "choices": ["x"]},
            "form.a.required_when",
            transcribed(" x"),
        ),
        (
            {"form": {"a": {"required_when": [{}]}}},
            "form.a.required_when",
            transcribed("approved", "rejected"),
        ),
        ({"choices": []}, "choices", transcribed("1", "20")),
        ({"choices": ["a", "a"]}, "choices[1]", transcribed()),
        ({"choices": ["timeout"]}, "choices[0]", transcribed()),
        ({"show": {str(n): n for n in range(shown_max + 1)}}, "show", transcribed("shown_max")),
        ({"link": True, "needed": 2}, "link", transcribed()),
        ({"link": True, "not_starter": True}, "link", transcribed()),
        ({"remind": 0}, "remind", transcribed("1s")),
        ({"escalate": {"after": "1h"}}, "escalate.to", transcribed()),
        ({"escalate": {"after": "soon", "to": ["a"]}}, "escalate.after", transcribed()),
        ({"escalate": {"after": "1h", "to": []}}, "escalate.to", transcribed("1", "100")),
        ({"escalate": {"afer": "1h"}}, "escalate", transcribed("after", "to")),
        ({"text": "{{ secrets.KEY }}"}, "", transcribed()),
    ],
)
def test_a_fault_is_refused_at_load_with_its_place(
    data: dict[str, Any], place: str, text: Transcribed
) -> None:
    with pytest.raises(LoadError) as error:
        plan_of(data)
    assert error.value.text == text
    assert not place or error.value.problems[0].path == f"nodes[0].data.{place}"


def test_choices_take_the_place_of_yes_and_no() -> None:
    with pytest.raises(LoadError, check=transcribed("approved", "a, b, timeout, remind")):
        plan_of({"choices": ["a", "b"]}, "approved")


def test_a_reminder_branch_is_separate_from_the_decision_branches() -> None:
    with pytest.raises(LoadError, check=transcribed("boss")):
        plan_of({}, "remind", "approved")
    with pytest.raises(LoadError, check=transcribed()):
        plan_of({}, "remind", tell={"a": "{{ node.boss }}"})


def test_a_title_is_one_line_and_bounded() -> None:
    wait = start_approval({"title": "a\n b" + "c" * 1000}).wait
    assert wait is not None
    assert wait.ask is not None
    assert codec.decode(wait.ask.title or b"") == "a b" + "c" * (title_chars_max - 4) + "…"


def test_computed_escalation_targets_are_validated_when_the_wait_starts() -> None:
    error = start_approval({"escalate": {"after": "1h", "to": "{{ [] }}"}}).error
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
def test_settings_without_effect_are_flagged(
    data: dict[str, Any], ways: list[str], places: list[str]
) -> None:
    found = [problem.path for problem in check_approvals(plan_of(data, *ways))]
    assert found == [f"nodes[0].data.{place}" for place in places]
