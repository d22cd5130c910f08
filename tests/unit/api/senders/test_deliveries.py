"""Tests how webhook deliveries in real senders' formats become workflow input."""

from __future__ import annotations

import hashlib
from collections.abc import Mapping
from typing import Any
from urllib.parse import quote

import pytest

from node.api.senders.deliveries import ParsedDelivery, delivery_id_chars_max, id_in_0_23, read_delivery
from node.api.senders.parsing import TooManyFormFields
from node.api.senders.signatures import SignatureScheme
from node.language.values import Bytes

FORM = "application/x-www-form-urlencoded"
PUSH = b'{"ref":"refs/heads/main","repository":{"id":1296269}}'
PUSHED = {"ref": "refs/heads/main", "repository": {"id": 1296269.0}}


def deliver(
    body: bytes = b"",
    content_type: str | None = None,
    headers: Mapping[str, str] | None = None,
    *,
    query: str = "",
    scheme: SignatureScheme | None = None,
) -> ParsedDelivery:
    typed = {} if content_type is None else {"content-type": content_type}
    return read_delivery(scheme, "POST", typed | dict(headers or {}), query, body)


def test_a_workflow_gets_method_headers_query_and_body() -> None:
    headers = {"user-agent": "GitHub-Hookshot/044aadd", "x-github-event": "push"}
    assert deliver(PUSH, "application/json", headers, query="shop=7&tag=a&tag=b+c").event == {
        "method": "POST",
        "headers": {"content-type": "application/json", **headers},
        "query": {"shop": "7", "tag": ["a", "b c"]},
        "body": PUSHED,
    }


@pytest.mark.parametrize(
    ("body", "content_type", "value"),
    [
        (PUSH, "application/json; charset=utf-8", PUSHED),
        (PUSH, "text/plain; charset=UTF-8", PUSHED),  # Amazon SNS, and `fetch` with a text
        (PUSH, None, PUSHED),
        (PUSH, FORM, PUSHED),  # `curl -d`
        (b"\xef\xbb\xbf" + PUSH, None, PUSHED),
        (b"payload=" + quote(PUSH).encode(), FORM, PUSHED),  # GitHub, and Slack interactions
        (b"payload=hello", FORM, {"payload": "hello"}),
        (b"payload={}&user=7", FORM, {"payload": "{}", "user": "7"}),
        (
            b"command=%2Fweather&text=94070",
            FORM,
            {"command": "/weather", "text": "94070"},
        ),  # Slack's commands
        (b"hello", FORM, "hello"),
        (b'{"a": "b=c"', FORM, '{"a": "b=c"'),
        (b'{"a": 1,}', "application/json", '{"a": 1,}'),
        (b"a=1", "application/json", "a=1"),
        (b"[draft] hello", "text/plain", "[draft] hello"),
        (b"5", "text/plain", "5"),
        (b"5", "application/json", 5.0),
        (b'{"a":1}\n', "application/x-ndjson", '{"a":1}\n'),
        (b"<order id='7'/>", "text/xml", "<order id='7'/>"),
        (b"%PDF-1.7", "application/pdf", Bytes(b"%PDF-1.7", "application/pdf")),
        (b"{}", "application/octet-stream", Bytes(b"{}", "application/octet-stream")),
        (b"", "application/json", None),
        (b"", FORM, None),
        (b"", None, None),
    ],
)
def test_the_body_format_is_detected_from_its_content(
    body: bytes, content_type: str | None, value: object
) -> None:
    assert deliver(body, content_type).event["body"] == value


def test_a_form_may_have_files() -> None:
    body = (
        b'--b\r\nContent-Disposition: form-data; name="subject"\r\n\r\nInvoice 7\r\n'
        b'--b\r\nContent-Disposition: form-data; name="attachment1"; filename="7.pdf"\r\n'
        b"Content-Type: application/pdf\r\n\r\n%PDF-1.7\r\n--b--\r\n"
    )
    attachment = Bytes(b"%PDF-1.7", "application/pdf", "7.pdf")
    fields = {"subject": "Invoice 7", "attachment1": attachment}
    assert deliver(body, "multipart/form-data; boundary=b").event["body"] == fields
    assert deliver(b"a=1", "multipart/form-data; boundary=b").event["body"] == "a=1"


def test_credentials_do_not_reach_the_workflow() -> None:
    secret = (
        "authorization",
        "proxy-authorization",
        "cookie",
        "x-api-key",
        "x-gitlab-token",
        "x-hook-secret",
        "x-shop",
    )
    open_ = {"x-hub-signature-256": "sha256=00", "idempotency-key": "7", "x-forwarded-for": "192.0.2.7"}
    headers = dict.fromkeys(secret, "s3cret") | open_
    event = deliver(headers=headers, query="access_token=s3cret&a=1", scheme={"header": "X-Shop"}).event
    assert event["headers"] == open_
    assert event["query"] == {"a": "1"}


def test_a_form_or_query_with_too_many_fields_is_refused() -> None:
    for body, query in ((b"a=1&" * 2000, ""), (b"", "a&" * 2000)):
        with pytest.raises(TooManyFormFields, match="form_fields_max"):
            deliver(body, FORM, query=query)


# --- Delivery IDs -------------------------------------------------------------------------------------------

STRIPE = b'{"id": "evt_1NG8Du2eZvKYlo2CUI79vXWy", "object": "event"}'
SLACK = b'{"type": "event_callback", "event_id": "Ev08MFMKH6"}'


@pytest.mark.parametrize(
    ("scheme", "headers", "body", "id_"),
    [
        ("github", {"x-github-delivery": "72d3162e-cc78"}, PUSH, "72d3162e-cc78"),
        ("stripe", {"stripe-signature": "t=1,v1=00"}, STRIPE, "evt_1NG8Du2eZvKYlo2CUI79vXWy"),
        ("slack", {"x-slack-signature": "v0=00"}, SLACK, "Ev08MFMKH6"),
        ("standard-webhooks", {"webhook-id": "msg_2", "webhook-signature": "v1,00"}, b"{}", "msg_2"),
        ("standard-webhooks", {"svix-id": "msg_3", "svix-signature": "v1,00"}, b"{}", "msg_3"),
        (None, {"idempotency-key": "7"}, b"{}", "7"),  # GitLab and in-house systems
        (None, {"x-amz-sns-message-id": "22b80b92"}, b"{}", "22b80b92"),
        (None, {"i-twilio-idempotency-token": "47349914-b670"}, b"Body=Hi", "47349914-b670"),
        (
            None,
            {
                "x-shopify-event-id": "98880550",
                "x-shopify-topic": "orders/paid",
                "x-shopify-webhook-id": "b5",
            },
            b"{}",
            "b5",
        ),
        (None, {"ce-id": "A-1", "ce-source": "/shop"}, b"{}", "/shop A-1"),
        (None, {}, b'{"specversion": "1.0", "id": "A-1", "source": "/shop"}', "/shop A-1"),
        (None, {"x-request-id": "7"}, b"{}", None),  # differs between attempts
        (None, {}, b'{"id": "7", "event_id": "8"}', None),  # could be an order ID
        ("stripe", {"stripe-signature": "t=1,v1=00"}, b'{"id": 7}', None),
        ("slack", {"x-slack-signature": "v0=0A"}, b"command=%2Fweather", "v0=0a"),
    ],
)
def test_the_delivery_id_is_the_value_that_the_sender_repeats_on_retries(
    scheme: SignatureScheme | None, headers: dict[str, str], body: bytes, id_: str | None
) -> None:
    assert deliver(body, headers=headers, scheme=scheme).id == id_
    assert deliver(body, headers=headers).id == id_


@pytest.mark.parametrize(
    ("scheme", "headers", "body"),
    [
        ("stripe", {"stripe-signature": "t=1,v1=00"}, STRIPE),
        ("slack", {"x-slack-signature": "v0=00"}, SLACK),
        ("standard-webhooks", {"svix-id": "msg_3", "svix-signature": "v1,00"}, b"{}"),
    ],
)
def test_extra_headers_cannot_change_the_id_of_a_signed_delivery(
    scheme: Any, headers: dict[str, str], body: bytes
) -> None:
    others = dict.fromkeys(
        ("x-github-delivery", "webhook-id", "idempotency-key", "ce-id", "ce-source"), "new"
    )
    assert deliver(body, headers=others | headers, scheme=scheme).id == deliver(body, headers=headers).id


@pytest.mark.parametrize(
    ("scheme", "headers", "id_"),
    [
        ("shopify", {"x-shopify-event-id": "98", "x-shopify-topic": "orders/paid"}, "98 orders/paid"),
        ("shopify", {"x-shopify-webhook-id": "b5"}, "b5"),
        ("bitbucket", {"x-request-uuid": "afe3", "x-hook-uuid": "the webhook's own ID"}, "afe3"),
        ("twilio", {"i-twilio-idempotency-token": "4734"}, "4734"),
    ],
)
def test_a_preset_uses_only_the_delivery_id_of_its_provider(
    scheme: str, headers: dict[str, str], id_: str
) -> None:
    others = {"idempotency-key": "7", "x-github-delivery": "8"}
    assert deliver(headers=others | headers, scheme=scheme).id == id_
    assert deliver(headers=others, scheme=scheme).id is None


def test_a_cluster_that_is_being_upgraded_uses_the_ids_of_the_older_nodes() -> None:
    headers = {"x-shopify-webhook-id": "b5", "x-shopify-event-id": "98", "x-shopify-topic": "orders/paid"}
    assert id_in_0_23(deliver(headers=headers, scheme="shopify").id, headers) == "98 orders/paid"
    assert id_in_0_23("b5", {"x-shopify-webhook-id": "b5"}) == "b5"
    assert id_in_0_23(deliver(headers=headers, scheme="github").id, headers) is None


def test_a_long_or_unprintable_id_is_hashed() -> None:
    longest = "x" * delivery_id_chars_max
    assert deliver(headers={"idempotency-key": longest}).id == longest
    for long in (f"{longest}x", "a\tb"):
        assert deliver(headers={"idempotency-key": long}).id == hashlib.sha256(long.encode()).hexdigest()
