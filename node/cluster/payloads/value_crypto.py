"""Where the API node seals and opens: values and texts of one tenant, under keys that its `VaultKeeper` has.

What comes from the leader may be sealed under a key that is younger than what this node knows: then it asks once.
What is marked opens for the caller by the leader's leave, or becomes a mask (masking.py).
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, Final, TypeVar

from msgspec import Struct
from msgspec.structs import replace

from node.caller import DEFAULT_TENANT, current_caller
from node.cluster.payloads.masking import keys_for_reader
from node.cluster.payloads.offload import offload_if_large
from node.cluster.rpc.queries import LeaderCaller
from node.cluster.vault_manager import VaultManager
from node.coordinator.engine import StepView
from node.coordinator.state.feature_levels import LEVEL
from node.errors import Forbidden, RequestInvalid, Unavailable
from node.language.codec import CodecError, to_legacy_encoding
from node.values.classified_format import (
    CLASSIFIED_TOKEN_PREFIX,
    HEAD_BYTES,
    KeyScope,
    is_classified_value,
    key_scope_at,
    key_scopes_in,
    key_scopes_in_text,
)
from node.values.encrypted_format import (
    ENCRYPTED_MARKER,
    ENCRYPTED_TEXT_MARKER,
    ENCRYPTED_TEXT_MARKER_BYTES,
    replace_encrypted,
    tokens_in,
    wrap_encrypted_body,
)
from node.values.encryption import DecryptionFailed, TenantEncryptor

T = TypeVar("T")

_WITH_TEXTS: Final = (str, Struct, list, dict)  # a union that is made for each field costs more than the look


def callers_tenant() -> str:
    """Whose things a request sees and changes."""
    caller = current_caller()
    return caller.tenant if caller is not None else DEFAULT_TENANT


class ValueCrypto:
    """The API node's side of sealing."""

    def __init__(self, vault: VaultManager, level: Callable[[], int] = lambda: LEVEL) -> None:
        """`level`: the feature level of the cluster, as far as this node knows."""
        self._vault = vault
        self._level = level
        self.call_leader: LeaderCaller | None = None
        """The leader, once the engine is made."""
        self.can_classify: Final = vault.has_masters

    @property
    def has_older_members(self) -> bool:
        """Whether release 0.1.0 has to read what enters."""
        return self._level() < 2

    def for_members(self, value: bytes) -> bytes:
        """An encoded value as all members read it. Raises RequestInvalid."""
        if not self.has_older_members:
            return value
        try:
            return to_legacy_encoding(value)
        except CodecError as error:
            raise RequestInvalid(f"the value cannot be kept: {error}", status=400) from None

    async def encryptor_for_new(self, tenant: str | None = None) -> TenantEncryptor | None:
        """To seal what enters; None: the tenant's values are not sealed. Raises KeyMissing, Unavailable."""
        return await self._vault.encryptor_for_new(callers_tenant() if tenant is None else tenant)

    def may_have_marks(self, tenant: str, *, or_unheard: bool = False) -> bool:
        """Is it worth asking the leader? `or_unheard`: also if the tenant's first marks are younger than what this node
        knows."""
        return self.can_classify and (
            self._vault.has_class_key(tenant) or (or_unheard and self._level() >= 8)
        )

    async def class_key(self, tenant: str) -> bytes:
        """See `VaultKeeper.ready_class_key`."""
        return self._vault.class_key(tenant) or await self._vault.ready_class_key(tenant)

    async def values(self, values: Sequence[bytes], tenant: str | None = None) -> list[bytes]:
        """Encoded values as the caller may see them. Raises KeyMissing, Unavailable."""
        return (await self.answer(None, values, tenant))[1]

    async def texts(self, found: T, tenant: str | None = None) -> T:
        """The same of the sealed texts in a struct, list or dict."""
        return (await self.answer(found, (), tenant))[0]

    async def answer(
        self,
        found: T,
        values: Sequence[bytes],
        tenant: str | None = None,
        *,
        is_own: bool = False,
        is_whole: bool = False,
    ) -> tuple[T, list[bytes]]:
        """Both, under one record. `is_own`: see `keys_for_reader`. `is_whole`: a mask will not do, and raises
        Forbidden."""
        tenant = callers_tenant() if tenant is None else tenant
        found, locks = (found, set()) if found is None else await self._decrypt_texts(found, tenant)
        size = sum(map(len, values))
        decrypted = (
            list(values)
            if all(map(is_classified_value, values))
            else await self._decrypt_values(values, size, tenant)
        )
        if decrypted:
            locks.update(*await offload_if_large(size, lambda: list(map(key_scopes_in, decrypted))))
        tenant_key = self._vault.class_key(tenant) if locks else None
        if locks and tenant_key is None:
            await self._vault.catch_up(tenant)
            tenant_key = self._vault.class_key(tenant)
        if tenant_key is None or self.call_leader is None:  # nothing is marked, whatever it looks like
            return found, decrypted
        keys, masked = await keys_for_reader(self.call_leader, tenant, tenant_key, locks, is_own=is_own)
        if is_whole and (denied := [lock for lock in locks if not keys.can_decrypt(lock)]):
            raise Forbidden(f"this needs a value of which you see only the mask, {masked(min(denied))}")
        try:
            readable = await offload_if_large(
                size, lambda: [keys.decrypt(each, masked) for each in decrypted]
            )
            return _map_encrypted_texts(found, lambda text: keys.decrypt_text(text, masked)), readable
        except DecryptionFailed as error:
            raise Unavailable(f"a value cannot be opened: {error}") from None

    async def _decrypt_values(self, values: Sequence[bytes], size: int, tenant: str) -> list[bytes]:
        """Opened as far as they are under keys of the tenant."""
        if not await offload_if_large(
            size,
            lambda: any(ENCRYPTED_MARKER in each or ENCRYPTED_TEXT_MARKER_BYTES in each for each in values),
        ):
            return list(values)
        encryptor = self._vault.encryptor(tenant)
        decrypted = await offload_if_large(size, lambda: _try_decrypt(values, encryptor))
        if decrypted is not None:
            return decrypted
        await self._vault.catch_up(tenant)
        encryptor = self._vault.encryptor(tenant)
        try:
            return await offload_if_large(size, lambda: _decrypt_all(values, encryptor))
        except DecryptionFailed as error:
            raise Unavailable(f"a value cannot be opened: {error}") from None

    async def _decrypt_texts(self, found: T, tenant: str) -> tuple[T, set[KeyScope]]:
        """The same of texts, and the locks of those that are marked."""
        encrypted: list[str] = []

        def note(text: str) -> str:
            encrypted.append(text)
            return text

        _map_encrypted_texts(found, note)
        if not encrypted:
            return found, set()
        locks = {lock for text in encrypted for lock in key_scopes_in_text(text)}
        tokens = [
            token
            for text in encrypted
            for token in tokens_in(text)
            if not token.startswith(CLASSIFIED_TOKEN_PREFIX)
        ]
        if locks and not tokens:
            return found, locks
        encryptor = self._vault.encryptor(tenant)
        if encryptor is None or not all(map(encryptor.has_key_for, tokens)):
            await self._vault.catch_up(tenant)
            encryptor = self._vault.encryptor(tenant)
        if encryptor is None:  # nothing of the tenant is sealed: a step has written what looks so
            return found, locks
        decrypted: T = _map_encrypted_texts(found, encryptor.decrypt_text)
        return decrypted, locks


def _try_decrypt(values: Sequence[bytes], encryptor: TenantEncryptor | None) -> list[bytes] | None:
    """None: it may take a key that is younger than what this node knows."""
    if encryptor is None and any(ENCRYPTED_TEXT_MARKER_BYTES in value for value in values):
        return None
    try:
        return _decrypt_all(values, encryptor)
    except DecryptionFailed:
        return None


def _decrypt_all(values: Sequence[bytes], encryptor: TenantEncryptor | None) -> list[bytes]:
    """`sealer` None: nothing of the tenant is sealed, and a step has written what looks so. Raises SealBroken."""
    if encryptor is None:
        return [replace_encrypted(value, _unknown) for value in values]
    return [encryptor.decrypt(value) for value in values]


def _unknown(body: bytes) -> bytes:
    if key_scope_at(body, HEAD_BYTES) is not None:
        return wrap_encrypted_body(body)
    raise DecryptionFailed("it is sealed under a key that the cluster does not have")


def _map_encrypted_texts(found: Any, by: Callable[[str], str]) -> Any:
    """With `by` of each text that has TEXT_MARK; the same object when there is none."""
    if isinstance(found, str):
        return by(found) if ENCRYPTED_TEXT_MARKER in found else found
    if type(found) is StepView and found.error is None and found.waits_for is None:  # one of thousands
        return found
    if isinstance(found, Struct):
        changed = {}
        for name in found.__struct_fields__:
            value = getattr(found, name)
            if isinstance(value, _WITH_TEXTS):
                new = _map_encrypted_texts(value, by)
                if new is not value:
                    changed[name] = new
        return replace(found, **changed) if changed else found
    if isinstance(found, list):
        items = [_map_encrypted_texts(item, by) for item in found]
        return items if any(a is not b for a, b in zip(items, found, strict=True)) else found
    if isinstance(found, dict):
        entries = {key: _map_encrypted_texts(value, by) for key, value in found.items()}
        return entries if any(entries[key] is not found[key] for key in found) else found
    return found
