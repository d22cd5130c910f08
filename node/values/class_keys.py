"""Sealing marked values: AES-256-GCM under a key that needs the tenant's key of classes, and a row (marked.py).

    part of a class   KDF(the row's seed, class); of an item: KDF(that, the item's row)
    key of a value    KDF(the tenant's key of classes and the part of each of its classes, its lock)

So a row opens nothing by itself, and nothing opens without it. A key seals the few values of one execution: its nonces
are random. KDF is the one-step derivation of NIST SP 800-56C with SHA-256. Every start and task needs several keys, and
an HMAC under a new key takes four times as long.
"""

from __future__ import annotations

import hmac
import os
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import cache, lru_cache
from hashlib import sha256
from typing import TYPE_CHECKING, Final

from node.values.marked import HEAD_BYTES, ITEM_BYTES, ROW_BYTES, Lock, lock_at, token_bytes
from node.values.references import text_element
from node.values.sealed import body_of, extension, rewritten, rewritten_texts
from node.values.sealing import SealBroken, Seals
from node.values.subjects import DIGEST_BYTES, SubjectInvalid, normal_form, subjects_max

if TYPE_CHECKING:
    from cryptography.hazmat.primitives.ciphers.aead import AESGCM

SEED_BYTES: Final = 16
_NONCE_BYTES: Final = 12
_FIRST_BLOCK: Final = b"\0\0\0\1"  # the counter of the KDF

Parts = Mapping[bytes, Mapping[str, bytes]]
"""Row -> class -> its part."""
Mask = Callable[[Lock], str]
"""What stands for a value whose keys are not here; or it raises."""


class Erased(SealBroken):
    """The key of a value is gone."""


def new_seed() -> bytes:
    """Of a row."""
    return os.urandom(SEED_BYTES)


def part_of(seed: bytes, name: str) -> bytes:
    """What a row gives to the keys of this class."""
    return sha256(b"%b%bclass %b" % (_FIRST_BLOCK, seed, name.encode())).digest()[:SEED_BYTES]


def part_of_item(part: bytes, row: bytes) -> bytes:
    """The same of an item's row, by that of its execution."""
    return sha256(b"%b%bitem %b" % (_FIRST_BLOCK, part, row)).digest()[:SEED_BYTES]


def item_row(within: bytes, seed: bytes, subjects: bytes) -> bytes:
    """The id of the row for items about these subjects. Without the execution's seed it tells nothing of them."""
    return within[:ROW_BYTES] + hmac.digest(seed, b"item " + within + subjects, "sha256")[:ITEM_BYTES]


def digests_of(tenant_key: bytes, subjects: Iterable[str]) -> bytes:
    """What is kept of these subjects, joined. Raises SubjectInvalid."""
    found = set()
    for kind, text in map(normal_form, subjects):
        digest = _of_subjects(tenant_key).copy()
        digest.update(text.encode("utf-8", "surrogatepass"))
        found.add(kind + digest.digest()[: DIGEST_BYTES - 1])
    if len(found) > subjects_max:
        raise SubjectInvalid(
            f"there are {len(found)} subjects (limit {subjects_max}): give a loop's items their own, by `subject` at "
            "for_each"
        )
    return b"".join(sorted(found))


@lru_cache(maxsize=256)
def _of_subjects(tenant_key: bytes) -> hmac.HMAC:
    """To be copied: setting the key is most of the work."""
    return hmac.new(tenant_key, b"thaiyyal subject\0", "sha256")


def refuse(lock: Lock) -> str:
    """The Mask of those who cannot do without the value."""
    raise Erased(f"data of the class {', '.join(lock.classes)} is erased")


def sealer_of(tenant_key: bytes, lock: Lock, seed: bytes) -> ClassSealer:
    """For the row of an execution or a kept value, which has this seed."""
    return ClassSealer(tenant_key, lock.encoded(), b"".join([part_of(seed, name) for name in lock.classes]))


class ClassKeys:
    """What one task or request can seal and open: by the seeds of rows, or by single parts."""

    __slots__ = ("_parts", "_sealers", "seeds", "tenant_key")

    def __init__(
        self, tenant_key: bytes, *, seeds: Mapping[bytes, bytes] | None = None, parts: Parts | None = None
    ) -> None:
        self.tenant_key: Final = tenant_key
        self.seeds: Final = seeds or {}
        self._parts = parts or {}
        self._sealers: dict[Lock, ClassSealer] = {}

    def sealer(self, lock: Lock) -> ClassSealer:
        """Raises Erased."""
        sealer = self._sealer(lock)
        if sealer is None:
            raise Erased(refuse(lock))
        return sealer

    def can_open(self, lock: Lock) -> bool:
        """Are all its keys here?"""
        return self._sealer(lock) is not None

    def open(self, value: bytes, mask: Mask = refuse, seen: set[Lock] | None = None) -> bytes:
        """The encoded value with what is marked in it opened, or masked; `seen` gets the locks. Raises SealBroken,
        ReferenceInvalid."""

        def opened(body: bytes) -> bytes:
            found = lock_at(body, HEAD_BYTES)
            if found is None:
                return extension(body)
            if seen is not None:
                seen.add(found[0])
            plain = self._opened(found[0], body[found[1] :], body[:HEAD_BYTES])
            return text_element(mask(found[0])) if plain is None else plain

        body = body_of(value)
        if body is not None:
            return opened(body)
        return rewritten(value, opened, lambda text: self.open_text(text, mask, seen))

    def open_text(self, text: str, mask: Mask = refuse, seen: set[Lock] | None = None) -> str:
        """The same of a text. The pieces of one that stays closed become one mask."""

        def opened(tokens: Sequence[str]) -> str | None:
            sealed = [token_bytes(token) for token in tokens]
            found = lock_at(sealed[0])
            if found is None:
                return None
            lock, end = found
            if seen is not None:
                seen.add(lock)
            if not self.can_open(lock):
                return mask(lock)
            try:
                pieces = [self._opened(lock, each[end:], b"text") or b"" for each in sealed]
            except SealBroken:
                return None
            return b"".join(pieces).decode("utf-8", "replace")

        return rewritten_texts(text, opened, key=lambda token: lock_at(token_bytes(token)))

    def _opened(self, lock: Lock, sealed: bytes, head: bytes) -> bytes | None:
        sealer = self._sealer(lock)
        return None if sealer is None else sealer.opened(sealed, head)

    def _sealer(self, lock: Lock) -> ClassSealer | None:
        sealer = self._sealers.get(lock)
        if sealer is None:
            parts = b""
            for name in lock.classes:
                if not (part := self._part(lock.row, name)):
                    return None
                parts += part
            sealer = self._sealers[lock] = ClassSealer(self.tenant_key, lock.encoded(), parts)
        return sealer

    def _part(self, row: bytes, name: str) -> bytes:
        seed = self.seeds.get(row[:ROW_BYTES])
        if not seed:
            return self._parts.get(row, {}).get(name, b"")
        part = part_of(seed, name)
        return part if len(row) == ROW_BYTES else part_of_item(part, row)


class ClassSealer(Seals):
    """Seals and opens under one lock."""

    text_piece_bytes = 180  # the lock takes room, too

    def __init__(self, tenant_key: bytes, lock: bytes, parts: bytes) -> None:
        """`lock`: encoded; `parts`: of its classes, joined."""
        self._first = tenant_key
        self._prefix = lock
        key = sha256(b"%b%b%bthaiyyal marked%b" % (_FIRST_BLOCK, tenant_key, parts, lock)).digest()
        self._cipher: AESGCM = _aes()[0](key)

    def opened(self, sealed: bytes, head: bytes) -> bytes:
        """What stands behind the lock. Raises SealBroken."""
        try:
            return self._cipher.decrypt(sealed[:_NONCE_BYTES], sealed[_NONCE_BYTES:], head)
        except (_aes()[1], ValueError):
            raise SealBroken("a marked value was changed, or is not of this tenant") from None

    def _sealed(self, plain: bytes, head: bytes) -> bytes:
        nonce = os.urandom(_NONCE_BYTES)
        return self._prefix + nonce + self._cipher.encrypt(nonce, plain, head)


@cache
def _aes() -> tuple[type[AESGCM], type[Exception]]:
    """Not above: it takes 10 MB, which runners that open nothing need not pay."""
    from cryptography.exceptions import InvalidTag
    from cryptography.hazmat.primitives.ciphers.aead import AESGCM

    return AESGCM, InvalidTag
