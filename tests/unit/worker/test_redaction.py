"""Tests that secrets are redacted, both verbatim and in common encodings."""

from __future__ import annotations

import base64
import gc
import json
import pprint
import re
import urllib.parse
from collections.abc import Callable

import pytest
from hypothesis import given
from hypothesis import strategies as st

from node.language import codec
from node.language.messages import ApprovalPrompt, SegmentResult, Spawn, StepError, Wait
from node.language.steps import uris
from node.language.values import Bytes
from node.values.encryption import DataKey, TenantEncryptor
from node.worker.data_protection.redaction import Redactor
from node.worker.data_protection.task_access import TaskAccess

SECRET = 'pä55/w"ord+&\n'

ENCODINGS: dict[str, Callable[[str], str]] = {
    "as it is": str,
    "JSON": json.dumps,
    "JSON, not escaped to ASCII": lambda text: json.dumps(text, ensure_ascii=False),
    "JSON of browsers and PHP": lambda text: json.dumps(text).replace("/", "\\/"),
    "a query": lambda text: urllib.parse.urlencode({"token": text}),
    "a path": lambda text: urllib.parse.quote(text, safe=""),
    "a path in small letters": lambda text: re.sub(
        "%..", lambda found: found[0].lower(), urllib.parse.quote(text, safe="")
    ),
    "a value in the path of a step's address": uris.encode_path_segment,
    "a value in its query": uris.encode_query_component,
    "a whole part of it": uris.encode_invalid_chars,
    "hexadecimal": lambda text: text.encode().hex(),
    "base64": lambda text: base64.b64encode(text.encode()).decode(),
    "base64 for URLs": lambda text: base64.urlsafe_b64encode(text.encode()).decode(),
    "basic authentication": lambda text: base64.b64encode(b"user:" + text.encode()).decode(),
    "and of a longer name": lambda text: base64.b64encode(b"users:" + text.encode() + b"!").decode(),
}


@pytest.mark.parametrize("disguise", ENCODINGS)
def test_an_encoded_secret_is_redacted(disguise: str) -> None:
    hidden = ENCODINGS[disguise](SECRET)
    redactor = Redactor({"TOKEN": SECRET})
    assert "[secret TOKEN]" in redactor.text(f"it said {hidden}")
    value = codec.encode({"list": [1.0, f"a {hidden} b"], hidden: None})
    shown = codec.decode(redactor.value(value))
    assert hidden not in json.dumps(shown)
    assert shown["list"][0] == 1.0
    assert all(
        "[secret TOKEN]" in text for text in (shown["list"][1], next(key for key in shown if key != "list"))
    )


def test_a_reported_url_omits_secrets_and_shows_only_the_host_under_encryption() -> None:
    url = f"https://h:8/bot{urllib.parse.quote(SECRET, safe='')}/x?a=b"
    assert TaskAccess(None, {"TOKEN": SECRET}).url_for_trace(url) == "https://h:8/bot[secret TOKEN]/x?a=b"
    encryptor = TenantEncryptor([DataKey(b"key1", b"k" * 32)], b"key1", b"s" * 12)
    assert TaskAccess(encryptor, {"TOKEN": SECRET}).url_for_trace(url) == "https://h:8/sealed"


def test_the_item_of_an_error_is_redacted_and_encrypted() -> None:
    error = StepError("e", "m", "s", item=f'"{SECRET}"')
    assert TaskAccess(None, {"TOKEN": SECRET}).protect_error(error, None).item == '"[secret TOKEN]"'
    encryptor = TenantEncryptor([DataKey(b"key1", b"k" * 32)], b"key1", b"s" * 12)
    encrypted = TaskAccess(encryptor, None).protect_error(error, None).item
    assert SECRET not in encrypted
    assert encryptor.decrypt_text(encrypted) == error.item


@given(st.binary(max_size=4), st.text(min_size=8, max_size=40), st.binary(max_size=4))
def test_base64_is_found_wherever_the_secret_stands(before: bytes, secret: str, after: bytes) -> None:
    data = before + secret.encode("utf-8", "replace") + after
    text = base64.b64encode(data).decode()
    shown = Redactor({"A": secret.encode("utf-8", "replace").decode()}).text(text)
    assert "[secret A]" in shown
    assert len(shown) <= len("[secret A]") + 4 * 4


def test_of_two_secrets_the_longer_one_is_named() -> None:
    redactor = Redactor({"SHORT": "abcdef", "LONG": "abcdefgh"})
    assert redactor.text("abcdefgh abcdef") == "[secret LONG] [secret SHORT]"


@pytest.mark.parametrize("length", range(5, len(SECRET)))
def test_a_secret_that_was_cut_off_is_found_at_the_end_of_a_text(length: int) -> None:
    redactor = Redactor({"TOKEN": SECRET})
    assert redactor.text("it answered: " + SECRET[:length]) == "it answered: [secret TOKEN]"
    value = codec.encode({"error": SECRET[:length]})
    assert codec.decode(redactor.value(value)) == {"error": "[secret TOKEN]"}


def test_a_value_without_secrets_is_unchanged() -> None:
    value = codec.encode({"a": ["b", 1.5, None, True]})
    assert Redactor({"TOKEN": SECRET}).value(value) is value


def test_fields_of_a_log_line_keep_their_kinds() -> None:
    redactor = Redactor({"TOKEN": SECRET})
    assert redactor.fields({"n": 1, "t": SECRET}) == {"n": 1, "t": "[secret TOKEN]"}


def test_secrets_are_redacted_from_files() -> None:
    redactor = Redactor({"TOKEN": SECRET, "PIN": "48151623"})
    hidden = base64.b64encode(SECRET.encode())
    file = Bytes(b"\x89PNG\x00" + SECRET.encode() + b"\xff" + hidden, "image/png", "48151623.png")
    kept = Bytes(bytes(range(256)), None, "a.png")
    found = codec.decode(redactor.value(codec.encode([file, kept, "48151623", 10**30])))
    clean = Bytes(b"\x89PNG\x00[secret TOKEN]\xff[secret TOKEN]", "image/png", "[secret PIN].png")
    assert found[0].name == clean.name
    assert SECRET.encode() not in found[0].data
    assert found[0].data.startswith(b"\x89PNG\x00[secret TOKEN]\xff[secret TOKEN]")
    assert found[1:] == [kept, "[secret PIN]", 10**30]


def test_each_field_of_a_secret_is_redacted_except_short_ones() -> None:
    key = "-----BEGIN KEY-----\nMIIEvQIBADANBgkqhkiG9w0BAQEFAASC\n-----END KEY-----"
    login = {"port": 5432, "ssl": True, "host": "localhost", "pin": 12345678, "more": [{"key": key}], "x": ""}
    access = TaskAccess(None, {"db": login})
    assert access.redacted("5432 True local") == "5432 True local"
    assert access.redacted("localhost:12345678") == "[secret db.host]:[secret db.pin]"
    assert access.redacted(key.split("\n")[1]) == "[secret db.more.0.key]"
    assert TaskAccess(None, {"port": "5432"}).redacted("at 5432") == "at 5432"


def test_a_requested_secret_is_redacted_from_loop_items_and_approvals() -> None:
    access = TaskAccess(None, None)
    access.hide("db", {"password": "of-the-database"})
    value = codec.encode({"it": "of-the-database"})
    wait = Wait(0, "signal", name="of-the-database", data=value, ask=ApprovalPrompt(value, [value], ()))
    result = SegmentResult({}, (), None, {}, wait=wait, spawn=Spawn(0, [value], 1, 0, value))
    assert "of-the-database" not in repr(access.protect_result(result, None))


def test_a_secret_does_not_remain_in_the_regex_cache():
    """Steps of other tenants run in that process later."""
    assert Redactor({"db": "forgottenwithitstask"}).text("a forgottenwithitstask") == "a [secret db]"
    kept = [each for each in gc.get_objects() if type(each) is re.Pattern]
    assert kept
    assert not [each for each in kept if "forgottenwithitstask" in str(each.pattern)]


@pytest.mark.parametrize(
    ("secret", "value", "names"),
    [
        ("postgres", {"engine": "postgres 16"}, ["DB"]),
        ("postgres", Bytes(b"id,postgres"), ["DB"]),
        ("orders", "the last order", ["DB"]),
        ("https://hooks.example/T0123/B4567/abcdefgh", "https", []),
        ("postgres", "sha1:9a0c706f7", []),  # It ends like the start of the secret's hexadecimal form.
    ],
)
def test_data_is_either_unchanged_or_reported(secret: str, value: object, names: list[str]) -> None:
    ambiguous: list[str] = []
    found = codec.decode(Redactor({"DB": secret}).value(codec.encode(value), ambiguous))
    assert (ambiguous, found == value) == (names, not names)


def test_only_the_confidential_fields_of_a_json_secret_are_redacted() -> None:
    harmless = {
        "type": "service_account",
        "auth": "oauth2",
        "project_id": "shop-production-123456",
        "client_id": "123456789012345678901-0a1b2c3d4e5f6a7b8c9d.apps.example",
        "client_email": "billing@shop-production-123456.example",
        "token_uri": "https://oauth2.example/token",
    }
    fields = {
        "private_key": "JSONFIELDaaaabbbbcccc",
        "stripe": "sk_live_0123456789abcdefgh",
        "url": "postgres://ann:hush@db/orders",
    }
    access = TaskAccess(None, {"KEY": json.dumps(harmless | fields | {"db": [{"password": "hunter22"}]})})
    for name, value in (fields | {"db.password": "hunter22"}).items():
        assert access.redacted(f"bad key {value}!") == f"bad key [secret KEY.{name}]!"
    data = [harmless, json.dumps({"type": "service_account"})]
    assert codec.decode(access.redacted_value(codec.encode(data))) == data


LONG = "sk_live_0123456789abcdefghijklmnopqrstuvwxyzABCD"


@pytest.mark.parametrize(
    ("message", "shown"),
    [
        (f"number: {LONG[:40]!r} is not a number", "number: 'X' is not a number"),
        (f'element 0, `"{LONG[:9]}…"`: no', 'element 0, `"X…"`: no'),
        (f"to /?k={LONG[:30]} was not followed", "to /?k=X was not followed"),
        (f"no host {LONG.lower()}, no method {LONG.upper()}.", "no host X, no method X."),
        ("the other key sk_live_0123ZZZZ is fine", "the other key sk_live_0123ZZZZ is fine"),
    ],
)
def test_a_secret_that_an_error_has_truncated_or_normalized_is_redacted(message: str, shown: str) -> None:
    assert Redactor({"K": LONG}).text(message) == shown.replace("X", "[secret K]")


def test_a_truncated_secret_is_redacted_in_a_handled_error_but_a_shared_host_is_not() -> None:
    redactor = Redactor({"K": LONG, "URL": "https://hooks.shop.example/T0123/abcdefgh"})
    value = [f"{LONG[:40]!r} is not a number", "'sk_live_' starts a key", "'https://hooks.shop.example/'."]
    found = codec.decode(redactor.value(codec.encode(value), []))
    assert found == ["'[secret K]' is not a number", *value[1:]]


@pytest.mark.parametrize("width", [40, 80])
def test_a_secret_that_pprint_has_wrapped_is_redacted_line_by_line(width: int) -> None:
    phrase = "abandon ability absent absorb abstract absurd abuse access accident account accuse achieve acid"
    lines = pprint.pformat({"seed": phrase, "type": "wallet"}, width=width).splitlines()
    shown = [Redactor({"P": phrase}).text(line) for line in lines]
    assert not [word for word in phrase.split() if word in "".join(shown)]
    assert (len(lines) > 2, shown[-1]) == (True, lines[-1])
