"""What nodes say to each other about names. Four are calls of their own: it matters there which node asks, and the
answer needs what only the leader's disk has."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from msgspec import Struct

from node.caller import Caller
from node.cluster.rpc.queries import Mutation
from node.coordinator.state.audit.audit_records import CLUSTER
from node.features.access.workload_identity import state
from node.worker.messages import TaskKey

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

SIGN: Final = "names.sign"  # of the leader: Wanted -> Signed
PUBLISHED: Final = "names.published"  # of the leader: nothing -> Published
STORE_KEYS: Final = "names.keep"  # by the leader, of a voter: keys (PEM) -> nothing
FETCH_KEYS: Final = "names.give"  # between voters: the id of a key -> keys (PEM)


class WorkloadCredentialRequest(Struct, frozen=True, array_like=True):
    """A name for a step of an attempt. Whose attempt that is the leader knows itself."""

    key: TaskKey
    step: str
    audience: str
    request: str = ""  # for a certificate (PEM), of which only the public key counts


class WorkloadCredential(Struct, frozen=True, array_like=True):
    """A token, or a certificate (PEM) with those of the CAs."""

    text: str
    authorities: str = ""


class PublishedWorkloadKeys(Struct, frozen=True, array_like=True):
    """With the times by which the leader goes."""

    names: state.WorkloadIssuerState
    notice_s: float
    key_life_s: float


class RotateWorkloadKeysRequest(Mutation[None], frozen=True, tag=167):
    """See `state.ReplaceNameKeys`."""

    at_once: bool

    async def execute(self, leader: Coordinator, in_doubt: bool) -> None:
        await leader.propose(state.RotateWorkloadKeys(self.at_once))


class ReportWorkloadIssuer(Mutation[None], frozen=True, tag=168):
    """See `state.SetIssuer`. The address of a node only takes the place of its earlier one."""

    issuer: str
    node: str

    async def execute(self, leader: Coordinator, in_doubt: bool) -> None:
        await leader.read_barrier()
        issuer_state = state.get_issuer_state(leader.state)
        if self.node in ("", issuer_state.issuer_node) and (self.issuer, self.node) != (
            issuer_state.issuer,
            issuer_state.issuer_node,
        ):
            voter = Caller("a voter at its start", CLUSTER, "", "node")
            await leader.propose(
                state.SetWorkloadIssuer(self.issuer, self.node), size=len(self.issuer), caller=voter
            )
