"""Encrypts classified values with AES-256-GCM, under keys derived from a tenant key and a key row.

    key part of a data class   KDF(seed of the row, data class); for a loop item: KDF(that part, the item's row id)
    key of a value             KDF(the tenant's class key and the key part of each data class, the value's key scope)

A key row alone therefore decrypts nothing, and nothing can be decrypted without it. Each key encrypts only the few
values of one execution, so random nonces are safe. `classified_format.py` describes the stored format.

KDF is the one-step derivation of NIST SP 800-56C with SHA-256. Every start and every task needs several keys, and an
HMAC with a new key takes four times as long.
"""

from __future__ import annotations

import hmac
import os
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import cache, lru_cache
from hashlib import sha256
from typing import TYPE_CHECKING, Final

from node.values.classified_format import (
    HEAD_BYTES,
    ITEM_BYTES,
    ROW_BYTES,
    KeyScope,
    key_scope_at,
    token_bytes,
)
from node.values.data_subjects import DIGEST_BYTES, SubjectInvalid, normalize_subject, subjects_max
from node.values.encrypted_format import (
    encrypted_body_of,
    replace_encrypted,
    replace_encrypted_texts,
    wrap_encrypted_body,
)
from node.values.encryption import DecryptionFailed, Encryptor
from node.values.references import text_element

if TYPE_CHECKING:
    from cryptography.hazmat.primitives.ciphers.aead import AESGCM

SEED_BYTES: Final = 16
_NONCE_BYTES: Final = 12
_FIRST_BLOCK: Final = b"\0\0\0\1"  # the counter of the KDF

KeyParts = Mapping[bytes, Mapping[str, bytes]]
"""Key parts by row id and data class."""
MaskFunction = Callable[[KeyScope], str]
"""Returns the placeholder for a value whose keys are not available, or raises an error."""


class DataErased(DecryptionFailed):
    """A value cannot be decrypted because its key was erased."""


def new_seed() -> bytes:
    """Return a random seed for a new key row."""
    return os.urandom(SEED_BYTES)


def derive_key_part(seed: bytes, name: str) -> bytes:
    """Derive the key part of the data class `name` from the seed of a key row."""
    return sha256(b"%b%bclass %b" % (_FIRST_BLOCK, seed, name.encode())).digest()[:SEED_BYTES]


def derive_item_key_part(part: bytes, row: bytes) -> bytes:
    """Derive the key part of a loop item's row from the key part of its execution."""
    return sha256(b"%b%bitem %b" % (_FIRST_BLOCK, part, row)).digest()[:SEED_BYTES]


def item_row_id(within: bytes, seed: bytes, subjects: bytes) -> bytes:
    """Return the id of the key row for loop items about these data subjects.

    Without the execution's seed, the id reveals nothing about the subjects.
    """
    return within[:ROW_BYTES] + hmac.digest(seed, b"item " + within + subjects, "sha256")[:ITEM_BYTES]


def hash_subjects(tenant_key: bytes, subjects: Iterable[str]) -> bytes:
    """Return the sorted, concatenated digests of the data subjects. Raises SubjectInvalid."""
    found = set()
    for kind, text in map(normalize_subject, subjects):
        digest = _subject_hmac(tenant_key).copy()
        digest.update(text.encode("utf-8", "surrogatepass"))
        found.add(kind + digest.digest()[: DIGEST_BYTES - 1])
    if len(found) > subjects_max:
        raise SubjectInvalid(
            f"there are {len(found)} subjects (limit {subjects_max}): set `subject` on the for_each step to give each "
            "item its own subject"
        )
    return b"".join(sorted(found))


@lru_cache(maxsize=256)
def _subject_hmac(tenant_key: bytes) -> hmac.HMAC:
    """Return a keyed HMAC that callers must copy. It is cached because setting the key is most of the work."""
    return hmac.new(tenant_key, b"thaiyyal subject\0", "sha256")


def raise_erased(key_scope: KeyScope) -> str:
    """Raise DataErased. This is the `MaskFunction` of callers that need the real value."""
    raise DataErased(f"data of the class {', '.join(key_scope.classes)} is erased")


def class_encryptor_for(tenant_key: bytes, key_scope: KeyScope, seed: bytes) -> ClassEncryptor:
    """Return the encryptor for the key row of an execution or a key-value entry, given the row's seed."""
    return ClassEncryptor(
        tenant_key, key_scope.encoded(), b"".join([derive_key_part(seed, name) for name in key_scope.classes])
    )


class ClassKeys:
    """The keys to classified data that one task or request has: seeds of key rows, or single key parts."""

    __slots__ = ("_encryptors", "_parts", "seeds", "tenant_key")

    def __init__(
        self, tenant_key: bytes, *, seeds: Mapping[bytes, bytes] | None = None, parts: KeyParts | None = None
    ) -> None:
        self.tenant_key: Final = tenant_key
        self.seeds: Final = seeds or {}
        self._parts = parts or {}
        self._encryptors: dict[KeyScope, ClassEncryptor] = {}

    def __eq__(self, other: object) -> bool:
        """Return whether both objects have the same keys, and therefore decrypt exactly the same values."""
        if not isinstance(other, ClassKeys):
            return NotImplemented
        return (self.tenant_key, self.seeds, self._parts) == (other.tenant_key, other.seeds, other._parts)

    __hash__ = None  # type: ignore[assignment]

    def encryptor(self, key_scope: KeyScope) -> ClassEncryptor:
        """Return the encryptor for a key scope. Raises DataErased if a key is missing."""
        encryptor = self._find_encryptor(key_scope)
        if encryptor is None:
            raise DataErased(raise_erased(key_scope))
        return encryptor

    def can_decrypt(self, key_scope: KeyScope) -> bool:
        """Return whether all keys of the key scope are available."""
        return self._find_encryptor(key_scope) is not None

    def decrypt(
        self, value: bytes, mask: MaskFunction = raise_erased, seen: set[KeyScope] | None = None
    ) -> bytes:
        """Decrypt the classified parts of an encoded value, and mask those whose keys are missing.

        Each key scope that is found is added to `seen`. Raises DecryptionFailed or ReferenceInvalid.
        """

        def decrypt_body(body: bytes) -> bytes:
            found = key_scope_at(body, HEAD_BYTES)
            if found is None:
                return wrap_encrypted_body(body)
            if seen is not None:
                seen.add(found[0])
            plain = self._decrypt_bytes(found[0], body[found[1] :], body[:HEAD_BYTES])
            return text_element(mask(found[0])) if plain is None else plain

        body = encrypted_body_of(value)
        if body is not None:
            return decrypt_body(body)
        return replace_encrypted(value, decrypt_body, lambda text: self.decrypt_text(text, mask, seen))

    def decrypt_text(
        self, text: str, mask: MaskFunction = raise_erased, seen: set[KeyScope] | None = None
    ) -> str:
        """Decrypt or mask the classified parts of a text. The pieces of one masked part share one mask."""

        def decrypt_tokens(tokens: Sequence[str]) -> str | None:
            encrypted = [token_bytes(token) for token in tokens]
            found = key_scope_at(encrypted[0])
            if found is None:
                return None
            key_scope, end = found
            if seen is not None:
                seen.add(key_scope)
            if not self.can_decrypt(key_scope):
                return mask(key_scope)
            try:
                pieces = [self._decrypt_bytes(key_scope, each[end:], b"text") or b"" for each in encrypted]
            except DecryptionFailed:
                return None
            return b"".join(pieces).decode("utf-8", "replace")

        return replace_encrypted_texts(
            text, decrypt_tokens, key=lambda token: key_scope_at(token_bytes(token))
        )

    def _decrypt_bytes(self, key_scope: KeyScope, encrypted: bytes, head: bytes) -> bytes | None:
        encryptor = self._find_encryptor(key_scope)
        return None if encryptor is None else encryptor.decrypt_bytes(encrypted, head)

    def _find_encryptor(self, key_scope: KeyScope) -> ClassEncryptor | None:
        encryptor = self._encryptors.get(key_scope)
        if encryptor is None:
            parts = b""
            for name in key_scope.classes:
                if not (part := self._part(key_scope.row, name)):
                    return None
                parts += part
            encryptor = self._encryptors[key_scope] = ClassEncryptor(
                self.tenant_key, key_scope.encoded(), parts
            )
        return encryptor

    def _part(self, row: bytes, name: str) -> bytes:
        seed = self.seeds.get(row[:ROW_BYTES])
        if not seed:
            return self._parts.get(row, {}).get(name, b"")
        part = derive_key_part(seed, name)
        return part if len(row) == ROW_BYTES else derive_item_key_part(part, row)


class ClassEncryptor(Encryptor):
    """Encrypts and decrypts the values of one key scope."""

    text_piece_bytes = 180  # leaves space for the key scope

    def __init__(self, tenant_key: bytes, key_scope: bytes, parts: bytes) -> None:
        """Derive the key from the encoded key scope and the concatenated key `parts` of its data classes."""
        self._hmac_key = tenant_key
        self._prefix = key_scope
        key = sha256(b"%b%b%bthaiyyal marked%b" % (_FIRST_BLOCK, tenant_key, parts, key_scope)).digest()
        self._cipher: AESGCM = _import_aes()[0](key)

    def decrypt_bytes(self, encrypted: bytes, head: bytes) -> bytes:
        """Decrypt the nonce and ciphertext that follow the key scope. Raises DecryptionFailed."""
        try:
            return self._cipher.decrypt(encrypted[:_NONCE_BYTES], encrypted[_NONCE_BYTES:], head)
        except _import_aes()[1], ValueError:
            raise DecryptionFailed("a classified value was modified, or belongs to another tenant") from None

    def _encrypt_bytes(self, plain: bytes, head: bytes) -> bytes:
        nonce = os.urandom(_NONCE_BYTES)
        return self._prefix + nonce + self._cipher.encrypt(nonce, plain, head)


@cache
def _import_aes() -> tuple[type[AESGCM], type[Exception]]:
    """Import AES lazily, to save 10 MB in runners that never decrypt anything."""
    from cryptography.exceptions import InvalidTag
    from cryptography.hazmat.primitives.ciphers.aead import AESGCM

    return AESGCM, InvalidTag
