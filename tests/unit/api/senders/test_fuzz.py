"""Fuzzes webhook parsing: every request either yields a storable event or is rejected with a reason."""

from __future__ import annotations

from contextlib import suppress
from urllib.parse import unquote_to_bytes

from hypothesis import given
from hypothesis import strategies as st

from node.api.senders.challenges import challenge_reply
from node.api.senders.cloud_events import EventInvalid, read_events
from node.api.senders.deliveries import read_delivery
from node.api.senders.parsing import TooManyFormFields, header_map
from node.api.senders.signatures import SignatureInvalid, SignatureScheme, verify_signature
from node.language.codec import decode, encode

DESCRIBED = {
    "header": "Stripe-Signature",
    "hmac": "sha1",
    "text": "{method}{url}{header:CE-Id}{timestamp}{form}",
    "timestamp_header": "ce-time",
}
SCHEMES = ("github", "stripe", "slack", "standard-webhooks", "shopify", "bitbucket", "twilio", DESCRIBED)
NAMES = (
    "Content-Type",
    "CE-Id",
    "ce-source",
    "ce-type",
    "ce-specversion",
    "ce-time",
    "X-Hub-Signature-256",
    "Stripe-Signature",
    "X-Slack-Signature",
    "X-Slack-Request-Timestamp",
    "webhook-id",
    "webhook-timestamp",
    "webhook-signature",
    "Idempotency-Key",
    "X-Twilio-Signature",
)
KINDS = (
    "application/json",
    "application/cloudevents+json",
    "application/cloudevents-batch+json; charset=utf-16",
    "application/x-www-form-urlencoded",
    "multipart/form-data",
    "text/xml",
    "text/plain; charset=shift_jis",
    "application/octet-stream",
)
PIECES = (
    b'{"specversion":"1.0","id":"1","source":"/s","type":"t"', b',"data_base64":"AA=="', b',"time":null', b"}",
    b"[", b"]", b",", b'"\\ud800"', b"1e999", b"NaN", b"payload=", b"%7B%ff", b"&", b"=", b'"', b"\r\n", b"--b\r\n",
    b"\r\n--b--", b'Content-Disposition: form-data; name="a"; filename="', b"<?xml encoding='x'", b">",
    b"\xef\xbb\xbf", b"\xff\xfe", b"\x00",
)  # fmt: skip

VALUES = st.sampled_from(
    (*KINDS, "1.0", "t=1,v1=00", "v0=00", "v1,AAAA", "sha256=", "1", "A" * 27)
) | st.binary(max_size=9).map(
    lambda raw: raw.decode("utf-8", "surrogateescape")  # as the server decodes them
)
HEADERS = st.lists(st.tuples(st.sampled_from(NAMES), VALUES), max_size=8).map(header_map)
BODIES = st.lists(st.sampled_from(PIECES) | st.binary(max_size=4), max_size=12).map(b"".join)


@given(HEADERS, BODIES, st.sampled_from(SCHEMES), st.sampled_from(("GET", "POST", "OPTIONS")))
def test_any_request_is_parsed_or_rejected(
    headers: dict[str, str], body: bytes, scheme: SignatureScheme, method: str
) -> None:
    query = unquote_to_bytes(body).decode("latin-1")
    event = read_delivery(None, method, headers, query, body).event
    assert repr(decode(encode(event))) == repr(event)  # NaN is not equal to itself
    with suppress(EventInvalid):
        for each in read_events(headers, body):
            encode(each.as_value())
    with suppress(SignatureInvalid, TooManyFormFields):
        challenge_reply(scheme, ["AAAA"], method, headers, query, body, 0)
    with suppress(SignatureInvalid):
        verify_signature(scheme, ["AAAA"], headers, body, 0, method=method, url=f"https://a.example/?{query}")
        raise AssertionError("nobody has signed this")
