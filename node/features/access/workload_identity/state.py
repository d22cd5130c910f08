"""The replicated issuer and public keys for workload identity. Private keys never enter the Raft log."""

from __future__ import annotations

from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from node.coordinator.state.apply_context import ApplyContext
from node.coordinator.state.commands import AuditDescription, Command, InternalCommand
from node.coordinator.state.refusal import Refusal
from node.coordinator.state.state import State
from node.coordinator.state.tables import Rows, Table

_ROW_KEY: Final = "issuer"


class WorkloadPublicKey(Struct, frozen=True, array_like=True):
    """A public token key and a CA certificate, which are rotated together."""

    id: str
    modulus: bytes  # The RSA modulus of the token key.
    authority: str  # The CA certificate (PEM).
    life_s: float  # The maximum lifetime of its credentials.
    since: float = 0.0  # Cluster time of its publication, activation or retirement.


class WorkloadIssuerState(Struct, frozen=True, array_like=True):
    """The cluster's issuer and keys.

    The trust domain and a configured issuer survive a restore, so that the configuration of verifiers stays valid.
    """

    revision: int = 0
    domain: str = ""  # The SPIFFE trust domain: the ID of the cluster that first used it.
    issuer: str = ""
    issuer_node: str = ""  # The node whose URL is the issuer, or "" if configured.
    next: WorkloadPublicKey | None = None  # Published, but not signing yet.
    now: WorkloadPublicKey | None = None
    before: tuple[WorkloadPublicKey, ...] = ()  # Retired but still published, oldest first.
    is_new_wanted: bool = False

    def published(self) -> list[WorkloadPublicKey]:
        """Return all published keys, starting with the active one."""
        return [key for key in (self.now, self.next, *self.before) if key is not None]

    def private_key_ids(self) -> list[str]:
        """Return the IDs of the keys whose private parts the voters store."""
        return [key.id for key in (self.now, self.next) if key is not None]

    def without_keys(self) -> WorkloadIssuerState:
        """Return the state with all keys withdrawn, which invalidates everything that they signed."""
        return WorkloadIssuerState(self.revision + 1, self.domain, self.issuer, self.issuer_node)


class WorkloadIssuerRows(Rows[str, WorkloadIssuerState]):
    """A table with a single row, which is created on first use."""

    __slots__ = ()

    def reset_after_recovery(self, now: float) -> None:
        """Drop the keys, and an issuer URL that was not configured, because both belonged to the previous voters."""
        if _ROW_KEY in self:
            issuer_state = self[_ROW_KEY].without_keys()
            self[_ROW_KEY] = (
                replace(issuer_state, issuer="", issuer_node="") if issuer_state.issuer_node else issuer_state
            )

    def voter_revoked(self) -> None:
        """Withdraw all keys, because the revoked voter may have copies."""
        if _ROW_KEY in self:
            self[_ROW_KEY] = self[_ROW_KEY].without_keys()


WORKLOAD_ISSUER: Final = Table(
    "step_names", "name TEXT, row BLOB", WorkloadIssuerRows, home="cluster", shared=True
)
_EMPTY: Final = WorkloadIssuerState()


def get_issuer_state(state: State) -> WorkloadIssuerState:
    """Return the current issuer state, which is empty before first use."""
    return WORKLOAD_ISSUER.of(state).get(_ROW_KEY, _EMPTY)


class SetWorkloadIssuerState(InternalCommand, frozen=True, tag=166):
    """Apply a step of `rotation.py`. The command is refused unless it was computed from the current revision."""

    is_shared = True
    names: WorkloadIssuerState

    def apply(self, context: ApplyContext) -> None:
        if self.names.revision != get_issuer_state(context.state).revision + 1:
            raise Refusal("conflict", "the workload identity keys were changed concurrently")
        WORKLOAD_ISSUER.of(context.state)[_ROW_KEY] = self.names


class RotateWorkloadKeys(Command, frozen=True, tag=167):
    """Request a new key. With `at_once`, also withdraw all existing keys."""

    is_shared = True
    at_once: bool

    def apply(self, context: ApplyContext) -> None:
        issuer_state = get_issuer_state(context.state)
        if self.at_once:
            WORKLOAD_ISSUER.of(context.state)[_ROW_KEY] = issuer_state.without_keys()
        elif issuer_state.now is not None and issuer_state.next is None:
            WORKLOAD_ISSUER.of(context.state)[_ROW_KEY] = replace(
                issuer_state, revision=issuer_state.revision + 1, is_new_wanted=True
            )

    def audit_description(self) -> AuditDescription:
        return AuditDescription("rotateIdentityKeys", "", "at once" if self.at_once else "", of_cluster=True)


class SetWorkloadIssuer(Command, frozen=True, tag=168):
    """Set the issuer URL that a voter was started with. `node` becomes `WorkloadIssuerState.issuer_node`."""

    is_shared = True
    issuer: str
    node: str

    def apply(self, context: ApplyContext) -> None:
        issuer_state = get_issuer_state(context.state)
        changed = replace(
            issuer_state, revision=issuer_state.revision + 1, issuer=self.issuer, issuer_node=self.node
        )
        WORKLOAD_ISSUER.of(context.state)[_ROW_KEY] = changed

    def audit_description(self) -> AuditDescription:
        return AuditDescription("setIdentityIssuer", self.issuer, of_cluster=True)
