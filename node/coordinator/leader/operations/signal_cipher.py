"""Decrypts signals and decisions so that the leader can validate them, and encrypts them for the log."""

from __future__ import annotations

from collections.abc import Sequence

from node.authorization.caller import acting_as
from node.coordinator.leader.security.value_guard import SignalEncryption, SignalEncryptor, ValueGuard
from node.coordinator.replica import Replica
from node.coordinator.run.approvals.approval_quorum import PLAINTEXT_FIELDS
from node.coordinator.state.executions.execution import Execution
from node.language.messages import ControlPlan
from node.schema.feature_levels import LEVEL_0_24
from node.values.references import fields_of, object_of


class DecryptedName(str):
    """An approver's name that is stored under the execution's keys. Callers get only `encrypted` or `masked`."""

    __slots__ = ("encrypted", "masked")
    encrypted: str
    masked: str

    @classmethod
    def of(cls, name: str, encrypted: str, masked: str) -> DecryptedName:
        found = cls(name)
        found.encrypted = encrypted
        found.masked = masked
        return found


def approvers_for_callers(approvers: Sequence[str]) -> list[str]:
    """Return the distinct approvers, with each `DecryptedName` in its encrypted form."""
    return [name.encrypted if isinstance(name, DecryptedName) else name for name in dict.fromkeys(approvers)]


def masked_approvers(approvers: Sequence[str]) -> list[str]:
    """Return the distinct approvers, with each `DecryptedName` in its masked form."""
    return [name.masked if isinstance(name, DecryptedName) else name for name in dict.fromkeys(approvers)]


class SignalCipher:
    """Encrypts and decrypts the values that callers send to an execution."""

    def __init__(self, replica: Replica) -> None:
        self._replica = replica
        self._guard = replica.state.extensions.only(ValueGuard)
        self.encryption: SignalEncryption | None = None
        """Access to the encryption keys, or None if this node encrypts nothing."""

    def stored_digest(
        self, tenant: str, digest: str, earlier: str | None = None, *, is_classified: bool
    ) -> str:
        """Return the form in which a signal's digest is stored: `earlier` if that is one of its forms.

        The result is "" below feature level 21.
        """
        if not digest or self._replica.state.level < LEVEL_0_24:
            return ""
        forms = (
            self.encryption.business_key_forms(tenant, digest, is_classified)
            if self.encryption
            else (digest,)
        )
        return earlier if earlier is not None and earlier in forms else forms[0]

    async def decrypt(self, x: Execution, value: bytes) -> bytes:
        """Return a value's plaintext, for use within the node only."""
        with acting_as(None):  # The plaintext is never returned to the caller.
            return value if self.encryption is None else (await self.encryption.values([value], x.tenant))[0]

    async def decrypt_approvers(self, x: Execution, approvers: list[str]) -> list[str]:
        """Decrypt the approvers' names, for comparison within the node only."""
        with acting_as(None):
            decrypted = (
                approvers if self.encryption is None else await self.encryption.texts(approvers, x.tenant)
            )
        if not x.key_rows:
            return decrypted
        pairs = zip(decrypted, approvers, strict=True)
        return [
            DecryptedName.of(name, stored, masked)
            if (masked := self._guard.mask_text(stored)) != stored
            else name
            for name, stored in pairs
        ]

    async def encrypt(self, x: Execution, value: bytes) -> bytes:
        """Encrypt a value with the tenant's key, if the tenant has one."""
        encryptor = None if self.encryption is None else await self.encryption.encryptor_for_new(x.tenant)
        return value if encryptor is None else encryptor.encrypt(value)

    async def encrypt_fields(self, x: Execution, decision: bytes, encryptor: SignalEncryptor | None) -> bytes:
        """Encrypt each field of a decision, except those that the replicas must read."""
        if encryptor is None and self.encryption is not None:
            encryptor = await self.encryption.encryptor_for_new(x.tenant)
        fields = fields_of(decision)
        if encryptor is None or fields is None:
            return decision
        return object_of(
            [
                (field, value if field in PLAINTEXT_FIELDS else encryptor.encrypt(value))
                for field, value in fields
            ]
        )

    async def encrypt_for_steps(
        self, x: Execution, plan: ControlPlan, steps: Sequence[str] | None, value: bytes
    ) -> bytes:
        """Encrypt a value for these steps with the execution's keys, unless that was done.

        The node that received the request normally encrypts it, but may not have known yet that the tenant uses
        such keys.
        """
        encryptor = (
            await self.step_encryptor(x, plan, steps)
            if x.key_rows and not self._guard.may_be_encrypted(value)
            else None
        )
        return value if encryptor is None else encryptor.encrypt(await self.decrypt(x, value))

    async def step_encryptor(
        self, x: Execution, plan: ControlPlan, steps: Sequence[str] | None
    ) -> SignalEncryptor | None:
        """See `ValueGuard.encryptor_for`."""
        return await self._guard.encryptor_for(self._replica.state, self.encryption, x, plan, steps)
