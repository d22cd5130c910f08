"""Matching callers to approvers, and finding the signals that the steps of a definition wait for."""

from __future__ import annotations

import json
from typing import Any

import pytest

from node.authorization.caller import Caller
from node.coordinator.compiler import language_compiler
from node.coordinator.run.approvals.decisions import (
    SignalStep,
    may_decide,
    names_of,
    signal_steps_in,
    with_decider,
)
from node.coordinator.state.executions.program import Program
from node.language import codec
from node.language.v2.steps.approval_decisions import decision_problem
from tests.transcripts import transcribed


def login(subject: str, *groups: str) -> Caller:
    return Caller(subject, "default", "operator", subject.partition(":")[0], groups=groups)


@pytest.mark.parametrize(
    ("caller", "names"),
    [
        (login("local:ann"), {"local:ann", "ann"}),
        (login("token:4f1c (ann b)"), {"token:4f1c (ann b)", "token:4f1c", "ann b"}),
        (
            login("jwt:ann@example.org", "a", "b"),
            {"jwt:ann@example.org", "ann@example.org", "group:a", "group:b"},
        ),
        (login("cert:robot"), {"cert:robot", "robot"}),
        (login("jwt:auth0|5"), {"jwt:auth0|5", "auth0|5"}),
        (login("anonymous"), {"anonymous"}),
        (None, set()),
    ],
)
def test_a_login_matches_the_expected_approver_names(caller: Caller | None, names: set[str]) -> None:
    assert names_of(caller) == names


@pytest.mark.parametrize("subject", ["local:ann", "token:4f1c", "cert:ann", "group:finance", "jwt:ann"])
def test_a_chosen_name_cannot_impersonate_a_login_of_another_kind(subject: str) -> None:
    for forged in (login(f"jwt:{subject}"), login(f"token:5e2d ({subject})")):
        assert not may_decide([subject], forged)


def test_anyone_may_decide_without_approvers_and_otherwise_names_must_match_exactly() -> None:
    ann = login("local:ann")
    assert may_decide([], ann)
    assert may_decide(["bob", "ann"], ann)
    assert not any(may_decide([name], ann) for name in ("Ann", "an", "ann ", "local", "*", ""))


def test_a_client_supplied_approver_name_is_recorded_only_as_a_claim() -> None:
    def said(value: Any) -> Any:
        return codec.decode(with_decider(codec.encode(value), "local:ann"))

    assert said({"approved": True}) == {"approved": True, "by": "local:ann"}
    assert said({"approved": True, "by": None}) == {"approved": True, "by": "local:ann"}
    assert said({"approved": True, "by": "bob"}) == {"approved": True, "by": "local:ann", "claimed_by": "bob"}
    assert said({"claimed_by": "carl", "by": "local:ann"}) == {"by": "local:ann"}
    assert said(None) is None


def test_a_decision_needs_a_boolean_and_may_have_a_comment() -> None:
    for decision in ({"approved": True}, {"approved": False, "comment": "no"}, {"approved": True, "by": "x"}):
        assert decision_problem(decision) is None
    assert decision_problem(None) == transcribed()
    assert decision_problem([]) == transcribed()
    assert decision_problem({"approved": "yes"}) == transcribed()
    assert decision_problem({"approved": True, "claimed_by": "x"}) == transcribed("claimed_by")
    assert decision_problem({"approved": True, "claimed_by": "x"}, is_checked=True) is None


def awaited(*nodes: dict[str, Any], edges: Any = ()) -> tuple[SignalStep, ...] | None:
    payload = json.dumps({"language": 2, "nodes": nodes, "edges": edges}).encode()
    compiled = language_compiler()(payload)
    return signal_steps_in(Program(compiled.control), compiled.payload)


def test_awaited_signals_are_read_from_the_definition() -> None:
    found = awaited(
        {"id": "a", "type": "number", "data": {"value": 1}},
        {"id": "b", "type": "approval", "data": {"approvers": ["ann", "group:x"]}},
        {"id": "c", "type": "approval", "data": {"name": "ok", "approvers": ["ann", "{{ inputs.boss }}"]}},
        {"id": "d", "type": "wait_signal", "data": {"name": "order-{{ inputs.id }}-paid"}},
        {"id": "e", "type": "approval"},
    )
    assert found is not None
    assert [(each.step, each.type, each.name, each.approvers) for each in found] == [
        ("b", "approval", "approval:b", ("ann", "group:x")),
        ("c", "approval", "ok", None),
        ("d", "wait_signal", None, ()),
        ("e", "approval", "approval:e", ()),
    ]
    order = found[2]
    assert [
        order.may_wait_for(name) for name in ("order-7-paid", "order--paid", "order-paid", "order-7", "x")
    ] == [
        True,
        True,
        False,
        False,
        False,
    ]
    assert order.display_name() == "order-…-paid"


def test_steps_that_are_written_in_another_order_than_they_run_keep_their_names() -> None:
    found = awaited(
        {"id": "last", "type": "approval", "data": {"approvers": ["ann"]}},
        {"id": "first", "type": "wait_signal", "data": {"name": "go"}},
        edges=[{"source": "first", "target": "last"}],
    )
    assert found is not None
    assert {each.step: (each.name, each.approvers) for each in found} == {
        "first": ("go", ()),
        "last": ("approval:last", ("ann",)),
    }


def test_an_unreadable_definition_yields_no_awaited_signals() -> None:
    program = Program(
        language_compiler()(b'{"language": 2, "nodes": [{"id": "a", "type": "approval"}]}').control
    )
    for payload in (b"plan", b"[]", b'{"nodes": []}', b'{"nodes": [7]}', b'{"nodes": [{"id": "b"}]}'):
        assert signal_steps_in(program, payload) is None
    assert signal_steps_in(program, b'{"nodes": [{"id": "a"}]}') is not None
