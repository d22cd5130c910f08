"""Tests for `secrets.NAME`: which steps may use it, static detection, and errors for missing secrets."""

from __future__ import annotations

from typing import Any

import pytest

from node.language.steps.base import HttpRequest, HttpResponse, NamedClient, Services, Settings, StepType
from node.language.v2.expressions.grammar import compile_expression
from node.language.v2.expressions.scope import ExpressionError, ExpressionScope
from node.language.v2.expressions.templates import StepData
from node.language.v2.steps.http import client_secrets
from tests.support.step_driver import run_local_async
from tests.transcripts import transcribed
from tests.unit.language.v2.test_loader import define, node, problems


def own(step: Any, inputs: Any, state: Any, services: Any) -> str:
    return f"sent {len(step.data['token'])} characters"


SEND = StepType("send", (), "write", own, needs_data=False)


def test_the_names_are_known_from_the_text() -> None:
    assert compile_expression('"Bearer " + secrets.A + secrets.B').secrets == {"A", "B"}
    assert compile_expression("input.secrets.A").secrets == frozenset()
    assert compile_expression("rows.map(secrets => secrets.A)").secrets == frozenset()


@pytest.mark.parametrize("text", ["secrets", 'secrets["A"]', "secrets.map(x => x)(", "secrets?.A"])
def test_a_secret_is_read_by_its_name_alone(text: str) -> None:
    with pytest.raises(ExpressionError):
        compile_expression(text)


def test_a_missing_secret_is_an_error_that_nothing_hides() -> None:
    scope = ExpressionScope({}, secrets={"A": "x"})
    assert compile_expression("secrets.A").evaluate(scope) == "x"
    with pytest.raises(ExpressionError, check=transcribed("'B'", "B")):
        compile_expression('secrets.B ?? "none"').evaluate(scope)
    with pytest.raises(ExpressionError, check=transcribed()):
        compile_expression("secrets.A").evaluate(ExpressionScope({}))


def test_only_http_and_custom_steps_may_read_secrets() -> None:
    define(node("a", "http", url="https://example.com", headers={"Authorization": "{{ secrets.A }}"}))
    define(node("a", "send", token="{{ secrets.A }}"), own={"send": SEND})
    define(node("a", "task", step="send", args={"token": "{{ secrets.A }}"}), own={"send": SEND})
    for kind, data in (
        ("set", {"values": {"x": "{{ secrets.A }}"}}),
        ("expression", {"expression": "secrets.A"}),
        ("log", {"message": "{{ secrets.A }}"}),
    ):
        found = problems(node("a", kind, **data))
        assert found["nodes[0].data"] == transcribed("secrets.A")


def test_a_policy_has_no_secret_in_its_key() -> None:
    step = node("a", "http", url="https://example.com") | {
        "policy": {"concurrency": {"max": 1, "key": "secrets.A"}}
    }
    assert "not 'secrets.A'" in problems(step)["nodes[0].policy.concurrency.key"]


def test_a_step_knows_what_it_reads() -> None:
    step = define(
        node("a", "http", url="https://example.com/{{ secrets.P }}", query={"q": "{{ secrets.Q }}"})
    ).steps[0]
    assert isinstance(step.data, StepData)
    assert step.data.secrets == {"P", "Q"}


CLIENTS = {
    "billing": NamedClient("https://billing.test/v1", {"authorization": "Bearer {{ secrets.BILLING }}"}),
    "open": NamedClient("https://open.test"),
}


def test_secrets_of_a_connection_count_for_its_step() -> None:
    assert client_secrets("billing", CLIENTS) == {"BILLING"}
    assert client_secrets("open", CLIENTS) == frozenset()
    assert client_secrets("unknown", CLIENTS) == frozenset()
    assert client_secrets("{{ inputs.which }}", CLIENTS) == {"BILLING"}


async def test_the_service_gets_the_secret() -> None:
    requests: list[HttpRequest] = []

    async def client(request: HttpRequest) -> HttpResponse:
        requests.append(request)
        return HttpResponse(200, {}, b"")

    services = Services(
        settings=Settings(allow_http=True),
        http=client,
        http_clients=CLIENTS,
        secrets={"BILLING": "b-token", "MORE": "m-token"},
    )
    step = node("a", "http", client="billing", url="/x", headers={"X-More": "{{ secrets.MORE }}"})
    result = await run_local_async(define(step), services=services)
    assert result.ok, result.error
    assert requests[0].headers["authorization"] == "Bearer b-token"
    assert requests[0].headers["x-more"] == "m-token"
