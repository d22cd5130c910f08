"""Distributes trust data from the leader, and drives CA and gossip key rotations (see `rotation.py`).

The stage of a rotation is replicated, and members report their own progress to each new leader. A new secret that is
not in use yet may be lost with its leader. The next leader then generates another.
"""

from __future__ import annotations

import asyncio
import logging
import secrets
from collections.abc import Callable
from typing import Final, Protocol

from msgspec.structs import replace

from node.cluster.membership.facts import UnaryRpc
from node.cluster.pki.certificate_signer import CertificateSigner
from node.cluster.pki.rotation import (
    MemberTrustState,
    TrustReport,
    explain,
    is_rotating,
    next_step,
    trust_fingerprint,
)
from node.cluster.pki.trust_wire import FOLLOW, REMOVED_MAX, TrustBundle, TrustPoll, decode, encode
from node.coordinator.state.cluster.members import ClusterMember
from node.coordinator.state.cluster.trust import RotationRing, Trust
from node.errors import Conflict, NotLeader, ThaiyyalError, Unavailable
from node.identity.identity import GOSSIP_KEY_BYTES
from node.identity.manager import IdentityManager
from node.identity.sites import site_of
from node.system.beat import next_beat, until_beat

log = logging.getLogger(__name__)

CHECK_INTERVAL_S: Final = 1.0
GOSSIP_PATIENCE_S: Final = 2.0
"""The time to wait for a live member to accept a new gossip key. It can still fetch the key later."""
KEY_PATIENCE_S: Final = 10.0
"""The time to wait for a voter to supply the key of a CA that an earlier leader created."""
HOLD_S_MAX: Final = 30.0


class TrustStateStore(Protocol):
    """The methods of `ClusterAdmin` that read and write the replicated trust state."""

    def members(self) -> list[ClusterMember]: ...

    def trust(self) -> Trust: ...

    async def set_trust(self, trust: Trust) -> None: ...

    def removed_since(self, at: float, count_max: int) -> list[str]: ...


class RotationController:
    """Drives rotations while this node leads. Every node with a replica has one, and calls `run` in a task."""

    def __init__(
        self,
        *,
        identity_manager: IdentityManager,
        signing: CertificateSigner,
        calls: UnaryRpc,
        coordinator: TrustStateStore,
        leads: Callable[[], bool],
        voters: Callable[[], frozenset[str]],
        cluster_time: Callable[[], float],
        clock: Callable[[], float] | None = None,
    ) -> None:
        self._identity_manager = identity_manager
        self._signing = signing
        self._coordinator = coordinator
        self._leads = leads
        self._voters = voters
        self._cluster_time = cluster_time
        self._clock = clock or asyncio.get_running_loop().time
        self._new_gossip_keys: dict[bytes, bytes] = {}  # generated here, by fingerprint, until stored on disk
        self._reports: dict[str, TrustReport] = {}
        self._since = (Trust(), 0.0)
        self._changed = asyncio.Event()
        self._news = asyncio.Event()
        calls.serve(FOLLOW, self._on_follow)

    def changed(self) -> None:
        """Wake the waiting long polls after the replicated trust state or the members have changed."""
        self._changed.set()
        self._changed = asyncio.Event()
        self._news.set()

    # ---- long polls of the members -------------------------------------------------------------------------

    async def _on_follow(self, caller: str, payload: bytes) -> bytes:
        request = decode(payload, TrustPoll)
        self._check_leading()
        self._reports[caller] = TrustReport(
            tuple(request.authorities),
            request.issuer,
            tuple(request.gossip),
            tuple(request.held),
            request.expires_at,
        )
        self._news.set()
        until = next_beat(asyncio.get_running_loop(), min(max(request.hold_s, 0.0), HOLD_S_MAX))
        try:
            async with asyncio.timeout_at(until):
                while self._coordinator.trust().revision == request.revision:
                    await self._changed.wait()
        except TimeoutError:
            pass  # respond anyway, so that the caller reports its state again
        self._check_leading()
        return encode(self._trust_bundle(request.revision))

    def _check_leading(self) -> None:
        if not self._leads():
            raise NotLeader(f"{self._identity_manager.identity.node_id} is not the leader")

    def _trust_bundle(self, known_revision: int) -> TrustBundle:
        trust, identity = self._coordinator.trust(), self._identity_manager.identity
        known = self._gossip_keys()
        names = trust.gossip.accepted() or [trust_fingerprint(key) for key in identity.gossip_keys]
        if names[0] not in known:
            raise Unavailable("the leader does not have the current gossip key yet")
        removed: list[str] = []
        if trust.revision != known_revision:
            # Built-in certificates of nodes that were removed earlier have expired. External lifetimes are unknown.
            since = 0.0 if identity.is_external else self._cluster_time() - 2 * self._signing.life_s
            removed = self._coordinator.removed_since(since, REMOVED_MAX)
        return TrustBundle(
            revision=trust.revision,
            authorities=trust.authority.accepted() or [identity.ca_cert, *identity.also_trusted],
            gossip_keys=[known[name] for name in names if name in known],
            removed=removed,
        )

    def _gossip_keys(self) -> dict[bytes, bytes]:
        return {
            **self._new_gossip_keys,
            **{trust_fingerprint(key): key for key in self._identity_manager.identity.gossip_keys},
        }

    # ---- steps --------------------------------------------------------------------------------------------------

    async def run(self) -> None:
        """Advance any rotation while this node leads, even one that another leader started. Runs until cancelled."""
        while True:
            self._news.clear()
            if not self._leads():
                self._reports.clear()
            else:
                try:
                    while await self._step():
                        pass
                except ThaiyyalError as error:
                    log.info(
                        "a key rotation step failed",
                        extra={"event": "security.rotation_waits", "reason": error.message},
                    )
                    await asyncio.sleep(CHECK_INTERVAL_S / 4)
            await until_beat(CHECK_INTERVAL_S, unless=self._news)

    async def _step(self) -> bool:
        trust, now = self._coordinator.trust(), self._clock()
        if (trust.authority, trust.gossip) != (self._since[0].authority, self._since[0].gossip):
            self._since = (trust, now)
        if not (is_rotating(trust.gossip) or is_rotating(trust.authority)):
            return False
        waited_s = now - self._since[1]
        gossip, authority = trust.gossip, trust.authority
        lost = gossip.next and gossip.next not in self._gossip_keys()
        if not gossip.before and (gossip.again or lost):
            gossip = self._next_gossip(gossip)
        lost = authority.next and not self._signing.holds(authority.next) and waited_s > KEY_PATIENCE_S
        if self._identity_manager.identity.is_external:
            authority = replace(authority, again=False)  # the operator manages an external PKI
        elif not authority.before and (authority.again or lost):
            authority = self._next_authority(authority)
        if (gossip, authority) != (trust.gossip, trust.authority):
            await self._commit_step(
                replace(trust, revision=trust.revision + 1, gossip=gossip, authority=authority)
            )
            return True
        step = next_step(trust, self.member_states(), patience_over=waited_s > GOSSIP_PATIENCE_S)
        if step is not None:
            await self._commit_step(step)
        return step is not None

    async def _commit_step(self, step: Trust) -> None:
        await self._coordinator.set_trust(step)
        log.info(
            "the key rotation advanced to its next step",
            extra={
                "event": "security.rotation_step",
                "revision": step.revision,
                "ca": _stage(step.authority),
                "gossip": _stage(step.gossip),
            },
        )

    def _next_gossip(self, ring: RotationRing) -> RotationRing:
        key = secrets.token_bytes(GOSSIP_KEY_BYTES)
        self._new_gossip_keys = {trust_fingerprint(key): key}
        return replace(
            ring, now=ring.now or trust_fingerprint(self._identity_manager.identity.gossip_keys[0])
        ).begin(trust_fingerprint(key))

    def _next_authority(self, ring: RotationRing) -> RotationRing:
        made = self._signing.make_authority()
        return replace(ring, now=ring.now or self._identity_manager.identity.ca_cert).begin(made)

    # ---- admin requests ------------------------------------------------------------------------------------

    async def replace_ca(self, *, finish: bool) -> str:
        """Start a CA rotation unless one is running, and describe its progress. `finish` skips absent members."""
        trust = self._coordinator.trust()
        if self._identity_manager.identity.is_external:
            raise Conflict(
                "this cluster uses certificates from your own PKI. To rotate the CA, add the new CA to the "
                "--tls-ca file on every node, then replace the certificates, then remove the old CA"
            )
        ring = trust.authority
        if ring.next or ring.before:
            if finish and not trust.hurry:
                await self._commit_step(replace(trust, revision=trust.revision + 1, hurry=True))
        elif finish:
            raise Conflict(
                "no CA rotation is running; start one with `thaiyyal-node cluster certificates rotate-ca`"
            )
        else:
            ring = self._next_authority(ring)
            await self._commit_step(replace(trust, revision=trust.revision + 1, authority=ring, hurry=False))
        return self.explain()

    async def replace_gossip_keys(self) -> str:
        """Start a gossip key rotation unless one is running, and describe its progress."""
        trust = self._coordinator.trust()
        if not trust.gossip.next and not trust.gossip.before:
            ring = self._next_gossip(trust.gossip)
            await self._commit_step(replace(trust, revision=trust.revision + 1, gossip=ring))
        return self.explain()

    # ---- status --------------------------------------------------------------------------------------------

    def member_states(self) -> list[MemberTrustState]:
        """Return every member with its latest trust report."""
        voters = self._voters()
        return [
            MemberTrustState(
                member.id,
                member.up,
                member.id in voters,
                self._reports.get(member.id),
                site_of(member.labels).is_witness,
            )
            for member in self._coordinator.members()
        ]

    def expires_at(self, node_id: str) -> float | None:
        """Return when a member's certificate expires, or None if it has not reported."""
        report = self._reports.get(node_id)
        return report.expires_at if report is not None else None

    def explain(self) -> str:
        """Describe the running rotation and the members that block it, or return ""."""
        return explain(self._coordinator.trust(), self.member_states())


def _stage(ring: RotationRing) -> str:
    return "spreads" if ring.next else "in use" if ring.before else "steady"
