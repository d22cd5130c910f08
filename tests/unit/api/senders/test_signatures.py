"""Tests webhook signatures with examples from the senders' own documentation and libraries."""

from __future__ import annotations

import hmac
from base64 import b64encode, urlsafe_b64encode
from collections.abc import Mapping
from typing import Any, NamedTuple

import pytest

from node.api.senders.signatures import (
    SignatureInvalid,
    SignatureScheme,
    check_scheme,
    signature_chars_max,
    verify_signature,
)
from tests.transcripts import Transcribed, transcribed


class Request(NamedTuple):
    scheme: SignatureScheme
    secret: str
    headers: dict[str, str]
    body: bytes
    at: float = 0.0
    url: str = ""
    method: str = "POST"

    def check(
        self,
        *,
        scheme: SignatureScheme | None = None,
        secrets: list[str] | None = None,
        headers: Mapping[str, str | None] | None = None,
        body: bytes | None = None,
        late_s: float = 0.0,
    ) -> None:
        """Verify the request with the given overrides. A header that is set to None is omitted."""
        sent = {
            name: value for name, value in {**self.headers, **(headers or {})}.items() if value is not None
        }
        verify_signature(
            scheme or self.scheme,
            [self.secret] if secrets is None else secrets,
            sent,
            self.body if body is None else body,
            self.at + late_s,
            method=self.method,
            url=self.url,
        )


GITHUB = Request(  # docs.github.com, "Validating webhook deliveries"
    "github",
    "It's a Secret to Everybody",
    {"x-hub-signature-256": "sha256=757107ea0eb2509fc211221cce984b8a37570b6d7586c22c46f4379c8b043e17"},
    b"Hello, World!",
)
SLACK = Request(  # docs.slack.dev, "Verifying requests from Slack"
    "slack",
    "8f742231b10e8888abcd99yyyzzz85a5",
    {
        "x-slack-signature": "v0=a2114d57b48eac39b9ad189dd8316235a7b4a8d21a10bd27519666489c69b503",
        "x-slack-request-timestamp": "1531420618",
    },
    b"token=xyzz0WbapA4vBCDEFasx0q6G&team_id=T1DC2JH3J&team_domain=testteamnow&channel_id=G8PSS9T3V"
    b"&channel_name=foobar&user_id=U2CERLKJA&user_name=roadrunner&command=%2Fwebhook-collect&text="
    b"&response_url=https%3A%2F%2Fhooks.slack.com%2Fcommands%2FT1DC2JH3J%2F397700885554%2F96rGlfmibIGlgcZRskXaIFfN"
    b"&trigger_id=398738663015.47445629121.803a0bc887a14d10d2c447fce8b6703c",
    1531420618,
)
STRIPE = Request(  # made with `generate_signature_header` of the package stripe 17.2.0
    "stripe",
    "whsec_test_secret",
    {"stripe-signature": "t=1492774577,v1=174d5523cfbe4e1b5329c200cb77563aab3083d19aed8962b99a62deedaeffe7"},
    b'{"id":"evt_1NG8Du2eZvKYlo2CUI79vXWy","object":"event","type":"payment_intent.succeeded"}',
    1492774577,
)
STANDARD = Request(  # the example of the libraries of Standard Webhooks
    "standard-webhooks",
    "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw",
    {
        "webhook-id": "msg_p5jXN8AQM9LWM0D4loKWxJek",
        "webhook-timestamp": "1614265330",
        "webhook-signature": "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=",
    },
    b'{"test": 2432232314}',
    1614265330,
)
TOKEN = Request({"header": "X-Token"}, "föur words", {"x-token": "föur words"}, b"{}")

ALL = [GITHUB, SLACK, STRIPE, STANDARD, TOKEN]
SIGNED = [GITHUB, SLACK, STRIPE, STANDARD]
TIMED = [SLACK, STRIPE, STANDARD]


def named(request: object) -> str | None:
    return str(request.scheme) if isinstance(request, Request) else None


@pytest.mark.parametrize("request_", ALL, ids=named)
def test_the_example_of_each_sender_passes(request_: Request) -> None:
    check_scheme(request_.scheme, [request_.secret])
    request_.check()
    # as during secret rotation
    request_.check(secrets=["another", f"{request_.secret}\n"][request_ is STANDARD :])


@pytest.mark.parametrize("request_", SIGNED, ids=named)
def test_a_body_that_differs_by_one_byte_is_refused(request_: Request) -> None:
    for body in (request_.body + b"\n", request_.body[:-1], request_.body.replace(b"e", b"f", 1), b""):
        with pytest.raises(SignatureInvalid, check=transcribed()):
            request_.check(body=body)


@pytest.mark.parametrize("request_", ALL, ids=named)
def test_verification_fails_with_a_wrong_empty_or_missing_secret(request_: Request) -> None:
    for secrets in (["b3RoZXI="], [], [""], ["\n"]):
        with pytest.raises(SignatureInvalid):
            request_.check(secrets=secrets)


@pytest.mark.parametrize("request_", TIMED, ids=named)
def test_a_request_may_be_five_minutes_old_or_early_and_not_more(request_: Request) -> None:
    request_.check(late_s=300)
    request_.check(late_s=-300)
    with pytest.raises(SignatureInvalid, match="signed 1h0m1s ago, but the tolerance is 5m0s"):
        request_.check(late_s=3601)
    with pytest.raises(SignatureInvalid, check=transcribed("5m1s")):
        request_.check(late_s=-301)


@pytest.mark.parametrize("hash_name", ["sha1", "sha256", "sha384", "sha512"])
def test_an_hmac_in_a_named_header_is_verified_in_hex_and_base64(hash_name: str) -> None:
    scheme, body = {"header": "X-Signature", "hmac": hash_name}, b'{"order": 7}'
    check_scheme(scheme, ["new"])
    digest = hmac.digest(b"new", body, hash_name)
    for value in (
        digest.hex(),
        f"{hash_name}={digest.hex().upper()}",
        b64encode(digest).decode(),
        f"HMAC {urlsafe_b64encode(digest).decode().rstrip('=')}",
        f"v1={'0' * len(digest.hex())}, v1={digest.hex()}",
    ):
        request = Request(scheme, "new", {"x-signature": value}, body)
        request.check(secrets=["old", "new"])
        for wrong in ({"body": body + b" "}, {"secrets": ["old"]}, {"headers": {"x-signature": None}}):
            with pytest.raises(SignatureInvalid):
                request.check(**wrong)
    for value in ("", "new", "ü", digest.hex()[:-2], hmac.digest(b"new", body, "md5").hex()):
        with pytest.raises(SignatureInvalid):
            Request(scheme, "new", {"x-signature": value}, body).check()


def test_an_hmac_where_the_secret_is_expected_is_refused_with_the_setting_that_fixes_it() -> None:
    with pytest.raises(SignatureInvalid, check=transcribed('"hmac": "sha256"')):
        GITHUB.check(scheme={"header": "X-Hub-Signature-256"})
    GITHUB.check(scheme={"header": "X-Hub-Signature-256", "hmac": "sha256"})


def test_a_github_signature_has_no_timestamp() -> None:
    GITHUB.check(late_s=10**9)


@pytest.mark.parametrize("request_", ALL, ids=named)
def test_a_missing_duplicate_or_oversized_header_is_rejected(request_: Request) -> None:
    for name, value in request_.headers.items():
        with pytest.raises(SignatureInvalid, check=transcribed()):
            request_.check(headers=dict.fromkeys(request_.headers))
        with pytest.raises(SignatureInvalid, check=transcribed(name)):
            request_.check(headers={name: None})
        with pytest.raises(SignatureInvalid):
            request_.check(headers={name: f"{value}, {value}"})
        with pytest.raises(SignatureInvalid, check=transcribed(name, "signature_chars_max=4096")):
            request_.check(headers={name: value.ljust(signature_chars_max + 1)})


@pytest.mark.parametrize("request_", SIGNED, ids=named)
@pytest.mark.parametrize("other", SIGNED, ids=named)
def test_a_signature_of_another_scheme_is_identified_in_the_error(request_: Request, other: Request) -> None:
    if request_ is not other:
        with pytest.raises(
            SignatureInvalid,
            check=transcribed(list(other.headers)[-1][:5], other.scheme),
        ):
            other.check(scheme=request_.scheme, secrets=[STANDARD.secret])


@pytest.mark.parametrize(
    ("request_", "headers"),
    [
        (GITHUB, {"x-hub-signature-256": GITHUB.headers["x-hub-signature-256"][7:]}),
        (GITHUB, {"x-hub-signature-256": "sha1=03d1e4d0ea1a9a8d3dd0f4dd1a3a5ed1d9c53b5c"}),
        (GITHUB, {"x-hub-signature-256": "sha256="}),
        (GITHUB, {"x-hub-signature-256": "sha256=ü"}),
        (STRIPE, {"stripe-signature": STRIPE.headers["stripe-signature"].replace("v1", "v0")}),
        (STRIPE, {"stripe-signature": STRIPE.headers["stripe-signature"].partition(",")[2]}),
        (STRIPE, {"stripe-signature": STRIPE.headers["stripe-signature"].replace("t=", "t=-")}),
        (SLACK, {"x-slack-signature": SLACK.headers["x-slack-signature"].replace("v0", "v1")}),
        (SLACK, {"x-slack-request-timestamp": "1531420618.0"}),
        (SLACK, {"x-slack-request-timestamp": "٣"}),
        (SLACK, {"x-slack-request-timestamp": "1531420619"}),
        (STANDARD, {"webhook-signature": STANDARD.headers["webhook-signature"].replace("v1,", "v1a,")}),
        (STANDARD, {"webhook-signature": "v1,"}),
        (STANDARD, {"webhook-id": "msg_another"}),
        (STANDARD, {"webhook-timestamp": "1614265331"}),
        (TOKEN, {"x-token": ""}),
        (TOKEN, {"x-token": "föur"}),
    ],
    ids=str,
)
def test_a_malformed_or_wrong_signature_is_rejected(request_: Request, headers: dict[str, str]) -> None:
    with pytest.raises(SignatureInvalid):
        request_.check(headers=headers)


def test_one_of_several_signatures_is_enough() -> None:
    at, good = STRIPE.headers["stripe-signature"].split(",")
    STRIPE.check(headers={"stripe-signature": f"{at}, v1={'0' * 64}, v1=?, {good}, v0={'0' * 64}, new=1"})
    good = STANDARD.headers["webhook-signature"]
    STANDARD.check(headers={"webhook-signature": f"v1 v1,? v1a,AAAA v1,{'A' * 43}= {good}"})


def test_svix_has_its_own_names_for_the_headers_of_standard_webhooks() -> None:
    own = {name.replace("webhook", "svix"): value for name, value in STANDARD.headers.items()}
    STANDARD.check(headers={**dict.fromkeys(STANDARD.headers), **own})
    # the two header families cannot be mixed
    with pytest.raises(SignatureInvalid, check=transcribed("svix-id", "svix-signature")):
        STANDARD.check(headers={**own, "webhook-signature": None, "svix-id": None})


@pytest.mark.parametrize("key", [b"k" * 31, b"k" * 32])
def test_a_standard_secret_may_lack_its_padding(key: bytes) -> None:
    signature = b64encode(hmac.digest(key, b"a.7.{}", "sha256")).decode()
    headers = {"webhook-id": "a", "webhook-timestamp": "7", "webhook-signature": f"v1,{signature}"}
    secret = f"whsec_{b64encode(key).decode()}"
    for each in (secret, secret.rstrip("=")):
        check_scheme("standard-webhooks", [each])
        verify_signature("standard-webhooks", [each], headers, b"{}", 7)


def test_a_secret_in_the_header_authorization_may_follow_bearer() -> None:
    for sent in ("s3cret", "Bearer s3cret", "bearer s3cret"):
        verify_signature({"header": "Authorization"}, ["s3cret"], {"authorization": sent}, b"", 0)
    with pytest.raises(SignatureInvalid, check=transcribed("authorization")):
        verify_signature({"header": "Authorization"}, ["s3cret"], {"authorization": "Basic s3cret"}, b"", 0)


@pytest.mark.parametrize(
    ("scheme", "secrets", "told"),
    [
        (
            "gitlab",
            ["s"],
            transcribed("github, stripe, slack, standard-webhooks"),
        ),
        (None, ["s"], transcribed("github")),
        (["github"], ["s"], transcribed("github")),
        ({"header": "X Token"}, ["s"], transcribed("github")),
        ({"header": "X-Token", "hash": "md5"}, ["s"], transcribed("hash", "hmac")),
        ({"header": "X-Token", "hmac": "md5"}, ["s"], transcribed("sha256")),
        ({"hmac": "sha256"}, ["s"], transcribed("header")),
        ("github", [], transcribed()),
        ("github", ["s", ""], transcribed()),
        ({"header": "X-Token"}, [""], transcribed()),
        ("standard-webhooks", ["whsec_s"], transcribed()),
        ("standard-webhooks", ["whsec_"], transcribed()),
    ],
)
def test_invalid_webhook_signature_settings_are_rejected_on_save(
    scheme: Any, secrets: list[str], told: Transcribed
) -> None:
    with pytest.raises(ValueError, check=told):
        check_scheme(scheme, secrets)
