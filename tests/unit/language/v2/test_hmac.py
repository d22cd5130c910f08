"""Tests the `hmac` expression function."""

from __future__ import annotations

from typing import Any

import pytest

from node.language.v2.expressions.grammar import compile_expression
from node.language.v2.expressions.scope import ExpressionError, ExpressionScope
from node.language.values import Bytes
from tests.transcripts import transcribed

KEY = "the-secret-key"
JEFE = ("Jefe", "what do ya want for nothing?")
BINARY = (Bytes(bytes(range(1, 26))), Bytes(b"\xcd" * 50))
LONG_KEY_MESSAGE = "Test Using Larger Than Block-Size Key - Hash Key First"


def evaluate(text: str, **names: Any) -> Any:
    return compile_expression(text).evaluate(ExpressionScope(names, secrets={"KEY": KEY}))


# Test cases 1, 2, 4 and 6 of RFC 2202 (SHA-1) and RFC 4231 (SHA-2).
@pytest.mark.parametrize(
    ("key", "message", "algorithm", "digest"),
    [
        ("\x0b" * 20, "Hi There", "sha1", "b617318655057264e28bc0b6fb378c8ef146be00"),
        (*JEFE, "sha1", "effcdf6ae5eb2fa2d27416d5f184df9c259a7c79"),
        (*BINARY, "sha1", "4c9007f4026250c6bc8414f9bf50c86c2d7235da"),
        (Bytes(b"\xaa" * 80), LONG_KEY_MESSAGE, "sha1", "aa4ae5e15272d00e95705637ce8a3b55ed402112"),
        (
            "\x0b" * 20,
            "Hi There",
            "sha256",
            "b0344c61d8db38535ca8afceaf0bf12b881dc200c9833da726e9376c2e32cff7",
        ),
        (*JEFE, None, "5bdcc146bf60754e6a042426089575c75a003f089d2739839dec58b964ec3843"),
        (*BINARY, "sha256", "82558a389a443c0ea4cc819899f2083a85f0faa3e578f8077a2e3ff46729665b"),
        (
            Bytes(b"\xaa" * 131),
            LONG_KEY_MESSAGE,
            "sha256",
            "60e431591ee0b67f0d8a26aacbf5b77f8e0bc6213728c5140546040f0ee37f54",
        ),
        (
            *BINARY,
            "sha384",
            "3e8a69b7783c25851933ab6290af6ca77a9981480850009cc5577c6e1f573b4e6801dd23c4a7d679ccf8a386c674cffb",
        ),
        (
            *BINARY,
            "sha512",
            "b0ba465637458c6990e5a8c5f61d4af7e576d97ff94b872de76f8050361ee3db"
            "a91ca5c11aa25eb4d679275cc5788063a5f19741120c4f2de2adebeb10a298dd",
        ),
    ],
    ids=lambda value: str(value)[:8] if isinstance(value, str) and value.isprintable() else "bytes",
)
def test_the_rfc_vectors_match_in_hex_and_base64(key: Any, message: Any, algorithm: Any, digest: str) -> None:
    names = {"k": key, "m": message, "a": algorithm}
    assert evaluate("hmac(k, m, a)", **names) == evaluate("hmac(k, m, a, 'hex')", **names) == digest
    assert evaluate("bytes(hmac(k, m, a, 'base64'), 'base64')", **names) == Bytes(bytes.fromhex(digest))


def test_the_defaults_are_utf8_sha256_and_hex() -> None:
    assert evaluate("hmac('ä', 'ö') == hmac(bytes('c3a4', 'hex'), bytes('c3b6', 'hex'), 'sha256', 'hex')")


@pytest.mark.parametrize(
    "arguments",
    [
        "secrets.KEY, null",
        "[secrets.KEY], 'm'",
        "secrets.KEY, 'm', 'md5'",
        "'sha256', 'm', secrets.KEY",
        "'k', 'm', {a: secrets.KEY}",
        "'k', 'm', 'sha1', secrets.KEY",
    ],
)
def test_an_error_never_shows_the_key(arguments: str) -> None:
    with pytest.raises(ExpressionError, check=transcribed("hmac")) as raised:
        evaluate(f"hmac({arguments})")
    assert KEY not in str(raised.value)


@pytest.mark.parametrize("text", ["hmac(large, 'm')", "hmac('k', large)"])
def test_the_key_and_the_message_are_charged_to_the_work_budget(text: str) -> None:
    scope = ExpressionScope({"large": "x" * 60_000})
    scope.work_left = 100
    compile_expression(text).evaluate(scope)
    with pytest.raises(ExpressionError):
        compile_expression(text).evaluate(scope)


@pytest.mark.parametrize(
    ("text", "exposed"),
    [
        ("'sha256=' + hmac(secrets.A, token, 'sha256', 'base64')", set()),
        ("hmac(secrets.A.field, token)", set()),
        ("hmac(secrets.A, token) + secrets.A", {"A"}),
        ("hmac(secrets.A, secrets.B)", {"B"}),
        ("token.hmac(secrets.A)", {"A"}),
        ("hmac(secrets.A.substring(0, 1), token)", {"A"}),
        ("hmac(secrets.A[0], token)", {"A"}),
        ("hmac(secrets.A < 'm' ? 'a' : 'b', token)", {"A"}),
        ("sha256(secrets.A)", {"A"}),
    ],
)
def test_a_secret_is_exposed_unless_it_is_the_whole_key(text: str, exposed: set[str]) -> None:
    assert compile_expression(text).exposed_secrets == exposed
