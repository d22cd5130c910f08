"""An external verifier that checks workload identities with the `spiffe` package and a node's published keys."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any
from urllib.request import urlopen

import jwt
from cryptography.x509 import verification
from spiffe import JwtBundle, JwtSvid, TrustDomain, X509Bundle, X509Svid

from tests.support.nodes.node_process import NodeProcess
from tests.waiting import eventually

STEPS = "tests.features.access.workload_identity.steps"
RULES = """
permit (principal in Workflow::"refund", action == Action::"identity", resource == Audience::"bank");
permit (principal in Workflow::"refund", action == Action::"identity", resource == Audience::"thaiyyal:certificate");
"""


def published(served: NodeProcess, name: str) -> bytes:
    with urlopen(f"{served.address}/.well-known/{name}") as answer:
        return answer.read()


class Verifier:
    """Verifies identities with the keys and CAs that were published when it was created."""

    def __init__(self, served: NodeProcess) -> None:
        domain = TrustDomain(served.request("GET", "/v1/access/identity")["trust_domain"])
        self.keys = JwtBundle.parse(domain, published(served, "jwks.json"))
        self.authorities = X509Bundle.parse(domain, published(served, "steps-ca.crt"))

    def name_in_token(self, token: str, audience: str = "bank") -> str:
        return str(JwtSvid.parse_and_validate(token, self.keys, {audience}).spiffe_id)

    def name_in_certificate(self, certificate: str, key: str) -> str:
        svid = X509Svid.parse(certificate.encode(), key.encode())
        trusted = verification.Store(list(self.authorities.x509_authorities))
        verification.PolicyBuilder().store(trusted).build_client_verifier().verify(svid.leaf, [])
        return str(svid.spiffe_id)

    def name_in(self, names: dict[str, str]) -> str:
        """Return the SPIFFE ID, and assert that the step's token and certificate agree on it."""
        found = self.name_in_token(names["token"])
        assert self.name_in_certificate(names["certificate"], names["key"]) == found
        return found


def key_of(names: dict[str, str]) -> str:
    return jwt.get_unverified_header(names["token"])["kid"]


def take_identity(folder: Path) -> Any:
    """Wait for the next token and certificate that a `names_until` step writes, and consume them."""
    path = folder / "names"
    eventually(path.exists, what="the step's next names")
    found = json.loads(path.read_text())
    path.unlink()
    return found
