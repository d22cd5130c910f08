"""Tests described HMAC schemes, and the presets that are built from them."""

from __future__ import annotations

import hmac
from base64 import b64encode
from typing import Any

import pytest

from node.api.senders.challenges import challenge_reply
from node.api.senders.parsing import TooManyFormFields, form_fields_max
from node.api.senders.signatures import SignatureInvalid, check_scheme
from tests.transcripts import transcribed
from tests.unit.api.senders.test_signatures import GITHUB, SLACK, STANDARD, STRIPE, Request

# --- Published examples -------------------------------------------------------------------------------------

# Shopify's documentation has no example with values. This one is from the tests of its official PHP library:
# https://github.com/Shopify/shopify-api-php/blob/07c22ddbfb2e662436c66a2de52c92220458e27b/tests/Webhooks/RegistryTest.php
# The secret is in tests/BaseTestCase.php of that repository.
SHOPIFY = Request(
    "shopify",
    "steffi",
    {"x-shopify-hmac-sha256": "/Redz4YXHLnSmmSN8grr5/Jl/Ua3d7yX3iWbjb8R8wo="},
    b'{"foo":"bar"}',
)
# Atlassian's example, taken from projects that quote it from this page:
# https://support.atlassian.com/bitbucket-cloud/docs/manage-webhooks/#Secure-webhooks
BITBUCKET = Request(
    "bitbucket",
    "It's a Secret to Everybody",
    {"x-hub-signature": "sha256=a4771c39fbe90f317c7824e83ddef3caae9cb3d976c214ace1f2937e133263c9"},
    b"Hello World!",
)
# Every literal Twilio signature in this file is from the tests of its official Python library:
# https://github.com/twilio/twilio-python/blob/30368b08ba580a6c18202ab20bfc68d59559ebd7/tests/unit/test_request_validator.py
TWILIO = Request(
    "twilio",
    "12345",
    {
        "x-twilio-signature": "RSOYDt4T1cUTdK1PDd93/VVr8B8=",
        "content-type": "application/x-www-form-urlencoded; charset=UTF-8",
    },
    b"CallSid=CA1234567890ABCDE&Digits=1234&From=%2B14158675309&To=%2B18005551212&Caller=%2B14158675309",
    url="https://mycompany.com/myapp.php?foo=1&bar=2",
)
TWILIO_JSON = TWILIO._replace(
    headers={"x-twilio-signature": "a9nBmqA0ju/hNViExpshrM61xv4=", "content-type": "application/json"},
    body=b'{"property": "value", "boolean": true}',
    url=f"{TWILIO.url}&bodySHA256=0a1ff7634d9ab3b95db5c9a2dfe9416e41502b283a80c7cf19632632f96e6620",
)
# HubSpot's v3 example, taken from projects that quote it from this page:
# https://developers.hubspot.com/docs/apps/developer-platform/build-apps/authentication/request-validation
HUBSPOT = Request(
    {
        "header": "X-HubSpot-Signature-v3",
        "hmac": "sha256",
        "text": "{method}{url}{body}{timestamp}",
        "timestamp_header": "X-HubSpot-Request-Timestamp",
    },
    "cfc68c0b-4b4e-4ef8-b764-95350e4ea479",
    {
        "x-hubspot-signature-v3": "gbj1XPRvUt0noT7i7fXfTzOD4sLzQmf0VT28ZYq0EYg=",
        "x-hubspot-request-timestamp": "1752613922216",
    },
    b'[{"eventId":531833541,"subscriptionId":3923621,"portalId":48807704,"appId":16111050,'
    b'"occurredAt":1752613920733,"subscriptionType":"contact.creation","attemptNumber":0,"objectId":138017612137,'
    b'"changeFlag":"CREATED","changeSource":"CRM_UI","sourceId":"userId:76023669"}]',
    1752613922.216,
    "https://webhook.site/335453f5-94b3-49d9-b684-a55354d4b8df",
)

# --- Computed examples: the formats are the providers', but the values are not published ones ---------------

AT = 1_700_000_000  # 2023-11-14T22:13:20Z
BODY = b'{"id": "\xff"}'  # not valid UTF-8


def sign(text: bytes, key: bytes = b"key", hash_name: str = "sha256") -> str:
    return b64encode(hmac.digest(key, text, hash_name)).decode()


def described(header: str = "X-Sig", **fields: Any) -> dict[str, Any]:
    return {"header": header, "hmac": "sha256", **fields}


def timed(timestamp: str, **fields: str) -> Request:
    scheme = described(text="{timestamp}{body}", timestamp_header="X-Time", **fields)
    return Request(scheme, "key", {"x-sig": sign(timestamp.encode() + BODY), "x-time": timestamp}, BODY, AT)


PADDLE = Request(
    described("Paddle-Signature", prefix="h1=", text="{timestamp}:{body}", timestamp_prefix="ts="),
    "key",
    {
        "paddle-signature": f"ts={AT};h1={'0' * 64};h1={hmac.digest(b'key', b'1700000000:' + BODY, 'sha256').hex()}"
    },
    BODY,
    AT,
)
ZENDESK = Request(
    described(
        "X-Zendesk-Webhook-Signature",
        text="{timestamp}{body}",
        timestamp_header="X-Zendesk-Webhook-Signature-Timestamp",
    ),
    "key",
    {
        "x-zendesk-webhook-signature": sign(b"2023-11-14T22:13:20Z" + BODY),
        "x-zendesk-webhook-signature-timestamp": "2023-11-14T22:13:20Z",
    },
    BODY,
    AT,
)
TEAMS = Request(
    described("Authorization", encoding="base64", prefix="HMAC ", secret_encoding="base64"),
    "AP8Q",
    {"authorization": f"HMAC {sign(BODY, bytes([0, 255, 16]))}"},
    BODY,
)

EXAMPLES = {
    "shopify": SHOPIFY,
    "bitbucket": BITBUCKET,
    "twilio": TWILIO,
    "twilio-json": TWILIO_JSON,
    "hubspot": HUBSPOT,
    "paddle": PADDLE,
    "zendesk": ZENDESK,
    "teams": TEAMS,
    "hex-secret": TEAMS._replace(scheme=described("Authorization", secret_encoding="hex"), secret="00Ff10"),
    "braces": Request(described(text="{{{body}}}\n{{url}}"), "key", {"x-sig": sign(b"{7}\n{url}")}, b"7"),
    "github": GITHUB._replace(scheme=described("X-Hub-Signature-256", encoding="hex", prefix="sha256=")),
    "stripe": STRIPE._replace(
        scheme=described("Stripe-Signature", prefix="v1=", text="{timestamp}.{body}", timestamp_prefix="t=")
    ),
    "slack": SLACK._replace(
        scheme=described(
            "X-Slack-Signature",
            prefix="v0=",
            text="v0:{timestamp}:{body}",
            timestamp_header="X-Slack-Request-Timestamp",
        )
    ),
    "standard-webhooks": STANDARD._replace(
        scheme=described(
            "Webhook-Signature",
            prefix="v1,",
            text="{header:Webhook-Id}.{timestamp}.{body}",
            timestamp_header="Webhook-Timestamp",
            secret_encoding="base64",
        )
    ),
}


@pytest.mark.parametrize("name", EXAMPLES)
def test_an_example_passes_only_with_its_own_body_secret_and_headers(name: str) -> None:
    request = EXAMPLES[name]
    check_scheme(request.scheme, [request.secret])
    request.check(secrets=["abcd", request.secret])
    changes: list[dict[str, Any]] = [{"body": request.body + b"0"}, {"body": b""}, {"secrets": ["abcd"]}]
    for header in request.headers.keys() - {"content-type"}:
        changes += [{"headers": {header: value}} for value in (None, "", "1", "ü", "A" * 5000)]
    for change in changes:
        with pytest.raises(SignatureInvalid):
            request.check(**change)


@pytest.mark.parametrize("name", ["hubspot", "paddle", "zendesk", "stripe", "slack", "standard-webhooks"])
def test_the_default_tolerance_is_five_minutes(name: str) -> None:
    for direction in (1, -1):
        EXAMPLES[name].check(late_s=299 * direction)
        with pytest.raises(SignatureInvalid):
            EXAMPLES[name].check(late_s=301 * direction)


@pytest.mark.parametrize(
    "timestamp",
    [
        f"{AT}",
        f"{AT}000",
        "2023-11-14T22:13:20",
        "2023-11-14T22:13:20.000000001Z",
        "2023-11-15T00:13:20+02:00",
    ],
)
def test_each_timestamp_format_is_checked_against_the_described_tolerance(timestamp: str) -> None:
    timed(timestamp, tolerance="1h").check(late_s=3600)
    with pytest.raises(SignatureInvalid):
        timed(timestamp, tolerance="5s").check(late_s=6)


@pytest.mark.parametrize(
    "timestamp", ["", f"0{AT}", f"{AT}, {AT}", "nan", "9" * 400, "0001-01-01T00:00+23:59", "9999-12-31T23:59"]
)
def test_a_signed_timestamp_that_is_malformed_or_extreme_is_rejected(timestamp: str) -> None:
    with pytest.raises(SignatureInvalid):
        timed(timestamp).check()


def test_a_fresh_timestamp_cannot_be_added_to_an_old_signature() -> None:
    sent, fresh = PADDLE.headers["paddle-signature"], f"ts={AT + 3600}"
    for value in (f"{fresh};{sent}", f"{sent};{fresh}", sent.replace(f"ts={AT}", fresh)):
        with pytest.raises(SignatureInvalid):
            PADDLE.check(headers={"paddle-signature": value}, late_s=3600)


def test_a_described_prefix_and_encoding_are_required() -> None:
    digest = hmac.digest(b"key", BODY, "sha256").hex()
    for fields, value in (
        ({"prefix": "v1="}, f"v0={digest}"),
        ({"prefix": "v1="}, f"xv1={digest}"),
        ({"encoding": "base64"}, digest),
        ({"encoding": "hex"}, sign(BODY)),
    ):
        Request(described(), "key", {"x-sig": value}, BODY).check()
        with pytest.raises(SignatureInvalid, check=transcribed(*fields.values())):
            Request(described(**fields), "key", {"x-sig": value}, BODY).check()


def test_a_signed_method_or_url_cannot_be_changed() -> None:
    for request in (
        HUBSPOT._replace(method="PUT"),
        HUBSPOT._replace(url=f"{HUBSPOT.url}?a=1"),
        TWILIO._replace(url=TWILIO.url.replace("https", "http")),
        TWILIO._replace(url=""),
    ):
        with pytest.raises(SignatureInvalid, check=transcribed("URL")):
            request.check()


def test_a_challenge_is_verified_with_the_url() -> None:
    headers = {**HUBSPOT.headers, "x-github-event": "ping"}
    arguments = (HUBSPOT.scheme, [HUBSPOT.secret], "POST", headers, "", HUBSPOT.body, HUBSPOT.at)
    assert challenge_reply(*arguments, url=HUBSPOT.url) is not None
    with pytest.raises(SignatureInvalid):
        challenge_reply(*arguments, url="https://other.example/")


# --- Twilio -------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("origin", "signature"),
    [
        ("https://mycompany.com:1234", "RSOYDt4T1cUTdK1PDd93/VVr8B8="),  # signed without the port
        ("http://mycompany.com:1234", "Zmvh+3yNM1Phv2jhDCwEM3q5ebU="),  # signed with the port
        ("https://mycompany.com", "kvajT1Ptam85bY51eRf/AJRuM3w="),  # signed with port 443
        ("http://mycompany.com", "0ZXoZLH/DfblKGATFgpif+LLRf4="),  # signed with port 80
    ],
)
def test_twilio_signs_the_url_with_or_without_its_port(origin: str, signature: str) -> None:
    TWILIO._replace(url=f"{origin}/myapp.php?foo=1&bar=2").check(headers={"x-twilio-signature": signature})


@pytest.mark.parametrize("repeated", [b"", b"&Digits=1234"])
def test_twilio_signs_the_distinct_values_of_a_repeated_field_in_order(repeated: bytes) -> None:
    body = b"Sid=CA123&SidAccount=AC123&Digits=5678&Digits=1234" + repeated
    TWILIO.check(body=body, headers={"x-twilio-signature": "IK+Dwps556ElfBT0I3Rgjkr1wJU="})


@pytest.mark.parametrize("text", ["{url}{form}", "{url}"])
def test_a_signature_of_the_url_alone_accepts_no_body(text: str) -> None:
    signature = {"x-twilio-signature": sign(TWILIO.url.encode(), b"12345", "sha1")}
    scheme = described("X-Twilio-Signature", hmac="sha1", text=text)
    request = TWILIO._replace(scheme=scheme, headers=TWILIO.headers | signature)
    request._replace(method="GET").check(body=b"")
    for content_type in (TWILIO.headers["content-type"], "application/json", "multipart/form-data", None):
        for body in (b'{"a": "="}', b"a=1", b"&"):
            with pytest.raises(SignatureInvalid):
                request.check(body=body, headers={"content-type": content_type})


def test_a_signed_form_cannot_be_sent_as_another_content_type() -> None:
    with pytest.raises(SignatureInvalid, check=transcribed()):
        TWILIO.check(headers={"content-type": "text/plain"})


def test_a_body_hash_counts_only_in_a_signed_url() -> None:
    request = TWILIO_JSON._replace(scheme=described(text="{form}"), secret="key")
    with pytest.raises(SignatureInvalid):
        request.check(headers={"x-sig": sign(b"")})
    with pytest.raises(SignatureInvalid, check=transcribed("bodySHA256")):
        TWILIO_JSON.check(body=b"{}")


def test_the_fields_of_a_signed_form_are_limited() -> None:
    with pytest.raises(TooManyFormFields):
        TWILIO.check(body=b"a=1&" * form_fields_max)


# --- Validation ---------------------------------------------------------------------------------------------

TIMED = {"text": "{timestamp}.{body}", "timestamp_header": "X-Time"}
INVALID: dict[str, dict[str, Any]] = {
    "unknown field": described(algorithm="sha1"),
    "no hash": {"header": "X-Sig", "prefix": "v1="},
    "bad header": described("X Sig"),
    "bad encoding": described(encoding="base32"),
    "not a string": described(**TIMED, tolerance=300),
    "too long": described(prefix="x" * 201),
    "empty text": described(text=""),
    "no content": described(text="{method}{timestamp}{header:X-Id}{{body}}", timestamp_header="X-Time"),
    "unknown placeholder": described(text="{body}{path}"),
    "bad header placeholder": described(text="{body}{header:}"),
    "single opening brace": described(text="{body}{"),
    "single closing brace": described(text="}{body}"),
    "body twice": described(text="{body}{form}"),
    "own header": described(text="{header:x-sig}{body}"),
    "no timestamp source": described(text="{timestamp}{body}"),
    "unsigned timestamp header": described(timestamp_header="X-Time"),
    "unsigned timestamp field": described(timestamp_prefix="t="),
    "tolerance without timestamp": described(tolerance="5m"),
    **{
        f"tolerance {each}": described(**TIMED, tolerance=each)
        for each in ("3600", "0s", "-5m", "8d", "soon")
    },
}


@pytest.mark.parametrize("name", INVALID)
def test_an_invalid_description_is_rejected_with_the_fix(name: str) -> None:
    with pytest.raises(ValueError, check=transcribed()):
        check_scheme(INVALID[name], None)


@pytest.mark.parametrize("encoding", ["hex", "base64"])
def test_a_secret_must_be_in_the_described_encoding(encoding: str) -> None:
    check_scheme(described(secret_encoding=encoding), None)
    with pytest.raises(ValueError, check=transcribed(encoding)):
        check_scheme(described(secret_encoding=encoding), ["abcd", "not encoded"])
