"""Tests when and how often a node requests the renewal of its certificate."""

from __future__ import annotations

import asyncio
import random
from datetime import UTC, datetime
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from cryptography import x509

from node.cluster.leader_watch import LeaderWatch
from node.cluster.pki.trust_follower import TrustFollower
from node.cluster.pki.trust_wire import RENEW, RenewalRequest, decode
from node.errors import Unavailable
from node.identity import authority
from node.identity.authority import CertificateAuthority, lacks_service_name, read_certificate
from node.identity.identity import bootstrap_cluster, load_ca_key
from node.identity.manager import IdentityManager

POD = "thaiyyal-0.thaiyyal.apps.svc.cluster.local"
SERVICE = "thaiyyal.apps.svc.cluster.local"


class Leader:
    """A fake leader that signs every request. Until `is_new` is set, it omits the service name as old versions do."""

    def __init__(self, of: CertificateAuthority, monkeypatch: pytest.MonkeyPatch) -> None:
        self.is_new = False
        self.signed = 0
        self.heard = asyncio.Event()
        self._of, self._monkeypatch = of, monkeypatch

    async def call(self, method: str, payload: bytes, **_: Any) -> bytes:
        self.heard.set()
        if method != RENEW:
            await asyncio.sleep(0)
            raise Unavailable("it says nothing of trust here")
        self.signed += 1
        csr = decode(payload, RenewalRequest).csr
        return self.sign(csr)

    def sign(self, csr: bytes) -> bytes:
        with self._monkeypatch.context() as patched:
            if not self.is_new:
                patched.setattr(authority, "service_of", lambda host: "")
            return self._of.sign(csr, "aaaa", role="voter", hosts=[POD])


async def test_a_certificate_without_the_service_name_is_renewed_once(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with monkeypatch.context() as older:
        older.setattr(authority, "service_of", lambda host: "")
        identity = bootstrap_cluster(tmp_path, node_id="aaaa", hosts=[POD])
    assert lacks_service_name(read_certificate(identity.node_cert))
    key = load_ca_key(tmp_path)
    assert key is not None
    leader = Leader(CertificateAuthority.from_pem(identity.ca_cert, key), monkeypatch)
    identity_manager, watch, now = IdentityManager(tmp_path, identity), LeaderWatch(), datetime.now(UTC)
    watch.set("aaaa", 1)
    stub: Any = SimpleNamespace(ensure_keys_stored=lambda: asyncio.sleep(0), stored_fingerprints=list)
    follower = TrustFollower(
        identity_manager=identity_manager,
        watch=watch,
        leader_client=leader,  # type: ignore[arg-type]
        ask=stub,
        addresses=list,
        signing=stub,
        on_removed=lambda ids: None,
        wall=lambda: now,
        rng=random.Random(1),
    )
    monkeypatch.setattr("node.cluster.pki.trust_follower.PAUSE_S", 0.0)
    running = asyncio.create_task(follower.run())

    async def some_rounds() -> None:
        for _ in range(6):
            leader.heard.clear()
            await leader.heard.wait()

    async with asyncio.timeout(20):
        leader.is_new = True
        await some_rounds()
    running.cancel()
    assert leader.signed == 1
    names = read_certificate(identity_manager.identity.node_cert).extensions
    hosts = names.get_extension_for_class(x509.SubjectAlternativeName).value
    assert hosts.get_values_for_type(x509.DNSName) == [POD, SERVICE]
