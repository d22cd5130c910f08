"""Gets a reader's keys for classified values from the leader. Values without a key are masked."""

from __future__ import annotations

from collections.abc import Collection
from typing import Final

from node.authorization.caller import current_caller
from node.cluster.classified_data import NO_KEY
from node.cluster.payloads.masking import ReaderKeys, recorded_reads
from node.cluster.rpc.queries import LeaderCaller
from node.errors import ThaiyyalError
from node.features.privacy.protection.queries import GetReaderKeys
from node.values.class_keys import ClassKeys, MaskFunction
from node.values.classified_format import ROW_BYTES, KeyScope, mask
from node.values.credentials import CREDENTIALS

_LOCKS_MAX: Final = 5_000  # per query, about 0.1 s of the leader's time


class ReleasedReaderKeys(ReaderKeys):
    """Requests the keys from the leader, which records each read."""

    async def keys_for_reader(
        self,
        call_leader: LeaderCaller,
        tenant: str,
        tenant_key: bytes,
        locks: Collection[KeyScope],
        *,
        is_own: bool = False,
    ) -> tuple[ClassKeys, MaskFunction]:
        known = recorded_reads.get() if current_caller() is not None else None
        wanted = sorted([lock for lock in locks if lock.classes])
        parts: dict[bytes, dict[str, bytes]] = {}
        reasons: dict[KeyScope, str] = {}
        for at in range(0, len(wanted), _LOCKS_MAX):
            some = wanted[at : at + _LOCKS_MAX]
            recorded = some if is_own else [lock for lock in some if known and _read_entries(lock) <= known]
            response = await call_leader(GetReaderKeys(tenant, some, recorded), stale=is_own)
            if is_own and NO_KEY in response.whys:  # this node's replica is behind
                response = await call_leader(GetReaderKeys(tenant, some, recorded))
            for row, found in response.parts.items():
                parts.setdefault(row, {}).update(found)
            for lock, why in zip(some, response.whys, strict=True):
                if why is not None:
                    reasons[lock] = why
                elif known is not None and not is_own:
                    known |= _read_entries(lock)
        return ClassKeys(tenant_key, parts=parts), lambda lock: mask(lock.classes, reasons.get(lock, ""))

    async def shows_credentials(self, call_leader: LeaderCaller, tenant: str) -> bool:
        try:
            [why] = (await call_leader(GetReaderKeys(tenant, [CREDENTIALS], []), stale=True)).whys
        except ThaiyyalError:
            return False
        # A leader of release 0.23.0 looks for a key row.
        return await super().shows_credentials(call_leader, tenant) if why == NO_KEY else why is None


def _read_entries(lock: KeyScope) -> set[tuple[bytes, str]]:
    return {(lock.row[:ROW_BYTES], name) for name in lock.classes}
