"""The replicated table of signing keys, and its commands.

A key has one name within a tenant. A name may have several keys, so that keys can be rotated.
"""

from __future__ import annotations

from typing import Annotated, Final

from msgspec import Struct

from node.coordinator.state.apply_context import ApplyContext
from node.coordinator.state.commands import AuditDescription, Command
from node.coordinator.state.refusal import Refusal
from node.coordinator.state.row_movers import RowLimit, RowMover
from node.coordinator.state.tables import Rows, Table
from node.schema.json_fields import Doc, JsonName, Timestamp


class SigningKey(Struct, array_like=True, frozen=True, gc=False):
    """A public key. Only its fingerprint is stored, because each signature contains the key."""

    fingerprint: Annotated[str, Doc("The key's fingerprint, as shown by `ssh-keygen -l`.")]
    key_type: Annotated[str, JsonName("type")]
    comment: str
    added_at: Timestamp
    added_by: str


class Signer(Struct, array_like=True, frozen=True):
    """A key owner that policies can refer to in `context.signers`. The row belongs to a tenant."""

    keys: tuple[SigningKey, ...]
    revision: int
    changed_at: float


class Signers(Rows[tuple[str, str], Signer]):
    """All signers, keyed by (tenant, name)."""

    __slots__ = ()

    def of_tenant(self, tenant: str) -> list[tuple[str, SigningKey]]:
        """Return the tenant's (name, key) pairs, sorted by name and then oldest first."""
        names = sorted(name for owner, name in self if owner == tenant)
        return [(name, key) for name in names for key in self[tenant, name].keys]


SIGNERS: Final = Table(
    "signers",
    "tenant TEXT, name TEXT, row BLOB",
    Signers,
    home="tenant",
    mover=RowMover(limit=RowLimit("signers.signers_max", lambda state: state.limits.signers.signers_max)),
)


class AddSigningKey(Command, frozen=True, tag=173):
    """Adds a key under a signer's name. Repeating it changes nothing."""

    tenant: str
    name: str
    fingerprint: str
    key_type: str
    comment: str
    by: str

    def apply(self, context: ApplyContext) -> SigningKey:
        signers, limits = SIGNERS.of(context.state), context.state.limits.signers
        keys = signers.of_tenant(self.tenant)
        for name, key in keys:
            if key.fingerprint == self.fingerprint and name == self.name:
                return key
            if key.fingerprint == self.fingerprint:
                raise Refusal(
                    "conflict",
                    f"this key already belongs to {name}, and a key can have only one signer: remove it "
                    "from that signer first",
                )
        if len(keys) >= limits.keys_per_tenant_max:
            text = f"this tenant already has {len(keys)} signing keys; remove some"
            raise Refusal("overloaded", text, limit="signers.keys_per_tenant_max")
        known = signers.get((self.tenant, self.name))
        if known is None and len(signers) >= limits.signers_max:
            text = f"the tenants of this cluster already have {len(signers)} signers; remove some"
            raise Refusal("overloaded", text, limit="signers.signers_max")
        known = known or Signer((), 0, context.now)
        key = SigningKey(self.fingerprint, self.key_type, self.comment, context.now, self.by)
        signers[self.tenant, self.name] = Signer((*known.keys, key), known.revision + 1, context.now)
        return key

    def audit_description(self) -> AuditDescription:
        return AuditDescription("addSigningKey", self.name, self.fingerprint)


class RemoveSigningKey(Command, frozen=True, tag=174):
    """Removes a key, or all keys of the name if `fingerprint` is empty. Registered versions are not affected."""

    tenant: str
    name: str
    fingerprint: str

    def apply(self, context: ApplyContext) -> None:
        signers = SIGNERS.of(context.state)
        known = signers.get((self.tenant, self.name))
        if known is None:
            raise Refusal(
                "not_found",
                f"{self.name!r} has no signing key; `thaiyyal-node access keys list` lists all keys",
            )
        left = tuple(key for key in known.keys if self.fingerprint not in ("", key.fingerprint))
        if left == known.keys:
            raise Refusal("not_found", f"{self.name} has no key {self.fingerprint}")
        if left:
            signers[self.tenant, self.name] = Signer(left, known.revision + 1, context.now)
        else:
            del signers[self.tenant, self.name]

    def audit_description(self) -> AuditDescription:
        return AuditDescription("removeSigningKey", self.name, self.fingerprint)
