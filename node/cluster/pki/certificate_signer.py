"""Certificates of nodes: who signs them, and how the key of the cluster's CA gets to the voters.

The key is on the disks of the voters only, so that any one of them may be lost and nodes can still join. A node that
has become a voter asks the leader for it over their mutual TLS; nobody else is given it, nor is a witness. While a
CA is replaced there are two keys, and the replicated state says which one signs.
"""

from __future__ import annotations

import hmac
import logging
from collections.abc import Awaitable, Callable
from typing import Final, TypeVar

import msgspec
from msgspec import Struct

from node.beat import until_beat
from node.cluster.leader_watch import LeaderWatch
from node.cluster.membership.facts import UnaryRpc
from node.cluster.pki.rotation import trust_fingerprint
from node.cluster.pki.trust_wire import RENEW, RenewalRequest
from node.coordinator.state.cluster.members import ClusterMember
from node.coordinator.state.cluster.trust import Trust
from node.errors import NotFound, RequestInvalid, ThaiyyalError, Unavailable
from node.identity.authority import CERTIFICATE_DAYS, CertificateAuthority, hosts_of, key_hash
from node.identity.identity import NodeIdentity, load_ca_key
from node.identity.join_messages import WITNESS_TOO_EARLY, JoinAdmission, JoinRequest
from node.identity.manager import IdentityManager
from node.sites import site_of

log = logging.getLogger(__name__)

ADMIT: Final = "join.admit"
ADMIT_WITNESS: Final = "join.admit_witness"  # the same; a leader that knows no witnesses does not answer it
SIGN: Final = "join.sign"
CA_KEY: Final = "join.ca_key"
_TIMEOUT_S: Final = 15.0
_CHECK_INTERVAL_S: Final = 1.0

_T = TypeVar("_T")


class _Admission(Struct, frozen=True):
    token_hash: bytes
    key_hash: bytes
    request: JoinRequest


class _SignRequest(Struct, frozen=True):
    csr: bytes
    node_id: str


class CertificateSigner:
    """One node's part in joins and renewals. Without `members` (no replica here) it only passes questions on."""

    def __init__(
        self,
        *,
        keeper: IdentityManager,
        calls: UnaryRpc,
        watch: LeaderWatch,
        members: Callable[[], list[ClusterMember]] | None,
        voters: Callable[[], frozenset[str]],
        trust: Callable[[], Trust] = Trust,
        barrier: Callable[[], Awaitable[None]] | None = None,
        life_s: float = CERTIFICATE_DAYS * 86400.0,
    ) -> None:
        """`voters`: ids of those with a vote, as the log here knows them, but for witnesses. `barrier`: returns when
        everything that was accepted before is known here. `life_s`: of the certificates signed here."""
        self.life_s = life_s
        self._identity_manager = keeper
        self._calls = calls
        self._watch = watch
        self._members = members
        self._voters = voters
        self._trust = trust
        self._barrier = barrier
        self._authorities: dict[bytes, CertificateAuthority] = {}  # by CA certificate
        self._stored: set[bytes] = set()  # those whose keys are on the disk here
        self._load()
        keeper.add_listener(self._identity_changed)
        if members is not None:
            calls.serve(SIGN, self._on_sign)
            calls.serve(RENEW, self._on_renew)
            calls.serve(CA_KEY, self._on_ca_key)

    @property
    def has_key(self) -> bool:
        """Can this node sign?"""
        return self.ca_cert() in self._authorities

    def holds(self, ca_cert: bytes) -> bool:
        """Is the key of this CA here?"""
        return ca_cert in self._authorities

    def stored_fingerprints(self) -> list[bytes]:
        """Names of the CAs whose keys are on the disk here."""
        return sorted(map(trust_fingerprint, self._stored))

    def make_authority(self) -> bytes:
        """A new CA for the cluster: its certificate (PEM). Its key is in memory until this node trusts it."""
        made = CertificateAuthority.create(self._identity_manager.identity.cluster_id)
        self._authorities[made.ca_cert] = made
        return made.ca_cert

    def ca_cert(self) -> bytes:
        """The CA (PEM) that signs now; join tokens carry its fingerprint."""
        return self._trust().authority.now or self._identity_manager.identity.ca_cert

    def _load(self) -> None:
        identity = self._identity_manager.identity
        for ca_cert in (identity.ca_cert, *identity.also_trusted):
            key = load_ca_key(self._identity_manager.data_dir, ca_cert)
            if key is not None:
                self._authorities[ca_cert] = CertificateAuthority.from_pem(ca_cert, key)
                self._stored.add(ca_cert)

    def _identity_changed(self, before: NodeIdentity, now: NodeIdentity) -> None:
        """The key of a CA that is trusted no more went with it."""
        for gone in {before.ca_cert, *before.also_trusted} - {now.ca_cert, *now.also_trusted}:
            self._authorities.pop(gone, None)
            self._stored.discard(gone)

    # ---- for JoinServer ---------------------------------------------------------------------------------------

    async def admit(self, admission: JoinAdmission) -> None:
        """Let the leader decide. Raises what it raises; Unavailable without a leader."""
        payload = msgspec.msgpack.encode(
            _Admission(admission.token_hash, admission.key_hash, admission.request)
        )
        method = ADMIT_WITNESS if site_of(admission.request.labels).is_witness else ADMIT
        try:
            await self._calls.call(await self._watch.wait(_TIMEOUT_S), method, payload, timeout_s=_TIMEOUT_S)
        except RequestInvalid as error:
            if method == ADMIT_WITNESS and error.detail_code == "role_forbidden":
                raise witness_too_early() from error
            raise

    async def sign(self, csr: bytes, node_id: str) -> bytes:
        """A certificate for an admitted node: from here, or from somebody who can."""
        payload = msgspec.msgpack.encode(_SignRequest(csr, node_id))
        return await self._calls.call(await self._watch.wait(_TIMEOUT_S), SIGN, payload, timeout_s=_TIMEOUT_S)

    # ---- for other nodes --------------------------------------------------------------------------------------

    async def _on_sign(self, caller: str, payload: bytes) -> bytes:
        request = _decode(payload, _SignRequest)
        member = await self._member(request.node_id)
        if not hmac.compare_digest(member.key, key_hash(request.csr)):
            raise RequestInvalid(f"{request.node_id} was admitted with another key")
        return await self._sign(request.csr, member)

    async def _on_renew(self, caller: str, payload: bytes) -> bytes:
        """For whoever is at the other end of the link, and nobody else."""
        return await self._sign(_decode(payload, RenewalRequest).csr, await self._member(caller))

    async def _member(self, node_id: str) -> ClusterMember:
        """By the newest list: a replica that lags behind would certify who was removed. Raises NotFound; Unavailable
        when nobody can say."""
        assert self._members is not None
        if self._barrier is not None:
            await self._barrier()
        for member in self._members():
            if member.id == node_id:
                return member
        raise NotFound(f"{node_id} was not admitted")

    async def _sign(self, csr: bytes, member: ClusterMember) -> bytes:
        if self._identity_manager.identity.is_external:
            return b""  # of the operator's own PKI; the node has it
        ca_cert = self.ca_cert()
        if ca_cert not in self._authorities:
            await self._fetch_key(ca_cert)
        hosts = hosts_of(member.address, member.api_address)
        return self._authorities[ca_cert].sign(
            csr, member.id, self.life_s / 86400, role=member.role, hosts=hosts
        )

    async def _on_ca_key(self, caller: str, payload: bytes) -> bytes:
        """`payload`: the name of a CA."""
        if self._barrier is not None:
            await self._barrier()
        if caller not in self._voters():
            raise RequestInvalid(
                f"{caller} has no vote, or is a witness, so it is not given the key of the CA", status=403
            )
        for ca_cert, authority in self._authorities.items():
            if trust_fingerprint(ca_cert) == payload:
                log.info(
                    "a voter is given the key of the CA",
                    extra={"event": "security.ca_key_given", "to": caller},
                )
                return authority.key_pem()
        raise Unavailable("the key of the CA is not here (yet)")

    # ---- as a voter -------------------------------------------------------------------------------------------

    async def run(self) -> None:
        """Until cancelled: once this node votes, see that it has the key."""
        while True:
            await self.ensure_keys_stored()
            await until_beat(_CHECK_INTERVAL_S)

    async def ensure_keys_stored(self) -> None:
        """While this node votes: have the keys of the CAs that sign, now or next, on the disk here. What cannot be
        had now is asked for again by `run`."""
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
                    "the key of the CA is not here yet",
                    extra={"event": "security.ca_key_missing", "reason": error.message},
                )

    def _is_stored(self, ca_cert: bytes) -> bool:
        return ca_cert in self._authorities and ca_cert in self._stored

    async def _ensure_stored(self, ca_cert: bytes) -> None:
        """On the disk here, whoever has made it."""
        authority = self._authorities.get(ca_cert)
        if authority is None:
            await self._fetch_key(ca_cert)
        elif ca_cert not in self._stored:
            await self._store(authority)

    async def _fetch_key(self, ca_cert: bytes) -> None:
        """From any voter that has it, onto the disk here. Raises Unavailable."""
        failure: ThaiyyalError = Unavailable("no other voter could be asked for the key of the CA")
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
        except OSError as error:  # a full disk, which may pass
            raise Unavailable(
                f"this node cannot keep the key of the CA, so it signs nothing: {error.strerror or error}"
            ) from error
        self._stored.add(authority.ca_cert)


def witness_too_early() -> RequestInvalid:
    """Beside members of an earlier release."""
    return RequestInvalid(WITNESS_TOO_EARLY, code="witness_too_early", status=409)


def decode_admission(payload: bytes) -> tuple[bytes, ClusterMember]:
    """(token hash, member) of a question ADMIT. Raises RequestInvalid."""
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


def _decode(payload: bytes, kind: type[_T]) -> _T:
    try:
        return msgspec.msgpack.decode(payload, type=kind)
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
        raise RequestInvalid(f"the question cannot be read: {error}") from None
