"""Tests for the attributes of HTTP spans, and for the data that they must omit."""

from __future__ import annotations

from typing import Any

import pytest

from node.telemetry.http_spans import TEXT_CHARS_MAX, client_attributes, server_attributes


def test_a_client_span_has_the_attributes_that_the_conventions_require() -> None:
    told = client_attributes(
        method="GET", url="https://shop.example/a%2Fb?color=blue", status=200, version="1.1", redirects=1
    )
    assert told == {
        "http.request.method": "GET",
        "url.full": "https://shop.example/a%2Fb?color=blue",
        "server.address": "shop.example",
        "server.port": 443,
        "http.response.status_code": 200,
        "network.protocol.version": "1.1",
        "http.request.resend_count": 1,
    }
    assert client_attributes(method="GET", url="http://h/") == {
        "http.request.method": "GET",
        "url.full": "http://h/",
        "server.address": "h",
        "server.port": 80,
    }


@pytest.mark.parametrize(
    ("url", "told"),
    [
        ("https://ann:s3cret@h/x", "https://REDACTED:REDACTED@h/x"),
        ("https://s3cret@h/x#s3cret", "https://REDACTED:REDACTED@h/x"),
        ("https://h/x?color=blue&sig=s3cret&flag", "https://h/x?color=blue&sig=REDACTED&flag"),
        (
            "https://h/x?AWSAccessKeyId=s3cret&Signature=s",
            "https://h/x?AWSAccessKeyId=REDACTED&Signature=REDACTED",
        ),
        ("https://h/x?X-Goog-Signature=s3cret", "https://h/x?X-Goog-Signature=REDACTED"),
        ("https://h/x?X-Amz-Credential=s3cret", "https://h/x?X-Amz-Credential=REDACTED"),
        (
            "https://h/x?access_token=s3cret=&api-key=s&",
            "https://h/x?access_token=REDACTED&api-key=REDACTED&",
        ),
        ("https://h/v1/hooks/shop/orders/s3cret7BhD7h64CxX7", "https://h/v1/hooks/shop/orders/REDACTED"),
        (
            "https://hooks.slack.com/services/T0/B0/s3cret7BhD7h64CxX7",
            "https://hooks.slack.com/services/T0/B0/REDACTED",
        ),
        (
            "https://h/v1/links/0001a2a829a902a0/paid/s3cret7BhD7h64CxX7",
            "https://h/v1/links/REDACTED/paid/REDACTED",
        ),
    ],
)
def test_credentials_and_signatures_are_redacted(url: str, told: str) -> None:
    assert client_attributes(method="GET", url=url)["url.full"] == told


@pytest.mark.parametrize(
    ("authority", "address", "port"),
    [("h:8080", "h", 8080), ("[::1]:81", "::1", 81), ("[::1]", "::1", 80), ("h:", "h", 80)],
)
def test_the_server_is_identified_by_address_and_port(authority: str, address: str, port: int) -> None:
    told = client_attributes(method="GET", url=f"http://{authority}/")
    assert (told["server.address"], told["server.port"]) == (address, port)


def server_span_attributes(**changed: Any) -> dict[str, str | int]:
    given = {
        "method": "POST",
        "scheme": "http",
        "host": "n1:7410",
        "target": "/v1/executions?token=s3cret&limit=5",
        "route": "/v1/executions",
        "status": 202,
        "version": "1.1",
        "client": "127.0.0.1",
        "user_agent": "curl/8",
    }
    return server_attributes(**{**given, **changed})


def test_a_server_span_has_the_attributes_that_the_conventions_require() -> None:
    assert server_span_attributes() == {
        "http.request.method": "POST",
        "http.route": "/v1/executions",
        "http.response.status_code": 202,
        "url.scheme": "http",
        "url.path": "/v1/executions",
        "url.query": "token=REDACTED&limit=5",
        "network.protocol.version": "1.1",
        "server.address": "n1",
        "server.port": 7410,
        "client.address": "127.0.0.1",
        "user_agent.original": "curl/8",
    }


def test_any_client_input_can_be_recorded() -> None:
    told = server_span_attributes(target="/\udcfc", user_agent="x" * 9999, host="")
    assert (told["url.path"], told["server.address"]) == ("/?", "")
    assert len(str(told["user_agent.original"])) == TEXT_CHARS_MAX
