"""Re-encrypts a value or text of a past execution under its key row, however it was stored before."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from node.cluster.payloads.service import PayloadService
from node.errors import NotFound
from node.features.privacy.protection.partial_masks import status_words
from node.language import codec
from node.language.values import Value
from node.values.class_keys import ClassEncryptor, ClassKeys, DataErased, new_seed
from node.values.classified_format import (
    DataClasses,
    KeyScope,
    key_scope_of,
    key_scopes_in,
    key_scopes_in_text,
    mask,
    merge_classes,
)
from node.values.encrypted_format import (
    for_store,
    from_store,
    replace_encrypted,
    split_at_encrypted,
    wrap_encrypted_body,
)
from node.values.encryption import NO_ENCRYPTION, TenantEncryptor
from node.values.error_texts import BREAKER_PHRASES, normalize_error_text
from node.values.references import (
    REFERENCE_MARKER,
    PayloadReference,
    array_of,
    fields_of,
    find_references,
    items_of,
    object_of,
    reference_of,
    replace_references,
)

_NIL: Final = b"\xc0"


class PayloadRewriter:
    """Reads and rewrites the payloads of one tenant."""

    def __init__(self, payloads: PayloadService, tenant: str, *, is_dry: bool) -> None:
        self._payloads = payloads
        self._tenant = tenant
        self._is_dry = is_dry

    async def read(self, reference: PayloadReference) -> bytes | None:
        """Return the value of a payload, or None if it has expired."""
        try:
            return from_store(
                b"".join([chunk async for chunk in self._payloads.read(reference.hash, self._tenant)])
            )
        except NotFound:
            return None

    async def rewrite(
        self, reference: PayloadReference, transform: Callable[[bytes], bytes]
    ) -> PayloadReference:
        """Transform the value of a payload, and return a reference to the result. A dry run stores nothing."""
        value = await self.read(reference)
        if value is None or (new := await asyncio.to_thread(transform, value)) == value:
            return reference
        if self._is_dry:
            return reference._replace(hash=bytes(len(reference.hash)))
        return await self._payloads.keep(for_store(new), tenant=self._tenant)


class ValueReencryptor:
    """Re-encrypts the values of one execution.

    A value that already has the required data classes, or is erased, stays byte for byte the same. No value loses a
    data class.
    """

    def __init__(
        self, keys: ClassKeys, row: bytes, tenant_encryptor: TenantEncryptor | None, payloads: PayloadRewriter
    ) -> None:
        self.keys: Final = keys
        self.tenant_encryptor: Final = tenant_encryptor
        self._row = row
        self._payloads = payloads
        self.used_classes: set[str] = set()
        self.has_erased = False

    async def read_plaintext(self, value: bytes) -> Value:
        """Decrypt and decode a value. Erased or expired data becomes null."""
        try:
            return codec.decode(self._decrypt(await self._resolve_references(value), set()))
        except DataErased:
            return None

    async def has_classes(self, value: bytes, required: DataClasses) -> bool:
        """Return whether a value is encrypted with all `required` data classes, or has expired."""
        if not required:
            return True
        filled = await self._resolve_references(value)
        return filled == _NIL != value or set(required) <= set(
            merge_classes(*[key_scope.classes for key_scope in key_scopes_in(filled)])
        )

    async def reencrypt_value(self, value: bytes, required: DataClasses) -> bytes:
        """Re-encrypt an encoded value. The payloads that it refers to are stored again."""
        if not required or not value:
            return value
        if REFERENCE_MARKER in value:
            if (reference := reference_of(value)) is not None:
                return (
                    await self._payloads.rewrite(reference, lambda big: self._encrypt_value(big, required))
                ).encoded()
            if (fields := fields_of(value)) is not None:
                return object_of(
                    [(name, await self.reencrypt_value(each, required)) for name, each in fields]
                )
            if (items := items_of(value)) is not None:
                return array_of([await self.reencrypt_value(each, required) for each in items])
        return self._encrypt_value(value, required)

    def reencrypt_text(self, text: str, required: DataClasses, code: str = "") -> str:
        """Encrypt all of a text, except the HTTP status in the message of an error with this `code`.

        The readable parts of a partly masked text are encrypted too, because they may be personal data now.
        """
        if not required:
            return text
        stored = text if self.tenant_encryptor is None else self.tenant_encryptor.decrypt_text(text)
        plain = self.keys.decrypt_text(stored, lambda lock: mask(lock.classes))
        status = status_words(plain, code)
        parts: list[str] = []
        for part, is_encrypted in split_at_encrypted(stored):
            before, readable, after = (
                part.partition(status) if status and not is_encrypted else (part, "", "")
            )
            readable = (self.tenant_encryptor or NO_ENCRYPTION).encrypt_text(readable)
            parts += self._encrypt_text(before, required), readable, self._encrypt_text(after, required)
        return "".join(parts)

    def _encrypt_text(self, text: str, required: DataClasses) -> str:
        key_scopes = key_scopes_in_text(text)
        if not text or (
            key_scopes and all(set(required) <= set(key_scope.classes) for key_scope in key_scopes)
        ):
            return text
        with suppress(DataErased):
            plain = self.keys.decrypt_text(text)
            return self._encryptor(required, key_scopes).encrypt_text(
                plain, phrases=BREAKER_PHRASES, like=normalize_error_text
            )
        return text

    def _encrypt_value(self, value: bytes, required: DataClasses) -> bytes:
        key_scope, key_scopes = key_scope_of(value), set[KeyScope]()
        if key_scope is not None and set(required) <= set(key_scope.classes):
            return value
        with suppress(DataErased):
            plain = self._decrypt(value, key_scopes)
            return self._encryptor(required, key_scopes).encrypt(plain)
        # Some of the value is erased. The texts in it may still have readable parts.
        return replace_encrypted(value, wrap_encrypted_body, lambda text: self.reencrypt_text(text, required))

    def _encryptor(self, required: DataClasses, old_scopes: set[KeyScope]) -> ClassEncryptor:
        """Return an encryptor for the required data classes plus the previous ones.

        If one of them was erased from the key row, a throwaway key is used, which erases this value too.
        """
        classes = merge_classes(required, *[key_scope.classes for key_scope in old_scopes])
        self.used_classes.update(classes)
        key_scope = KeyScope(self._row, classes)
        if self.keys.can_decrypt(key_scope):
            return self.keys.encryptor(key_scope)
        self.has_erased = True
        return ClassKeys(self.keys.tenant_key, seeds={self._row: new_seed()}).encryptor(key_scope)

    def _decrypt(self, value: bytes, key_scopes: set[KeyScope]) -> bytes:
        return self.keys.decrypt(
            value if self.tenant_encryptor is None else self.tenant_encryptor.decrypt(value), seen=key_scopes
        )

    async def _resolve_references(self, value: bytes) -> bytes:
        read = {
            reference: await self._payloads.read(reference) or _NIL for reference in find_references(value)
        }
        return replace_references(value, read.__getitem__)
