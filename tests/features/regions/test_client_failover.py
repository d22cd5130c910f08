"""Tests client failover from a region that is cut off, against scripted servers."""

from __future__ import annotations

import asyncio
import json
import ssl
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path
from typing import Any

import pytest
from aiohttp import web

from node.identity.authority import CertificateAuthority, make_key_and_csr
from thaiyyal._transport.credentials import credential_directories, credential_file_name
from thaiyyal._transport.failover import failover_addresses_max, is_safe_failover, parse_failover_hint
from thaiyyal._transport.login_store import StoredLogin, save_login
from thaiyyal.client import ApiError, Client, RetrySettings

QUICK: dict[str, Any] = {"attempts_max": 3, "delay_first_s": 0.001}
VALUE = {"key": "k", "value": 1, "revision": 1, "changed_at": "2026-01-01T00:00:00Z"}


class Server:
    """A scripted server. If `names` is set, it is cut off and offers those URLs.

    `asked` records (method, token, idempotency key) for each request.
    """

    def __init__(self) -> None:
        self.url = ""
        self.names: list[str] | None = None
        self.code, self.status = "unavailable", 200
        self.asked: list[tuple[str, str, str]] = []
        self.consistency = ""

    async def answer(self, request: web.BaseRequest) -> web.Response:
        headers = request.headers
        self.consistency = headers.get("X-Thaiyyal-Consistency", "")
        if request.path != "/readyz":
            token = headers.get("Authorization", "").removeprefix("Bearer ")
            self.asked.append((request.method, token, headers.get("Idempotency-Key", "")))
        if self.names is None or (request.method == "GET" and request.path != "/readyz"):
            return web.json_response(VALUE, status=self.status)
        problem = {"code": self.code, "elsewhere": {"region": "eu", "addresses": self.names}}
        code, self.code = self.code, "unavailable"
        return web.json_response(problem | {"code": code}, status=503)


Serve = Callable[..., Awaitable[Server]]


@pytest.fixture
async def serve(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Serve]:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    monkeypatch.delenv("THAIYYAL_API_TOKEN", raising=False)
    runners: list[web.ServerRunner] = []

    async def one(authority: CertificateAuthority | None = None) -> Server:
        server, context = Server(), None
        if authority is not None:
            key, csr = make_key_and_csr("n1")
            (chain := tmp_path / "chain.pem").write_bytes(
                authority.sign(csr, "n1", hosts=["127.0.0.1"]) + key
            )
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(chain)
        runners.append(runner := web.ServerRunner(web.Server(server.answer)))
        await runner.setup()
        await web.TCPSite(runner, "127.0.0.1", 0, ssl_context=context).start()
        server.url = f"{'https' if context else 'http'}://127.0.0.1:{runner.addresses[0][1]}"
        return server

    yield one
    for runner in runners:
        await runner.cleanup()


async def test_the_client_fails_over_with_the_same_idempotency_key_reads_there_and_returns(
    serve: Serve,
) -> None:
    home, other = await serve(), await serve()
    home.names, home.code = [other.url], "outcome_unknown"
    async with Client(home.url, token="t", retry=RetrySettings(failback_interval_s=0.0)) as client:
        await client.kv.put("k", 1)
        assert other.asked == home.asked
        for _ in range(3):
            await client.kv.get("k")
        assert (len(home.asked), len(other.asked)) == (1, 4)
        home.names = None
        async with asyncio.timeout(10):
            while len(home.asked) == 1:
                await client.kv.get("k")


async def test_failover_is_not_chained_and_an_unknown_outcome_is_preserved(serve: Serve) -> None:
    home, other, third = await serve(), await serve(), await serve()
    home.names, home.code, other.names = [other.url, home.url], "outcome_unknown", [third.url]
    async with Client(home.url, token="t", retry=RetrySettings(**QUICK)) as client:
        with pytest.raises(ApiError) as refused:
            await client.kv.put("k", 1)
        assert (refused.value.code, len(home.asked), len(other.asked), third.asked) == (
            "outcome_unknown",
            3,
            1,
            [],
        )
        await client.kv.get("k")
        assert home.asked[-1][0] == "GET"


async def test_a_node_that_rejects_the_credential_is_skipped(serve: Serve) -> None:
    home, stranger, other = await serve(), await serve(), await serve()
    home.names, stranger.status = [stranger.url, other.url], 401
    async with Client(home.url, token="t") as client:
        await client.kv.put("k", 1)
    assert other.asked == home.asked


@pytest.mark.parametrize("by", ["settings", "environment"])
async def test_failover_can_be_disabled(serve: Serve, by: str, monkeypatch: pytest.MonkeyPatch) -> None:
    home, other = await serve(), await serve()
    home.names = [other.url]
    monkeypatch.setenv("THAIYYAL_ELSEWHERE", "0" if by == "environment" else "")
    async with Client(home.url, retry=RetrySettings(region_failover=by != "settings", **QUICK)) as client:
        with pytest.raises(ApiError) as refused:
            await client.kv.put("k", 1)
    assert (refused.value.region, refused.value.failover_addresses, other.asked) == ("eu", (other.url,), [])


async def test_the_token_is_sent_only_to_a_server_with_a_trusted_certificate(
    serve: Serve, tmp_path: Path
) -> None:
    ours, theirs = CertificateAuthority.create("ours"), CertificateAuthority.create("theirs")
    (ca := tmp_path / "ca.crt").write_bytes(ours.ca_cert)
    home, plain, foreign, other = await serve(ours), await serve(), await serve(theirs), await serve(ours)
    home.names = [plain.url, foreign.url, other.url]
    async with Client(home.url, token="t", ca=ca) as client:
        await client.kv.put("k", 1)
    assert (plain.asked, foreign.asked, other.asked) == ([], [], home.asked)


async def test_failover_forwards_a_login_but_not_a_local_node_credential(serve: Serve) -> None:
    home, other = await serve(), await serve()
    home.names = [other.url]

    def write_credential(server: Server, token: str) -> None:
        credential_directories()[0].mkdir(mode=0o700, exist_ok=True)
        name = credential_file_name("127.0.0.1", int(server.url.rpartition(":")[2]))
        (credential_directories()[0] / name).write_text(json.dumps({"url": server.url, "token": token}))

    async def put() -> None:
        async with Client(home.url, retry=RetrySettings(**QUICK)) as client:
            await client.kv.put("k", 1)

    write_credential(home, "of home")
    with pytest.raises(ApiError):
        await put()
    write_credential(other, "of the other")
    await put()
    save_login(StoredLogin((home.url,), "of a person", time.time() + 3600, "", "ada"))
    await put()
    assert [token for _, token, _ in other.asked] == ["of the other", "of a person"]


async def test_the_client_requests_strong_consistency_when_configured(
    serve: Serve, monkeypatch: pytest.MonkeyPatch
) -> None:
    home = await serve()
    for wanted in ("strong", None):
        async with Client(home.url, consistency=wanted) as client:  # type: ignore[arg-type]
            await client.kv.get("k")
        assert home.consistency == (wanted or "")
    monkeypatch.setenv("THAIYYAL_CONSISTENCY", "weak")
    with pytest.raises(ValueError, match="THAIYYAL_CONSISTENCY"):
        Client(home.url)


@pytest.mark.parametrize(
    ("own", "named", "is_followed"),
    [
        ("https://us.test:1", "https://eu.test:1", True),
        ("http://us.test:1", "http://eu.test:1", True),
        ("http://127.0.0.1:1", "https://eu.test:1", True),
        ("https://us.test:1", "http://eu.test:1", False),
        ("http://127.0.0.1:1", "http://eu.test:1", False),
        ("https://us.test:1", "https://localhost:1", False),
        ("http://us.test:1", "http://[::1]:1", False),
    ],
)
def test_failover_never_downgrades_security(own: str, named: str, is_followed: bool) -> None:
    assert is_safe_failover(own, named) == is_followed


def test_only_a_limited_number_of_plain_urls_are_taken_from_an_error() -> None:
    odd = [
        7,
        "https://a@eu.test:1",
        "https://eu.test:1/x",
        "ftp://eu.test:1",
        "https://eu.test:0",
        "https://eu.test:1",
    ]
    assert parse_failover_hint({"elsewhere": {"region": "eu", "addresses": odd}}) == (
        "eu",
        ("https://eu.test:1",),
    )
    many = [f"https://eu.test:{port}" for port in range(1, 100)]
    assert len(parse_failover_hint({"elsewhere": {"addresses": many}})[1]) == failover_addresses_max
    assert (
        parse_failover_hint({"elsewhere": "eu"})
        == parse_failover_hint({"elsewhere": {"addresses": "x"}})
        == ("", ())
    )
