"""Tests that each HTTPS client accepts a CA from a plain `openssl req -x509`, and still verifies the server."""

from __future__ import annotations

import asyncio
import gc
import socket
import ssl
import warnings
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from pathlib import Path
from urllib.parse import urlsplit

import aiohttp
import pytest
from aiohttp import web

from node.api.auth.jwt_tokens import call_issuer
from node.errors import Unavailable
from node.features.audit.log.timestamps.tsa_client import fetch_timestamp
from node.features.audit.streams.sink import tls_context
from node.features.secrets.store import StoreOutage
from node.features.secrets.vault_store import _VaultSession
from node.language.steps.base import HttpFailed, HttpRequest, Settings
from node.telemetry.otlp import OtlpExporter
from node.worker.broker.secret_stores import VaultStore
from node.worker.http_steps.client import AiohttpClient
from node.worker.http_steps.proxies import read_proxies
from tests.features.audit.streams.receivers import Certificates
from thaiyyal._tls import system_context
from thaiyyal.client import Client, RetrySettings
from thaiyyal.errors import Untrusted

LOCAL = Settings(allow_http=True, allow_localhost=True)


async def _get(url: str, **options) -> None:
    client = AiohttpClient(**options)
    try:
        await client(HttpRequest("GET", url, LOCAL))
    finally:
        await client.close()


async def http_step(url, ca, env):
    env("SSL_CERT_FILE", str(ca))
    await _get(url)


async def https_proxy(url, ca, env):
    env("SSL_CERT_FILE", str(ca))
    await _get(f"http://shop.example:{urlsplit(url).port}/", proxies=read_proxies(url, {}), lookup=_loopback)


async def _loopback(host: str, port: int) -> list[str]:
    return ["127.0.0.1"]


async def audit_stream(url, ca, env):
    await _get(url, ssl=tls_context(ca.read_text(), ""))


async def oidc_issuer(url, ca, env):
    env("SSL_CERT_FILE", str(ca))
    await call_issuer(url)


async def timestamp_authority(url, ca, env):
    env("SSL_CERT_FILE", str(ca))
    await fetch_timestamp(url, bytes(32))


async def otlp(url, ca, env, variable="OTEL_EXPORTER_OTLP_CERTIFICATE"):
    env(variable, str(ca))
    exporter = OtlpExporter(url, {}, 30)
    await exporter._post(b"", 0)
    await exporter.close()


async def otlp_with_system_cas(url, ca, env):
    await otlp(url, ca, env, "SSL_CERT_FILE")


async def vault(url, ca, env):
    with closing(_VaultSession(VaultStore(address=url, ca_file=str(ca)))) as session:
        await asyncio.to_thread(session.request, "GET", "a")


async def python_client(url, ca, env):
    async with Client(url, token="t", ca=ca, retry=RetrySettings(attempts_max=1)) as client:
        await client.access.whoami()


async def python_client_with_system_cas(url, ca, env):
    env("SSL_CERT_FILE", str(ca))
    await python_client(url, None, env)


@pytest.fixture(scope="module")
def folders(tmp_path_factory: pytest.TempPathFactory) -> dict[str, Path]:
    return {name: Certificates(tmp_path_factory.mktemp(name)).folder for name in ("own", "other")}


@pytest.fixture(autouse=True)
def _unread_system_cas() -> Iterator[None]:
    system_context.cache_clear()
    yield
    system_context.cache_clear()


@pytest.mark.parametrize(
    ("ca", "host", "is_accepted"),
    [("own", "127.0.0.1", True), ("other", "127.0.0.1", False), ("own", "localhost", False)],
)
@pytest.mark.parametrize(
    "send",
    [
        http_step,
        https_proxy,
        audit_stream,
        oidc_issuer,
        timestamp_authority,
        otlp,
        otlp_with_system_cas,
        vault,
        python_client,
        python_client_with_system_cas,
    ],
)
async def test_a_request_is_sent_only_with_the_right_ca_and_host(
    folders, monkeypatch, send, ca, host, is_accepted
):
    requests = []

    async def answer(request: web.BaseRequest) -> web.Response:
        requests.append(request.path)
        return web.json_response({})

    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(folders["own"] / "server.crt", folders["own"] / "server.key")
    monkeypatch.setenv("no_proxy", "*")
    runner = web.ServerRunner(web.Server(answer))
    await runner.setup()
    try:
        await web.TCPSite(runner, "127.0.0.1", 0, ssl_context=tls).start()
        with suppress(
            HttpFailed, StoreOutage, Unavailable, Untrusted, aiohttp.ClientConnectorCertificateError
        ):
            await send(f"https://{host}:{runner.addresses[0][1]}", folders[ca] / "ca.crt", monkeypatch.setenv)
    finally:
        await runner.cleanup()
    assert bool(requests) == is_accepted


def test_the_python_client_leaves_no_socket_open_if_the_server_delays_the_tls_shutdown(folders):
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(folders["own"] / "server.crt", folders["own"] / "server.key")

    def answer() -> ssl.SSLSocket:
        connection = tls.wrap_socket(listener.accept()[0], server_side=True)
        connection.recv(65536)
        connection.sendall(b"HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 2\r\n\r\n{}")
        return connection

    with socket.create_server(("127.0.0.1", 0)) as listener, ThreadPoolExecutor(1) as server:
        listener.settimeout(30)
        answered = server.submit(answer)
        url = f"https://127.0.0.1:{listener.getsockname()[1]}"
        with warnings.catch_warnings(record=True, action="always") as warned:
            asyncio.run(python_client(url, folders["own"] / "ca.crt", None))
            gc.collect()
        answered.result().close()
    assert [str(each.message) for each in warned] == []
