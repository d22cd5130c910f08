"""Builds the public documents for verifying workload identities. Does no I/O.

They are identical on every node, and can also be served from a bucket.
"""

from __future__ import annotations

import base64
from typing import Any, Final

from cryptography.hazmat.primitives import serialization

from node.features.access.workload_identity.private_keys import ALGORITHM, EXPONENT, base64url
from node.features.access.workload_identity.state import WorkloadIssuerState, WorkloadPublicKey
from node.identity.authority import read_certificate

DISCOVERY: Final = "/.well-known/openid-configuration"
KEYS: Final = "/.well-known/jwks.json"
BUNDLE: Final = "/.well-known/spiffe-bundle.json"
AUTHORITIES: Final = "/.well-known/steps-ca.crt"

_CLAIMS: Final = "iss sub aud iat nbf exp jti tenant workflow step execution attempt"
_REFRESH_S_MAX: Final = 300


def discovery(issuer_state: WorkloadIssuerState) -> dict[str, Any]:
    """Return the subset of OpenID Connect Discovery that federation needs. This issuer has no login endpoints."""
    return {
        "issuer": issuer_state.issuer,
        "jwks_uri": issuer_state.issuer.rstrip("/") + KEYS,
        "response_types_supported": ["id_token"],
        "subject_types_supported": ["public"],
        "id_token_signing_alg_values_supported": [ALGORITHM],
        "claims_supported": _CLAIMS.split(),
    }


def key_set(issuer_state: WorkloadIssuerState) -> dict[str, Any]:
    """Return the JWK set (RFC 7517), without `x5c`, which Google rejects."""
    return {"keys": [{**_token_jwk(key), "use": "sig", "alg": ALGORITHM} for key in issuer_state.published()]}


def bundle(issuer_state: WorkloadIssuerState, notice_s: float) -> dict[str, Any]:
    """Return the SPIFFE bundle for both tokens and certificates."""
    keys = [{**_token_jwk(key), "use": "jwt-svid"} for key in issuer_state.published()]
    keys += [_authority_jwk(key) for key in issuer_state.published()]
    refresh_s = max(min(int(notice_s / 4), _REFRESH_S_MAX), 1)
    return {"spiffe_sequence": issuer_state.revision, "spiffe_refresh_hint": refresh_s, "keys": keys}


def authorities(issuer_state: WorkloadIssuerState) -> str:
    """Return the CA certificates as a PEM bundle for TLS servers."""
    return "".join(key.authority for key in issuer_state.published())


def _token_jwk(key: WorkloadPublicKey) -> dict[str, Any]:
    return {"kty": "RSA", "kid": key.id, "n": base64url(key.modulus), "e": base64url(EXPONENT.to_bytes(3))}


def _authority_jwk(key: WorkloadPublicKey) -> dict[str, Any]:
    certificate = read_certificate(key.authority.encode())
    point = certificate.public_key().public_bytes(
        serialization.Encoding.X962, serialization.PublicFormat.UncompressedPoint
    )
    return {
        "kty": "EC",
        "use": "x509-svid",
        "crv": "P-256",
        "x": base64url(point[1:33]),
        "y": base64url(point[33:]),
        "x5c": [base64.b64encode(certificate.public_bytes(serialization.Encoding.DER)).decode()],
    }
