"""Tests which strings count as credentials, and that a mark changes no value."""

from __future__ import annotations

from typing import Any
from urllib.parse import quote

import pytest

from node.language import codec
from node.values.credentials import Credentials, mask_credentials

SECRET = "0123456789abcdefghijklmn"
MASK = "[credential]"


def masked(value: Any) -> Any:
    return codec.decode(mask_credentials(codec.encode(value)))


@pytest.mark.parametrize(
    "name",
    [
        *("access_token", "refreshToken", "id_token", "SessionToken", "x_api_token", "token"),
        *("client_secret", "secret", "api_key", "apiKey", "private_key", "SecretAccessKey", "newPassword"),
    ],
)
def test_a_token_is_masked_at_any_depth_with_its_copies(name: str) -> None:
    assert masked([{"a": {name: SECRET}}, f"Bearer {SECRET}", "other"]) == [
        {"a": {name: MASK}},
        MASK,
        "other",
    ]


@pytest.mark.parametrize(
    "text",
    [
        f"scope=a&access_token={SECRET}",
        f'{{"refresh_token": "{SECRET}"}}',
        f"a=b&client_secret={SECRET}",
        f'{{"password":"{SECRET}"}}',
    ],
)
def test_a_token_in_unparsed_text_is_masked(text: str) -> None:
    assert masked(text) == MASK
    assert Credentials(()).masked_text(text) == text.replace(SECRET, MASK)


LINK = f"https://h/v1/links/0001a2a829a902a0/paid/{'5a' * 16}"


@pytest.mark.parametrize(
    "url",
    [
        LINK,
        LINK.replace("/", "\\/"),
        "https://pay.example/?back=" + quote(LINK, safe=""),
        f"https://s3.example/a?X-Amz-Expires=9&X-Amz-Signature={'5a' * 16}{'7b' * 16}",
    ],
)
def test_the_signature_of_a_url_is_masked(url: str) -> None:
    urls = [url.replace("5a" * 16, f"{number:032x}") for number in range(40)]
    assert masked(urls) == [MASK] * 40
    assert "5a5a" not in Credentials(()).masked_text(f"cannot call {url}.")


@pytest.mark.parametrize(
    "value",
    [
        {
            "next_page_token": SECRET,
            "nextPageToken": SECRET,
            "continuation_token": SECRET,
            "valid_token": SECRET,
        },
        {"tokens": 7.0, "token": "ETH", "access_token": None, "token_type": "Bearer"},
        {"headers": {"idempotency-key": SECRET, "x-hub-signature-256": SECRET, "x-auth-user": SECRET}},
        {"query": {"page_token": SECRET, "key": "PROJ-7", "sort_key": SECRET, "author": "ann", "code": "DE"}},
        {"headers": {"Authorization": "Bearer [secret API]"}, "access_token": "{{ secrets.API }}"},
        {"headers": {"access-control-allow-credentials": "true", "x-ratelimit-remaining-tokens": "149984"}},
        {"public_key": SECRET, "sort_key": SECRET, "api_key_id": SECRET, "secret": "NAME", "password": ""},
        {"has_password": True, "password": "[secret DB]", "code": "connect(password=settings.password)"},
        [27648.0, 1744830464.0, f"next_page_token={SECRET}", "x" * 300],
    ],
)
def test_other_values_are_not_masked(value: Any) -> None:
    assert masked(value) == value


@pytest.mark.parametrize(
    "name", ["api_key", "apiKey", "token", "X-Auth-Key", "x-functions-key", "password", "set-cookie"]
)
def test_a_short_credential_of_a_request_is_masked_only_after_its_name(name: str) -> None:
    assert masked({"query": {name: "1", "page": "1"}}) == {"query": {name: MASK, "page": "1"}}


@pytest.mark.parametrize("padding", [0, 231, 232, 60_000])
def test_a_marked_copy_decodes_unchanged_and_is_masked_without_its_source(padding: int) -> None:
    copy = [SECRET + "." * padding, "other"]
    marked = Credentials([codec.encode({"access_token": SECRET})]).marked(codec.encode(copy))
    assert (codec.decode(marked), codec.decode(mask_credentials(marked))) == (copy, [MASK, "other"])


def test_each_cookie_of_a_response_is_masked_with_the_copies_of_its_value() -> None:
    site = "accounts.shop.example.com"
    cookies = [f"sid={SECRET}; Expires=Wed, 21 Oct 2037 07:28:00 GMT; Domain={site}", "csrf=a1b2; Path=/"]
    response = {"headers": {"set-cookie": ", ".join(cookies)}, "cookies": cookies, "body": [SECRET, site]}
    assert masked(response) == {
        "headers": {"set-cookie": MASK},
        "cookies": [MASK, MASK],
        "body": [MASK, site],
    }


def test_a_result_that_the_previous_release_redacted_has_no_marks() -> None:
    wide = [b"\xdb" + len(text).to_bytes(4, "big") + text for text in (b"notes", b"a" * 300, b"b" * 300)]
    old = b"\x81" + wide[0] + b"\x92" + wide[1] + wide[2]
    new = Credentials([codec.encode({"access_token": SECRET})]).marked(codec.encode({"copy": SECRET * 20}))
    assert codec.decode(mask_credentials(b"\x92" + old + new)) == [codec.decode(old), {"copy": MASK}]


def test_a_truncated_credential_is_masked_in_a_message() -> None:
    found = Credentials([codec.encode({"access_token": SECRET})])
    assert found.masked_text(f"got {SECRET[:15]}… and 0123") == f"got {MASK}… and 0123"


def test_every_row_of_a_large_result_is_masked() -> None:
    assert (
        masked([{"access_token": f"{SECRET}-{n:03}"} for n in range(100)]) == [{"access_token": MASK}] * 100
    )


def test_a_password_that_is_an_ordinary_word_is_masked_only_after_its_name() -> None:
    assert masked({"password": "required", "name": "required"}) == {"password": MASK, "name": "required"}
    assert masked({"password": "hunter22", "copy": "a hunter22"}) == {"password": MASK, "copy": MASK}
