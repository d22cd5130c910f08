from __future__ import annotations

import contextlib
import hashlib
import string

import pytest
from hypothesis import given
from hypothesis import strategies as st

from node.identity.join_tokens import JoinToken, TokenInvalid, parse, secret_hash
from tests.transcripts import Transcribed, transcribed

TOKEN = JoinToken(bytes(range(32)), b"s" * 32)


@given(st.binary(min_size=32, max_size=32), st.binary(min_size=16, max_size=64))
def test_a_token_is_read_from_its_text(ca_fingerprint: bytes, secret: bytes):
    token = JoinToken(ca_fingerprint, secret)
    assert parse(token.text) == token
    assert parse(f"  {token.text.upper()}\n") == token


def test_the_text_can_be_copied_and_selected_as_one_word():
    assert set(TOKEN.text) <= set(string.ascii_lowercase + string.digits + "-")
    assert TOKEN.text.startswith("tnj1-")
    assert TOKEN.text.count("-") == 2


@given(st.integers(min_value=5, max_value=len(TOKEN.text) - 1))
def test_a_truncated_token_never_equals_the_original(length: int):
    with contextlib.suppress(TokenInvalid):
        assert parse(TOKEN.text[:length]) != TOKEN


@given(st.text(max_size=600))
def test_any_other_text_is_refused(text: str):
    with pytest.raises(TokenInvalid):
        parse(text)


@pytest.mark.parametrize(
    ("text", "says"),
    [
        ("", transcribed()),
        ("hello", transcribed("tnj1-")),
        ("tnj2" + TOKEN.text[4:], transcribed("tnj1-")),
        (TOKEN.text.replace("-", "", 1), transcribed("tnj1-")),
        ("tnj1-" + "a" * 50 + "-" + TOKEN.text.rsplit("-")[-1], transcribed()),
        ("tnj1-" + "1" * 52 + "-" + TOKEN.text.rsplit("-")[-1], transcribed()),
        (TOKEN.text[:-1], transcribed()),
        (TOKEN.text[:-1] + "b", transcribed()),  # unused trailing bits must be zero
        (TOKEN.text.rsplit("-", 1)[0] + "-aaaa", transcribed()),
        ("x" * 10_000, transcribed("tnj1-")),
    ],
)
def test_the_refusal_says_what_is_wrong_and_never_the_secret(text: str, says: Transcribed):
    with pytest.raises(TokenInvalid) as refused:
        parse(text)
    assert str(refused.value) == says
    assert TOKEN.text.rsplit("-", 1)[1][:10] not in str(refused.value)


@pytest.mark.parametrize(("length", "fits"), [(15, False), (16, True), (64, True), (65, False)])
def test_the_length_of_a_secret_is_limited(length: int, fits: bool):
    if fits:
        assert len(JoinToken(bytes(32), bytes(length)).secret) == length
        return
    with pytest.raises(TokenInvalid):
        JoinToken(bytes(32), bytes(length))


def test_the_secret_is_in_no_repr():
    assert "ssss" not in repr(TOKEN)
    assert "ssss" not in f"{TOKEN}"


def test_the_cluster_keeps_the_hash_of_the_secret():
    assert secret_hash(b"s" * 32) == hashlib.sha256(b"s" * 32).digest()
