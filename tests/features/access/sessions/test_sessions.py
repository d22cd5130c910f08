"""Console sessions end at logout, after the idle timeout and with their credential, and logout revokes a JWT."""

from __future__ import annotations

import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from urllib.error import HTTPError

import pytest

from node.api.auth.authentication import Unauthenticated
from node.coordinator.state.refusal import Refusal
from node.features.access.sessions import background, state
from node.features.access.sessions.background import CACHE_S, SessionService
from node.features.access.sessions.state import IDLE_S, LIFETIME_S, ConsoleSession, ConsoleSessions
from tests.support.nodes.embedded_node import EmbeddedNode, Endpoint, Tenant, embedded_node
from tests.support.servers.oidc_issuer import Issuer, running_issuer
from thaiyyal._transport.login_store import parse_login, save_login
from thaiyyal.client import SyncClient


class Holder(Endpoint):
    def __init__(self, node: Endpoint, token: str) -> None:
        self.address, self.token = node.address, token

    def status(self, method: str = "GET", path: str = "/v1/whoami") -> int:
        try:
            self.request(method, path)
        except HTTPError as error:
            return error.code
        return 200


def log_in(holder: Endpoint) -> Holder:
    return Holder(holder, holder.request("POST", "/v1/sessions")["token"])


@pytest.fixture(scope="module")
def issuer() -> Iterator[Issuer]:
    with running_issuer() as running:
        yield running


@pytest.fixture(scope="module")
def node(issuer: Issuer, tmp_path_factory: pytest.TempPathFactory) -> Iterator[EmbeddedNode]:
    options = issuer.options("admins=admin@default", "staff=viewer@shop", "staff=viewer@bank")
    with embedded_node(tmp_path_factory.mktemp("sessions") / "data", *options) as running:
        yield running


@pytest.mark.parametrize("is_local", [False, True])
def test_each_login_gets_a_new_token_that_logout_ends(tenant: Tenant, is_local: bool) -> None:
    credential = Holder(tenant, tenant.node.token if is_local else tenant.token)
    first, second = log_in(credential), log_in(credential)
    assert len({credential.token, first.token, second.token}) == 3
    assert first.request("GET", "/v1/whoami") == credential.request("GET", "/v1/whoami")
    assert first.status("POST", "/v1/sessions") == 409, "a session must not extend its own lifetime"
    assert first.status("POST", "/v1/sessions/current:renew") == 200

    first.request("DELETE", "/v1/sessions/current")

    assert [each.status() for each in (first, second, credential)] == [401, 200, 200]
    assert credential.status("DELETE", "/v1/sessions/current") == 409
    assert credential.status("POST", "/v1/sessions/current:renew") == 409


@pytest.mark.parametrize("is_local", [False, True])
def test_an_idle_session_is_rejected(tenant: Tenant, is_local: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    session = log_in(tenant.node if is_local else tenant)
    service = tenant.node.api.node.service(SessionService)
    for idle_s, status in ((IDLE_S - 300, 200), (IDLE_S + 300, 401)):
        monkeypatch.setattr(service, "wall", lambda idle_s=idle_s: time.time() + idle_s)
        assert session.status() == status


def test_renewals_extend_a_session_up_to_its_lifetime() -> None:
    sessions = ConsoleSessions()
    assert sessions.create("a", "ann", 0.0).expires_at == 3600.0
    for now in range(3000, int(LIFETIME_S), 3000):
        assert sessions.renew("a", now).expires_at == min(now + 3600.0, 43_200.0)
    assert sessions.renew("a", LIFETIME_S) is None
    sessions.create("b", "ann", LIFETIME_S)
    assert sessions.renew("b", LIFETIME_S + IDLE_S) is None
    assert list(sessions) == ["b"]


def test_the_number_of_sessions_is_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(state, "sessions_per_token_max", 2)
    monkeypatch.setattr(state, "sessions_max", 3)
    sessions = ConsoleSessions()
    for now, (digest, token_id) in enumerate(("aA", "bB", "cA", "dA")):
        sessions.create(digest, token_id, now)
    assert list(sessions) == ["b", "c", "d"]
    with pytest.raises(Refusal):
        sessions.create("e", "B", 5.0)


def test_revoking_an_api_token_ends_its_sessions(tenant: Tenant) -> None:
    created = tenant.request("POST", "/v1/access/tokens", {"name": "ann"})
    session = log_in(Holder(tenant, created["text"]))
    assert session.status("GET", "/v1/access/tokens") == 403, "a session has the role of its token"
    tenant.request("DELETE", f"/v1/access/tokens/{created['id']}")
    assert session.status() == 401


def test_logout_revokes_the_jwt(
    node: EmbeddedNode, issuer: Issuer, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    monkeypatch.delenv("THAIYYAL_API_TOKEN", raising=False)
    issued_at = int(time.time())
    # The same claims are signed twice, and ECDSA makes each signature different.
    first, same, other = (
        issuer.token("ann", "staff", iat=issued_at, exp=issued_at + 600, jti=id) for id in "aab"
    )
    login = {"token": first, "expires_in_s": 600, "refresh_token": None, "subject": "jwt:ann"}
    with SyncClient(node.address) as client:
        (tmp_path / "thaiyyal-node").mkdir(mode=0o700, exist_ok=True)
        save_login(parse_login(login, [node.address]))
        client.logins.log_out()  # Ann has roles in two tenants, and names neither.
    statuses = [Holder(node, each).status("POST", "/v1/sessions") for each in (first, same, other)]
    assert statuses == [401, 401, 409]
    assert Holder(node, issuer.token("eve", "nobody")).status("DELETE", "/v1/sessions/current") == 403


def test_an_access_review_locks_out_a_user_whose_jwt_is_still_valid(
    node: EmbeddedNode, issuer: Issuer
) -> None:
    bob = Holder(node, issuer.token("bob", "admins"))
    assert bob.status("GET", "/v1/access/tokens") == 200
    node.request("POST", "/v1/access/review", {"take_away": ["jwt:bob"]})
    assert bob.status("GET", "/v1/access/tokens") == 403


async def test_a_worker_caches_lookups_briefly(monkeypatch: pytest.MonkeyPatch) -> None:
    now = 0.0
    responses: list[Any] = [ConsoleSession("ann", time.time(), time.time()), None, False, True]
    monkeypatch.setattr(background.clocks, "elapsed", lambda: now)

    async def ask(question: Any, *, stale: bool = False) -> Any:
        return responses.pop(0)

    worker = SessionService(ask, lambda: False)
    assert [await worker.token_id_of("tns1-a") for _ in range(2)] == ["ann", "ann"]
    now += CACHE_S
    with pytest.raises(Unauthenticated):
        await worker.token_id_of("tns1-a")
    assert [await worker.is_revoked("a.b.c") for _ in range(2)] == [False, False]
    now += CACHE_S
    assert await worker.is_revoked("a.b.c")
