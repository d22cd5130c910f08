"""Signs node certificates, and distributes the key of the cluster's CA to the voters.

Every full voter stores the key, so nodes can still join after any one voter is lost. A new voter fetches it over mutual
TLS. Witnesses and non-voters never get it. During a CA rotation there are two keys, and the replicated state says which
one signs.
"""

from __future__ import annotations

import hmac
import logging
from collections.abc import Awaitable, Callable
from typing import Final

import msgspec
from msgspec import Struct

from node.cluster.leader_watch import LeaderWatch
from node.cluster.membership.facts import UnaryRpc
from node.cluster.pki.rotation import trust_fingerprint
from node.cluster.pki.trust_wire import RENEW, RenewalRequest
from node.coordinator.state.cluster.members import ClusterMember
from node.coordinator.state.cluster.trust import Trust
from node.errors import NotFound, RequestInvalid, ThaiyyalError, Unavailable
from node.identity.authority import CERTIFICATE_DAYS, CertificateAuthority, hosts_of, key_hash
from node.identity.identity import NodeIdentity, load_ca_key
from node.identity.join_messages import JoinAdmission, JoinRequest
from node.identity.manager import IdentityManager
from node.identity.sites import site_of
from node.system.beat import until_beat

log = logging.getLogger(__name__)

ADMIT: Final = "join.admit"
ADMIT_WITNESS: Final = "join.admit_witness"  # separate, so that a leader without witness support rejects it
SIGN: Final = "join.sign"
CA_KEY: Final = "join.ca_key"
_TIMEOUT_S: Final = 15.0
_CHECK_INTERVAL_S: Final = 1.0


class _Admission(Struct, frozen=True):
    token_hash: bytes
    key_hash: bytes
    request: JoinRequest


class _SignRequest(Struct, frozen=True):
    csr: bytes
    node_id: str


class CertificateSigner:
    """Handles joins and renewals on one node. A node without a replica has no `members`, and only forwards
    requests.
    """

    def __init__(
        self,
        *,
        identity_manager: IdentityManager,
        calls: UnaryRpc,
        watch: LeaderWatch,
        members: Callable[[], list[ClusterMember]] | None,
        voters: Callable[[], frozenset[str]],
        trust: Callable[[], Trust] = Trust,
        barrier: Callable[[], Awaitable[None]] | None = None,
        life_s: float = CERTIFICATE_DAYS * 86400.0,
    ) -> None:
        """Create the signer.

        `voters` returns the ids of the voters in the local log, excluding witnesses. `barrier` returns once the replica
        has all earlier writes. `life_s` is the lifetime of the certificates that this node signs.
        """
        self.life_s = life_s
        self._identity_manager = identity_manager
        self._calls = calls
        self._watch = watch
        self._members = members
        self._voters = voters
        self._trust = trust
        self._barrier = barrier
        self._authorities: dict[bytes, CertificateAuthority] = {}  # by CA certificate
        self._stored: set[bytes] = set()  # the CAs whose keys are on this disk
        self._load()
        identity_manager.add_listener(self._identity_changed)
        if members is not None:
            calls.serve(SIGN, self._on_sign)
            calls.serve(RENEW, self._on_renew)
            calls.serve(CA_KEY, self._on_ca_key)

    @property
    def has_key(self) -> bool:
        """Whether this node has the key of the signing CA."""
        return self.ca_cert() in self._authorities

    def holds(self, ca_cert: bytes) -> bool:
        """Return whether this node has the key of the given CA."""
        return ca_cert in self._authorities

    def stored_fingerprints(self) -> list[bytes]:
        """Return the fingerprints of the CAs whose keys are on this node's disk."""
        return sorted(map(trust_fingerprint, self._stored))

    def make_authority(self) -> bytes:
        """Create a new CA and return its PEM certificate. Its key stays only in memory until this node
        trusts the CA.
        """
        made = CertificateAuthority.create(self._identity_manager.identity.cluster_id)
        self._authorities[made.ca_cert] = made
        return made.ca_cert

    def ca_cert(self) -> bytes:
        """Return the PEM certificate of the signing CA. Join tokens contain its fingerprint."""
        return self._trust().authority.now or self._identity_manager.identity.ca_cert

    def _load(self) -> None:
        identity = self._identity_manager.identity
        for ca_cert in (identity.ca_cert, *identity.also_trusted):
            key = load_ca_key(self._identity_manager.data_dir, ca_cert)
            if key is not None:
                self._authorities[ca_cert] = CertificateAuthority.from_pem(ca_cert, key)
                self._stored.add(ca_cert)

    def _identity_changed(self, before: NodeIdentity, now: NodeIdentity) -> None:
        """Drop the keys of CAs that are no longer trusted."""
        for gone in {before.ca_cert, *before.also_trusted} - {now.ca_cert, *now.also_trusted}:
            self._authorities.pop(gone, None)
            self._stored.discard(gone)

    # ---- for JoinServer ---------------------------------------------------------------------------------------

    async def admit(self, admission: JoinAdmission) -> None:
        """Forward an admission to the leader. Raises the leader's error, or `Unavailable` if there is no leader."""
        payload = msgspec.msgpack.encode(
            _Admission(admission.token_hash, admission.key_hash, admission.request)
        )
        method = ADMIT_WITNESS if site_of(admission.request.labels).is_witness else ADMIT
        await self._calls.call(await self._watch.wait(_TIMEOUT_S), method, payload, timeout_s=_TIMEOUT_S)

    async def sign(self, csr: bytes, node_id: str) -> bytes:
        """Request a certificate for an admitted node from the leader."""
        payload = msgspec.msgpack.encode(_SignRequest(csr, node_id))
        return await self._calls.call(await self._watch.wait(_TIMEOUT_S), SIGN, payload, timeout_s=_TIMEOUT_S)

    # ---- for other nodes --------------------------------------------------------------------------------------

    async def _on_sign(self, caller: str, payload: bytes) -> bytes:
        request = _decode(payload, _SignRequest)
        member = await self._member(request.node_id)
        if not hmac.compare_digest(member.key, key_hash(request.csr)):
            raise RequestInvalid(f"{request.node_id} was admitted with a different key")
        return await self._sign(request.csr, member)

    async def _on_renew(self, caller: str, payload: bytes) -> bytes:
        """Issue a certificate for the calling node. It cannot request one for another node."""
        return await self._sign(_decode(payload, RenewalRequest).csr, await self._member(caller))

    async def _member(self, node_id: str) -> ClusterMember:
        """Look up a member after a read barrier, because a lagging replica could certify a removed node.

        Raises `NotFound`, or `Unavailable` if the barrier fails.
        """
        assert self._members is not None
        if self._barrier is not None:
            await self._barrier()
        for member in self._members():
            if member.id == node_id:
                return member
        raise NotFound(f"{node_id} was not admitted")

    async def _sign(self, csr: bytes, member: ClusterMember) -> bytes:
        if self._identity_manager.identity.is_external:
            return b""  # the node already has one from the external PKI
        ca_cert = self.ca_cert()
        if ca_cert not in self._authorities:
            await self._fetch_key(ca_cert)
        hosts = hosts_of(member.address, member.api_address)
        return self._authorities[ca_cert].sign(
            csr, member.id, self.life_s / 86400, role=member.role, hosts=hosts
        )

    async def _on_ca_key(self, caller: str, payload: bytes) -> bytes:
        """Give a full voter the key of the CA whose fingerprint is `payload`."""
        if self._barrier is not None:
            await self._barrier()
        if caller not in self._voters():
            raise RequestInvalid(
                f"{caller} cannot get the CA key, because it is not a voter or is a witness", status=403
            )
        for ca_cert, authority in self._authorities.items():
            if trust_fingerprint(ca_cert) == payload:
                log.info(
                    "sending the CA key to a voter",
                    extra={"event": "security.ca_key_given", "to": caller},
                )
                return authority.key_pem()
        raise Unavailable("this node does not have the CA key yet")

    # ---- as a voter -------------------------------------------------------------------------------------------

    async def run(self) -> None:
        """Fetch the CA keys whenever this node is a voter and lacks them, until cancelled."""
        while True:
            await self.ensure_keys_stored()
            await until_beat(_CHECK_INTERVAL_S)

    async def ensure_keys_stored(self) -> None:
        """Store the keys of the current and the next CA if this node is a voter. `run` retries failures."""
        identity = self._identity_manager.identity
        lacking = [each for each in (identity.ca_cert, *identity.also_trusted) if not self._is_stored(each)]
        if not lacking or identity.is_external or identity.node_id not in self._voters():
            return
        for ca_cert in lacking:
            if ca_cert == self._trust().authority.before:
                continue
            try:
                await self._ensure_stored(ca_cert)
            except ThaiyyalError as error:
                log.debug(
                    "this node does not have the CA key yet",
                    extra={"event": "security.ca_key_missing", "reason": error.message},
                )

    def _is_stored(self, ca_cert: bytes) -> bool:
        return ca_cert in self._authorities and ca_cert in self._stored

    async def _ensure_stored(self, ca_cert: bytes) -> None:
        """Store a CA's key on disk, fetching it first if another node created it."""
        authority = self._authorities.get(ca_cert)
        if authority is None:
            await self._fetch_key(ca_cert)
        elif ca_cert not in self._stored:
            await self._store(authority)

    async def _fetch_key(self, ca_cert: bytes) -> None:
        """Fetch a CA's key from any voter that has it, and store it. Raises `Unavailable`."""
        failure: ThaiyyalError = Unavailable("no other voter is available to provide the CA key")
        for voter in sorted(self._voters(), key=lambda voter: voter != self._watch.leader_id):
            if voter == self._identity_manager.identity.node_id:
                continue
            try:
                key = await self._calls.call(voter, CA_KEY, trust_fingerprint(ca_cert), timeout_s=5.0)
            except ThaiyyalError as error:
                failure = error
                continue
            authority = CertificateAuthority.from_pem(ca_cert, key)
            await self._store(authority)
            self._authorities[ca_cert] = authority
            return
        raise Unavailable(f"this node cannot sign certificates now: {failure.message}")

    async def _store(self, authority: CertificateAuthority) -> None:
        try:
            await self._identity_manager.save_ca_key(authority.key_pem())
        except OSError as error:  # a full disk may be temporary
            raise Unavailable(
                f"this node cannot store the CA key, so it cannot sign certificates: {error.strerror or error}"
            ) from error
        self._stored.add(authority.ca_cert)


def decode_admission(payload: bytes) -> tuple[bytes, ClusterMember]:
    """Decode an `ADMIT` request into (token hash, member). Raises `RequestInvalid`."""
    admission = _decode(payload, _Admission)
    request = admission.request
    member = ClusterMember(
        request.node_id,
        request.address,
        request.api_address,
        request.role,
        request.version,
        request.slots,
        request.queues,
        request.labels,
        key=admission.key_hash,
        level=request.level,
    )
    return admission.token_hash, member


def _decode[T](payload: bytes, kind: type[T]) -> T:
    try:
        return msgspec.msgpack.decode(payload, type=kind)
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
        raise RequestInvalid(f"the request is malformed: {error}") from None
