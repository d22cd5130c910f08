"""Device logins at mock issuers that behave like Keycloak, Google and a strict OAuth server."""

from __future__ import annotations

import base64
import hashlib
import json
import time
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from node.api.auth.jwt_tokens import JwtVerifier
from node.api.auth.oidc_client import DeviceLoginPending, OidcClient, OidcLogin
from node.api.responses.problems import ApiError
from node.errors import Unavailable
from tests.unit.api.test_issuer import PAGE, ScriptedIssuer
from tests.unit.api.test_jwt_tokens import ISSUER, SETTINGS, token
from tests.unit.api.test_jwt_tokens import Issuer as Keys

Response = tuple[int, dict[str, Any]]
DEVICE_CODE = "4/device.code"
STARTED = {"device_code": DEVICE_CODE, "user_code": "ABCD", "expires_in": 600}
SECRET = "client-secret"


class Strict:
    """An issuer that rejects PKCE in the device flow, and ignores `prompt` and `max_age`."""

    def __init__(self, secret_file: Path | None = None, **claims: Any) -> None:
        self.settings = replace(SETTINGS, oidc_client_id="console", oidc_client_secret_file=secret_file)
        self.tokens = {"id_token": token(**claims)}
        self.requests = 0

    def node(self) -> OidcClient:
        """Return a node that has not seen any earlier request."""
        return OidcClient(self.settings, JwtVerifier(self.settings, fetch=Keys().fetch), call=self.call)

    async def call(self, url: str, form: Any = None, headers: Any = None) -> tuple[int, bytes]:
        if form is None:
            about = ScriptedIssuer().about | {
                "scopes_supported": ["openid", "email", "profile"],
                "token_endpoint_auth_methods_supported": ["client_secret_post", "client_secret_basic"],
            }
            return 200, json.dumps(about).encode()
        self.requests += 1
        assert form.get("device_code", DEVICE_CODE) == DEVICE_CODE
        status, body = self.start(form) if url.endswith("/device") else self.poll(form)
        return status, json.dumps(body).encode()

    def start(self, form: Mapping[str, str]) -> Response:
        if "code_challenge" in form:
            return 400, {"error": "invalid_request"}
        return 200, STARTED | {"verification_uri": f"{ISSUER}/verify"}

    def poll(self, form: Mapping[str, str]) -> Response:
        return (400, {"error": "invalid_request"}) if "code_verifier" in form else (200, self.tokens)


class Keycloak(Strict):
    """An issuer whose client requires PKCE."""

    def start(self, form: Mapping[str, str]) -> Response:
        if form.get("code_challenge_method") != "S256":
            return 400, {"error": "invalid_request", "error_description": "no challenge"}
        self.challenge = form["code_challenge"]
        return super().start({})

    def poll(self, form: Mapping[str, str]) -> Response:
        digest = hashlib.sha256(form.get("code_verifier", "").encode()).digest()
        matches = base64.urlsafe_b64encode(digest).decode().rstrip("=") == self.challenge
        return (200, self.tokens) if matches else (400, {"error": "invalid_grant"})


class Google(Strict):
    """An issuer that reads credentials only from the form, and has its own field names and status codes."""

    def start(self, form: Mapping[str, str]) -> Response:
        if "client_id" not in form:
            return 400, {"error": "invalid_request"}
        assert set(form["scope"].split()) == {"openid", "email", "profile"}
        self.polls = [
            (428, {"error": "authorization_pending"}),
            (403, {"error": "slow_down"}),
            (200, self.tokens),
        ]
        return 200, STARTED | {"verification_url": f"{ISSUER}/verify"}

    def poll(self, form: Mapping[str, str]) -> Response:
        return (
            self.polls.pop(0) if form.get("client_secret") == SECRET else (401, {"error": "invalid_client"})
        )


@pytest.fixture
def secret_file(tmp_path: Path) -> Path:
    (tmp_path / "secret").write_text(SECRET)
    return tmp_path / "secret"


@pytest.mark.parametrize("has_secret", [False, True])
@pytest.mark.parametrize("kind", [Strict, Keycloak])
async def test_another_node_finishes_a_login_whether_pkce_is_required_or_rejected(
    kind: type[Strict], has_secret: bool, secret_file: Path
) -> None:
    issuer = kind(secret_file if has_secret else None)
    code = await issuer.node().begin_device()
    assert isinstance(await issuer.node().finish_device(code.device_code), OidcLogin)


async def test_a_device_code_without_state_is_unchanged_so_that_older_nodes_can_poll_with_it() -> None:
    node = Strict().node()
    assert (await node.begin_device()).device_code == DEVICE_CODE


async def test_a_device_login_works_at_google(secret_file: Path) -> None:
    issuer = Google(secret_file)
    code = await issuer.node().begin_device()
    assert code.address == f"{ISSUER}/verify"
    node = issuer.node()
    assert await node.finish_device(code.device_code) == DeviceLoginPending(slow_down=False)
    before = issuer.requests
    assert await node.finish_device(code.device_code) == DeviceLoginPending(slow_down=True)
    assert isinstance(await node.finish_device(code.device_code), OidcLogin)
    assert issuer.requests == before + 2, "the node remembers how to send the secret"


@pytest.mark.parametrize("kind", [Strict, Keycloak])
@pytest.mark.parametrize(
    ("fresh", "age_s", "accepted"), [(True, 600, False), (True, 0, True), (False, 600, True)]
)
async def test_a_fresh_login_is_refused_if_the_issuer_reused_a_session(
    kind: type[Strict], fresh: bool, age_s: int, accepted: bool
) -> None:
    issuer = kind(auth_time=time.time() - age_s)
    finish = issuer.node().finish_device((await issuer.node().begin_device(fresh=fresh)).device_code)
    if accepted:
        assert isinstance(await finish, OidcLogin)
    else:
        with pytest.raises(ApiError, check=lambda error: error.api_code == "login_refused"):
            await finish


@pytest.mark.parametrize(
    ("request_name", "error", "code"),
    [
        ("start", "invalid_client", "login_refused"),
        ("start", "invalid_request", "login_refused"),
        ("start", "unauthorized_client", "login_refused"),
        ("start", "invalid_scope", "login_refused"),
        ("start", "invalid_grant", "login_refused"),
        ("poll", "access_denied", "login_refused"),
        ("poll", "org_internal", "login_refused"),
        ("poll", "expired_token", "login_expired"),
        ("renew", "invalid_grant", "login_expired"),
        ("revoke", "unsupported_token_type", "login_refused"),
    ],
)
async def test_every_refusal_quotes_the_issuer(request_name: str, error: str, code: str) -> None:
    issuer = ScriptedIssuer(revocation_endpoint=f"{ISSUER}/revoke")
    issuer.answer = 400, {"error": error, "error_description": "the reason"}
    requests = {
        "start": issuer.logins.begin_device,
        "poll": lambda: issuer.logins.finish_device(DEVICE_CODE),
        "renew": lambda: issuer.logins.renew("refresh-1"),
        "revoke": lambda: issuer.logins.log_out("refresh-1"),
    }
    with pytest.raises(ApiError) as refused:
        await requests[request_name]()
    assert refused.value.api_code == code
    assert str(refused.value).count(f"{error}: the reason") == 1


@pytest.mark.parametrize(
    ("status", "field", "error"),
    [(403, "error_code", "rate_limit_exceeded"), (429, "error", "too_many"), (503, "error", "maintenance")],
)
async def test_a_rate_limit_or_an_outage_is_temporary_and_quotes_the_issuer(
    status: int, field: str, error: str
) -> None:
    issuer = ScriptedIssuer()
    issuer.answer = status, {field: error}
    for request in (issuer.logins.begin_device, lambda: issuer.logins.renew("refresh-1")):
        with pytest.raises(Unavailable, match=error):
            await request()


async def test_secrets_that_the_issuer_quotes_are_masked(
    secret_file: Path, caplog: pytest.LogCaptureFixture
) -> None:
    issuer = Strict(secret_file)
    issuer.poll = lambda _: (401, {"error": "invalid_client", "error_description": f"{SECRET} refresh-1"})
    with pytest.raises(ApiError) as refused:
        await issuer.node().renew("refresh-1")
    for text in (str(refused.value), caplog.records[-1].reason):
        assert text.endswith("invalid_client: *** ***")


async def test_the_client_secret_is_also_masked_in_the_encodings_that_were_sent(secret_file: Path) -> None:
    secret_file.write_text("a+b/c=")
    basic = base64.b64encode(b"console:a%2Bb%2Fc%3D").decode()
    issuer = Strict(secret_file)
    issuer.start = lambda _: (401, {"error": "invalid_client", "error_description": f"{basic} a%2Bb%2Fc%3D"})
    with pytest.raises(ApiError) as refused:
        await issuer.node().begin_device()
    assert str(refused.value).endswith("invalid_client: *** ***")


async def test_a_token_that_is_already_invalid_counts_as_revoked() -> None:
    issuer = ScriptedIssuer(revocation_endpoint=f"{ISSUER}/revoke")
    issuer.answer = 400, {"error": "invalid_token"}
    assert await issuer.logins.log_out("refresh-1") == (None, True)


async def test_a_misspelled_issuer_is_reported_with_the_right_spelling() -> None:
    with pytest.raises(Unavailable, match=f"'{ISSUER}/'.*--oidc-issuer"):
        await ScriptedIssuer(issuer=f"{ISSUER}/").logins.begin_browser(PAGE)


@pytest.mark.parametrize(
    ("name", "claims"),
    [
        ("https://example.com/roles", {"https://example.com/roles": ["platform"]}),
        ("realm_access.roles", {"realm_access": {"roles": ["platform"]}}),
        ("resource_access.app.example.roles", {"resource_access": {"app.example": {"roles": ["platform"]}}}),
        ("https://example.com/app.roles", {"https://example.com/app": {"roles": "platform"}}),
        ("a.b.c", {"a.b": {}, "a": {"b": {"c": "platform"}}}),
        ("a.b", {"a.b": "shop", "a": {"b": "platform"}}),  # A top-level claim cannot replace a nested one.
    ],
)
async def test_a_dot_in_a_claim_name_is_literal_or_selects_a_nested_claim(name: str, claims: Any) -> None:
    tokens = JwtVerifier(replace(SETTINGS, oidc_claim=name), fetch=Keys().fetch)
    assert (await tokens(token(**claims))).roles == {"*": "admin"}


async def test_google_may_name_itself_without_the_scheme() -> None:
    google = "https://accounts.google.com"

    async def fetch(_: str) -> bytes:
        return json.dumps({"issuer": google, "jwks_uri": google, "keys": Keys().keys}).encode()

    tokens = JwtVerifier(replace(SETTINGS, oidc_issuer=google), fetch=fetch)
    assert (await tokens(token(iss="accounts.google.com"))).subject == "jwt:anna"
