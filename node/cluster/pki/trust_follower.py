"""Each node follows what its leader says of trust: certificates of CAs, gossip's keys, who was removed.

One question waits at the leader and is answered when something changes, so a revocation is everywhere within a round
trip. What was told is on the disk before it is reported as done. The same loop renews the node's own certificate.

A node that was away while gossip's keys were replaced hears nothing from anybody and finds no leader. It asks the
addresses that it remembers, over mutual TLS: whoever is there tells it the keys.
"""

from __future__ import annotations

import asyncio
import logging
import random
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace
from datetime import UTC, datetime
from typing import Final, Protocol

import aiohttp

from node.cluster.leader_watch import LeaderWatch
from node.cluster.pki.certificate_signer import CertificateSigner
from node.cluster.pki.rotation import trust_fingerprint
from node.cluster.pki.trust_wire import (
    ANSWER_BYTES_MAX,
    FOLLOW,
    RENEW,
    TRUST_PATH,
    RenewalRequest,
    TrustBundle,
    TrustPoll,
    decode,
    encode,
)
from node.cluster.rpc.leader_client import LeaderClient
from node.errors import ThaiyyalError
from node.identity.authority import lacks_service_name, make_key_and_csr, read_certificate
from node.identity.identity import GOSSIP_KEYS_MAX, NodeIdentity
from node.identity.manager import IdentityManager
from node.identity.renewal import is_overdue, renewal_at, retry_s

log = logging.getLogger(__name__)

HOLD_S: Final = 10.0
"""A question waits so long at the leader, if nothing changes and no other node is elected."""
PATIENCE_S: Final = 3.0
"""For a leader. Twice in vain, and the remembered addresses are asked."""
PAUSE_S: Final = 0.5
SERVICE_NAME_RETRY_S: Final = 600.0
"""After a leader of an older version has signed without the name of the service: so long until the next try."""
_PEERS_TRIED_MAX: Final = 8
_PEER_TIMEOUT_S: Final = 2.0


class AddressRequester(Protocol):
    """`PortClient.ask`."""

    async def __call__(self, address: str, path: str, body: bytes, *, answer_bytes_max: int) -> bytes: ...


class TrustFollower:
    """`run` in a task of the owner. The identity's keeper is told of every change."""

    def __init__(
        self,
        *,
        identity_manager: IdentityManager,
        watch: LeaderWatch,
        leader_client: LeaderClient,
        ask: AddressRequester,
        addresses: Callable[[], Sequence[str]],
        signing: CertificateSigner,
        on_removed: Callable[[list[str]], Awaitable[None]],
        wall: Callable[[], datetime] = lambda: datetime.now(UTC),
        rng: random.Random | None = None,
    ) -> None:
        """`addresses`: cluster ports of other nodes. `on_removed` is told of removed nodes, at first of all whose
        certificates may still hold. When it raises OSError or ThaiyyalError it is told again."""
        self._identity_manager = identity_manager
        self._watch = watch
        self._leader_client = leader_client
        self._request = ask
        self._addresses = addresses
        self._signing = signing
        self._on_removed = on_removed
        self._wall = wall
        self._rng = rng or random.Random()  # noqa: S311 - of delays
        self.has_synced = False
        """Has a leader told this process who was removed? Before that it cannot know whom to tell secrets."""
        self._revision = -1  # none that there is: the first question is answered at once, and in full
        self._renew_not_before: datetime | None = None

    async def run(self) -> None:
        """Until cancelled. Nothing that others say or fail to say ends it."""
        failures = 0
        while True:
            try:
                await self._watch.wait(PATIENCE_S)
                await self._renew_if_due()
                await self._signing.ensure_keys_stored()
                patience_s = HOLD_S + PATIENCE_S
                response = await self._leader_client.call(
                    FOLLOW, encode(self._report()), patience_s=patience_s, try_s=patience_s, repeatable=True
                )
                await self._adopt(decode(response, TrustBundle))
                failures = 0
                continue
            except (ThaiyyalError, OSError, ValueError) as error:
                log.debug(
                    "the leader does not say what is trusted",
                    extra={"event": "security.trust_unheard", "reason": str(error)},
                )
            failures += 1
            if failures >= 2:
                await self._fetch_keys_from_peers()
            await asyncio.sleep(PAUSE_S * (0.5 + self._rng.random()))

    def _report(self) -> TrustPoll:
        identity = self._identity_manager.identity
        hold_s = HOLD_S
        if not identity.is_external:
            due = max(self._due_at(identity), self._renew_not_before or self._due_at(identity))
            hold_s = min(max((due - self._wall()).total_seconds(), 0.0), HOLD_S)
        return TrustPoll(
            revision=self._revision,
            authorities=[trust_fingerprint(each) for each in (identity.ca_cert, *identity.also_trusted)],
            issuer=trust_fingerprint(identity.issuer()),
            gossip=[trust_fingerprint(key) for key in identity.gossip_keys],
            held=self._signing.stored_fingerprints(),
            expires_at=identity.expires_at().timestamp(),
            hold_s=hold_s,
        )

    async def _adopt(self, bundle: TrustBundle) -> None:
        """Do what was told; the next report says that it is done. Raises ValueError, OSError, ThaiyyalError."""
        if not bundle.authorities or not bundle.gossip_keys:
            raise ValueError("the leader trusts nothing")
        await self._on_removed(bundle.removed)
        known = self._identity_manager.identity
        if known.is_external:
            await self._identity_manager.change(
                lambda now: replace(now, gossip_keys=tuple(bundle.gossip_keys))
            )
        else:
            # Without a certificate of a CA that counts the node would be cut off by its own obedience.
            stranded = known.issuer() not in bundle.authorities
            key, certificate = await self._request_certificate() if stranded else (b"", b"")
            await self._identity_manager.change(
                lambda now: replace(
                    now,
                    ca_cert=bundle.authorities[0],
                    also_trusted=tuple(bundle.authorities[1:]),
                    gossip_keys=tuple(bundle.gossip_keys),
                    node_key=key or now.node_key,
                    node_cert=certificate or now.node_cert,
                )
            )
        self._revision = bundle.revision
        self.has_synced = True

    # ---- the own certificate ------------------------------------------------------------------------------------

    def _due_at(self, identity: NodeIdentity) -> datetime:
        """At once when another CA signs now, and when clients that call the service cannot trust the certificate."""
        certificate = read_certificate(identity.node_cert)
        if identity.issuer() != identity.ca_cert or lacks_service_name(certificate):
            return datetime.min.replace(tzinfo=UTC)
        return renewal_at(certificate)

    async def _renew_if_due(self) -> None:
        identity, now = self._identity_manager.identity, self._wall()
        if identity.is_external or now < self._due_at(identity):
            return
        if self._renew_not_before is not None and now < self._renew_not_before:
            return
        certificate = read_certificate(identity.node_cert)
        try:
            key, renewed = await self._request_certificate()
            await self._identity_manager.change(lambda now: replace(now, node_key=key, node_cert=renewed))
        except (ThaiyyalError, OSError, ValueError) as error:
            pause_s = (
                PAUSE_S
                if identity.issuer() != identity.ca_cert
                else retry_s(certificate, now, self._rng.random())
            )
            self._renew_not_before = datetime.fromtimestamp(now.timestamp() + pause_s, UTC)
            log.log(
                logging.WARNING if is_overdue(certificate, now) else logging.INFO,
                "the node's certificate could not be renewed; it is tried again",
                extra={
                    "event": "security.renewal_failed",
                    "expires_at": certificate.not_valid_after_utc.isoformat(),
                    "reason": str(error),
                },
            )
            return
        self._renew_not_before = None
        if lacks_service_name(read_certificate(renewed)):
            self._renew_not_before = datetime.fromtimestamp(now.timestamp() + SERVICE_NAME_RETRY_S, UTC)
        log.info(
            "the node's certificate is renewed",
            extra={
                "event": "security.certificate_renewed",
                "expires_at": self._identity_manager.identity.expires_at().isoformat(),
            },
        )

    async def _request_certificate(self) -> tuple[bytes, bytes]:
        """A new key and the leader's certificate for it, both PEM. Raises ValueError for one that does not hold now:
        with a leader whose clock is wrong the others would soon talk to nobody."""
        key, csr = make_key_and_csr(self._identity_manager.identity.node_id)
        signed = await self._leader_client.call(
            RENEW, encode(RenewalRequest(csr=csr)), patience_s=PATIENCE_S, repeatable=True
        )
        certificate, now = read_certificate(signed), self._wall()
        begins, ends = certificate.not_valid_before_utc, certificate.not_valid_after_utc
        if not begins <= now < ends:
            raise ValueError(
                f"the leader signs for {begins:%Y-%m-%d} to {ends:%Y-%m-%d}, and here it is {now:%Y-%m-%d}: set the "
                "clocks"
            )
        return key, signed

    # ---- without a leader ---------------------------------------------------------------------------------------

    async def _fetch_keys_from_peers(self) -> None:
        """Take gossip's keys from whoever answers; the leader, once it is found, has the last word."""
        addresses = list(self._addresses())
        for address in self._rng.sample(addresses, min(len(addresses), _PEERS_TRIED_MAX)):
            try:
                async with asyncio.timeout(_PEER_TIMEOUT_S):
                    response = await self._request(
                        address, TRUST_PATH, b"", answer_bytes_max=ANSWER_BYTES_MAX
                    )
                bundle = decode(response, TrustBundle)
                await self._identity_manager.change(
                    lambda now, told=bundle: _with_keys(now, told.gossip_keys)
                )  # type: ignore[misc]
            except (ThaiyyalError, aiohttp.ClientError, OSError, ValueError) as error:
                log.debug(
                    "a node that was asked for gossip's keys has not told them",
                    extra={"event": "security.keys_untold", "address": address, "reason": str(error)},
                )
            else:
                return


def _with_keys(identity: NodeIdentity, keys: list[bytes]) -> NodeIdentity:
    """The other's keys first: what it seals with is understood there."""
    return replace(
        identity, gossip_keys=tuple(dict.fromkeys((*keys, *identity.gossip_keys)))[:GOSSIP_KEYS_MAX]
    )
