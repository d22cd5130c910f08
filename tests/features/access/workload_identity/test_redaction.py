"""Tests that an attempt's tokens are redacted from its output, however many it was issued."""

from __future__ import annotations

import jwt

from node.language import codec
from node.language.values import Bytes
from node.worker.data_protection.task_access import TaskAccess


def token(number: int, key: str = "ours") -> str:
    return jwt.encode({"jti": number}, jwt.Key.load("k" * 64, "HS512"), headers={"kid": key})


def test_own_tokens_are_redacted_whole_truncated_or_in_a_file_and_foreign_ones_are_not():
    access = TaskAccess(None, None)
    for number in range(100):
        access.hide_token(token(number))
    assert access.redacted(f"a {token(0)} b {token(1)[:-40]}") == "a [secret token] b [secret token]"
    assert access.redacted(token(99).encode().hex()) == "[secret token]"
    assert access.redacted(token(0, "of the bank")) == token(0, "of the bank")
    file = codec.encode(Bytes(b"\xff" + token(0).encode(), None, None))
    assert codec.decode(access.protect_value(file)).data == b"\xff[secret token]"

    access.hide("later", "s3cret-of-the-shop")
    assert access.redacted(f"{token(0)} s3cret-of-the-shop") == "[secret token] [secret later]"
