"""Tests for sending `http` step requests through a real proxy on loopback, and for choosing the proxy."""

from __future__ import annotations

import socket
import ssl
from base64 import b64encode
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
from aiohttp import web

from node.identity.authority import CertificateAuthority, make_key_and_csr
from node.language.steps.base import HttpFailed, HttpRequest, Settings
from node.worker.http_steps.client import AiohttpClient
from node.worker.http_steps.proxies import Proxies, ProxyInvalid, read_proxies
from tests.support.servers.http_proxy import Proxy, running_proxy
from tests.transcripts import transcribed

PUBLIC = Settings(allow_http=True)
LOCAL = Settings(allow_http=True, allow_localhost=True)


def get(url: str, settings: Settings = PUBLIC) -> HttpRequest:
    return HttpRequest("GET", url, settings, strict=True)


async def answer(request: web.Request) -> web.Response:
    if request.path == "/moved":
        raise web.HTTPFound(f"http://{request.query_string}/inside")
    return web.Response(text=f"{request.host} {request.raw_path}")


async def served(tls: ssl.SSLContext | None) -> tuple[web.AppRunner, tuple[str, int]]:
    application = web.Application()
    application.router.add_route("*", "/{tail:.*}", answer)
    runner = web.AppRunner(application, shutdown_timeout=0.1)
    await runner.setup()
    site = web.TCPSite(runner, "127.0.0.1", 0, ssl_context=tls)
    await site.start()
    return runner, site._server.sockets[0].getsockname()[:2]  # type: ignore[union-attr]


@pytest.fixture
async def proxy() -> AsyncIterator[Proxy]:
    """A proxy that requires a login and forwards every host to one server."""
    runner, origin = await served(None)
    async with running_proxy(origin, "Basic " + b64encode(b"ann:p@ss").decode()) as found:
        yield found
    await runner.cleanup()


async def lookup(host: str, port: int) -> list[str]:
    """Resolve known names to loopback, so that no request can leave this machine."""
    if host not in ("proxy.example", "inner.example"):
        raise OSError("unknown")
    return ["127.0.0.1"]


@asynccontextmanager
async def client(
    port: int, *, login: str = "ann:p%40ss@", ssl: object = None, direct: str = ""
) -> AsyncIterator[AiohttpClient]:
    found = read_proxies(f"{login}proxy.example:{port}", {"no_proxy": direct})
    made = AiohttpClient(lookup=lookup, proxies=found, ssl=ssl)
    try:
        yield made
    finally:
        await made.close()


async def test_a_request_goes_through_the_proxy_as_it_was_written(proxy: Proxy) -> None:
    async with client(proxy.port) as send:
        for host in ("shop.example", "inner.example"):
            response = await send(get(f"http://{host}/a%2Fb?x=%27~&y", LOCAL))
            assert response.body.decode() == f"{host} /a%2Fb?x=%27~&y"
    assert proxy.requests[0].startswith("GET http://shop.example/a%2Fb?x=%27~&y HTTP/1.1\r\n")


async def test_https_goes_through_a_tunnel_and_its_certificate_is_checked(tmp_path: Path) -> None:
    authority = CertificateAuthority.create("c")
    key, csr = make_key_and_csr("n1")
    (tmp_path / "key").write_bytes(key)
    (tmp_path / "cert").write_bytes(authority.sign(csr, "n1", role="voter", hosts=["shop.example"]))
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(tmp_path / "cert", tmp_path / "key")
    runner, origin = await served(tls)
    async with (
        running_proxy(origin) as proxy,
        client(
            proxy.port, login="", ssl=ssl.create_default_context(cadata=authority.ca_cert.decode())
        ) as send,
    ):
        response = await send(get("https://shop.example/a%2Fb?token=s3cret"))
        assert response.body.decode() == "shop.example /a%2Fb?token=s3cret"
        with pytest.raises(HttpFailed, match="failed to verify certificate"):
            await send(get("https://other.example/"))
    await runner.cleanup()
    assert proxy.requests[0].startswith("CONNECT shop.example:443 HTTP/1.1\r\n")
    assert "s3cret" not in "".join(proxy.requests)


@pytest.mark.parametrize("host", ["inner.example", "0.0.0.0", "127.0.0.1", "localhost"])
async def test_url_rules_apply_to_the_target_of_a_proxied_request(proxy: Proxy, host: str) -> None:
    async with client(proxy.port) as send:
        for url in (
            f"http://{host}:{proxy.origin[1]}/",
            f"http://shop.example/moved?{host}:{proxy.origin[1]}",
        ):
            with pytest.raises(HttpFailed, match="localhost addresses are blocked"):
                await send(get(url))
    assert len(proxy.requests) == 1, "that of the redirect"


async def test_a_proxy_rejection_is_distinguished_from_a_service_error(proxy: Proxy) -> None:
    async with client(proxy.port, login="ann:wrong@") as send:
        assert (await send(get("http://shop.example/"))).status == 407
        with pytest.raises(HttpFailed, check=transcribed('Get "https://shop.example/"', "407 Who")):
            await send(get("https://shop.example/"))


async def test_an_unreachable_proxy_is_reported_without_its_password() -> None:
    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))
        port = unused.getsockname()[1]
        async with client(port, login="u:s3cret@") as send:
            with pytest.raises(HttpFailed) as failed:
                await send(get("http://shop.example/"))
    assert failed.value.text == (
        'HTTP request failed: Get "http://shop.example/": '
        f"the proxy: dial tcp proxy.example:{port}: connect: connection refused"
    )


async def test_no_proxy_hosts_are_contacted_directly_under_the_url_rules(proxy: Proxy) -> None:
    async with client(proxy.port, direct="example.com, inner.example") as send:
        url = f"http://inner.example:{proxy.origin[1]}/x"
        with pytest.raises(HttpFailed, match="localhost addresses are blocked"):
            await send(get(url))
        response = await send(get(url, LOCAL))
        assert response.body.decode().endswith("/x")
    assert proxy.requests == []


@pytest.mark.parametrize(
    ("entries", "host", "direct"),
    [
        ("", "shop.example", False),
        ("", "localhost", True),
        ("", "127.0.0.2", True),
        ("", "[::1]", True),
        ("*", "shop.example", True),
        ("*", "9.9.9.9", True),
        ("shop.example", "Shop.Example.", True),
        ("shop.example", "a.shop.example", True),
        ("shop.example", "myshop.example", False),
        (".shop.example", "shop.example", False),
        (".shop.example", "a.shop.example", True),
        ("*.shop.example", "a.shop.example", True),
        ("a.b, shop.example:80", "shop.example", True),
        ("shop.example:443", "shop.example", False),
        ("10.0.0.0/8", "10.1.2.3", True),
        ("10.0.0.0/8", "11.1.2.3", False),
        ("10.0.0.5", "10.0.0.5", True),
        ("10.0.0.5:80", "10.0.0.5", True),
        ("fd00::/8", "[fd00::1]", True),
        ("[fd00::1]:80", "[fd00::1]", True),
        ("[fd00::1]:81", "[fd00::1]", False),
        ("nonsense/8", "10.0.0.5", False),
    ],
)
def test_no_proxy_is_read_as_others_read_it(entries: str, host: str, direct: bool) -> None:
    proxies = read_proxies("http://proxy:3128", {"NO_PROXY": entries})
    assert proxies.for_host("http", host, 80) == ("" if direct else "http://proxy:3128")


def test_proxy_environment_variables_are_opt_in() -> None:
    environment = {"HTTP_PROXY": "one:1", "https_proxy": "http://two:2", "HTTPS_PROXY": "http://three:3"}
    assert read_proxies(None, environment) == Proxies()
    assert read_proxies("", environment) == Proxies()
    found = read_proxies("environment", environment)
    assert found.for_host("http", "shop.example", 80) == "http://one:1"
    assert found.for_host("https", "shop.example", 443) == "http://two:2"
    assert read_proxies("environment", {}).for_host("http", "shop.example", 80) == ""


@pytest.mark.parametrize(
    "address", ["socks5://u:s3cret@proxy:1", "http://", "http://u:s3cret@proxy:port", "http://[::1"]
)
def test_an_invalid_proxy_url_is_rejected_without_showing_its_password(address: str) -> None:
    for option, environment in ((address, {}), ("environment", {"HTTPS_PROXY": address})):
        with pytest.raises(ProxyInvalid, check=transcribed()) as refused:
            read_proxies(option, environment)
        assert "s3cret" not in str(refused.value)


def test_a_password_of_a_proxy_is_not_shown() -> None:
    assert "s3cret" not in repr(read_proxies("http://u:s3cret@proxy:1", {}))
