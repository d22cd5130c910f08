"""Tests for data subjects, and for values that are encrypted with the keys of data classes."""

from __future__ import annotations

import hmac

import pytest
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.kdf.concatkdf import ConcatKDFHash
from hypothesis import given
from hypothesis import strategies as st

from node.language import codec
from node.values.class_keys import ClassKeys, DataErased, derive_key_part, hash_subjects
from node.values.classified_format import CLASSIFIED_VALUE_MARKER, KeyScope, key_scopes_in, mask
from node.values.data_subjects import DIGEST_BYTES, SubjectInvalid, count_people, evaluate_subjects
from node.values.encryption import DataKey, DecryptionFailed, TenantEncryptor
from node.values.key_row_format import KeyRow, decode_row, encode_row
from node.values.references import array_of
from tests.transcripts import transcribed

TENANT, ROW, SEED = b"t" * 32, b"r" * 13, b"s" * 16
KEYS = ClassKeys(TENANT, seeds={ROW: SEED})
BOTH = KeyScope(ROW, ("hr-file", "personal"))


def masked(lock):
    return mask(lock.classes)


@pytest.mark.parametrize(
    "typed",
    [
        ["ann@example.org", " Ann@Example.ORG\n", "Ann Lee <ann@example.org>", "mailto:ann@example.org"],
        ["+49301234", "+49 30 1234", "\u202a+49\u00a030\u00a01234\u202c"],
        ["DE89370400440532013000", "de89 3704 0044 0532 0130 00"],
        ["Jürgen Lee", "ju\u0308rgen  LEE"],
    ],
)
def test_a_name_is_the_same_however_it_is_typed(typed):
    assert {hash_subjects(TENANT, [each]) for each in typed} == {hash_subjects(TENANT, typed[:1])}
    assert hash_subjects(b"u" * 32, typed) != hash_subjects(TENANT, typed)


def test_a_value_can_be_decrypted_with_standard_primitives_alone():
    """Stored data depends on each of these bytes."""

    def derived(secret, about):
        return ConcatKDFHash(SHA256(), 32, about).derive(secret)

    item = ROW + b"i" * 8
    parts = [
        derived(derived(SEED, b"class " + name)[:16], b"item " + item)[:16]
        for name in (b"hr-file", b"personal")
    ]
    lock = b"\xff\xff\xff\xff\x15" + item + b"hr-file,1\0"
    key = derived(TENANT + b"".join(parts), b"thaiyyal marked" + lock)

    value = KEYS.encryptor(KeyScope(item, BOTH.classes)).encrypt(codec.encode("Ann"))

    head, _, encrypted = value[6:].partition(lock)
    assert AESGCM(key).decrypt(encrypted[:12], encrypted[12:], head) == codec.encode("Ann")
    subject = hmac.digest(TENANT, b"thaiyyal subject\0ann@example.org", "sha256")
    assert hash_subjects(TENANT, ["Ann@example.org"])[1:] == subject[: DIGEST_BYTES - 1]


@pytest.mark.parametrize("tenant", ["default", "acme"])
@pytest.mark.parametrize("more", [{}, {"users": 1}, {"hosts": ("a.example",)}, {"is_barred": True}])
def test_a_row_of_keys_is_read_as_it_was_written(tenant, more):
    row = KeyRow(tenant, "1", SEED, b"s" * DIGEST_BYTES, "refund", 1_800_000_000, **more)

    assert decode_row(encode_row(row)) == row


def test_identifiers_of_the_same_kind_are_different_data_subjects():
    assert count_people(hash_subjects(TENANT, ["ann@example.org", "c-17", "4711"])) == 1
    assert count_people(hash_subjects(TENANT, ["ann@example.org", "bob@example.org", "c-17"])) == 2


def test_an_omitted_input_names_no_subject_and_an_unknown_field_is_an_error():
    assert evaluate_subjects(
        ["inputs.a", "inputs.b.mail", "inputs.c"], {"inputs": {"a": [17.0, None, " "]}}
    ) == ["17"]
    with pytest.raises(SubjectInvalid, check=transcribed("item.mial")):
        evaluate_subjects(["item.mial"], {"item": {"mail": "ann@example.org"}})


def test_a_value_needs_the_part_of_each_class_and_the_key_of_its_tenant():
    encrypted = array_of([KEYS.encryptor(BOTH).encrypt(codec.encode("it")), codec.encode(1.0)])
    parts = {name: derive_key_part(SEED, name) for name in BOTH.classes}
    assert key_scopes_in(encrypted) == {BOTH}
    assert codec.decode(ClassKeys(TENANT, parts={ROW: parts}).decrypt(encrypted)) == ["it", 1.0]
    one = ClassKeys(TENANT, parts={ROW: {"personal": parts["personal"]}})
    assert codec.decode(one.decrypt(encrypted, masked)) == ["[hr-file, personal]", 1.0]
    with pytest.raises(DataErased):
        one.decrypt(encrypted)
    for wrong in ClassKeys(b"u" * 32, seeds={ROW: SEED}), ClassKeys(TENANT, seeds={ROW: bytes(16)}):
        with pytest.raises(DecryptionFailed, check=transcribed()):
            wrong.decrypt(encrypted)


def test_a_long_text_comes_back_whole_or_as_one_mask():
    text, tenants = "a" + "ü€" * 300, TenantEncryptor([DataKey(bytes(4), TENANT)], bytes(4), bytes(12))
    encrypted = tenants.decrypt_text(
        f"{tenants.encrypt_text(text)}{KEYS.encryptor(BOTH).encrypt_text(text)}!"
    )
    assert KEYS.decrypt_text(encrypted) == f"{text}{text}!"
    assert ClassKeys(TENANT).decrypt_text(encrypted, masked) == f"{text}[hr-file, personal]!"


@given(st.text(), st.binary())
def test_data_that_only_looks_classified_is_unchanged(text, data):
    value = codec.encode(f"{text}⟦sealed:{'a' * 16}._____{data.hex()}⟧")
    assert codec.decode(KEYS.decrypt(value)) == codec.decode(value)
    assert (
        key_scopes_in(
            b"\xc5" + (len(data) + 12).to_bytes(2, "big") + b"four" + CLASSIFIED_VALUE_MARKER + data
        )
        == set()
    )
