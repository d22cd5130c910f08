"""Sealed values and texts: what comes back, what shows, what is refused."""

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


def sealer(
    salt: bytes = b"s" * 12, keys: tuple[DataKey, ...] = (OLD,), current: bytes = OLD.id
) -> TenantEncryptor:
    return TenantEncryptor(keys, current, salt)


VALUES = st.recursive(
    st.none() | st.booleans() | st.floats(allow_nan=False) | st.text(max_size=20),
    lambda inner: st.lists(inner, max_size=4) | st.dictionaries(st.text(max_size=5), inner, max_size=4),
    max_leaves=8,
)


@given(VALUES)
def test_what_is_sealed_comes_back(value: Any) -> None:
    encoded = codec.encode(value)
    sealed = sealer().encrypt(encoded)
    assert is_opaque(sealed)
    assert sealer(b"t" * 12).decrypt(sealed) == encoded
    assert type(codec.decode(blank_opaque_values(sealed))) is type(value)


@given(st.lists(VALUES, max_size=20))
def test_sealed_values_are_opened_inside_of_what_others_put_together(values: list[Any]) -> None:
    mine = sealer()
    array = array_of([mine.encrypt(codec.encode(value)) for value in values])
    assert codec.decode(mine.decrypt(array)) == values


def test_equal_values_look_different_and_a_sealed_one_is_not_sealed_again() -> None:
    mine, value = sealer(), codec.encode(MARKER)
    first, second = mine.encrypt(value), mine.encrypt(value)
    assert first != second
    assert mine.encrypt(first) == first


def test_a_nonce_never_comes_twice_with_several_threads() -> None:
    mine, seen = sealer(), []

    def work() -> None:
        seen.extend([mine.encrypt(b"\xc0")[:40] for _ in range(500)])

    threads = [threading.Thread(target=work) for _ in range(4)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert len(set(seen)) == 2000


def test_every_changed_byte_is_found() -> None:
    mine, sealed = sealer(), sealer().encrypt(codec.encode("hello"))
    body = encrypted_body_of(sealed)
    assert body is not None
    for at in range(6, len(sealed)):
        changed = bytearray(sealed)
        changed[at] ^= 1
        with pytest.raises(Exception):  # noqa: B017 - of any kind, but no value
            codec.decode(mine.decrypt(bytes(changed)))


def test_another_tenants_key_opens_nothing() -> None:
    sealed = sealer().encrypt(b"\xc0")
    with pytest.raises(DecryptionFailed, check=transcribed("6f6c6431")):
        sealer(keys=(NEW,), current=NEW.id).decrypt(sealed)
    with pytest.raises(DecryptionFailed, check=transcribed()):
        sealer(keys=(DataKey(OLD.id, b"x" * 32),)).decrypt(sealed)


def test_a_new_key_seals_and_the_old_one_still_opens() -> None:
    before = sealer().encrypt(codec.encode(1.5))
    rotated = sealer(keys=(OLD, NEW), current=NEW.id)
    assert codec.decode(rotated.decrypt(before)) == 1.5
    assert NEW.id in rotated.encrypt(b"\xc0")
    assert rotated.hash_text("slot", "a") == sealer().hash_text("slot", "a")
    assert rotated.digest(b"request") == sealer().digest(b"request")


def test_references_stay_where_a_keeper_of_payloads_finds_them() -> None:
    reference = PayloadReference(b"h" * 32, 100_000, 0xA0)
    inner = object_of(
        [(codec.encode("big"), reference.encoded()), (codec.encode("small"), codec.encode(MARKER))]
    )
    value = array_of([inner, codec.encode(MARKER)])
    sealed = sealer().encrypt(value)
    assert find_references(sealed) == [reference]
    assert MARKER.encode() not in sealed
    assert sealer().decrypt(sealed) == value


def test_in_the_payload_store_the_first_byte_tells_the_type() -> None:
    sealed = sealer().encrypt(codec.encode("x" * 50_000))
    stored = for_store(sealed)
    assert stored[0] == 0xA0
    assert from_store(stored) == sealed
    plain = codec.encode("x" * 50_000)
    assert from_store(for_store(plain)) == plain


def test_a_number_that_looks_like_the_mark_is_a_number() -> None:
    number = b"\xcb\x7fTNS\0\0\0\0"
    assert from_store(number) == number
    assert sealer().decrypt(number) == number


def test_names_of_fields_stay_readable() -> None:
    fields = fields_of(codec.encode({"customer": MARKER}))
    assert fields is not None
    sealed = sealer().encrypt_fields(fields)
    assert codec.decode(blank_opaque_values(sealed)) == {"customer": ""}
    assert codec.decode(sealer().decrypt(sealed)) == {"customer": MARKER}


# ---- texts ----------------------------------------------------------------------------------------------------------


def test_an_error_text_shows_only_the_phrases_that_are_looked_for() -> None:
    text = f"dial tcp: {MARKER} refused"
    sealed = sealer().encrypt_text(text, phrases=["dial tcp", "no such host", "bad⟧phrase"])
    assert MARKER not in sealed
    assert "dial tcp" in sealed
    assert "no such host" not in sealed
    assert sealer().decrypt_text(f"error executing node a: {sealed} (again)") == (
        f"error executing node a: {text} (again)"
    )


def test_a_text_that_was_cut_keeps_its_whole_pieces() -> None:
    text = "ä" * 1000
    sealed = sealer().encrypt_text(text)
    assert sealer().decrypt_text(sealed) == text
    assert sealer().decrypt_text(sealed[:500]) == "ä" * 150 + "(sealed text)"
    assert sealer().decrypt_text(sealed[:30]) == "(sealed text)"


def test_errors_that_are_alike_have_one_likeness() -> None:
    mine = sealer()

    def of(text: str) -> str:
        return with_text_fingerprints(mine.encrypt_text(text, like=lambda text: text.rstrip("0123456789")))

    assert of("row 12") == of("row 7") != of("line 7")
    assert not any(char.isdigit() for char in of("row 12"))


def test_texts_inside_of_values_that_a_coordinator_made_are_opened() -> None:
    mine = sealer()
    value = codec.encode({"error": {"message": f"it failed: {mine.encrypt_text(MARKER)}"}, "other": "⟦"})
    assert codec.decode(mine.decrypt(value)) == {"error": {"message": f"it failed: {MARKER}"}, "other": "⟦"}


def test_what_was_sealed_is_not_looked_into_for_texts() -> None:
    """A value that holds what looks like a sealed text is the user's own."""
    mine = sealer()
    token = mine.encrypt_text("secret")
    assert codec.decode(mine.decrypt(mine.encrypt(codec.encode(token)))) == token


def test_a_forged_text_opens_to_nothing() -> None:
    token = base64.urlsafe_b64encode(OLD.id + b"x" * 60).decode().rstrip("=")
    assert sealer().decrypt_text(f"⟦sealed:{'a' * 16}.{token}⟧!") == "(sealed text)!"
