"""Tests the verification of OIDC tokens, including the forgeries that must be rejected."""

from __future__ import annotations

import asyncio
import base64
import hmac
import json
import time
from typing import Any

import jwt
import pytest
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa

from node.api.auth.authentication import Forbidden, RequestCredentials, Unauthenticated, caller_of
from node.api.auth.jwt_tokens import (
    FETCH_PAUSE_S,
    KEYS_CACHE_S,
    KEYS_STALE_S_MAX,
    LEEWAY_S,
    JwtVerifier,
    fetch_document,
    group_chars_max,
    groups_max,
)
from node.api.auth.settings import AccessSettings, parse_grant
from node.errors import Unavailable
from tests.transcripts import transcribed

ISSUER = "https://login.example.org"
KEY, OTHER = (rsa.generate_private_key(public_exponent=65537, key_size=2048) for _ in range(2))
CURVE = ec.generate_private_key(ec.SECP256R1())
SETTINGS = AccessSettings(
    oidc_issuer=ISSUER,
    oidc_audience="thaiyyal",
    oidc_grants=("platform=admin", "shop=operator@shop", "all=viewer@shop"),
)


def public_jwk(key: Any, id: str) -> dict[str, Any]:
    algorithm = (
        jwt.algorithms.RSAAlgorithm if isinstance(key, rsa.RSAPrivateKey) else jwt.algorithms.ECAlgorithm
    )
    return {**json.loads(algorithm.to_jwk(key.public_key())), "kid": id, "use": "sig"}


class Issuer:
    """A mock issuer that publishes signing keys and counts its requests."""

    def __init__(self) -> None:
        self.keys = [
            public_jwk(KEY, "k1"),
            public_jwk(CURVE, "k2"),
            {"kty": "oct", "k": "c2VjcmV0", "kid": "k3"},
        ]
        self.asked = 0
        self.down = False
        self.now = 0.0
        self.ahead_s = 0.0  # the node's clock minus the issuer's
        self.tokens = JwtVerifier(
            SETTINGS, fetch=self.fetch, clock=lambda: self.now, unix_clock=lambda: time.time() + self.ahead_s
        )

    async def fetch(self, url: str) -> bytes:
        self.asked += 1
        if self.down:
            raise OSError("connection refused")
        if url == f"{ISSUER}/.well-known/openid-configuration":
            return json.dumps({"issuer": ISSUER, "jwks_uri": f"{ISSUER}/keys"}).encode()
        assert url == f"{ISSUER}/keys"
        return json.dumps({"keys": self.keys}).encode()


@pytest.fixture
def issuer() -> Issuer:
    return Issuer()


def token(key: Any = KEY, id: str | None = "k1", algorithm: str = "RS256", **claims: Any) -> str:
    usual = {
        "iss": ISSUER,
        "aud": "thaiyyal",
        "sub": "anna",
        "exp": time.time() + 86_400,  # the `BAD` tokens are created at import
        "groups": ["shop", "all"],
    }
    payload = {name: value for name, value in (usual | claims).items() if value is not None}
    return jwt.encode(payload, jwt.Key.load(key, algorithm), headers={"kid": id} if id else None)


async def test_a_token_of_the_issuer_gives_the_highest_role_of_each_tenant(issuer: Issuer) -> None:
    grants = await issuer.tokens(token())
    assert (grants.subject, grants.method, grants.roles) == ("jwt:anna", "jwt", {"shop": "operator"})
    grants = await issuer.tokens(token(CURVE, "k2", "ES256", groups="platform"))
    assert grants.roles == {"*": "admin"}
    assert issuer.asked == 2, "keys are kept"


async def test_the_groups_of_a_caller_are_sorted_and_limited(
    issuer: Issuer,
) -> None:
    assert caller_of(await issuer.tokens(token()), RequestCredentials()).groups == ("all", "shop")
    many = ["shop", "x" * (group_chars_max + 1), *[f"g{number:03}" for number in range(groups_max + 1)]]
    groups = (await issuer.tokens(token(groups=many))).groups
    assert groups == tuple(sorted(many[2:])[:groups_max])


def forged_token(algorithm: str, secret: bytes = b"") -> str:
    """Build a JWT without a library, because libraries refuse to create these forgeries."""
    claims = {"iss": ISSUER, "aud": "thaiyyal", "sub": "eve", "exp": 4_000_000_000, "groups": "platform"}
    head, body = (_text(json.dumps(part).encode()) for part in ({"alg": algorithm, "kid": "k1"}, claims))
    signature = hmac.digest(secret, f"{head}.{body}".encode(), "sha256") if secret else b""
    return f"{head}.{body}.{_text(signature)}"


def _text(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


PUBLIC = KEY.public_key().public_bytes(
    serialization.Encoding.PEM, serialization.PublicFormat.SubjectPublicKeyInfo
)

BAD: dict[str, str] = {
    "alg none": forged_token("none"),
    "alg HS256 with the public key": forged_token("HS256", PUBLIC),
    "a symmetric key that is published": token(b"secret" * 6, "k3", "HS256"),
    "wrong audience": token(aud="billing"),
    "no audience": token(aud=None),
    "another issuer": token(iss="https://evil.example.org"),
    "expired": token(exp=time.time() - 60),
    "no end": token(exp=None),
    "not yet": token(nbf=time.time() + 43_200),
    "wrong key": token(OTHER),
    "unknown key": token(OTHER, "k9"),
    "changed": token()[:-6] + "AAAAAA",
    "no JWT": "a.b.c",
    "nobody": token(sub=None),
    "a time that is none": token(nbf=float("nan")),
    "a time beyond all": token(nbf=10**400),
}


@pytest.mark.parametrize("what", BAD)
async def test_an_invalid_token_is_rejected(issuer: Issuer, what: str) -> None:
    for _ in range(2):
        with pytest.raises(Unauthenticated):
            await issuer.tokens(BAD[what])


async def test_a_cached_token_is_refused_after_it_expires(issuer: Issuer) -> None:
    cached = token(exp=time.time() + 600)
    assert (await issuer.tokens(cached)).subject == "jwt:anna"
    issuer.ahead_s = 600 + LEEWAY_S + 1
    with pytest.raises(Unauthenticated):
        await issuer.tokens(cached)


async def test_an_authenticated_user_without_a_role_is_forbidden(issuer: Issuer) -> None:
    with pytest.raises(Forbidden, match="'groups'"):
        await issuer.tokens(token(groups=["staff"]))


async def test_new_keys_are_fetched_and_unknown_key_ids_do_not_flood_the_issuer(issuer: Issuer) -> None:
    await issuer.tokens(token())
    issuer.keys = [public_jwk(OTHER, "k9")]
    for _ in range(3):
        with pytest.raises(Unauthenticated):
            await issuer.tokens(token(OTHER, "k9"))
    assert issuer.asked == 2
    issuer.now += FETCH_PAUSE_S
    assert (await issuer.tokens(token(OTHER, "k9"))).subject == "jwt:anna"
    with pytest.raises(Unauthenticated):
        await issuer.tokens(token(sub="ben"))  # the old key is not published any more


async def test_cached_keys_work_during_a_short_issuer_outage(issuer: Issuer) -> None:
    await issuer.tokens(token())
    issuer.down = True
    issuer.now += KEYS_CACHE_S + 1
    assert (await issuer.tokens(token(sub="ben"))).subject == "jwt:ben"
    issuer.now += KEYS_STALE_S_MAX
    with pytest.raises(Unavailable):
        await issuer.tokens(token(sub="cleo"))


async def test_an_issuer_outage_at_startup_is_not_reported_as_an_invalid_token(
    issuer: Issuer,
) -> None:
    issuer.down = True
    for waited_s in (0.0, 1.5, 0.0):
        issuer.now += waited_s
        with pytest.raises(Unavailable) as refused:
            await issuer.tokens(token())
    assert refused.value.retry_after_s == FETCH_PAUSE_S - 1.5
    assert issuer.asked == 1
    issuer.down = False
    issuer.now += FETCH_PAUSE_S
    assert (await issuer.tokens(token())).subject == "jwt:anna"


async def test_expired_cached_keys_are_not_used_until_the_issuer_responds(issuer: Issuer) -> None:
    await issuer.tokens(token())
    issuer.down = True
    issuer.now += KEYS_STALE_S_MAX + 1
    for name in ("ben", "cleo"):  # the second falls in the pause between fetches
        with pytest.raises(Unavailable):
            await issuer.tokens(token(sub=name))


async def test_a_request_cancelled_during_a_key_fetch_does_not_affect_the_next_one(
    issuer: Issuer, monkeypatch: pytest.MonkeyPatch
) -> None:
    answers = asyncio.Event()
    fetch = issuer.fetch

    async def slow(url: str) -> bytes:
        await answers.wait()
        return await fetch(url)

    monkeypatch.setattr(issuer.tokens, "_fetch", slow)
    leaving = asyncio.create_task(issuer.tokens(token()))
    await asyncio.sleep(0)
    leaving.cancel()
    await asyncio.wait([leaving])
    answers.set()
    assert (await issuer.tokens(token())).subject == "jwt:anna"


@pytest.mark.parametrize(
    ("named", "algorithm", "is_good"),
    [
        (None, "RS256", True),
        (None, "RS512", True),
        (None, "PS256", True),
        ("PS256", "PS256", True),
        ("PS256", "RS256", False),
        ("HS256", "RS256", False),
    ],
)
async def test_a_key_accepts_its_declared_algorithm_or_else_any_of_its_type(
    issuer: Issuer, named: str | None, algorithm: str, is_good: bool
) -> None:
    issuer.keys = [public_jwk(KEY, "k1") | ({"alg": named} if named else {})]
    if is_good:
        assert (await issuer.tokens(token(algorithm=algorithm))).subject == "jwt:anna"
    else:
        with pytest.raises(Unauthenticated, check=transcribed(algorithm)):
            await issuer.tokens(token(algorithm=algorithm))


@pytest.mark.parametrize("claim", ["nbf", "iat"])
async def test_clock_skew_is_reported_in_the_error(issuer: Issuer, claim: str) -> None:
    issued = int(time.time())
    issuer.ahead_s = -25.0
    await issuer.tokens(token(**{claim: issued}))
    issuer.ahead_s = -40.0
    with pytest.raises(Unauthenticated, match=r"\b(39|40|41)\b", check=transcribed()):
        await issuer.tokens(token(**{claim: issued}, sub="ben"))


async def test_documents_come_over_tls_only() -> None:
    with pytest.raises(ValueError, check=transcribed()):
        await fetch_document("http://login.example.org/keys")


@pytest.mark.parametrize("text", ["platform", "=admin", "platform=root", "platform=admin=x"])
def test_a_malformed_grant_is_rejected(text: str) -> None:
    with pytest.raises(ValueError, match="VALUE=ROLE"):
        parse_grant(text)


async def test_a_key_that_a_token_embeds_or_references_is_not_used(issuer: Issuer) -> None:
    claims = jwt.decode(token(), options={"verify_signature": False})
    elsewhere = "https://elsewhere.example/keys"  # the mock issuer fails on this URL
    for id in ("k1", "k9"):
        headers = {"kid": id, "jwk": public_jwk(OTHER, id), "jku": elsewhere, "x5u": elsewhere}
        with pytest.raises(Unauthenticated):
            await issuer.tokens(jwt.encode(claims, jwt.Key.load(OTHER, "RS256"), headers=headers))
