"""Tests the SSO login routes against a real OpenID Connect issuer."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl, urlsplit

import jwt
import pytest

from node.api.auth.authentication import Authenticator
from node.api.auth.jwt_tokens import JwtVerifier
from node.api.auth.oidc_client import FRESH_AGE_S_MAX, OidcClient
from node.api.auth.settings import AccessSettings
from tests.support.nodes.api_server import DEAD, Served, serve
from tests.support.nodes.embedded_node import Tenant
from tests.support.servers.oauth_server import CLIENT, INSTALL_DIR, NODE_JS, Person, free_port, issuer
from tests.transcripts import transcribed
from tests.waiting import until

pytestmark = [
    pytest.mark.shard("access"),
    pytest.mark.skipif(
        NODE_JS is None,
        reason=f"no OAuth server: npm install --prefix {INSTALL_DIR.name} oidc-provider in build/tools",
    ),
]


@contextlib.asynccontextmanager
async def served_with(
    tenant: Tenant, address: str, *, secret_file: Path | None = None, grant: str = "anns=operator@shop"
) -> AsyncIterator[Served]:
    settings = AccessSettings(
        oidc_issuer=address, oidc_client_id=CLIENT, oidc_grants=(grant,), oidc_client_secret_file=secret_file
    )
    tokens = JwtVerifier(settings)
    authenticator = Authenticator(jwt=tokens)
    async with serve(tenant, authenticator=authenticator, issuer=OidcClient(settings, tokens)) as served:
        yield served


async def post(served: Served, path: str, body: Any = None, **headers: str) -> tuple[int, Any]:
    async with served.http.post(f"/v1/login{path}", json=body, headers=headers) as response:
        return response.status, await response.json()


async def visit(person: Person, address: str) -> str:
    return await asyncio.to_thread(person.visit, address)


async def finished(served: Served, begun: Any) -> tuple[int, Any]:
    """Poll a device login until it is no longer pending."""

    async def poll() -> tuple[int, Any] | None:
        status, response = await post(served, "/device:finish", {"device_code": begun["device_code"]})
        return None if status == 202 else (status, response)

    return await until(poll, every_s=0.05)


@pytest.mark.parametrize("secret", ["", "s3cret/+ %2F&="])
async def test_the_device_flow_logs_in_with_a_user_code(tenant: Tenant, tmp_path: Path, secret: str) -> None:
    file = tmp_path / "secret"
    file.write_text(f"{secret}\n")
    with issuer(free_port(), secret=secret) as address:
        async with served_with(tenant, address, secret_file=file if secret else None) as served:
            status, begun = await post(served, "/device")
            assert status == 200
            assert begun["address"].startswith(address)
            waits = await post(served, "/device:finish", {"device_code": begun["device_code"]})
            assert waits == (202, {"slow_down": False})
            assert "Success" in await visit(Person("ann"), begun["address_with_code"])
            status, login = await finished(served, begun)
            assert (status, login["subject"]) == (200, "jwt:ann")
            assert 590 < login["expires_in_s"] <= 600
            headers = {"Authorization": f"Bearer {login['token']}"}
            async with served.http.get("/v1/whoami", headers=headers) as response:
                who = await response.json()
            assert (who["subject"], who["role"], who["tenant"]) == ("jwt:ann", "operator", "shop")
            told = [(each.caller.subject, each.caller.tenant, each.action) for each in served.audited]
            assert told == [("jwt:ann", "shop", "finishDeviceLogin"), ("jwt:ann", "shop", "useLogin")]
            status, again = await finished(served, begun)
            assert (status, again["code"]) == (410, "login_expired")


async def test_a_login_is_renewed_until_it_is_ended(tenant: Tenant) -> None:
    with issuer(free_port()) as address:
        async with served_with(tenant, address) as served:
            _, begun = await post(served, "/device")
            await visit(Person("ann"), begun["address_with_code"])
            _, first = await finished(served, begun)
            status, second = await post(served, ":renew", {"refresh_token": first["refresh_token"]})
            assert (status, second["subject"]) == (200, "jwt:ann")
            assert second["refresh_token"] != first["refresh_token"], "the issuer takes each once"
            assert await post(served, ":end", {"refresh_token": second["refresh_token"]}) == (
                200,
                {"revoked": True},
            )
            status, answer = await post(served, ":renew", {"refresh_token": second["refresh_token"]})
            assert (status, answer["code"], answer["what_to_do"]) == (410, "login_expired", transcribed())
            assert (await post(served, ":end", {"refresh_token": "unknown"}))[0] == 200
            assert [(each.caller.subject, each.action, each.outcome) for each in served.audited] == [
                ("jwt:ann", "finishDeviceLogin", "done"),
                ("jwt:ann", "renewLogin", "done"),
                ("jwt:ann", "endLogin", "done"),
                ("anonymous", "renewLogin", "login_expired"),
                ("anonymous", "endLogin", "login_expired"),
            ]


async def test_a_denied_or_expired_device_login_is_reported(tenant: Tenant) -> None:
    with issuer(free_port()) as address:
        async with served_with(tenant, address) as served:
            _, begun = await post(served, "/device")
            await visit(Person("ann", refuses=True), begun["address_with_code"])
            status, answer = await finished(served, begun)
            assert (status, answer["detail"]) == (403, transcribed())
    with issuer(free_port(), device_s=1) as address:
        async with served_with(tenant, address) as served:
            _, begun = await post(served, "/device")
            status, answer = await finished(served, begun)
            assert (status, answer["detail"]) == (410, transcribed())


async def test_a_user_without_a_role_is_rejected_at_login(tenant: Tenant) -> None:
    with issuer(free_port()) as address:
        async with served_with(tenant, address) as served:
            _, begun = await post(served, "/device")
            await visit(Person("eve"), begun["address_with_code"])
            status, answer = await finished(served, begun)
            assert (status, answer["code"]) == (403, "forbidden")
            assert answer["detail"] == transcribed()
            (told,) = served.audited
            assert (told.caller.subject, told.outcome) == ("jwt:eve", "forbidden")


async def test_an_issuer_without_the_device_flow_gives_an_error_with_a_hint(tenant: Tenant) -> None:
    with issuer(free_port(), device_flow=False) as address:
        async with served_with(tenant, address) as served:
            status, answer = await post(served, "/device")
            assert (status, answer["detail"]) == (
                501,
                transcribed(address),
            )
            assert "access tokens create NAME" in answer["what_to_do"]


async def test_a_refused_client_is_reported_with_the_error_of_the_issuer(tenant: Tenant) -> None:
    with issuer(free_port(), secret="required") as address:
        async with served_with(tenant, address) as served:
            status, answer = await post(served, "/device")
    assert (status, answer["code"]) == (403, "login_refused")
    assert "invalid_client" in answer["detail"]
    assert "--oidc-client-secret-file" in answer["what_to_do"]


async def test_the_console_login_code_is_single_use_and_bound_to_its_tab(tenant: Tenant) -> None:
    port = free_port()
    address = f"http://127.0.0.1:{port}"
    async with served_with(tenant, address) as served:
        page = {"Origin": served.address}
        home = f"{served.address}/"
        with issuer(port, home):
            person = Person("ann", home=home)

            async def begun() -> dict[str, str]:
                status, answer = await post(served, "/browser", **page)
                assert status == 200
                assert answer["verifier"] not in answer["address"]
                back = urlsplit(await visit(person, answer["address"]))
                assert not back.query, "what stands behind the # is in no log of a server"
                said = dict(parse_qsl(back.fragment))
                return {"code": said["code"], "state": said["state"], "verifier": answer["verifier"]}

            ours, others = await begun(), await begun()
            status, answer = await post(served, "/browser:finish", ours | {"state": others["state"]}, **page)
            assert (status, answer["problems"][0]["path"]) == (400, "state")
            stolen = others | {"code": ours["code"]}  # The thief has started a separate login.
            status, answer = await post(served, "/browser:finish", stolen, **page)
            assert (status, answer["code"]) == (410, "login_expired")
            third = await begun()
            status, login = await post(served, "/browser:finish", third, **page)
            assert (status, login["subject"]) == (200, "jwt:ann")
            assert login["refresh_token"]
            status, answer = await post(served, "/browser:finish", third, **page)
            assert (status, answer["code"]) == (410, "login_expired")


@pytest.mark.parametrize("flow", ["device", "browser"])
async def test_a_fresh_login_forces_reauthentication(tenant: Tenant, flow: str) -> None:
    port = free_port()
    async with served_with(tenant, f"http://127.0.0.1:{port}") as served:
        page, home = {"Origin": served.address}, f"{served.address}/"
        person = Person("ann", home=home)

        async def proved_at(query: str) -> int:
            status, begun = await post(served, f"/{flow}{query}", **page)
            assert status == 200, begun
            if flow == "device":
                await visit(person, begun["address_with_code"])
                _, login = await finished(served, begun)
            else:
                said = dict(parse_qsl(urlsplit(await visit(person, begun["address"])).fragment))
                back = {"code": said["code"], "state": said["state"], "verifier": begun["verifier"]}
                _, login = await post(served, "/browser:finish", back, **page)
            _, renewed = await post(served, ":renew", {"refresh_token": login["refresh_token"]})
            [time] = {
                jwt.decode(each["token"], options={"verify_signature": False})["auth_time"]
                for each in (login, renewed)
            }
            return int(time)

        with issuer(port, home):
            first = await proved_at("")
            await asyncio.sleep(FRESH_AGE_S_MAX + 1)  # the issuer's clock, in whole seconds
            assert (await proved_at("?fresh=0"), person.proofs) == (first, 1)
            assert await proved_at("?fresh=1") > first
            assert person.proofs == 2
            assert (await post(served, f"/{flow}?fresh=please", **page))[0] == 400


async def test_an_unreachable_issuer_gives_503_with_retry_after(tenant: Tenant) -> None:
    port = free_port()
    token = {"refresh_token": "r"}
    async with served_with(tenant, f"http://127.0.0.1:{port}") as served:

        async def all_answer_503() -> None:
            for path, body in (("/device", None), (":renew", token), (":end", token)):
                async with served.http.post(f"/v1/login{path}", json=body) as response:
                    assert (response.status, response.headers["Retry-After"]) == (503, "10"), path

        await all_answer_503()
        with issuer(port):
            assert (await post(served, "/device"))[0] == 200
        await all_answer_503()


@pytest.mark.parametrize("origin", ["https://evil.example.org", "null", ""])
async def test_a_cross_origin_page_cannot_start_a_login(tenant: Tenant, origin: str) -> None:
    async with served_with(tenant, f"http://{DEAD}") as served:
        status, answer = await post(served, "/browser", **({"Origin": origin} if origin else {}))
        assert (status, answer["code"]) == (403, "cross_origin")


async def test_logins_are_rate_limited_per_client_address(tenant: Tenant) -> None:
    async with served_with(tenant, f"http://{DEAD}") as served:
        answers = [await post(served, ":renew", {"refresh_token": "r"}) for _ in range(30)]
    assert {status for status, _ in answers} == {429, 503}
    assert {answer.get("limit") for status, answer in answers if status == 429} == {"logins_per_s_max"}


async def test_a_node_without_an_issuer_says_what_to_do(tenant: Tenant) -> None:
    async with serve(tenant) as served:
        async with served.http.get("/v1/login") as response:
            assert await response.json() == {"issuer": None}
        status, answer = await post(served, "/device")
        assert (status, answer["code"]) == (404, "not_found")
        assert "--oidc-client-id" in answer["what_to_do"]
