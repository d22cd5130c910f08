"""Tests how the node handles invalid responses from an OIDC issuer. See tests/features/access/sso for
normal logins.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Mapping
from dataclasses import replace
from typing import Any
from urllib.parse import parse_qsl, urlsplit

import pytest

from node.api.auth.jwt_tokens import JwtVerifier
from node.api.auth.oidc_client import CALLS_MAX, RENEWAL_CACHE_S, DeviceCode, OidcClient
from node.api.auth.settings import AccessSettings
from node.api.responses.problems import ApiError
from node.errors import Overloaded, Unavailable
from tests.transcripts import transcribed
from tests.unit.api.test_jwt_tokens import ISSUER, SETTINGS, Issuer, token

PAGE = "https://flows.example.org/"


class ScriptedIssuer:
    """A mock issuer whose endpoints return the response that the test sets."""

    def __init__(self, **about: Any) -> None:
        self.about = {
            "issuer": ISSUER,
            "authorization_endpoint": f"{ISSUER}/auth?tenant=1",
            "token_endpoint": f"{ISSUER}/token",
            "device_authorization_endpoint": f"{ISSUER}/device",
        } | about
        self.answer: tuple[int, Any] = (200, {})
        self.now = 0.0
        self.seen: list[Mapping[str, str]] = []
        settings = replace(SETTINGS, oidc_client_id="console")
        self.logins = OidcClient(
            settings, JwtVerifier(settings, fetch=Issuer().fetch), call=self.call, clock=lambda: self.now
        )

    async def call(
        self, url: str, form: Mapping[str, str] | None = None, headers: Mapping[str, str] | None = None
    ) -> tuple[int, bytes]:
        if form is None:
            return 200, json.dumps(self.about).encode()
        self.seen.append(form)
        status, answer = self.answer
        return status, answer if isinstance(answer, bytes) else json.dumps(answer).encode()


async def test_a_token_with_the_nonce_of_another_login_is_rejected() -> None:
    issuer = ScriptedIssuer()
    address, verifier = await issuer.logins.begin_browser(PAGE)
    query = dict(parse_qsl(urlsplit(address).query))
    assert (query["tenant"], query["redirect_uri"]) == ("1", PAGE)
    for nonce in (None, "x", query["nonce"]):
        issuer.answer = 200, {"id_token": token(nonce=nonce)}
        finish = issuer.logins.finish_browser(PAGE, code="c", state=query["state"], verifier=verifier)
        if nonce == query["nonce"]:
            assert (await finish).grants.subject == "jwt:anna"
        else:
            with pytest.raises(ApiError, check=transcribed("nonce")):
                await finish


async def test_the_token_that_grants_access_is_selected() -> None:
    issuer = ScriptedIssuer()
    for_api, for_client = token(), token(aud="console", groups="nobody")
    issuer.answer = 200, {"id_token": for_client, "access_token": for_api}
    assert (await issuer.logins.renew("r1")).token == for_api
    issuer.answer = 200, {"id_token": token(aud="console"), "access_token": "opaque", "refresh_token": "s"}
    login = await issuer.logins.renew("r2")
    assert (login.grants.subject, login.refresh_token) == ("jwt:anna", "s")
    issuer.answer = 200, {"id_token": token(aud="billing"), "access_token": "opaque"}
    with pytest.raises(ApiError, check=transcribed()):
        await issuer.logins.renew("r3")


async def test_the_refresh_token_is_reused_if_the_issuer_returns_no_new_one() -> None:
    issuer = ScriptedIssuer()
    issuer.answer = 200, {"id_token": token()}
    assert (await issuer.logins.renew("r4")).refresh_token == "r4"


@pytest.mark.parametrize(
    "answer",
    [
        (500, {}),
        (429, {}),
        (302, b""),
        (200, b"<html>"),
        (200, []),
        (400, {"message": "no"}),
        (200, {"user_code": "A"}),
    ],
)
async def test_a_malformed_response_means_unavailable_and_not_access_denied(answer: tuple[int, Any]) -> None:
    issuer = ScriptedIssuer()
    issuer.answer = answer
    with pytest.raises(Unavailable, check=transcribed()):
        await issuer.logins.begin_device()


@pytest.mark.parametrize("url", ["http://login.example.org/x", "file:///etc/passwd", "", None, 5])
async def test_endpoints_and_verification_urls_must_use_https(url: Any) -> None:
    with pytest.raises(Unavailable):
        await ScriptedIssuer(authorization_endpoint=url).logins.begin_browser(PAGE)
    issuer = ScriptedIssuer()
    issuer.answer = 200, {"device_code": "d", "user_code": "u", "verification_uri": url, "expires_in": 5}
    with pytest.raises(Unavailable):
        await issuer.logins.begin_device()


async def test_a_device_code_response_is_sanitized_and_its_lifetime_is_capped() -> None:
    issuer = ScriptedIssuer()
    issuer.answer = (
        200,
        {
            "device_code": "d",
            "user_code": "A\x1b[2J",
            "verification_uri": f"{ISSUER}/\x1b",
            "expires_in": 1e9,
            "interval": 0,
        },
    )
    assert await issuer.logins.begin_device() == DeviceCode("d", "A?[2J", f"{ISSUER}/?", None, 3600.0, 1.0)


async def test_a_rejected_client_id_is_reported_as_a_configuration_error() -> None:
    issuer = ScriptedIssuer()
    issuer.answer = 401, {"error": "invalid_client", "error_description": "unknown\nclient"}
    with pytest.raises(ApiError, check=transcribed("console", "invalid_client", "unknown?client")) as refused:
        await issuer.logins.renew("r5")
    assert "--oidc-client-id" in refused.value.what_to_do


async def test_endpoints_that_have_moved_are_found_at_the_next_try() -> None:
    issuer = ScriptedIssuer()
    issuer.answer = 404, b"nothing is here"
    with pytest.raises(Unavailable):
        await issuer.logins.renew("r6")
    del issuer.about["device_authorization_endpoint"]
    with pytest.raises(ApiError, check=transcribed()):
        await issuer.logins.begin_device()


async def test_concurrent_renewals_with_the_same_refresh_token_share_one_response() -> None:
    issuer = ScriptedIssuer()
    issuer.answer = 200, {"id_token": token(), "refresh_token": "next"}
    renew = issuer.logins.renew
    first, second = await asyncio.gather(renew("r"), renew("r"))
    assert first == second
    assert len(issuer.seen) == 1
    issuer.now += RENEWAL_CACHE_S + 1
    await renew("r")
    assert len(issuer.seen) == 2


async def test_concurrent_requests_to_the_issuer_are_limited() -> None:
    issuer = ScriptedIssuer()
    await issuer.logins.begin_browser(PAGE)
    answers = asyncio.Event()

    async def slow(*_: Any) -> tuple[int, bytes]:
        await answers.wait()
        return 200, json.dumps({"id_token": token()}).encode()

    issuer.logins._call = slow
    async with asyncio.TaskGroup() as group:
        waiting = [group.create_task(issuer.logins.renew(f"r{number}")) for number in range(CALLS_MAX)]
        await asyncio.sleep(0)
        with pytest.raises(Overloaded, match="calls_max"):
            await issuer.logins.renew("r")
        answers.set()
    assert {task.result().grants.subject for task in waiting} == {"jwt:anna"}
    assert (await issuer.logins.renew("r")).grants.subject == "jwt:anna"


@pytest.mark.parametrize(
    "settings",
    [
        {"oidc_client_id": "c"},
        {"oidc_issuer": ISSUER, "oidc_grants": ("a=admin",)},
    ],
)
def test_incomplete_oidc_client_settings_are_rejected(settings: Any) -> None:
    with pytest.raises(ValueError, check=transcribed()):
        AccessSettings(**settings).check("127.0.0.1")
    AccessSettings(oidc_issuer=ISSUER, oidc_grants=("a=admin",), oidc_client_id="c").check("127.0.0.1")


@pytest.mark.parametrize("named", ["https://elsewhere.example", f"{ISSUER}/", ISSUER.upper()])
async def test_a_discovery_document_of_another_issuer_is_not_used(named: str) -> None:
    with pytest.raises(Unavailable):
        await ScriptedIssuer(issuer=named).logins.begin_browser(PAGE)
