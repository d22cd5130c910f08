"""Tests the login time of each kind of credential. Policies use it to require a recent login."""

from __future__ import annotations

import json
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from node.api.auth.authentication import (
    AuthenticatedIdentity,
    Authenticator,
    RequestCredentials,
    Unauthenticated,
    caller_of,
)
from node.api.auth.local_access import LocalCredential
from node.api.tls import identity_of_certificate
from node.coordinator.state.auth.api_tokens import ApiToken, new_secret
from tests.transcripts import transcribed
from tests.unit.api.test_jwt_tokens import Issuer, token

NOW = 2_000_000_000.0


@dataclass
class OneToken:
    find_token: ApiToken

    async def create(self, **_: Any) -> tuple[ApiToken, str]:
        raise NotImplementedError

    async def find(self, id: str) -> ApiToken | None:
        return self.find_token if id == self.find_token.id else None

    def used(self, token: ApiToken) -> None:
        pass


def login_at(grants: AuthenticatedIdentity, tenant: str | None = None) -> float:
    return caller_of(grants, RequestCredentials(tenant=tenant)).login_at


async def test_the_login_time_of_an_api_token_is_its_creation_time() -> None:
    secret = new_secret()
    known = ApiToken(secret.id, secret.hash, "ci", "*", "admin", NOW - 500, NOW + 500)
    authenticator = Authenticator(tokens=OneToken(known), clock=lambda: NOW)
    for _ in range(2):  # the second lookup is cached
        grants = await authenticator.authenticate(RequestCredentials(f"Bearer {secret.text}"))
        assert login_at(grants) == login_at(grants, "acme") == NOW - 500


async def test_a_cached_token_is_refused_once_it_expires() -> None:
    secret, now = new_secret(), NOW
    known = ApiToken(secret.id, secret.hash, "ci", "*", "admin", NOW - 500, NOW + 500)
    authenticator = Authenticator(tokens=OneToken(known), clock=lambda: now)
    shown = RequestCredentials(f"Bearer {secret.text}")
    await authenticator.authenticate(shown)
    now = known.expires_at
    with pytest.raises(Unauthenticated):
        await authenticator.authenticate(shown)


async def test_the_login_time_of_the_local_credential_is_the_request_time(tmp_path: Path) -> None:
    credential = LocalCredential()
    credential.publish(tmp_path, url="http://127.0.0.1:1", host="127.0.0.1", port=1)
    written = json.loads((tmp_path / "local-access.json").read_text())["token"]
    credential.withdraw()
    times = iter([NOW, NOW + 5])
    authenticator = Authenticator(local=credential, clock=lambda: next(times))
    found = [
        login_at(await authenticator.authenticate(RequestCredentials(f"Bearer {written}"))) for _ in range(2)
    ]
    assert found == [NOW, NOW + 5]


async def test_the_login_time_of_a_jwt_is_auth_time_or_else_iat() -> None:
    tokens = Issuer().tokens
    assert login_at(await tokens(token(iat=1000, auth_time=500))) == 500.0
    assert login_at(await tokens(token(iat=1000))) == 1000.0
    assert login_at(await tokens(token())) == 0.0
    with pytest.raises(Unauthenticated, check=transcribed("auth_time")):
        await tokens(token(auth_time="yesterday"))


def test_the_login_time_of_a_client_certificate_is_its_issue_time() -> None:
    names = [[("commonName", "robot")], [("organizationName", "*")], [("organizationalUnitName", "admin")]]
    shown = {"subject": names, "notBefore": "May 18 03:33:20 2033 GMT"}
    assert login_at(identity_of_certificate(shown)) == NOW
