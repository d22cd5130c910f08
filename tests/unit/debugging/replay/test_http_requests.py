"""Tests for the request that replay derives from an `http` step of language version 2."""

import json
from dataclasses import replace
from email import policy
from email.parser import BytesParser
from urllib.parse import parse_qs

import pytest
from aiohttp import web

from node.features.debugging.replay.requests import ReplaySignedLinks, build_step_request, replay_services
from node.language import codec
from node.language.steps.base import NamedClient, RunState, Services, Settings
from node.language.values import Bytes, from_json
from node.values.signed_links import LinkClaims, link_signer_for
from node.worker.http_steps.client import AiohttpClient
from tests.transcripts import transcribed
from tests.unit.debugging.replay.step_requests import NOW, diff_requests, plan_of, step_request

URL = "https://shop.example/orders"
SAME = (True, [])


def http(*inputs, key="key-1", **data):
    return step_request("http", {"url": URL, **data}, *inputs, key=key)


@pytest.mark.parametrize(
    ("kind", "was", "would_be"), [("body", 12, 9.6), ("form", "12", "9.6"), ("multipart", "12", "9.6")]
)
def test_a_body_is_compared_as_a_value(kind, was, would_be):
    data = {"method": "POST", kind: {"amount": "{{ input }}", "currency": "EUR"}}
    assert diff_requests(http(12, **data), http(9.6, **data)) == (False, [("body.amount", was, would_be)])


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ({"body": {"a": 1, "b": [2]}}, {"body": {"b": [2.0], "a": 1}}),
        ({"body": {"a": 1}}, {"body": '{ "a" : 1 }', "headers": {"Content-Type": "application/json"}}),
        ({"multipart": {"a": 1, "b": 2}}, {"multipart": {"b": 2, "a": 1}}),
        ({"url": f"{URL}?b=x%20y&a=1#top"}, {"query": {"a": 1, "b": "x y"}}),
        ({}, {"url": "HTTPS://Shop.Example:443/x/../orders", "method": "GET"}),
        ({"headers": {"X-Team": 1}}, {"headers": {"x-team": "1"}}),
        ({}, {"headers": {"Idempotency-Key": "{{ execution.id }}", "traceparent": "00-1"}}),
        ({}, {"timeout": "5s", "label": "Fetch", "response": "body", "expected_statuses": [201, "2XX"]}),
    ],
)
def test_equivalent_step_data_gives_the_same_request(old, new):
    assert http(**old).failure is None
    assert diff_requests(http(**old), http(**new)) == SAME


@pytest.mark.parametrize(
    ("new", "place"),
    [
        ({"method": "DELETE"}, "method"),
        ({"url": f"{URL}/"}, "url"),
        ({"url": "http://shop.example/orders"}, "url"),
        ({"query": {"page": 2}}, "query.page"),
        ({"headers": {"X-Team": "a"}}, 'headers["x-team"]'),
        ({"expected_statuses": ["2xx", 404]}, "expected_statuses[1]"),
        ({"response": "full"}, "response"),
    ],
)
def test_sent_data_and_response_options_are_part_of_the_request(new, place):
    holds, fields = diff_requests(http(), http(**new))
    assert (holds, [field[0] for field in fields]) == (False, [place])


def test_the_idempotency_key_is_not_compared():
    assert diff_requests(http(method="POST", key="one"), http(method="POST", key="other")) == SAME


def test_a_connection_is_compared_by_name_and_relative_path():
    old = http(client="shop", url="/orders/7")
    assert diff_requests(old, http(client="shop", url="orders/7")) == SAME
    assert diff_requests(old, http("bank", client="{{ input }}", url="/orders/8")) == (
        False,
        [("client", "shop", "bank"), ("url", "/orders/7", "/orders/8")],
    )
    assert http(f"{URL}?page=2", client="shop", url="{{ input }}").content["url"] == URL
    assert http(client="shop", url="../x").failure.text == transcribed()


def test_a_secret_is_known_by_its_name_and_its_field():
    def with_secret(name):
        return http(headers={"authorization": f"Bearer {{{{ secrets.{name} }}}}"})

    assert diff_requests(with_secret("shop"), with_secret("shop")) == SAME
    assert diff_requests(with_secret("shop.test"), with_secret("shop.live")) == (
        False,
        [("headers.authorization", "Bearer [secret shop.test]", "Bearer [secret shop.live]")],
    )


@pytest.mark.parametrize(
    ("data", "url"),
    [
        ({"url": "{{ secrets.hook }}"}, "[secret hook]"),
        ({"url": "{{ secrets.base }}/a/{{ input }}"}, "[secret base]/a/7"),
        ({"url": "https://{{ secrets.host }}/a?b=1"}, "https://[secret host]/a"),
        ({"url": "https://me:{{ secrets.word }}@shop.example/a"}, "https://me:[secret word]@shop.example/a"),
        (
            {"url": "https://shop.example/bot{{ secrets.token }}/a"},
            "https://shop.example/bot[secret token]/a",
        ),
        ({"url": "{{ secrets.path }}", "client": "shop"}, "/[secret path]"),
    ],
)
def test_a_secret_may_be_any_part_of_the_url(data, url):
    assert http(7, **data).content["url"] == url


def test_a_value_derived_from_a_secret_differs_only_when_its_inputs_do():
    def signed(n, amount=1, secret="key"):
        body = {"sum": f"{{{{ number(secrets.{secret}) + input }}}}", "amount": amount}
        return http(n, method="POST", body=body, headers="{{ secrets.headers }}")

    assert signed(1).failure is None
    assert diff_requests(signed(1), signed(1)) == SAME
    assert diff_requests(signed(1), signed(1, amount=2)) == (False, [("body.amount", 1, 2)])
    for other in (signed(2), signed(1, secret="other")):
        assert [field[0] for field in diff_requests(signed(1), other)[1]] == ["body.sum"]


@pytest.mark.parametrize("headers", [{}, {"x-key": "{{ secrets.key }}"}])
@pytest.mark.parametrize(
    ("data", "code"),
    [
        ({"body": "{{ input.missing }}"}, "expression"),
        ({"query": "{{ 1 }}"}, "invalid_data"),
        ({"url": "{{ 'ftp://shop.example' }}"}, "url_refused"),
    ],
)
def test_a_step_that_fails_before_sending_reports_that_failure(data, code, headers):
    failed = http({}, headers=headers, **data)
    assert (failed.failure.code, failed.content) == (code, {})
    assert diff_requests(failed, http({}, headers=headers, **data)) == SAME
    assert diff_requests(http(), failed) == (False, [("error", None, failed.failure.text)])


def test_the_clock_and_links_give_both_definitions_the_same():
    def mail():
        data = {"url": URL, "method": "POST", "body": ["{{ now() }}", "{{ link('paid', 'ann') }}"]}
        return step_request(
            "http", data, beside=[{"id": "w", "type": "wait_signal", "data": {"name": "paid"}}]
        )

    assert mail().failure is None
    assert diff_requests(mail(), mail()) == SAME


@pytest.mark.parametrize("within", ["{}", "see http://a.example/ or {}.", "https://t.example/?to={quoted}"])
def test_a_recorded_signed_link_is_reproduced_even_for_a_renamed_approval(within):
    real = link_signer_for(b"k" * 32, "https://flows.example/node", "e1").url("ok", LinkClaims("ann", ()))
    text = within.format(real, quoted=real.replace(":", "%3A").replace("/", "%2F"))
    plan, step = plan_of("approval", {"link": True}, id="check")
    link = ReplaySignedLinks("e1", lambda: [codec.encode({"text": text})]).of(
        plan, step.index, (), {"check": "ok"}
    )
    assert link("check", "ann") == real
    assert link("check", "bob").startswith("https://node.invalid/v1/links/e1/ok/")


def test_building_a_v1_request_does_not_count_as_an_http_call():
    plan, step = plan_of("http", {"url": URL}, level=1)
    state = RunState()
    assert build_step_request(plan, step, [], state, replay_services(lambda: NOW)).content["url"] == URL
    assert state.http_calls == 0


# --- comparison with the real client ------------------------------------------------------------------------

FILE = Bytes(b"\x00\xff\r\n--x\r\n\r\n", "image/png", "a b.png")
SENT = [
    {"url": "/a b/{{ input.name }}?x=1&x=2&flag=", "query": {"q": "a&b=ü+", "n": [1, 2], "none": None}},
    {"url": "/", "method": "PUT", "body": {"n": 2**63, "t": "ü\n", "l": [1.5, None, True]}},
    {"url": "/", "method": "POST", "body": "plain ü", "headers": {"X-Team": "shop", "X-N": 3}},
    {"url": "/", "method": "POST", "body": "ü", "headers": {"content-type": "text/plain; charset=latin-1"}},
    {"url": "/", "method": "PATCH", "body": "{{ input.file }}"},
    {"url": "/", "form": {"a": "x y&", "b": [1, 2], "o": {"k": 1}}},
    {"url": "/", "multipart": {"a": ["ü", ""], "f": "{{ input.file }}", "o": {"k": 1}}},
    {"url": "/x", "method": "DELETE", "client": "shop"},
]
CLIENT_HEADERS = {"host", "user-agent", "accept", "accept-encoding", "content-length", "idempotency-key"}


def one_or_many(lists):
    return {name: values[0] if len(values) == 1 else values for name, values in lists.items()}


def part_as_read(part):
    content = part.get_payload(decode=True)
    if part.get_filename():
        return {"content": Bytes(content), "name": part.get_filename(), "type": part.get_content_type()}
    if "content-type" in part:
        return {"content": json.loads(content), "type": part.get_content_type()}
    return content.decode()


async def body_as_read(request):
    content, kind = await request.read(), request.content_type
    if kind == "multipart/form-data":
        head = f"Content-Type: {request.headers['content-type']}\r\n\r\n".encode()
        parts = {}
        for part in BytesParser(policy=policy.HTTP).parsebytes(head + content).iter_parts():
            parts.setdefault(part.get_param("name", header="content-disposition"), []).append(
                part_as_read(part)
            )
        return one_or_many(parts)
    if kind == "application/x-www-form-urlencoded":
        return one_or_many(parse_qs(content.decode()))
    if kind == "application/json":
        return json.loads(content)
    return await request.text() if kind == "text/plain" else Bytes(content)


async def test_the_derived_request_matches_what_the_real_client_sends():
    seen = []

    async def note(request):
        headers = {name.lower(): value for name, value in request.headers.items()}
        got = {
            "method": request.method,
            "url": request.raw_path.partition("?")[0],
            "query": one_or_many(parse_qs(request.raw_path.partition("?")[2], keep_blank_values=True)),
            "headers": {name: value for name, value in headers.items() if name not in CLIENT_HEADERS},
        }
        if request.body_exists:
            got["body"] = await body_as_read(request)
        if request.content_type == "multipart/form-data":
            got["headers"]["content-type"] = request.content_type
        seen.append(got)
        return web.Response(text="ok")

    runner, client = web.ServerRunner(web.Server(note)), AiohttpClient()
    await runner.setup()
    try:
        await web.TCPSite(runner, "127.0.0.1", 0).start()
        base = f"http://127.0.0.1:{runner.addresses[0][1]}"
        real = Services(Settings(allow_http=True, allow_localhost=True), http=client)
        real = replace(real, http_clients={"shop": NamedClient(base)})
        inputs = [from_json({"name": "ü/?"}) | {"file": FILE}]
        for data in SENT:
            plan, step = plan_of("http", data if "client" in data else data | {"url": base + data["url"]})
            asked = build_step_request(
                plan, step, inputs, RunState("e1", "key"), replay_services(lambda: NOW)
            ).content
            assert not seen
            await step.step_type.run(step.step, inputs, RunState("e1", "key"), real)
            got = seen.pop()
            assert got | {"url": ("" if "client" in data else base) + got["url"]} == {
                name: value
                for name, value in asked.items()
                if name not in ("client", "expected_statuses", "response")
            }
    finally:
        await client.close()
        await runner.cleanup()
