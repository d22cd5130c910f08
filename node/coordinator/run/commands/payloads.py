"""Commands for payloads, which are large values that are stored outside the log."""

from __future__ import annotations

from typing import Final

from node.authorization.caller import DEFAULT_TENANT
from node.coordinator.run.transition import Transition
from node.coordinator.state.auth.access import NO_QUOTA
from node.coordinator.state.commands import AuditDescription, Command, InternalCommand
from node.coordinator.state.effects import CommandResponse
from node.coordinator.state.resources.payloads import PIN_KEEP_S_MAX
from node.coordinator.state.retention_rules import unretained_payloads
from node.schema.feature_levels import LEVEL_0_24
from node.values.references import PayloadManifest, split_hashes

_MOVED_KEEP_S: Final = 3600.0


class PinPayload(InternalCommand, frozen=True, tag=50):
    """Allow the chunks of a payload to be stored for `keep_s`. See node/coordinator/state/resources/payloads.py."""

    size: int
    head: int
    chunks: bytes
    keep_s: float
    tenant: str = DEFAULT_TENANT
    is_rounded: bool = False

    def apply(self, t: Transition) -> CommandResponse:
        manifest = PayloadManifest(self.size, self.head, split_hashes(self.chunks), self.tenant)
        limits = t.state.limits.payloads
        quota = t.state.access.quotas.get(self.tenant, NO_QUOTA).payload_bytes_max
        view = t.state.payloads.pin(manifest, _retained_until(t, self), limits, quota)
        if self.is_rounded and t.state.level >= LEVEL_0_24:
            t.state.payloads.rows[view.hash].is_rounded = True
        return view


class PinMovedPayload(InternalCommand, frozen=True, tag=575):
    """Pin data that follows a tenant from its previous partition, whatever the tenant's quota is.

    The result is empty unless the payload is already stored.
    """

    tenant: str
    size: int
    head: int
    chunks: bytes

    def apply(self, t: Transition) -> bytes:
        manifest = PayloadManifest(self.size, self.head, split_hashes(self.chunks), self.tenant)
        view = t.state.payloads.pin(manifest, t.now + _MOVED_KEEP_S, t.state.limits.payloads)
        return b"stored" if view.stored else b""


class PayloadStored(Command, frozen=True, tag=51):
    """Record that a majority of voters has a payload on disk, so that commands may refer to it."""

    tenant_from = ("hash", "payload")
    hash: bytes
    keep_s: float

    def apply(self, t: Transition) -> CommandResponse:
        return t.state.payloads.store(self.hash, _retained_until(t, self))

    def audit_description(self) -> AuditDescription:
        return AuditDescription("putPayload", self.hash.hex())


class DropPayloads(InternalCommand, frozen=True, tag=52):
    """Delete these payloads, unless they are still needed."""

    hashes: list[bytes]

    def apply(self, t: Transition) -> CommandResponse:
        return t.state.payloads.drop(unretained_payloads(t.state, self.hashes), t.now)


def _retained_until(t: Transition, command: PinPayload | PayloadStored) -> float:
    return t.now + min(max(0.0, command.keep_s), PIN_KEEP_S_MAX)  # this argument order turns NaN into 0
