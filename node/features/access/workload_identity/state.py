"""Who issues the names of steps, and the public halves of the keys. The private ones are in no log."""

from __future__ import annotations

from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from node.coordinator.state.apply_context import ApplyContext
from node.coordinator.state.commands import AuditDescription, Command, InternalCommand
from node.coordinator.state.refusal import Refusal
from node.coordinator.state.state import State
from node.coordinator.state.tables import Rows, Table

LEVEL: Final = 7
_ROW_KEY: Final = "issuer"


class WorkloadPublicKey(Struct, frozen=True, array_like=True):
    """One for tokens and one for certificates, which come and go together."""

    id: str
    modulus: bytes  # of the RSA key of tokens
    authority: str  # the certificate (PEM) of the CA
    life_s: float  # nothing that it signs lasts longer
    since: float = 0.0  # cluster time at which it was published, began to sign, or ceased to


class WorkloadIssuerState(Struct, frozen=True, array_like=True):
    """It belongs to the cluster. Domain and issuer outlive a restore, so that what others were told stays true."""

    revision: int = 0
    domain: str = ""  # of SPIFFE ids: the id of the cluster that needed names first
    issuer: str = ""
    issuer_node: str = ""  # whose address that is; "": the operator has chosen it
    next: WorkloadPublicKey | None = None  # published, and signs nothing yet
    now: WorkloadPublicKey | None = None
    before: tuple[WorkloadPublicKey, ...] = ()  # still published; the oldest first
    is_new_wanted: bool = False

    def published(self) -> list[WorkloadPublicKey]:
        """The one that signs first."""
        return [key for key in (self.now, self.next, *self.before) if key is not None]

    def private_key_ids(self) -> list[str]:
        """Ids of those whose private halves voters have."""
        return [key.id for key in (self.now, self.next) if key is not None]

    def without_keys(self) -> WorkloadIssuerState:
        """Nothing that they have signed is taken any more."""
        return WorkloadIssuerState(self.revision + 1, self.domain, self.issuer, self.issuer_node)


class WorkloadIssuerRows(Rows[str, WorkloadIssuerState]):
    """One row, once somebody has needed a name."""

    __slots__ = ()

    def reset_after_recovery(self) -> None:
        """See Rows. The keys were those of other voters, and so was an address that nobody has chosen."""
        if _ROW_KEY in self:
            issuer_state = self[_ROW_KEY].without_keys()
            self[_ROW_KEY] = (
                replace(issuer_state, issuer="", issuer_node="") if issuer_state.issuer_node else issuer_state
            )

    def voter_revoked(self) -> None:
        """See Rows."""
        if _ROW_KEY in self:
            self[_ROW_KEY] = self[_ROW_KEY].without_keys()


WORKLOAD_ISSUER: Final = Table("step_names", "name TEXT, row BLOB", WorkloadIssuerRows, home="cluster")
_EMPTY: Final = WorkloadIssuerState()


def get_issuer_state(state: State) -> WorkloadIssuerState:
    """As they are."""
    return WORKLOAD_ISSUER.of(state).get(_ROW_KEY, _EMPTY)


class SetWorkloadIssuerState(InternalCommand, frozen=True, tag=166):
    """The next step of the leader (rotation.py), thought out for the revision before this one."""

    feature_level = LEVEL
    names: WorkloadIssuerState

    def apply(self, context: ApplyContext) -> None:
        if self.names.revision != get_issuer_state(context.state).revision + 1:
            raise Refusal("conflict", "the keys of steps' names have changed meanwhile")
        WORKLOAD_ISSUER.of(context.state)[_ROW_KEY] = self.names


class RotateWorkloadKeys(Command, frozen=True, tag=167):
    """Have a new key published. `at_once`: and withdraw all others."""

    feature_level = LEVEL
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
    """A voter was started with this one. `node`: as `Names.issuer_node`."""

    feature_level = LEVEL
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
