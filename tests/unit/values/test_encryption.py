"""Tests for encrypted values and strings: round trips, visible metadata, and rejected input."""

from __future__ import annotations

import base64
import threading
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from node.language import codec
from node.values.encrypted_format import (
    blank_opaque_values,
    encrypted_body_of,
    for_store,
    from_store,
    is_opaque,
    with_text_fingerprints,
)
from node.values.encryption import DataKey, DecryptionFailed, TenantEncryptor
from node.values.references import PayloadReference, array_of, fields_of, find_references, object_of
from tests.transcripts import transcribed

OLD, NEW = DataKey(b"old1", b"o" * 32), DataKey(b"new2", b"n" * 32)
MARKER = "xyzzy-marker"


def make_encryptor(
    salt: bytes = b"s" * 12, keys: tuple[DataKey, ...] = (OLD,), current: bytes = OLD.id
) -> TenantEncryptor:
    return TenantEncryptor(keys, current, salt)


VALUES = st.recursive(
    st.none() | st.booleans() | st.floats(allow_nan=False) | st.text(max_size=20),
    lambda inner: st.lists(inner, max_size=4) | st.dictionaries(st.text(max_size=5), inner, max_size=4),
    max_leaves=8,
)


@given(VALUES)
def test_encryption_round_trips(value: Any) -> None:
    encoded = codec.encode(value)
    encrypted = make_encryptor().encrypt(encoded)
    assert is_opaque(encrypted)
    assert make_encryptor(b"t" * 12).decrypt(encrypted) == encoded
    assert type(codec.decode(blank_opaque_values(encrypted))) is type(value)


@given(st.lists(VALUES, max_size=20))
def test_encrypted_values_are_decrypted_inside_containers(values: list[Any]) -> None:
    mine = make_encryptor()
    array = array_of([mine.encrypt(codec.encode(value)) for value in values])
    assert codec.decode(mine.decrypt(array)) == values


def test_equal_values_encrypt_differently_and_are_not_encrypted_twice() -> None:
    mine, value = make_encryptor(), codec.encode(MARKER)
    first, second = mine.encrypt(value), mine.encrypt(value)
    assert first != second
    assert mine.encrypt(first) == first


def test_a_nonce_never_comes_twice_with_several_threads() -> None:
    mine, seen = make_encryptor(), []

    def work() -> None:
        seen.extend([mine.encrypt(b"\xc0")[:40] for _ in range(500)])

    threads = [threading.Thread(target=work) for _ in range(4)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert len(set(seen)) == 2000


def test_every_changed_byte_is_found() -> None:
    mine, encrypted = make_encryptor(), make_encryptor().encrypt(codec.encode("hello"))
    body = encrypted_body_of(encrypted)
    assert body is not None
    for at in range(6, len(encrypted)):
        changed = bytearray(encrypted)
        changed[at] ^= 1
        with pytest.raises(Exception):  # noqa: B017 - any error will do
            codec.decode(mine.decrypt(bytes(changed)))


def test_the_key_of_another_tenant_cannot_decrypt() -> None:
    encrypted = make_encryptor().encrypt(b"\xc0")
    with pytest.raises(DecryptionFailed, check=transcribed("6f6c6431")):
        make_encryptor(keys=(NEW,), current=NEW.id).decrypt(encrypted)
    with pytest.raises(DecryptionFailed, check=transcribed()):
        make_encryptor(keys=(DataKey(OLD.id, b"x" * 32),)).decrypt(encrypted)


def test_a_new_key_encrypts_and_the_old_one_still_decrypts() -> None:
    before = make_encryptor().encrypt(codec.encode(1.5))
    rotated = make_encryptor(keys=(OLD, NEW), current=NEW.id)
    assert codec.decode(rotated.decrypt(before)) == 1.5
    assert NEW.id in rotated.encrypt(b"\xc0")
    assert rotated.hash_text("slot", "a") == make_encryptor().hash_text("slot", "a")
    assert rotated.digest(b"request") == make_encryptor().digest(b"request")


def test_payload_references_stay_visible_after_encryption() -> None:
    reference = PayloadReference(b"h" * 32, 100_000, 0xA0)
    inner = object_of(
        [(codec.encode("big"), reference.encoded()), (codec.encode("small"), codec.encode(MARKER))]
    )
    value = array_of([inner, codec.encode(MARKER)])
    encrypted = make_encryptor().encrypt(value)
    assert find_references(encrypted) == [reference]
    assert MARKER.encode() not in encrypted
    assert make_encryptor().decrypt(encrypted) == value


def test_in_the_payload_store_the_first_byte_tells_the_type() -> None:
    encrypted = make_encryptor().encrypt(codec.encode("x" * 50_000))
    stored = for_store(encrypted)
    assert stored[0] == 0xA0
    assert from_store(stored) == encrypted
    plain = codec.encode("x" * 50_000)
    assert from_store(for_store(plain)) == plain


def test_a_number_that_looks_like_the_marker_is_a_number() -> None:
    number = b"\xcb\x7fTNS\0\0\0\0"
    assert from_store(number) == number
    assert make_encryptor().decrypt(number) == number


def test_names_of_fields_stay_readable() -> None:
    fields = fields_of(codec.encode({"customer": MARKER}))
    assert fields is not None
    encrypted = make_encryptor().encrypt_fields(fields)
    assert codec.decode(blank_opaque_values(encrypted)) == {"customer": ""}
    assert codec.decode(make_encryptor().decrypt(encrypted)) == {"customer": MARKER}


# ---- texts ----------------------------------------------------------------------------------------------------------


def test_an_error_text_shows_only_the_phrases_that_are_looked_for() -> None:
    text = f"dial tcp: {MARKER} refused"
    encrypted = make_encryptor().encrypt_text(text, phrases=["dial tcp", "no such host", "bad⟧phrase"])
    assert MARKER not in encrypted
    assert "dial tcp" in encrypted
    assert "no such host" not in encrypted
    assert make_encryptor().decrypt_text(f"error executing node a: {encrypted} (again)") == (
        f"error executing node a: {text} (again)"
    )


def test_a_truncated_string_retains_its_complete_chunks() -> None:
    text = "ä" * 1000
    encrypted = make_encryptor().encrypt_text(text)
    assert make_encryptor().decrypt_text(encrypted) == text
    assert make_encryptor().decrypt_text(encrypted[:500]) == "ä" * 150 + "(sealed text)"
    assert make_encryptor().decrypt_text(encrypted[:30]) == "(sealed text)"


def test_similar_errors_have_the_same_fingerprint() -> None:
    mine = make_encryptor()

    def of(text: str) -> str:
        return with_text_fingerprints(mine.encrypt_text(text, like=lambda text: text.rstrip("0123456789")))

    assert of("row 12") == of("row 7") != of("line 7")
    assert not any(char.isdigit() for char in of("row 12"))


def test_strings_inside_coordinator_built_values_are_decrypted() -> None:
    mine = make_encryptor()
    value = codec.encode({"error": {"message": f"it failed: {mine.encrypt_text(MARKER)}"}, "other": "⟦"})
    assert codec.decode(mine.decrypt(value)) == {"error": {"message": f"it failed: {MARKER}"}, "other": "⟦"}


def test_decrypted_values_are_not_searched_for_encrypted_strings() -> None:
    """If a decrypted value looks like an encrypted string, it is still the user's own data."""
    mine = make_encryptor()
    token = mine.encrypt_text("secret")
    assert codec.decode(mine.decrypt(mine.encrypt(codec.encode(token)))) == token


def test_a_forged_string_decrypts_to_a_placeholder() -> None:
    token = base64.urlsafe_b64encode(OLD.id + b"x" * 60).decode().rstrip("=")
    assert make_encryptor().decrypt_text(f"⟦sealed:{'a' * 16}.{token}⟧!") == "(sealed text)!"
