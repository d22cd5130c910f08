"""Encrypts values with AES-256-GCM under a data key of their tenant, in any process that has the key.

Each `TenantEncryptor` (one per tenant and process) has a salt and a counter. Its key is derived from the data key and
the salt, and the nonce is the counter. No nonce is therefore reused, however many processes encrypt and however long a
data key is in use. Random nonces under one key are safe for only about 2^32 values, which a cluster can reach in days.

    value   type byte · ENCRYPTED_MARKER · data key id (4) · salt (12) · counter (8) · ciphertext and tag
    text    the same from the id on, as URL-safe base64; in pieces, so that truncation loses only the end

Some data must be compared without being read: policy keys, cache keys, and requests with the same idempotency key. It
is replaced by an HMAC under the tenant's first data key, so key rotation does not change it.
"""

from __future__ import annotations

import base64
import binascii
import hmac
from collections.abc import Callable, Sequence
from itertools import count
from typing import TYPE_CHECKING, ClassVar, Final

from msgspec import Struct

from node.values.classified_format import CLASSIFIED_KEY_ID, CLASSIFIED_TOKEN_PREFIX, HEAD_BYTES, token_bytes
from node.values.encrypted_format import (
    ENCRYPTED_MARKER,
    ENCRYPTED_TEXT_PLACEHOLDER,
    encrypted_body_of,
    format_encrypted_text,
    replace_encrypted,
    replace_encrypted_texts,
    wrap_encrypted_body,
)
from node.values.references import (
    REFERENCE_MARKER,
    array_of,
    fields_of,
    items_of,
    object_of,
    placeholder_of_type,
    reference_of,
    type_byte_of,
)

if TYPE_CHECKING:
    from cryptography.hazmat.primitives.ciphers.aead import AESGCM

KEY_BYTES: Final = 32
KEY_ID_BYTES: Final = 4
SALT_BYTES: Final = 12
_COUNTER_BYTES: Final = 8
_CIPHERTEXT_OFFSET: Final = KEY_ID_BYTES + SALT_BYTES + _COUNTER_BYTES
_TOKEN_PREFIX_CHARS: Final = 20  # covers the data key id and most of the salt
_CIPHERS_MAX: Final = 4096  # cached derived keys, one per process that encrypted values


class DecryptionFailed(Exception):
    """An encrypted value cannot be decrypted. The message gives the reason."""


class DataKey(Struct, frozen=True):
    """A tenant's data key, as given to processes that may read the tenant's values."""

    id: bytes
    key: bytes

    def __repr__(self) -> str:
        return f"DataKey({self.id.hex()})"


class TenantKeys(Struct, frozen=True):
    """The keys that a process needs to encrypt and decrypt a tenant's values. They are sent only to runners."""

    tenant: str
    keys: list[DataKey]  # oldest first
    current: bytes

    def encryptor(self, salt: bytes) -> TenantEncryptor:
        """Create an encryptor. `salt` must be random and used only once."""
        return TenantEncryptor(self.keys, self.current, salt, self.tenant)


class Encryptor:
    """Base class for encryption with a tenant's data keys or with the keys of data classes (`class_keys.py`)."""

    text_piece_bytes: ClassVar[int] = 300
    """Plaintext bytes per piece of an error message. One encrypted piece fits the 500 characters that lists show."""
    _hmac_key: bytes
    """The key for hashing data that is compared but never read."""

    def _encrypt_bytes(self, plain: bytes, head: bytes) -> bytes:
        raise NotImplementedError

    def encrypt(self, value: bytes) -> bytes:
        """Encrypt an encoded value. References stay readable, because payload retention must see them."""
        if ENCRYPTED_MARKER in value and encrypted_body_of(value) is not None:
            return value
        if REFERENCE_MARKER in value:
            fields, items = fields_of(value), items_of(value)
            if fields is not None:
                return self.encrypt_fields(fields)
            if items is not None:
                return array_of([self.encrypt(item) for item in items])
            if reference_of(value) is not None:
                return value
        head = bytes((placeholder_of_type(type_byte_of(value))[0],)) + ENCRYPTED_MARKER
        return wrap_encrypted_body(head + self._encrypt_bytes(value, head))

    def encrypt_fields(self, fields: Sequence[tuple[bytes, bytes]]) -> bytes:
        """Build an object from encoded (name, value) pairs, with encrypted values and readable names."""
        return object_of([(name, self.encrypt(value)) for name, value in fields])

    def encrypt_text(
        self, text: str, *, phrases: Sequence[str] = (), like: Callable[[str], str] = str
    ) -> str:
        """Encrypt an error message, revealing only which of the `phrases` it contains.

        Messages for which `like` returns the same text get the same fingerprint.
        """
        if not text:
            return text
        return self.encrypt_part(
            text, like(text), [phrase for phrase in phrases if phrase and phrase in text]
        )

    def encrypt_part(self, text: str, compared: str, shown: list[str]) -> str:
        """Encrypt a text even if it is empty. The result has the hash of `compared`, and names the `shown` phrases."""
        digest = self._hmac(b"error", compared.encode("utf-8", "replace"))[:8].hex()
        letters = digest.translate(_LETTERS)
        data = text.encode("utf-8", "replace")
        pieces = []
        for at in range(0, len(data) or 1, self.text_piece_bytes):
            token = self._encrypt_bytes(data[at : at + self.text_piece_bytes], b"text")
            pieces.append(
                format_encrypted_text(letters, base64.urlsafe_b64encode(token).decode().rstrip("="), shown)
            )
            shown = []
        return "".join(pieces)

    # ---- keyed hashes --------------------------------------------------------------------------------------

    def hash_text(self, purpose: str, text: str) -> str:
        """Return a keyed hash that is equal for equal texts and reveals nothing else about them."""
        digest = self._hmac(purpose.encode(), text.encode("utf-8", "surrogatepass"))
        return "~" + base64.urlsafe_b64encode(digest[:18]).decode()

    def digest(self, data: bytes) -> bytes:
        """Return the keyed hash of a whole request."""
        return self._hmac(b"request", data)[:16]

    def _hmac(self, purpose: bytes, data: bytes) -> bytes:
        return hmac.digest(self._hmac_key, b"thaiyyal " + purpose + b"\0" + data, "sha256")


class _NullEncryptor(Encryptor):
    """An encryptor that returns its input unchanged, for data that stays readable."""

    def encrypt(self, value: bytes) -> bytes:
        return value

    def encrypt_text(
        self, text: str, *, phrases: Sequence[str] = (), like: Callable[[str], str] = str
    ) -> str:
        return text

    def encrypt_part(self, text: str, compared: str, shown: list[str]) -> str:
        return text

    def hash_text(self, purpose: str, text: str) -> str:
        return text

    def digest(self, data: bytes) -> bytes:
        return data


NO_ENCRYPTION: Final = _NullEncryptor()


class TenantEncryptor(Encryptor):
    """Encrypts and decrypts the values of one tenant. The methods are thread-safe."""

    def __init__(self, keys: Sequence[DataKey], current: bytes, salt: bytes, tenant: str = "default") -> None:
        """Create an encryptor that encrypts with the data key whose id is `current`.

        `keys` has at least one key, oldest first. `salt` must be random and unique to this object.
        """
        # Imported lazily, to save 10 MB in runners that never decrypt anything.
        from cryptography.exceptions import InvalidTag
        from cryptography.hazmat.primitives.ciphers.aead import AESGCM

        self._cipher_class = AESGCM
        self._decryption_errors: tuple[type[Exception], ...] = (InvalidTag, ValueError)
        self._keys = {key.id: key.key for key in keys}
        self.tenant: Final = tenant
        self._hmac_key = keys[0].key
        self._prefix = current + salt
        self._numbers = count()
        self._ciphers: dict[bytes, AESGCM] = {}
        self._own_cipher = self._cipher_for(self._prefix)

    # ---- values -----------------------------------------------------------------------------------------------

    def decrypt(self, value: bytes) -> bytes:
        """Decrypt all of an encoded value except its classified parts. Raises DecryptionFailed or ReferenceInvalid."""
        body = encrypted_body_of(value)  # most values are encrypted as a whole
        return (
            replace_encrypted(value, self._decrypt_body, self.decrypt_text)
            if body is None
            else self._decrypt_body(body)
        )

    def _decrypt_body(self, body: bytes) -> bytes:
        if body.startswith(CLASSIFIED_KEY_ID, HEAD_BYTES):
            return wrap_encrypted_body(body)
        return self._decrypt_bytes(body[HEAD_BYTES:], body[:HEAD_BYTES])

    def _encrypt_bytes(self, plain: bytes, head: bytes) -> bytes:
        number = next(self._numbers).to_bytes(_COUNTER_BYTES, "big")
        return self._prefix + number + self._own_cipher.encrypt(b"\0\0\0\0" + number, plain, head)

    def _decrypt_bytes(self, encrypted: bytes, head: bytes) -> bytes:
        prefix, number = (
            encrypted[: KEY_ID_BYTES + SALT_BYTES],
            encrypted[KEY_ID_BYTES + SALT_BYTES : _CIPHERTEXT_OFFSET],
        )
        try:
            return self._cipher_for(prefix).decrypt(
                b"\0\0\0\0" + number, encrypted[_CIPHERTEXT_OFFSET:], head
            )
        except self._decryption_errors:
            raise DecryptionFailed("an encrypted value was modified, or belongs to another tenant") from None

    def _cipher_for(self, prefix: bytes) -> AESGCM:
        cipher = self._ciphers.get(prefix)
        if cipher is None:
            key = self._keys.get(prefix[:KEY_ID_BYTES])
            if key is None:
                text = (
                    f"a value is encrypted with the data key {prefix[:KEY_ID_BYTES].hex()}, which is not available "
                    "here"
                )
                raise DecryptionFailed(text)
            if len(self._ciphers) >= _CIPHERS_MAX:
                self._ciphers.clear()
            cipher = self._cipher_class(hmac.digest(key, b"thaiyyal value" + prefix[KEY_ID_BYTES:], "sha256"))
            self._ciphers[prefix] = cipher
        return cipher

    # ---- texts ------------------------------------------------------------------------------------------------

    def decrypt_text(self, text: str) -> str:
        """Decrypt the encrypted texts inside a text, except for truncated pieces."""
        return replace_encrypted_texts(
            text, self._decrypt_tokens, key=lambda token: token[:_TOKEN_PREFIX_CHARS]
        )

    def has_key_for(self, token: str) -> bool:
        """Return whether the data key of a text's token is available. This is False for a malformed token."""
        try:
            return base64.urlsafe_b64decode(token[:8].ljust(8, "="))[:KEY_ID_BYTES] in self._keys
        except binascii.Error:
            return False

    def _decrypt_tokens(self, tokens: Sequence[str]) -> str | None:
        if tokens[0].startswith(CLASSIFIED_TOKEN_PREFIX):
            return None
        try:  # join before decoding: a piece may end inside a character
            return b"".join([self._decrypt_bytes(token_bytes(each), b"text") for each in tokens]).decode(
                "utf-8", "replace"
            )
        except DecryptionFailed:
            return ENCRYPTED_TEXT_PLACEHOLDER


_LETTERS: Final = str.maketrans("0123456789abcdef", "abcdefghijklmnop")
