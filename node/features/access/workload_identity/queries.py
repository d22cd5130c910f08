"""The messages that nodes exchange for workload identity.

Four are dedicated RPC methods instead of queries, because they depend on the calling node or on keys that exist only on
disk.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from msgspec import Struct

from node.authorization.caller import Caller
from node.cluster.rpc.queries import Mutation
from node.coordinator.state.audit.audit_records import CLUSTER
from node.features.access.workload_identity import state
from node.worker.messages import TaskKey

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

SIGN: Final = "names.sign"  # To the leader: returns a `WorkloadCredential`.
PUBLISHED: Final = "names.published"  # To the leader: returns `PublishedWorkloadKeys`.
STORE_KEYS: Final = "names.keep"  # Leader to voter: keys (PEM) -> nothing.
FETCH_KEYS: Final = "names.give"  # Between voters: key ID -> keys (PEM).


class WorkloadCredentialRequest(Struct, frozen=True, array_like=True):
    """A request for a step's token or certificate. The leader determines the attempt's tenant and workflow itself."""

    key: TaskKey
    step: str
    audience: str
    request: str = ""  # A CSR (PEM). Only its public key is used.


class WorkloadCredential(Struct, frozen=True, array_like=True):
    """A token, or a certificate together with the CA certificates in PEM format."""

    text: str
    authorities: str = ""


class PublishedWorkloadKeys(Struct, frozen=True, array_like=True):
    """The issuer state, with the leader's rotation settings."""

    names: state.WorkloadIssuerState
    notice_s: float
    key_life_s: float


class RotateWorkloadKeysRequest(Mutation[None], frozen=True, tag=167):
    """Request a key rotation. See `RotateWorkloadKeys`."""

    at_once: bool

    async def execute(self, leader: Coordinator, in_doubt: bool) -> None:
        await leader.commands.propose(state.RotateWorkloadKeys(self.at_once))


class ReportWorkloadIssuer(Mutation[None], frozen=True, tag=168):
    """Report the issuer URL (see `SetWorkloadIssuer`). A node's own URL only replaces that node's previous URL."""

    issuer: str
    node: str

    async def execute(self, leader: Coordinator, in_doubt: bool) -> None:
        await leader.commands.read_barrier()
        issuer_state = state.get_issuer_state(leader.state)
        if self.node in ("", issuer_state.issuer_node) and (self.issuer, self.node) != (
            issuer_state.issuer,
            issuer_state.issuer_node,
        ):
            voter = Caller("a voter at its start", CLUSTER, "", "node")
            await leader.commands.propose(
                state.SetWorkloadIssuer(self.issuer, self.node), size=len(self.issuer), caller=voter
            )
