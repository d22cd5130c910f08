"""Encrypts and decrypts a tenant's values and texts on the API node, with keys from its `VaultManager`.

A value from the leader may use a key that this node does not know yet, in which case the keys are refreshed once.
Classified values are decrypted only if the leader permits it, and are masked otherwise (`masking.py`).
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from itertools import compress
from typing import Any, Final

from msgspec import Struct
from msgspec.structs import replace

from node.authorization.caller import DEFAULT_TENANT, current_caller
from node.authorization.permissions import Permission, permits
from node.cluster.payloads.masking import ReaderKeys
from node.cluster.payloads.offload import offload_if_large
from node.cluster.rpc.queries import LeaderCaller
from node.cluster.vault_manager import VaultManager
from node.coordinator.engine import StepView
from node.coordinator.run.value_protection import UNSUPPORTED
from node.coordinator.state.extensions import Extensions
from node.coordinator.state.feature_levels import LEVEL
from node.errors import Conflict, Forbidden, Unavailable
from node.schema.feature_levels import LEVEL_0_24
from node.values.class_keys import ClassKeys
from node.values.classified_format import (
    CLASSIFIED_TOKEN_PREFIX,
    HEAD_BYTES,
    UPLOADS,
    KeyScope,
    is_classified_value,
    key_scope_at,
    key_scopes_in,
    key_scopes_in_text,
)
from node.values.credentials import Credentials
from node.values.encrypted_format import (
    ENCRYPTED_MARKER,
    ENCRYPTED_TEXT_MARKER,
    ENCRYPTED_TEXT_MARKER_BYTES,
    replace_encrypted,
    tokens_in,
    wrap_encrypted_body,
)
from node.values.encryption import DecryptionFailed, Encryptor, TenantEncryptor
from node.values.policy_keys import KEY_DIGEST

_WITH_TEXTS: Final = (str, Struct, list, dict)  # building a union per field would cost more than the check


def callers_tenant() -> str:
    """Return the current caller's tenant, or the default tenant if there is no caller."""
    caller = current_caller()
    return caller.tenant if caller is not None else DEFAULT_TENANT


class ValueCrypto:
    """Encrypts incoming values and decrypts outgoing ones on the node that serves an API request."""

    def __init__(
        self, vault: VaultManager, extensions: Extensions, level: Callable[[], int] = lambda: LEVEL
    ) -> None:
        """Create the instance. `level` returns the cluster feature level that this node knows."""
        self._vault = vault
        self._level = level
        self.call_leader: LeaderCaller | None = None
        """Calls the leader. It is set when the engine is created."""
        self._reader_keys = extensions.only(ReaderKeys)
        self._refuses_classified = type(self._reader_keys) is ReaderKeys
        self.checks_classification: Final = vault.has_masters or self._refuses_classified
        """Whether this node looks up the classification of small incoming values, to encrypt or to refuse them.

        Otherwise it leaves them to the leader. Every node checks the values that it stores before the leader sees them.
        """

    async def encryptor_for_new(self, tenant: str | None = None) -> TenantEncryptor | None:
        """Return the encryptor for incoming values, or None if the tenant has none. Raises `KeyMissing` or
        `Unavailable`.
        """
        return await self._vault.encryptor_for_new(callers_tenant() if tenant is None else tenant)

    async def encryptor_for_upload(self, tenant: str) -> Encryptor | None:
        """Return the encryptor for an upload, which may turn out to be personal data if the node has a master key."""
        encryptor = await self.encryptor_for_new(tenant)
        if encryptor is not None or self._refuses_classified or self._level() < LEVEL_0_24:
            return encryptor
        return ClassKeys(await self.class_key(tenant)).encryptor(UPLOADS) if self._vault.has_masters else None

    def may_have_marks(self, tenant: str, *, or_unheard: bool = False) -> bool:
        """Return whether the tenant may have classified data, so that the leader should be queried.

        With `or_unheard`, allow for a first classification that this node has not seen yet.
        """
        return or_unheard or self._vault.has_class_key(tenant)

    async def class_key(self, tenant: str) -> bytes:
        """See `VaultManager.ready_class_key`. Raises `Conflict` if no feature protects classified values."""
        if self._refuses_classified:
            raise Conflict(UNSUPPORTED)
        return self._vault.class_key(tenant) or await self._vault.ready_class_key(tenant)

    def business_key_forms(self, tenant: str, key: str, is_classified: bool) -> tuple[str, ...]:
        """Return the forms in which a business key may be stored, the current one first. Raises `KeyMissing`.

        A digest stands for itself, so that callers can use a key as the API shows it.
        """
        if KEY_DIGEST.fullmatch(key):
            return (key,)
        forms = [key]
        if (class_key := self._vault.class_key(tenant)) is not None:
            digest = ClassKeys(class_key).encryptor(KeyScope(b"", ())).hash_text("key", key)
            forms.insert(0 if is_classified else 1, digest)
        if (encryptor := self._vault.encryptor(tenant)) is not None:
            forms.insert(0, encryptor.hash_text("key", key))
        return tuple(forms)

    async def values(self, values: Sequence[bytes], tenant: str | None = None) -> list[bytes]:
        """Decrypt or mask encoded values for the caller. Raises `KeyMissing` or `Unavailable`."""
        return (await self.answer(None, values, tenant))[1]

    async def texts[T](self, found: T, tenant: str | None = None) -> T:
        """Decrypt or mask the encrypted texts in a struct, list or dict for the caller."""
        return (await self.answer(found, (), tenant))[0]

    async def answer[T](
        self,
        found: T,
        values: Sequence[bytes],
        tenant: str | None = None,
        *,
        is_own: bool = False,
        is_whole: bool = False,
    ) -> tuple[T, list[bytes]]:
        """Decrypt both the texts in `found` and the `values`, recording a single read.

        See `ReaderKeys` for `is_own`. With `is_whole`, raise `Forbidden` instead of masking a value.
        """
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
        if tenant_key is None or self.call_leader is None:  # nothing is classified, even if it looks so
            return found, decrypted
        keys, masked = await self._reader_keys.keys_for_reader(
            self.call_leader, tenant, tenant_key, locks, is_own=is_own
        )
        if is_whole and (denied := [lock for lock in locks if not keys.can_decrypt(lock)]):
            raise Forbidden(f"this request needs a value that is masked for you: {masked(min(denied))}")
        try:
            readable = await offload_if_large(
                size, lambda: [keys.decrypt(each, masked) for each in decrypted]
            )
            return _map_encrypted_texts(found, lambda text: keys.decrypt_text(text, masked)), readable
        except DecryptionFailed as error:
            raise Unavailable(f"a value cannot be decrypted: {error}") from None

    async def mask_credentials(
        self, values: list[bytes], tenant: str, *, by_name: Sequence[bool] | None = None
    ) -> list[bytes]:
        """Mask the credentials in the decrypted values of one response, unless the caller may read them.

        `by_name` is false for each value in which only marked strings count. A caller without a role is the node, a
        step, or a recipient that the workflow has chosen, such as the sender of a webhook request.
        """
        caller = current_caller()
        if caller is None or not caller.role or self.call_leader is None:
            return values
        size, named = sum(map(len, values)), values if by_name is None else list(compress(values, by_name))
        others, links = () if by_name is None else values, not permits(caller, Permission.OPERATE)
        found = await offload_if_large(size, lambda: Credentials(named, others, links=links))
        if not found or await self._reader_keys.shows_credentials(self.call_leader, tenant):
            return values
        return await offload_if_large(size, lambda: list(map(found.masked, values)))

    async def _decrypt_values(self, values: Sequence[bytes], size: int, tenant: str) -> list[bytes]:
        """Decrypt the parts of the values that use the tenant's data keys."""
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
            raise Unavailable(f"a value cannot be decrypted: {error}") from None

    async def _decrypt_texts[T](self, found: T, tenant: str) -> tuple[T, set[KeyScope]]:
        """Decrypt the texts that use the tenant's data keys, and also return the locks of classified texts."""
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
        if encryptor is None:  # the tenant has no keys; a step wrote text that looks encrypted
            return found, locks
        decrypted: T = _map_encrypted_texts(found, encryptor.decrypt_text)
        return decrypted, locks


def _try_decrypt(values: Sequence[bytes], encryptor: TenantEncryptor | None) -> list[bytes] | None:
    """Decrypt the values, or return None if they may need a key that this node does not know yet."""
    if encryptor is None and any(ENCRYPTED_TEXT_MARKER_BYTES in value for value in values):
        return None
    try:
        return _decrypt_all(values, encryptor)
    except DecryptionFailed:
        return None


def _decrypt_all(values: Sequence[bytes], encryptor: TenantEncryptor | None) -> list[bytes]:
    """Decrypt the values. Raises `DecryptionFailed`.

    Without an `encryptor`, the tenant has no keys, so text that looks encrypted was written by a step.
    """
    if encryptor is None:
        return [replace_encrypted(value, _unknown) for value in values]
    return [encryptor.decrypt(value) for value in values]


def _unknown(body: bytes) -> bytes:
    if key_scope_at(body, HEAD_BYTES) is not None:
        return wrap_encrypted_body(body)
    raise DecryptionFailed("it is encrypted with a key that the cluster does not have")


def _map_encrypted_texts(found: Any, by: Callable[[str], str]) -> Any:
    """Apply `by` to each text that contains `ENCRYPTED_TEXT_MARKER`. Return the same object if there is none."""
    if isinstance(found, str):
        return by(found) if ENCRYPTED_TEXT_MARKER in found else found
    # fast path: there can be thousands
    if (
        type(found) is StepView
        and found.error is None
        and found.waits_for is None
        and found.late_result is None
    ):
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
