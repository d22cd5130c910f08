"""The msgpack messages of the join protocol. Unknown fields are ignored, because versions may differ.

GET  /cluster/ca      -> the CA certificate, PEM
POST /cluster/join    JoinCall -> JoinResponse, or JoinProblem with an HTTP status of 400 or above
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final, Literal

from msgspec import Struct

from node.schema.feature_levels import LEVEL_0_1

CA_PATH: Final = "/cluster/ca"
JOIN_PATH: Final = "/cluster/join"
CALL_BYTES_MAX: Final = 64 * 1024  # a request for a certificate and a member's few fields
RESPONSE_BYTES_MAX: Final = 1024 * 1024
MEMBERS_MAX: Final = 1000  # addresses per response; gossip supplies the rest
PROTOCOL: Final = 1  # the version that voters and workers speak
WITNESS_PROTOCOL: Final = 2
"""The only protocol version that a witness offers."""


class JoinRequest(Struct, frozen=True, kw_only=True):
    """A joining node's description of itself. It supports the protocol versions `protocol_min` to `protocol`."""

    node_id: str
    address: str  # host:port where other nodes reach its cluster port
    role: Literal["voter", "worker"] = "voter"
    version: str = ""
    protocol: int = PROTOCOL
    protocol_min: int = 1
    api_address: str = ""
    slots: int = 0
    queues: list[str] | None = None  # None: every queue
    labels: dict[str, str] = {}
    level: int = LEVEL_0_1  # the highest feature level that it supports


class JoinCall(Struct, frozen=True, kw_only=True):
    """The body of a join request. The repr omits the secret."""

    secret: bytes
    csr: bytes  # PEM
    request: JoinRequest

    def __repr__(self) -> str:
        return f"JoinCall(request={self.request!r})"


class JoinResponse(Struct, frozen=True, kw_only=True):
    """The response to a successful join. The repr omits the keys."""

    node_cert: bytes  # PEM
    ca_cert: bytes  # PEM
    gossip_keys: list[bytes]
    cluster_id: str
    members: list[tuple[str, str]]  # id, cluster address
    also_trusted: list[bytes] = []  # PEM: the other CA, while one is replaced

    def __repr__(self) -> str:
        return f"JoinResponse(cluster_id={self.cluster_id!r}, members={self.members!r})"


class JoinProblem(Struct, frozen=True, kw_only=True):
    """The response to a failed join. `again` means that a retry may succeed."""

    code: str
    message: str
    again: bool = False


@dataclass(frozen=True, slots=True)
class JoinAdmission:
    """The data with which the leader decides whether to admit a node.

    `key_hash` identifies the key to be certified. In case a response is lost, the same (token, node id, key) is
    admitted again until the token expires, even if it has no uses left.
    """

    token_hash: bytes
    key_hash: bytes
    request: JoinRequest
