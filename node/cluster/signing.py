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
from node.cluster.facts import CallFace
from node.cluster.leader_watch import LeaderWatch
from node.cluster.rotation import name_of
from node.cluster.trust_wire import RENEW, Renewal
from node.coordinator.state.members import Member
from node.coordinator.state.trust import Trust
from node.errors import NotFound, RequestInvalid, ThaiyyalError, Unavailable
from node.identity.authority import CERTIFICATE_DAYS, Authority, hosts_of, key_hash
from node.identity.identity import Identity, load_ca_key
from node.identity.join_messages import WITNESS_TOO_EARLY, JoinAdmission, JoinRequest
from node.identity.keeper import IdentityKeeper
from node.sites import site_of

log = logging.getLogger(__name__)

ADMIT: Final = "join.admit"
ADMIT_WITNESS: Final = "join.admit_witness"  # the same; a leader that knows no witnesses does not answer it
SIGN: Final = "join.sign"
CA_KEY: Final = "join.ca_key"
_TIMEOUT_S: Final = 15.0
_LOOK_S: Final = 1.0

_T = TypeVar("_T")


class _Admission(Struct, frozen=True):
    token_hash: bytes
    key_hash: bytes
    request: JoinRequest


class _Signature(Struct, frozen=True):
    csr: bytes
    node_id: str


class Signing:
    """One node's part in joins and renewals. Without `members` (no replica here) it only passes questions on."""

    def __init__(
        self,
        *,
        keeper: IdentityKeeper,
        calls: CallFace,
        watch: LeaderWatch,
        members: Callable[[], list[Member]] | None,
        voters: Callable[[], frozenset[str]],
        trust: Callable[[], Trust] = Trust,
        barrier: Callable[[], Awaitable[None]] | None = None,
        life_s: float = CERTIFICATE_DAYS * 86400.0,
    ) -> None:
        """`voters`: ids of those with a vote, as the log here knows them, but for witnesses. `barrier`: returns when
        everything that was accepted before is known here. `life_s`: of the certificates signed here."""
        self.life_s = life_s
        self._keeper = keeper
        self._calls = calls
        self._watch = watch
        self._members = members
        self._voters = voters
        self._trust = trust
        self._barrier = barrier
        self._authorities: dict[bytes, Authority] = {}  # by CA certificate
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

    def held(self) -> list[bytes]:
        """Names of the CAs whose keys are on the disk here."""
        return sorted(map(name_of, self._stored))

    def make_authority(self) -> bytes:
        """A new CA for the cluster: its certificate (PEM). Its key is in memory until this node trusts it."""
        made = Authority.found(self._keeper.identity.cluster_id)
        self._authorities[made.ca_cert] = made
        return made.ca_cert

    def ca_cert(self) -> bytes:
        """The CA (PEM) that signs now; join tokens carry its fingerprint."""
        return self._trust().authority.now or self._keeper.identity.ca_cert

    def _load(self) -> None:
        identity = self._keeper.identity
        for ca_cert in (identity.ca_cert, *identity.also_trusted):
            key = load_ca_key(self._keeper.data_dir, ca_cert)
            if key is not None:
                self._authorities[ca_cert] = Authority.from_pem(ca_cert, key)
                self._stored.add(ca_cert)

    def _identity_changed(self, before: Identity, now: Identity) -> None:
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
        payload = msgspec.msgpack.encode(_Signature(csr, node_id))
        return await self._calls.call(await self._watch.wait(_TIMEOUT_S), SIGN, payload, timeout_s=_TIMEOUT_S)

    # ---- for other nodes --------------------------------------------------------------------------------------

    async def _on_sign(self, caller: str, payload: bytes) -> bytes:
        asked = _decode(payload, _Signature)
        member = await self._member(asked.node_id)
        if not hmac.compare_digest(member.key, key_hash(asked.csr)):
            raise RequestInvalid(f"{asked.node_id} was admitted with another key")
        return await self._sign(asked.csr, member)

    async def _on_renew(self, caller: str, payload: bytes) -> bytes:
        """For whoever is at the other end of the link, and nobody else."""
        return await self._sign(_decode(payload, Renewal).csr, await self._member(caller))

    async def _member(self, node_id: str) -> Member:
        """By the newest list: a replica that lags behind would certify who was removed. Raises NotFound; Unavailable
        when nobody can say."""
        assert self._members is not None
        if self._barrier is not None:
            await self._barrier()
        for member in self._members():
            if member.id == node_id:
                return member
        raise NotFound(f"{node_id} was not admitted")

    async def _sign(self, csr: bytes, member: Member) -> bytes:
        if self._keeper.identity.is_external:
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
            if name_of(ca_cert) == payload:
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
            await self.keep_keys()
            await until_beat(_LOOK_S)

    async def keep_keys(self) -> None:
        """While this node votes: have the keys of the CAs that sign, now or next, on the disk here. What cannot be
        had now is asked for again by `run`."""
        identity = self._keeper.identity
        lacking = [each for each in (identity.ca_cert, *identity.also_trusted) if not self._is_kept(each)]
        if not lacking or identity.is_external or identity.node_id not in self._voters():
            return
        for ca_cert in lacking:
            if ca_cert == self._trust().authority.before:
                continue
            try:
                await self._keep(ca_cert)
            except ThaiyyalError as error:
                log.debug(
                    "the key of the CA is not here yet",
                    extra={"event": "security.ca_key_missing", "reason": error.message},
                )

    def _is_kept(self, ca_cert: bytes) -> bool:
        return ca_cert in self._authorities and ca_cert in self._stored

    async def _keep(self, ca_cert: bytes) -> None:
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
            if voter == self._keeper.identity.node_id:
                continue
            try:
                key = await self._calls.call(voter, CA_KEY, name_of(ca_cert), timeout_s=5.0)
            except ThaiyyalError as error:
                failure = error
                continue
            authority = Authority.from_pem(ca_cert, key)
            await self._store(authority)
            self._authorities[ca_cert] = authority
            return
        raise Unavailable(f"this node cannot sign certificates now: {failure.message}")

    async def _store(self, authority: Authority) -> None:
        try:
            await self._keeper.keep_ca_key(authority.key_pem())
        except OSError as error:  # a full disk, which may pass
            raise Unavailable(
                f"this node cannot keep the key of the CA, so it signs nothing: {error.strerror or error}"
            ) from error
        self._stored.add(authority.ca_cert)


def witness_too_early() -> RequestInvalid:
    """Beside members of an earlier release."""
    return RequestInvalid(WITNESS_TOO_EARLY, code="witness_too_early", status=409)


def admission_of(payload: bytes) -> tuple[bytes, Member]:
    """(token hash, member) of a question ADMIT. Raises RequestInvalid."""
    asked = _decode(payload, _Admission)
    request = asked.request
    member = Member(
        request.node_id,
        request.address,
        request.api_address,
        request.role,
        request.version,
        request.slots,
        request.queues,
        request.labels,
        key=asked.key_hash,
        level=request.level,
    )
    return asked.token_hash, member


def _decode(payload: bytes, kind: type[_T]) -> _T:
    try:
        return msgspec.msgpack.decode(payload, type=kind)
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
        raise RequestInvalid(f"the question cannot be read: {error}") from None
