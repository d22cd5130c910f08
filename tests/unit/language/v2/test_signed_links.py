"""Tests for `link(name)`, which returns a signed link that sends a signal."""

from __future__ import annotations

from typing import Any

import pytest

from node.language.loading.loader import load
from node.language.plan import compile_plan
from node.language.steps.base import HttpRequest, HttpResponse, Services, Settings
from node.language.v2.expressions.grammar import compile_expression
from node.language.v2.expressions.scope import ExpressionError, ExpressionScope
from node.language.v2.expressions.templates import StepData
from tests.support.findings import findings_of
from tests.support.step_driver import run_local_async
from tests.transcripts import Transcribed, transcribed
from tests.unit.language.v2.test_loader import define, node, problems


def link_url(signal: str, to: str = "") -> str:
    return f"https://flows.example.org/v1/links/0/{signal}/t{to}"


@pytest.mark.parametrize("text", ['link("paid")', '"paid".link()', 'link("pa" + "id")'])
def test_link_returns_the_url_of_a_signal(text: str) -> None:
    assert compile_expression(text).evaluate(ExpressionScope({}, link=link_url)) == link_url("paid")


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("link()", transcribed("2", "0")),
        ('link("a", "b", "c")', transcribed("2", "3")),
        ('link("a", null)', transcribed("254", "null")),
        (f"link('a', {'x' * 255!r})", transcribed("255")),
        ('link("a", "ann\\nbob")', transcribed()),
        ("link(x => x)", transcribed()),
        ("link(5)", transcribed("200")),
        ("link(null)", transcribed("null")),
        ('link("")', transcribed("0")),
        (f"link({'x' * 201!r})", transcribed("201")),
        ("lnk('paid')", transcribed("link")),
    ],
)
def test_an_invalid_name_is_rejected(text: str, message: Transcribed) -> None:
    with pytest.raises(ExpressionError, check=message):
        compile_expression(text).evaluate(ExpressionScope({}, link=link_url))


def test_link_accepts_a_recipient() -> None:
    made = compile_expression('link("boss", "ann@example.org")').evaluate(ExpressionScope({}, link=link_url))
    assert made == link_url("boss", "ann@example.org")


def test_the_longest_name_is_taken() -> None:
    longest = "x" * 200
    assert compile_expression(f"link({longest!r})").evaluate(ExpressionScope({}, link=link_url)) == link_url(
        longest
    )


def test_link_fails_without_an_execution_even_with_a_fallback() -> None:
    with pytest.raises(ExpressionError, check=transcribed()):
        compile_expression('link("paid") ?? "none"').evaluate(ExpressionScope({}))


def test_use_of_link_is_detected_statically() -> None:
    def has_links(**data: Any) -> bool:
        fields = define(node("a", "set", **data)).steps[0].data
        assert isinstance(fields, StepData)
        return fields.has_links

    assert has_links(values={"x": ["{{ link('paid') }}"]})
    assert not has_links(values={"link": "{{ input.link }}"})


def test_a_policy_key_cannot_use_link() -> None:
    step = node("a", "number", value=1) | {"policy": {"concurrency": {"key": "link('paid')", "max": 1}}}
    assert problems(step)["nodes[0].policy.concurrency.key"] == transcribed()


def warnings(*nodes: dict[str, Any]) -> list[str]:
    return [found.message for found in findings_of(compile_plan(define(*nodes))) if "link(" in found.message]


def test_a_link_that_no_step_waits_for_is_flagged() -> None:
    sends = node("mail", "set", values={"url": "{{ link('payd') }}"})
    waits = node("wait", "wait_signal", name="paid")
    assert warnings(sends, waits) == [transcribed("link('payd')", "paid")]
    assert warnings(sends, node("wait", "wait_signal", name="payd")) == []
    assert warnings(sends, node("wait", "wait_signal", name="{{ inputs.name }}")) == []
    assert (
        warnings(node("mail", "set", values={"url": "{{ link('approval:boss') }}"}), node("boss", "approval"))
        == []
    )


async def test_an_http_step_sends_a_link_intact_in_query_and_body() -> None:
    sent: list[HttpRequest] = []

    async def http(request: HttpRequest) -> HttpResponse:
        sent.append(request)
        return HttpResponse(200, {}, b"")

    data = {
        "method": "POST",
        "url": "https://pay.example.com/pay?back={{ link('paid') }}&n=1",
        "body": {"webhook": "{{ link('paid') }}"},
    }
    definition = define(node("pay", "http", **data))
    services = Services(settings=Settings(allow_http=True), http=http, link=link_url)
    result = await run_local_async(definition, services=services)
    assert result.ok, result.error
    [request] = sent
    assert request.url.endswith("?back=https://flows.example.org/v1/links/0/paid/t&n=1")
    assert request.body == b'{"webhook":"%b"}' % link_url("paid").encode()


@pytest.mark.parametrize(
    ("name", "data", "warning"),
    [
        ("boss", {"link": True}, None),
        ("approval:boss", {"link": True, "title": "Refund?", "approvers": ["ann"]}, None),
        ("boss", {}, "cannot decide the approval 'boss' unless that step sets \"link\": true"),
        ("approval:boss", {"title": "Refund?"}, 'sets "link": true'),
        ("approval:boss", {"approvers": ["ann"]}, 'sets "link": true'),
        ("bos", {"link": True}, "did you mean 'boss'?"),
    ],
)
def test_a_link_that_cannot_answer_its_approval_is_named(
    name: str, data: dict[str, Any], warning: str | None
) -> None:
    mail = node("mail", "set", values={"url": f"{{{{ link('{name}', inputs.to) }}}}"})
    found = warnings(mail, node("boss", "approval", **data))
    assert [warning in each for each in found] == [True] if warning else not found


def test_the_link_of_an_approval_in_a_loop_must_be_created_in_that_loop() -> None:
    mail = node("mail", "set", values={"url": "{{ link('boss') }}"})
    nodes = [mail, node("each", "for_each"), node("boss", "approval", link=True)]
    edges = [
        {"source": "mail", "target": "each"},
        {"source": "each", "sourceHandle": "item", "target": "boss"},
    ]
    found = findings_of(compile_plan(load({"language": 2, "nodes": nodes, "edges": edges})))
    assert "\n".join(each.message for each in found) == transcribed()
