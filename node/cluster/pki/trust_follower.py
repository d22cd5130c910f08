"""Syncs a node's trust data from the leader: CA certificates, gossip keys and removed nodes.

The node long-polls the leader, so a revocation reaches all nodes within one round trip. Changes are stored on disk
before they are acknowledged. The same loop renews the node's own certificate.

A node that was down during a gossip key rotation cannot read gossip and finds no leader. It then fetches the keys over
mutual TLS from any peer whose address it remembers.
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
"""The duration of a long poll if nothing changes and no other leader is elected."""
PATIENCE_S: Final = 3.0
"""The time to wait for a leader. After two failures, the remembered peer addresses are tried."""
PAUSE_S: Final = 0.5
_PEERS_TRIED_MAX: Final = 8
_PEER_TIMEOUT_S: Final = 2.0


class AddressRequester(Protocol):
    """The signature of `PortClient.post`."""

    async def __call__(self, address: str, path: str, body: bytes, *, answer_bytes_max: int) -> bytes: ...


class TrustFollower:
    """Applies the leader's trust data to the node's `IdentityManager`. The owner calls `run` in a task."""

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
        """Create the follower. `addresses` returns the cluster ports of other nodes.

        `on_removed` receives the ids of removed nodes. Its first call includes all whose certificates may still be
        valid. It is called again if it raises `OSError` or `ThaiyyalError`.
        """
        self._identity_manager = identity_manager
        self._watch = watch
        self._leader_client = leader_client
        self._request = ask
        self._addresses = addresses
        self._signing = signing
        self._on_removed = on_removed
        self._wall = wall
        self._rng = rng or random.Random()  # noqa: S311 - retry jitter
        self.has_synced = False
        """Whether a leader has sent this process the removed nodes. Until then, it cannot know who may
        receive secrets.
        """
        self._revision = -1  # no real revision, so the first poll gets a full response at once
        self._renew_not_before: datetime | None = None

    async def run(self) -> None:
        """Poll the leader until cancelled. Bad or missing responses never end the loop."""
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
                    "cannot get the trust bundle from the leader",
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
        """Apply the leader's trust data. The next poll acknowledges it.

        Raises `ValueError`, `OSError` or `ThaiyyalError`.
        """
        if not bundle.authorities or not bundle.gossip_keys:
            raise ValueError("the leader's trust bundle is empty")
        await self._on_removed(bundle.removed)
        known = self._identity_manager.identity
        if known.is_external:
            await self._identity_manager.change(
                lambda now: replace(now, gossip_keys=tuple(bundle.gossip_keys))
            )
        else:
            # If this node's issuer is no longer trusted, it needs a new certificate first, or it would cut itself off.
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

    # ---- certificate renewal -------------------------------------------------------------------------------

    def _due_at(self, identity: NodeIdentity) -> datetime:
        """Return when to renew the certificate: immediately if the signing CA changed or the service name
        is missing.
        """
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
                "the node's certificate could not be renewed; retrying",
                extra={
                    "event": "security.renewal_failed",
                    "expires_at": certificate.not_valid_after_utc.isoformat(),
                    "reason": str(error),
                },
            )
            return
        self._renew_not_before = None
        log.info(
            "the node's certificate was renewed",
            extra={
                "event": "security.certificate_renewed",
                "expires_at": self._identity_manager.identity.expires_at().isoformat(),
            },
        )

    async def _request_certificate(self) -> tuple[bytes, bytes]:
        """Return a new key and a certificate for it from the leader, both as PEM.

        Raises `ValueError` if the certificate is not valid now. A leader with a wrong clock would otherwise soon
        disconnect all nodes.
        """
        key, csr = make_key_and_csr(self._identity_manager.identity.node_id)
        signed = await self._leader_client.call(
            RENEW, encode(RenewalRequest(csr=csr)), patience_s=PATIENCE_S, repeatable=True
        )
        certificate, now = read_certificate(signed), self._wall()
        begins, ends = certificate.not_valid_before_utc, certificate.not_valid_after_utc
        if not begins <= now < ends:
            raise ValueError(
                f"the leader issued a certificate that is valid from {begins:%Y-%m-%d} to {ends:%Y-%m-%d}, "
                f"but this node's date is {now:%Y-%m-%d}; synchronize the clocks"
            )
        return key, signed

    # ---- without a leader ---------------------------------------------------------------------------------------

    async def _fetch_keys_from_peers(self) -> None:
        """Fetch the gossip keys from any peer that responds. The leader's keys replace them once it is found."""
        addresses = list(self._addresses())
        for address in self._rng.sample(addresses, min(len(addresses), _PEERS_TRIED_MAX)):
            try:
                async with asyncio.timeout(_PEER_TIMEOUT_S):
                    response = await self._request(
                        address, TRUST_PATH, b"", answer_bytes_max=ANSWER_BYTES_MAX
                    )
                bundle = decode(response, TrustBundle)
                await self._identity_manager.change(
                    lambda now, bundle=bundle: _with_keys(now, bundle.gossip_keys)  # type: ignore[misc]
                )
            except (ThaiyyalError, aiohttp.ClientError, OSError, ValueError) as error:
                log.debug(
                    "cannot get the gossip keys from another node",
                    extra={"event": "security.keys_untold", "address": address, "reason": str(error)},
                )
            else:
                return


def _with_keys(identity: NodeIdentity, keys: list[bytes]) -> NodeIdentity:
    """Add a peer's gossip keys in front, so that this node encrypts with a key that the peer knows."""
    return replace(
        identity, gossip_keys=tuple(dict.fromkeys((*keys, *identity.gossip_keys)))[:GOSSIP_KEYS_MAX]
    )
