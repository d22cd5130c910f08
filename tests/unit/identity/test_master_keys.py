"""Tests the sources of master keys, and key wrapping."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest

from node.identity.master_keys import (
    VARIABLE,
    MasterKeyInvalid,
    MasterKeys,
    new_key_text,
    parse_keys,
    read_master_keys,
)
from tests.transcripts import Transcribed, transcribed

A, B = b"a" * 32, b"b" * 32


def test_a_wrapped_value_decrypts_only_under_its_own_name() -> None:
    keys = MasterKeys([A])
    wrapped = keys.wrap("shop/secret/TOKEN", b"value", b"n" * 12)
    assert b"value" not in wrapped
    assert keys.unwrap("shop/secret/TOKEN", wrapped) == b"value"
    with pytest.raises(MasterKeyInvalid, check=transcribed()):
        keys.unwrap("other/secret/TOKEN", wrapped)


def test_after_a_rotation_the_old_key_decrypts_and_the_new_one_encrypts() -> None:
    before = MasterKeys([A]).wrap("x", b"value", b"n" * 12)
    both = MasterKeys([B, A])
    assert both.unwrap("x", before) == b"value"
    assert not both.is_current(before)
    assert both.is_current(both.wrap("x", b"value", b"n" * 12))
    with pytest.raises(MasterKeyInvalid, check=transcribed(MasterKeys([A]).ids()[0])):
        MasterKeys([B]).unwrap("x", before)


def test_a_file_a_variable_and_a_command_give_the_same(tmp_path: Path) -> None:
    text = f"# since May\n{new_key_text(B)}\n\n{new_key_text(A)}  # the one before\n"
    file = tmp_path / "keys"
    file.write_text(text)
    command = f"{sys.executable} -c \"print(open('{file}').read())\""
    found = [
        read_master_keys(file=file, command=None, environment={}),
        read_master_keys(file=None, command=command, environment={}),
        read_master_keys(file=None, command=None, environment={VARIABLE: text}),
    ]
    assert [keys.ids() for keys in found if keys is not None] == [MasterKeys([B, A]).ids()] * 3
    assert read_master_keys(file=None, command=None, environment={}) is None


@pytest.mark.parametrize(
    ("text", "why"),
    [
        ("", transcribed()),
        ("# none\n", transcribed()),
        ("c2hvcnQ=", transcribed("1")),
        ("\n!!", transcribed("line 2")),
    ],
)
def test_an_invalid_key_is_rejected_without_being_shown(text: str, why: Transcribed) -> None:
    with pytest.raises(MasterKeyInvalid, check=why) as refused:
        parse_keys(text)
    assert "c2hvcnQ" not in str(refused.value)


def test_a_failing_key_source_is_reported(tmp_path: Path) -> None:
    with pytest.raises(MasterKeyInvalid, check=transcribed("gone", "No such")):
        read_master_keys(file=tmp_path / "gone", command=None, environment={})
    command = f"{sys.executable} -c \"import sys; print('no access', file=sys.stderr); sys.exit(3)\""
    with pytest.raises(MasterKeyInvalid, check=transcribed("3", "access")):
        read_master_keys(file=None, command=command, environment={})
    with pytest.raises(MasterKeyInvalid, check=transcribed()):
        read_master_keys(file=None, command="/no/such/program", environment={})
    with pytest.raises(MasterKeyInvalid, check=transcribed()):
        read_master_keys(file=tmp_path, command=None, environment={VARIABLE: "x"})
    assert new_key_text(A) not in repr(parse_keys(new_key_text(A)))
