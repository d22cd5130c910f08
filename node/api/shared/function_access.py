"""Gives the leader's type checks access to stored values, and to the code of a workflow in this node's hosts."""

from __future__ import annotations

import asyncio
import logging
from functools import partial
from time import monotonic
from typing import TYPE_CHECKING, Final
from weakref import WeakValueDictionary

import msgspec

from node.api.shared.function_replays import FunctionReplayer
from node.cluster.payloads.offload import offload_if_large
from node.coordinator.definition_cache import CompiledDefinition
from node.coordinator.leader.admission.type_checks import NOT_READABLE, UNREAD, Plaintext, Subject
from node.errors import ThaiyyalError
from node.language.messages import NewDataKey
from node.language.values import Value
from node.values.classified_format import key_scopes_in
from node.values.encryption import DecryptionFailed
from node.values.references import PayloadReference, ReferenceInvalid, find_references, replace_references
from node.worker.hosts.interfaces import HostFailed
from node.worker.python_steps.user_steps import to_plain

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

log = logging.getLogger(__name__)

payload_bytes_max: Final = 8 * 1024 * 1024
"""The total size of the payloads that are loaded for one check."""
check_s_max: Final = 10.0
"""The time that a host has for a check, including its start."""
pause_s: Final = 30.0
"""The time for which a package is not asked again after its host has failed."""
checks_at_once_max: Final = 8
"""The number of checks that are sent to the hosts of one package at a time. Others wait, within `check_s_max`."""
_LARGE_AT_ONCE_MAX: Final = 2
_FILE_HEADS: Final = range(0xC7, 0xCA)
_TEXT_CHARS_MAX: Final = 500


class _Response(msgspec.Struct):
    refusal: tuple[str, str] | None


class DeployedFunctions:
    """Implements `FunctionAccess`."""

    def __init__(self, leader: Coordinator) -> None:
        self._leader = leader
        self._replayer = leader.singleton(FunctionReplayer)
        self._large_slots = asyncio.Semaphore(_LARGE_AT_ONCE_MAX)
        self._slots: WeakValueDictionary[tuple[str, str], asyncio.Semaphore] = WeakValueDictionary()
        self._paused_until: dict[tuple[str, str], float] = {}

    async def plaintext(
        self, tenant: str, value: bytes, new_key: NewDataKey | None, *, reads_files: bool
    ) -> Plaintext:
        """See `FunctionAccess`."""
        left, is_whole = payload_bytes_max, True

        def within_limit(reference: PayloadReference) -> bytes:
            nonlocal left, is_whole
            if reference.size > left or (reference.head in _FILE_HEADS and not reads_files):
                is_whole = False
                return UNREAD
            left -= reference.size
            return reference.encoded()

        try:
            value = replace_references(value, within_limit)
            if not find_references(value):
                return await self._decrypted(tenant, value, new_key, is_whole)
            async with self._large_slots:
                return await self._decrypted(tenant, value, new_key, is_whole)
        except ThaiyyalError, DecryptionFailed, ReferenceInvalid:
            return NOT_READABLE

    async def _decrypted(
        self, tenant: str, value: bytes, new_key: NewDataKey | None, is_whole: bool
    ) -> Plaintext:
        value = await self._replayer.without_tenant_encryption(tenant, value)
        locks = sorted(await offload_if_large(len(value), partial(key_scopes_in, value)))
        keys = await self._replayer.class_keys(
            tenant, locks, {} if new_key is None else {new_key.id: new_key.seed}
        )
        if keys is None:
            return Plaintext(value, self._replayer.node.vault.encryptor(tenant) is not None, is_whole)
        if isinstance(keys, str):
            return NOT_READABLE
        return Plaintext(await offload_if_large(len(value), partial(keys.decrypt, value)), True, is_whole)

    async def refusal(
        self, tenant: str, compiled: CompiledDefinition, subject: Subject, value: Value
    ) -> tuple[str, str] | None:
        """See `FunctionAccess`."""
        name, packages = compiled.workflow_id, self._leader.state.packages.catalog
        pins = (
            pin for pin in compiled.control.packages if pin in packages and name in packages[pin].workflows
        )
        pin = next(pins, "")
        if not pin or self._is_paused(tenant, pin):
            return None
        slots = self._slots.setdefault((tenant, pin), asyncio.Semaphore(checks_at_once_max))
        try:
            async with asyncio.timeout(check_s_max), slots:
                if self._is_paused(tenant, pin):
                    return None
                response = await self._replayer.node.hosts.check_types(
                    pin, tenant, name, subject, to_plain(value)
                )
            found = msgspec.convert(response, _Response).refusal
        except (HostFailed, ThaiyyalError, TimeoutError, msgspec.ValidationError) as error:
            if self._is_paused(tenant, pin):
                return None
            now = monotonic()
            self._paused_until = {key: at for key, at in self._paused_until.items() if at > now}
            self._paused_until[tenant, pin] = now + pause_s
            log.warning(
                "%s could not check a value (%s), so its functions check values when they read them",
                pin,
                getattr(error, "code", type(error).__name__),
                extra={"event": "function.check_failed"},
            )
            return None
        return found and (found[0][:_TEXT_CHARS_MAX], found[1][:_TEXT_CHARS_MAX])

    def _is_paused(self, tenant: str, pin: str) -> bool:
        return self._paused_until.get((tenant, pin), 0.0) > monotonic()
