"""Tests the HTTP server: methods, media types, size limits, slow or malformed requests, and origin checks."""

from __future__ import annotations

import asyncio
import json
import logging
import threading
from datetime import UTC, datetime
from email.utils import parsedate_to_datetime
from typing import Any

import aiohttp
import pytest
from aiohttp.http_exceptions import TransferEncodingError
from prometheus_client.openmetrics.parser import text_string_to_metric_families as open_families
from prometheus_client.parser import text_string_to_metric_families as text_families
from yarl import URL

from node.api.auth.authentication import Authenticator
from node.api.auth.local_access import LocalCredential
from node.api.auth.origins import normalize_origin
from node.api.connections import describe_http_error
from node.api.requests.body_receiver import INLINE_DECODE_BYTES_MAX
from node.api.settings import ApiSettings
from tests.support.nodes.api_server import HOLD, Served, serve
from tests.support.nodes.embedded_node import Tenant
from tests.transcripts import transcribed
from tests.waiting import DEADLINE_S, until

NUMBER = {"wait_s": 60, "workflow": {"nodes": [{"id": "a", "type": "number", "data": {"value": 5}}]}}


async def raw(served: Served, request: bytes, *, timeout_s: float = DEADLINE_S) -> bytes:
    """Send raw bytes, and return everything that the server sends until it closes the connection."""
    port = int(served.address.rsplit(":", 1)[1])
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    try:
        writer.write(request)
        async with asyncio.timeout(timeout_s):
            return await reader.read()
    finally:
        writer.close()
        await writer.wait_closed()


@pytest.mark.parametrize(
    ("method", "path", "allowed"),
    [
        ("PUT", "/v1/executions", "GET, HEAD, POST"),
        ("DELETE", "/v1/executions/x", "GET, HEAD"),
        ("OPTIONS", "/v1/status", "GET, HEAD"),
        ("TRACE", "/v1/status", "GET, HEAD"),
        ("GET", "/v1/executions:batch", "POST"),
        ("GET", "/api/v1/workflow/execute", "POST"),
    ],
)
async def test_a_wrong_method_is_a_405_with_an_allow_header(
    served: Served, method: str, path: str, allowed: str
) -> None:
    async with served.http.request(method, path) as response:
        assert response.status == 405
        assert response.headers["Allow"] == allowed
        assert (await response.json(content_type=None))["code"] == "method_not_allowed"


async def test_a_path_may_contain_unnecessary_percent_escapes(served: Served) -> None:
    """Many clients write a colon as %3A."""
    for path, code in (
        ("/v1/workflows%3avalidate", "valid"),
        ("/v1/%77orkflows%3Avalidate", "valid"),
        ("/v1%2Fworkflows%3Avalidate", "no_such_route"),  # %2F is not a separator
        ("/v1/workflows%253Avalidate", "no_such_route"),
    ):
        url = URL(served.address + path, encoded=True)
        async with served.http.post(url, json={"workflow": {"nodes": []}}) as response:
            answer = await response.json(content_type=None)
        assert code in (answer.get("code"), *answer), path


@pytest.mark.parametrize(
    ("accept", "content_type"),
    [
        (None, "text/plain; version=0.0.4; charset=utf-8"),
        ("*/*", "text/plain; version=0.0.4; charset=utf-8"),
        ("application/json", "text/plain; version=0.0.4; charset=utf-8"),
        ("application/openmetrics-text", "application/openmetrics-text; version=1.0.0; charset=utf-8"),
        (
            "application/openmetrics-text;version=1.0.0;q=0.5,text/plain;version=0.0.4;q=0.2,*/*;q=0.1",
            "application/openmetrics-text; version=1.0.0; charset=utf-8; escaping=underscores",
        ),
        ("application/openmetrics-text;q=0.1, text/plain;q=0.9", "text/plain; version=0.0.4; charset=utf-8"),
        ("application/openmetrics-text;q=0", "text/plain; version=0.0.4; charset=utf-8"),
        ("application/openmetrics-text;version=x", "text/plain; version=0.0.4; charset=utf-8"),
    ],
)
async def test_the_metrics_format_follows_the_accept_header(
    served: Served, accept: str | None, content_type: str
) -> None:
    headers = {} if accept is None else {"Accept": accept}
    async with served.http.get("/metrics", headers=headers) as response:
        text = await response.text()
    assert response.headers["Content-Type"] == content_type
    is_open = "openmetrics" in content_type
    assert text.endswith("\n# EOF\n") == is_open
    parse = open_families if is_open else text_families
    assert "thaiyyal_api_requests" in {family.name for family in parse(text)}


async def test_an_unknown_path_is_a_404_with_a_suggestion(served: Served) -> None:
    async with served.http.get("/v1/execution") as response:
        problem = await response.json(content_type=None)
    assert (response.status, problem["code"]) == (404, "no_such_route")
    assert "/v1/executions" in problem["detail"]


@pytest.mark.parametrize("content_type", ["text/plain", "multipart/form-data", "application/jsonp", "x"])
async def test_another_media_type_is_a_415(served: Served, content_type: str) -> None:
    async with served.http.post(
        "/v1/executions", data=json.dumps(NUMBER), headers={"Content-Type": content_type}
    ) as response:
        problem = await response.json(content_type=None)
    assert (response.status, problem["code"]) == (415, "unsupported_media_type")
    assert response.headers["Accept"] == "application/json"
    assert content_type in problem["detail"]


@pytest.mark.parametrize(
    "content_type",
    ["application/json; charset=utf-8", "application/vnd.x+json", "application/x-www-form-urlencoded"],
)
async def test_json_media_types_are_accepted(served: Served, content_type: str) -> None:
    async with served.http.post(
        "/v1/executions", data=json.dumps(NUMBER), headers={"Content-Type": content_type}
    ) as response:
        assert response.status == 200


async def test_a_compressed_body_is_a_415(served: Served) -> None:
    async with served.http.post(
        "/v1/executions",
        data=b"\x1f\x8b" + b"x" * 100,
        headers={"Content-Type": "application/json", "Content-Encoding": "gzip"},
    ) as response:
        assert response.headers["Accept-Encoding"] == "identity"
    assert response.status == 415


@pytest.mark.parametrize(("size", "status"), [(999, 400), (1000, 400), (1001, 413), (300_000, 413)])
@pytest.mark.parametrize("chunked", [False, True])
async def test_a_body_over_the_limit_is_a_413(tenant: Tenant, size: int, status: int, chunked: bool) -> None:
    async def chunks() -> Any:
        for start in range(0, size, 400):
            yield b"x" * min(400, size - start)

    async with serve(tenant, ApiSettings(port=0, body_bytes_max=1000)) as served:
        async with served.http.post(
            "/v1/executions",
            data=chunks() if chunked else b"x" * size,
            headers={"Content-Type": "application/json"},
        ) as response:
            assert response.status == status
            problem = await response.json(content_type=None)
        if status == 413:
            assert (problem["code"], "body_bytes_max" in problem["detail"]) == ("too_large", True)


async def test_a_declared_length_over_the_limit_is_refused_before_the_body_comes(served: Served) -> None:
    head = (
        b"POST /v1/executions HTTP/1.1\r\nHost: x\r\nContent-Length: 99999999\r\nExpect: 100-continue\r\n\r\n"
    )
    answer = await raw(served, head)
    assert answer.startswith(b"HTTP/1.1 413 ")


async def test_an_expect_header_gets_100_continue(served: Served) -> None:
    port = int(served.address.rsplit(":", 1)[1])
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    body = json.dumps(NUMBER).encode()
    writer.write(
        b"POST /v1/executions HTTP/1.1\r\nHost: x\r\nConnection: close\r\nExpect: 100-continue\r\n"
        b"Content-Length: %d\r\n\r\n" % len(body)
    )
    assert await reader.readuntil(b"\r\n\r\n") == b"HTTP/1.1 100 Continue\r\n\r\n"
    writer.write(body)
    assert (await reader.read()).startswith(b"HTTP/1.1 200 OK")
    writer.close()
    await writer.wait_closed()


@pytest.mark.parametrize("start", [b"POST /v1/executions", b"PUT /v1/payloads"])
async def test_an_http_1_0_client_gets_no_100_continue(served: Served, start: bytes) -> None:
    """An HTTP/1.0 client would treat it as the final response."""
    head = (
        start
        + b" HTTP/1.0\r\nExpect: 100-continue\r\nContent-Type: application/json\r\nContent-Length: 2\r\n\r\n"
    )
    port = int(served.address.rsplit(":", 1)[1])
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    writer.write(head)
    await until(lambda: served.api.connections)
    writer.write(b"{}")
    assert (await reader.readline()).split()[1] == (b"400" if start.startswith(b"POST") else b"201")
    writer.close()


async def test_a_body_that_comes_too_slowly_is_a_408(tenant: Tenant) -> None:
    async with serve(tenant, ApiSettings(port=0, body_timeout_s=0.05)) as served:
        answer = await raw(served, b"POST /v1/executions HTTP/1.1\r\nHost: x\r\nContent-Length: 10\r\n\r\n{")
    assert answer.startswith(b"HTTP/1.1 408 ")
    assert b"request_timeout" in answer


async def test_a_disconnect_during_the_body_logs_no_warning(
    served: Served, caplog: pytest.LogCaptureFixture
) -> None:
    port = int(served.address.rsplit(":", 1)[1])
    _, writer = await asyncio.open_connection("127.0.0.1", port)
    writer.write(b"POST /v1/executions HTTP/1.1\r\nHost: x\r\nContent-Length: 10\r\n\r\n{")
    await until(lambda: served.api.bodies.memory.used)
    writer.transport.abort()
    await until(lambda: served.api.counters.by_route.get(("/v1/executions", 499)))
    assert not [each for each in caplog.records if each.levelno >= logging.WARNING]


async def test_slow_headers_close_the_connection(tenant: Tenant) -> None:
    async with serve(tenant, ApiSettings(port=0, idle_timeout_s=0.05)) as served:
        assert await raw(served, b"GET /healthz HT") == b""


async def test_the_total_size_of_concurrent_bodies_is_limited(tenant: Tenant) -> None:
    async with serve(tenant, ApiSettings(port=0, bodies_bytes_total_max=1500)) as served:
        head = b"POST /v1/executions HTTP/1.1\r\nHost: x\r\nContent-Length: 1000\r\n\r\n"
        port = int(served.address.rsplit(":", 1)[1])
        _, holding = await asyncio.open_connection("127.0.0.1", port)
        holding.write(head)
        await until(lambda: served.api.bodies.memory.used)
        answer = await raw(served, head + b"x" * 10)
        assert answer.startswith(b"HTTP/1.1 429 ")
        assert b"bodies_bytes_total_max" in answer
        holding.close()
        await holding.wait_closed()


async def test_big_bodies_are_read_one_at_a_time_also_when_a_client_leaves(served: Served) -> None:
    begun, other_begun, has_met = threading.Event(), threading.Event(), list[bool]()

    def read() -> None:
        begun.set()
        has_met.append(other_begun.wait(0.1))

    reading = asyncio.create_task(served.api.bodies.decode(INLINE_DECODE_BYTES_MAX + 1, read))
    await until(begun.is_set)
    reading.cancel()
    await asyncio.wait([reading])
    await served.api.bodies.decode(INLINE_DECODE_BYTES_MAX + 1, other_begun.set)
    assert has_met == [False]


async def test_a_connection_over_the_limit_gets_a_429_and_is_closed(tenant: Tenant) -> None:
    async with serve(tenant, ApiSettings(port=0, connections_max=1)) as served:
        async with served.http.get("/healthz") as response:
            assert response.status == 200
        answer = await raw(served, b"")
    assert answer.startswith(b"HTTP/1.1 429 ")
    assert b"connections_max" in answer


@pytest.mark.parametrize(
    "garbage",
    [
        b"\x16\x03\x01\x02\x00\x01\x00\r\n\r\n",
        b"GET\r\n\r\n",
        b"GET / HTTP/9.9\r\n\r\n",
        b"GET /healthz HTTP/1.1\r\nHost: x\r\n bad\r\n\r\n",
        b"POST /v1/executions HTTP/1.1\r\nHost: x\r\nContent-Length: x\r\n\r\n",
        b"POST /v1/executions HTTP/1.1\r\nHost: x\r\nContent-Length: 3\r\nTransfer-Encoding: chunked\r\n\r\n",
    ],
)
async def test_malformed_http_is_a_400_and_the_node_stays_up(served: Served, garbage: bytes) -> None:
    answer = await raw(served, garbage)
    assert answer.startswith(b"HTTP/1.1 400 "), answer
    assert b'"malformed_http"' in answer
    async with served.http.get("/healthz") as response:
        assert response.status == 200


async def test_a_page_of_another_origin_may_not_change_anything(served: Served) -> None:
    for path in ("/v1/executions", "/api/v1/workflow/execute"):
        async with served.http.post(path, json=NUMBER, headers={"Origin": "http://evil.example"}) as response:
            assert response.status == 403
            assert (await response.json(content_type=None))["code"] == "cross_origin"
        async with served.http.post(
            path, json=NUMBER["workflow"], headers={"Origin": served.address}
        ) as response:
            assert response.status != 403
    assert "Access-Control-Allow-Origin" not in response.headers


GET = b"GET /healthz HTTP/1.1\r\nHost: x\r\nConnection: close\r\n"


def test_a_long_transfer_encoding_error_is_classified_quickly() -> None:
    """aiohttp's Python parser puts the whole chunk line in the error, and searching all of it can take minutes."""
    assert describe_http_error(TransferEncodingError(" " * 100_000)) == "not HTTP"


@pytest.mark.parametrize(
    ("request_head", "answer"),
    [
        (GET + b"A: " + b"s" * 20 * 1024 + b"\r\n\r\n", b"200 "),
        (GET + b"A: " + b"s" * 20 * 1024 + b"s\r\n\r\n", b"431 headers_too_large header_bytes_max=20480"),
        (GET + b"A: " + b"s" * 5_000_000, b"431 headers_too_large header_bytes_max=20480"),
        (GET + b"A: sss\r\n" * 127, b"431 headers_too_large headers_max=128"),
        (b"GET /healthz?" + b"s" * 8181 + GET[12:] + b"\r\n", b"200 "),
        (
            b"GET /healthz?" + b"s" * 8182 + GET[12:] + b"\r\n",
            b"414 address_too_long request_line_bytes_max=8190",
        ),
    ],
    ids=["a long header", "too long", "much too long", "too many", "a long address", "too long an address"],
)
async def test_oversized_headers_get_an_error_that_names_the_limit_and_omits_their_content(
    served: Served, request_head: bytes, answer: bytes
) -> None:
    status, *words = answer.split()
    got = await raw(served, request_head + b"\r\n" * (words[-1:] == [b"headers_max=128"]))
    assert got.startswith(b"HTTP/1.1 " + status)
    assert all(word in got for word in words)
    assert b"sss" not in got


async def test_endless_headers_are_cut_off_at_the_limit(tenant: Tenant) -> None:
    async def send_headers(port: int) -> bytes:
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        writer.write(GET)
        response = asyncio.create_task(reader.read(5000))
        while not response.done():
            writer.write(b"A: sss\r\n")
            await asyncio.sleep(0)
        writer.close()
        return response.result()

    async with serve(tenant, ApiSettings(port=0, head_bytes_max=1000)) as served:
        # On the node's own event loop, the server reads each header before the next one is sent.
        response = tenant.node.call(send_headers, int(served.address.rsplit(":", 1)[1]))
    assert b" 431 " in response
    assert b"head_bytes_max=1000" in response


@pytest.mark.parametrize(
    "line", [b"Authorization: Bearer sss\x01\r\n", b"Authorization sss\r\n", b"Host: sss\r\n"]
)
async def test_an_invalid_header_is_reported_without_its_value(
    served: Served, caplog: pytest.LogCaptureFixture, line: bytes
) -> None:
    answer = await raw(served, GET + line + b"\r\n")
    assert answer.startswith(b"HTTP/1.1 400 ")
    assert b"eader" in answer.partition(b"detail")[2]
    assert b"sss" not in answer
    assert "sss" not in caplog.text


PUBLIC = "https://flows.example.org"


@pytest.mark.parametrize(
    ("origin", "host", "site", "is_ours"),
    [
        (PUBLIC, "nodes", None, True),  # nginx sends its upstream name as Host
        ("http://127.0.0.1:8080", "127.0.0.1:7410", None, True),
        ("http://flows.example.org", "nodes", None, False),  # another scheme is another origin
        (f"{PUBLIC}:8443", "nodes", None, False),
        ("https://other.example.org", "other.example.org:443", None, True),
        ("https://other.example.org", "other.example.org:80", None, False),
        ("https://other.example.org", "nodes", "same-origin", True),
        ("https://other.example.org", "nodes", "same-site", False),
        ("null", "null", None, False),
        ("https://[::1", "[::1", None, False),
    ],
)
async def test_a_public_url_is_a_trusted_origin_regardless_of_the_host_header(
    tenant: Tenant, origin: str, host: str, site: str | None, is_ours: bool
) -> None:
    settings = ApiSettings(port=0, public_urls=(PUBLIC, "http://127.0.0.1:8080/"))
    login = Authenticator(local=LocalCredential())
    headers = {"Origin": origin, "Host": host} | ({} if site is None else {"Sec-Fetch-Site": site})
    async with (
        serve(tenant, settings, authenticator=login) as served,
        served.http.post("/v1/executions", json=NUMBER, headers=headers) as response,
    ):
        problem = await response.json(content_type=None)
    assert problem["code"] == ("unauthenticated" if is_ours else "cross_origin")
    if origin == f"{PUBLIC}:8443":
        assert f"`--public-url {PUBLIC}:8443`" in problem["what_to_do"]


async def test_an_open_api_accepts_its_public_host_name_and_rejects_others(tenant: Tenant) -> None:
    async with serve(tenant, ApiSettings(port=0, public_urls=(PUBLIC,))) as served:
        for host, status in (("flows.example.org", 200), ("evil.example", 403), ("[evil.example", 403)):
            async with served.http.get("/v1/status", headers={"Host": host}) as response:
                assert response.status == status, host
                problem = await response.json(content_type=None)
            assert status == 200 or "remove `--api-open`" in problem["what_to_do"]


@pytest.mark.parametrize(
    "url",
    [
        "flows.example.org",
        "ftp://x",
        "https://",
        "https://x/flows",
        "https://u@x",
        "https://x:y",
        "https://x?a",
    ],
)
def test_a_public_url_is_the_root_of_a_server(url: str) -> None:
    # Python itself rejects a port that is not a number, so that message has no transcript.
    with pytest.raises(
        ValueError, check=(lambda error: "Port" in str(error)) if url == "https://x:y" else transcribed()
    ):
        normalize_origin(url)


async def test_responses_have_a_date_header(served: Served) -> None:
    for path in ("/healthz", "/", "/metrics", "/nope", "/v1/changes"):
        async with served.http.get(path) as response:
            response_date = parsedate_to_datetime(response.headers["Date"])
        assert abs((datetime.now(UTC) - response_date).total_seconds()) < 60


async def test_a_valid_request_id_is_echoed_and_an_invalid_one_is_replaced(served: Served) -> None:
    async with served.http.get("/healthz", headers={"X-Request-Id": "mine-1"}) as response:
        assert response.headers["X-Request-Id"] == "mine-1"
    async with served.http.get("/healthz", headers={"X-Request-Id": "no spaces"}) as response:
        assert response.headers["X-Request-Id"] not in ("no spaces", "")


async def test_head_answers_like_get_without_a_body(served: Served) -> None:
    async with served.http.head("/v1/executions") as response:
        assert response.status == 200
        assert int(response.headers["Content-Length"]) > 0
        assert await response.read() == b""


async def test_an_http_1_0_connection_is_closed_after_the_response_by_default(served: Served) -> None:
    assert (await raw(served, b"GET /healthz HTTP/1.0\r\n\r\n")).startswith(b"HTTP/1.1 200 OK")


async def test_several_requests_in_one_packet_are_answered_in_order(served: Served) -> None:
    request = b"GET /healthz HTTP/1.1\r\nHost: x\r\n\r\n"
    last = b"GET /v1/nope HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n"
    answer = await raw(served, request * 3 + last)
    assert answer.count(b"HTTP/1.1 200 OK") == 3
    assert answer.rindex(b"HTTP/1.1 404") > answer.rindex(b"HTTP/1.1 200")


async def test_requests_are_counted_by_route_and_never_by_path(served: Served) -> None:
    for path in ("/v1/executions/a", "/v1/executions/b", "/v1/whatever"):
        async with served.http.get(path):
            pass
    async with served.http.get("/metrics") as response:
        text = await response.text()
    assert 'thaiyyal_api_requests_total{route="/v1/executions/{id}",status="404"} 2.0' in text
    assert "whatever" not in text


async def test_readiness_follows_the_node_and_liveness_does_not(
    monkeypatch: pytest.MonkeyPatch, served: Served
) -> None:
    async with served.http.get("/readyz") as response:
        assert response.status == 200
    monkeypatch.setattr("node.process.peer.why_not_ready", lambda _: "applying the log: 10 of 20")
    for path, status in (("/readyz", 503), ("/healthz", 200), ("/health", 503), ("/health/live", 200)):
        async with served.http.get(path) as response:
            assert response.status == status
    async with served.http.get("/readyz") as response:
        assert (await response.json())["reason"] == "applying the log: 10 of 20"


async def test_in_flight_requests_finish_when_the_server_stops(tenant: Tenant) -> None:
    async with serve(tenant) as served:
        body = {"workflow": HOLD, "wait_s": 60}
        async with aiohttp.ClientSession(base_url=served.address) as http:
            waiting = asyncio.create_task(_post(http, body))
            await until(served.execution_ids)
            closing = asyncio.wrap_future(tenant.node.submit(served.api.close, DEADLINE_S))
            await until(served.api.stopping.is_set)
            served.finish(served.execution_ids()[0])
            connection, answer = await waiting
            assert (connection, answer["status"]) == ("close", "completed")
            await closing


async def _post(http: aiohttp.ClientSession, body: Any) -> tuple[str | None, Any]:
    async with http.post("/v1/executions", json=body) as response:
        return response.headers.get("Connection"), await response.json()
