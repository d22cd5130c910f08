"""Tests the verification challenges that providers send to a webhook URL before their first delivery."""

from __future__ import annotations

import hmac
import json
from collections.abc import Mapping, Sequence

import pytest

from node.api.responses.replies import Reply
from node.api.senders.challenges import challenge_reply
from node.api.senders.signatures import SignatureInvalid, SignatureScheme
from tests.transcripts import transcribed

NOW = 1531420618.0
SLACK = {  # docs.slack.dev, "url_verification"
    "token": "Jhj5dZrVaK7ZwHHjRyZWjbDl",
    "challenge": "3eZbrw1aBm2rZgRNFdxV2595E9CY3gmdALWMmHkvFXO7tYXAYM8P",
    "type": "url_verification",
}


def send_challenge(
    method: str = "POST",
    query: str = "",
    body: object = "",
    headers: Mapping[str, str] | None = None,
    scheme: SignatureScheme | None = None,
    secrets: Sequence[str] = (),
) -> Reply | None:
    content = body.encode() if isinstance(body, str) else json.dumps(body).encode()
    return challenge_reply(scheme, secrets, method, headers or {}, query, content, NOW)


def text_of(reply: Reply | None) -> str:
    assert reply is not None
    assert (reply.status, reply.content_type) == (200, "text/plain; charset=utf-8")
    return reply.body.decode()


def test_the_certificate_check_of_slack_gets_an_empty_response_without_a_signature() -> None:
    for body in ("ssl_check=1&token=abc", "token=abc&ssl_check=1"):
        assert text_of(send_challenge(body=body, scheme="slack", secrets=["s"])) == ""
    assert send_challenge(body="ssl_check=1&token=abc&order=7") is None


def test_slack_gets_its_challenge_back() -> None:
    assert text_of(send_challenge(body=SLACK)) == SLACK["challenge"]


def test_a_github_ping_gets_an_empty_response() -> None:
    reply = send_challenge(headers={"x-github-event": "ping"}, body={"zen": "Keep it logically awesome."})
    assert reply is not None
    assert (reply.status, reply.body) == (204, b"")
    assert send_challenge(headers={"x-github-event": "push"}, body={}) is None


def test_a_wrong_secret_fails_the_webhook_challenge() -> None:
    body = json.dumps(SLACK)
    signature = hmac.new(b"s3cret", f"v0:{NOW:.0f}:{body}".encode(), "sha256").hexdigest()
    signed = {"x-slack-signature": f"v0={signature}", "x-slack-request-timestamp": f"{NOW:.0f}"}
    assert (
        text_of(send_challenge(body=body, headers=signed, scheme="slack", secrets=["s3cret"]))
        == SLACK["challenge"]
    )
    with pytest.raises(SignatureInvalid):
        send_challenge(body=body, headers=signed, scheme="slack", secrets=["another"])
    with pytest.raises(SignatureInvalid, check=transcribed("x-hub-signature-256")):
        send_challenge(headers={"x-github-event": "ping"}, scheme="github", secrets=["s3cret"])


def test_meta_gets_its_challenge_back_if_it_knows_a_secret() -> None:
    query = "hub.mode=subscribe&hub.challenge=1158201444&hub.verify_token=meaty%20hamster"
    assert text_of(send_challenge("GET", query)) == "1158201444"
    assert (
        text_of(send_challenge("GET", query, scheme="github", secrets=["of the app", "meaty hamster"]))
        == "1158201444"
    )
    for other in (query, "hub.challenge=1", f"{query}&hub.verify_token=1"):
        with pytest.raises(SignatureInvalid, match="verify_token"):
            send_challenge("GET", other, scheme="github", secrets=["of the app"])


def test_microsoft_graph_gets_its_token_back_decoded() -> None:
    query = "validationToken=Validation%3a+Testing+client+application+reachability+Request-Id%3a+3609be94"
    text = "Validation: Testing client application reachability Request-Id: 3609be94"
    assert text_of(send_challenge(query=query, scheme="github", secrets=["s3cret"])) == text


def test_the_cloudevents_validation_handshake_is_accepted() -> None:
    handshake = {"webhook-request-origin": "eventemitter.example.com", "webhook-request-rate": "120"}
    reply = send_challenge("OPTIONS", headers=handshake)
    assert reply is not None
    assert reply.headers == b"Allow: POST\r\nWebHook-Allowed-Origin: *\r\nWebHook-Allowed-Rate: *\r\n"
    assert send_challenge("OPTIONS") is None
    # deliveries have these headers too
    assert send_challenge("POST", headers=handshake, body={"id": 1}) is None


@pytest.mark.parametrize("text", ["<script>alert(1)</script>", "a&b", 'x" y', "a\nb", "ü", "", "x" * 1001])
def test_a_challenge_that_contains_html_is_not_echoed(text: str) -> None:
    encoded = "".join(f"%{byte:02x}" for byte in text.encode())
    assert send_challenge(body={**SLACK, "challenge": text}) is None
    assert send_challenge("GET", f"hub.challenge={encoded}") is None
    assert send_challenge(query=f"validationToken={encoded}") is None


@pytest.mark.parametrize(
    "body",
    [
        {"type": "event_callback", "event": {"text": "url_verification"}},
        {**SLACK, "challenge": 5},
        {**SLACK, "more": "x" * 5000},
        ["url_verification"],
        '{"type": "url_verification"',
        "",
    ],
    ids=repr,
)
def test_an_ordinary_delivery_is_not_a_challenge(body: object) -> None:
    assert send_challenge(body=body) is None
    assert send_challenge("GET", "challenge=1") is None
