"""The real client against a real server on loopback."""

from __future__ import annotations

import asyncio
import gzip
import socket
from base64 import b64encode
from collections.abc import AsyncIterator, Awaitable, Callable

import pytest
from aiohttp import web
from multidict import CIMultiDict

from node.language.steps.base import HttpFailed, HttpRequest, Settings
from node.worker.http_steps.client import AiohttpClient, _checked_socket, _Exchange

LOCAL = Settings(allow_http=True, allow_localhost=True)
STRICT = Settings(allow_http=True)

Handler = Callable[[web.Request], Awaitable[web.StreamResponse]]


class Server:
    """A loopback server with configurable routes that records its requests."""

    def __init__(self) -> None:
        self.routes: dict[str, Handler] = {}
        self.seen: list[web.Request] = []
        self.peers: set[object] = set()
        self.port = 0

    async def handle(self, request: web.Request) -> web.StreamResponse:
        self.seen.append(request)
        assert request.transport is not None
        self.peers.add(request.transport.get_extra_info("peername"))
        handler = self.routes.get(request.path)
        return await handler(request) if handler else web.Response(status=404)

    def url(self, path: str, host: str = "127.0.0.1") -> str:
        return f"http://{host}:{self.port}{path}"

    def redirect(self, path: str, location: str, status: int = 302) -> None:
        async def answer(request: web.Request) -> web.Response:
            return web.Response(status=status, headers={"Location": location})

        self.routes[path] = answer

    def text(self, path: str, body: str) -> None:
        async def answer(request: web.Request) -> web.Response:
            return web.Response(text=body)

        self.routes[path] = answer


@pytest.fixture
async def server() -> AsyncIterator[Server]:
    served = Server()
    application = web.Application()
    application.router.add_route("*", "/{tail:.*}", served.handle)
    runner = web.AppRunner(application, shutdown_timeout=0.1)
    await runner.setup()
    site = web.TCPSite(runner, "127.0.0.1", 0)
    await site.start()
    served.port = site._server.sockets[0].getsockname()[1]  # type: ignore[union-attr]
    yield served
    await runner.cleanup()


NAMES = {
    "public.test": ["127.0.0.1"],
    "inner.test": ["10.0.0.5"],
    "mixed.test": ["127.0.0.1", "10.0.0.5"],
    "mapped.test": ["::ffff:10.0.0.5"],
}


async def lookup(host: str, port: int) -> list[str]:
    if host not in NAMES:
        raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
    return NAMES[host]


@pytest.fixture
async def client() -> AsyncIterator[AiohttpClient]:
    made = AiohttpClient(lookup=lookup)
    yield made
    await made.close()


def get(url: str, settings: Settings = LOCAL, **options: object) -> HttpRequest:
    return HttpRequest("GET", url, settings, **options)  # type: ignore[arg-type]


async def failure(client: AiohttpClient, request: HttpRequest) -> str:
    with pytest.raises(HttpFailed) as caught:
        await client(request)
    return caught.value.text


async def test_a_get_returns_status_headers_and_body(client: AiohttpClient, server: Server) -> None:
    server.text("/x", "hello")
    response = await client(get(server.url("/x?q=a%20b&n=2")))
    assert (response.status, response.body) == (200, b"hello")
    assert response.headers["content-type"] == "text/plain; charset=utf-8"
    assert server.seen[0].raw_path == "/x?q=a%20b&n=2"
    assert "Cookie" not in server.seen[0].headers


@pytest.mark.parametrize("strict", [False, True])
async def test_a_url_is_sent_as_written(client: AiohttpClient, server: Server, strict: bool) -> None:
    for written in ("/a%2Fb?x=%27~%7E", "/a%2fb/../c%7e?", "/?a=b?c#d?e"):
        await client(get(server.url(written), strict=strict))
        assert server.seen[-1].raw_path == written.partition("#")[0]


async def test_what_would_break_the_request_line_is_encoded(client: AiohttpClient, server: Server) -> None:
    await client(get(server.url("/a b?c d HTTP/1.1")))
    assert server.seen[-1].raw_path == "/a%20b?c%20d%20HTTP/1.1"
    text = await failure(client, get(server.url("/?a HTTP/1.1\r\nX-Evil: 1\r\n\r\n")))
    assert "invalid control character in URL" in text
    assert len(server.seen) == 1


@pytest.mark.parametrize(
    ("authority", "host"),
    [("Public.test:{port}", "Public.test:{port}"), ("ann:p%40ss@public.test:{port}", "public.test:{port}")],
)
async def test_the_host_header_is_the_one_that_was_written(
    client: AiohttpClient, server: Server, authority: str, host: str
) -> None:
    await client(get(f"http://{authority.format(port=server.port)}/x"))
    assert server.seen[0].headers.getall("Host") == [host.format(port=server.port)]


@pytest.mark.parametrize(
    "headers", [{"content-length": "3"}, {"Transfer-Encoding": "chunked"}, {"expect": "100-continue"}, {}]
)
async def test_a_body_arrives_whole_whatever_the_headers_say_of_it(
    client: AiohttpClient, server: Server, headers: dict[str, str]
) -> None:
    received: list[bytes] = []

    async def answer(request: web.Request) -> web.Response:
        received.append(await request.read())
        return web.Response()

    server.routes["/x"] = answer
    await client(HttpRequest("PUT", server.url("/x"), LOCAL, headers, b"whole"))
    assert received == [b"whole"]
    assert server.seen[0].headers.getall("Content-Length") == ["5"]
    assert not {"Transfer-Encoding", "Expect", "Content-Type"} & set(server.seen[0].headers)


async def test_url_credentials_are_sent_unless_a_header_overrides_them(
    client: AiohttpClient, server: Server
) -> None:
    url = server.url("/x", "J%C3%BC:p%40s:s@127.0.0.1")
    await client(get(url))
    await client(get(url, headers={"authorization": "Bearer mine"}))
    assert [request.headers["Authorization"] for request in server.seen] == [
        "Basic " + b64encode("Jü:p@s:s".encode()).decode(),
        "Bearer mine",
    ]


async def test_invalid_utf_8_in_a_header_is_replaced(client: AiohttpClient, server: Server) -> None:
    server.routes["/x"] = raw(b"HTTP/1.1 200 OK\r\nX-Name: J\xfcrgen\r\nContent-Length: 0\r\n\r\n")
    assert (await client(get(server.url("/x")))).headers["x-name"] == "J\ufffdrgen"


async def test_many_headers_and_cookies_are_all_returned(client: AiohttpClient, server: Server) -> None:
    cookies = ("a=1; Expires=Wed, 21 Oct 2026 07:28:00 GMT", "b=2")

    async def answer(request: web.Request) -> web.Response:
        headers = [(f"X-{number}", str(number)) for number in range(1000)]
        return web.Response(headers=CIMultiDict(headers + [("Set-Cookie", cookie) for cookie in cookies]))

    server.routes["/x"] = answer
    response = await client(get(server.url("/x")))
    assert [response.headers[f"x-{number}"] for number in range(1000)] == list(map(str, range(1000)))
    assert response.headers["set-cookie"] == ", ".join(cookies)
    assert response.cookies == cookies


def raw(answer: bytes) -> Handler:
    """Return a handler that writes these bytes and closes the connection."""

    async def send(request: web.Request) -> web.Response:
        assert request.transport is not None
        request.transport.write(answer)
        request.transport.close()
        return web.Response()

    return send


@pytest.mark.parametrize(
    ("method", "answer", "body"),
    [
        ("GET", b"HTTP/1.1 200 OK\r\n\r\nto the end", b"to the end"),
        ("GET", b"HTTP/1.0 200 OK\r\n\r\nold", b"old"),
        ("GET", b"HTTP/1.1 200\r\nContent-Length: 2\r\n\r\nok", b"ok"),
        (
            "GET",
            b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\nTrailer: X-Sum\r\n\r\n"
            b"3;a=b\r\nabc\r\n2\r\nde\r\n0\r\nX-Sum: 5\r\n\r\n",
            b"abcde",
        ),
        (
            "GET",
            b"HTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\nHTTP/1.1 200 OK\r\nContent-Length: 1\r\n\r\nx",
            b"x",
        ),
        ("GET", b"HTTP/1.1 204 No Content\r\nContent-Type: application/json\r\n\r\n", b""),
        ("GET", b"HTTP/1.1 304 Not Modified\r\nContent-Length: 10\r\n\r\n", b""),
        ("HEAD", b"HTTP/1.1 200 OK\r\nContent-Length: 10\r\nContent-Encoding: gzip\r\n\r\n", b""),
    ],
)
async def test_a_body_ends_where_the_standard_says(
    client: AiohttpClient, server: Server, method: str, answer: bytes, body: bytes
) -> None:
    server.routes["/x"] = raw(answer)
    assert (await client(HttpRequest(method, server.url("/x"), LOCAL))).body == body


@pytest.mark.parametrize(
    ("answer", "problem"),
    [
        (b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nhalf", "failed to read response body: unexpected EOF"),
        (
            b"HTTP/1.1 200 OK\r\nContent-Length: 12\r\nContent-Encoding: gzip\r\n\r\n"
            + gzip.compress(b"half", mtime=0)[:12],
            "failed to read response body: unexpected EOF",
        ),
        (
            b"SSH-2.0-OpenSSH\r\n",
            'HTTP request failed: Get "{url}": malformed HTTP response: Bad status line',
        ),
    ],
)
async def test_truncated_and_non_http_responses_are_failures(
    client: AiohttpClient, server: Server, answer: bytes, problem: str
) -> None:
    server.routes["/x"] = raw(answer)
    url = server.url("/x")
    assert (await failure(client, get(url))).startswith(problem.format(url=url))


async def test_connections_are_reused_by_requests_under_the_same_rules(
    client: AiohttpClient, server: Server
) -> None:
    for _ in range(5):
        await client(get(server.url("/x")))
    assert len(server.peers) == 1


async def test_a_connection_opened_under_laxer_rules_is_not_reused_under_stricter_ones(
    client: AiohttpClient, server: Server
) -> None:
    await client(get(server.url("/x", "public.test")))
    text = await failure(client, get(server.url("/x", "public.test"), STRICT))
    assert text == (
        "URL validation failed: IP validation failed for public.test (127.0.0.1): "
        "localhost addresses are blocked (set allow_localhost=true to permit)"
    )
    assert len(server.seen) == 1


async def test_the_request_goes_to_the_address_that_was_checked(
    client: AiohttpClient, server: Server
) -> None:
    server.text("/x", "by name")
    response = await client(get(server.url("/x", "public.test")))
    assert response.body == b"by name"
    assert server.seen[0].host == f"public.test:{server.port}"


async def test_each_connection_resolves_and_checks_again(server: Server) -> None:
    answers = [["127.0.0.1"], ["10.0.0.5"]]

    async def changing(host: str, port: int) -> list[str]:
        return answers.pop(0)

    client = AiohttpClient(lookup=changing)

    async def closing(request: web.Request) -> web.Response:
        return web.Response(text="x", headers={"Connection": "close"})

    server.routes["/x"] = closing
    try:
        await client(get(server.url("/x", "rebinding.test")))
        assert "private IP addresses are blocked" in await failure(
            client, get(server.url("/x", "rebinding.test"))
        )
    finally:
        await client.close()


async def test_a_redirect_to_the_same_name_resolves_and_checks_again(server: Server) -> None:
    """DNS rebinding: the name is allowed for the first request, and resolves to an internal address for the
    redirect.
    """
    answers = [["127.0.0.1"], ["169.254.169.254"]]

    async def changing(host: str, port: int) -> list[str]:
        return answers.pop(0)

    async def back(request: web.Request) -> web.Response:
        return web.Response(status=302, headers={"Location": "/latest/meta-data", "Connection": "close"})

    server.routes["/x"] = back
    client = AiohttpClient(lookup=changing)
    try:
        text = await failure(client, get(server.url("/x", "rebinding.test")))
        assert "rebinding.test (169.254.169.254): link-local addresses are blocked" in text
    finally:
        await client.close()
    assert len(server.seen) == 1


@pytest.mark.parametrize("host", ["mixed.test", "inner.test", "mapped.test"])
async def test_one_refused_address_refuses_the_name(client: AiohttpClient, server: Server, host: str) -> None:
    assert "private IP addresses are blocked" in await failure(client, get(server.url("/x", host)))
    assert server.seen == []


@pytest.mark.parametrize(
    "host",
    [
        "127.0.0.1",
        "127.1",
        "2130706433",
        "0x7f000001",
        "0177.0.0.1",
        "0.0.0.0",
        "[::1]",
        "[::]",
        "[::ffff:127.0.0.1]",
        "①②⑦.⓪.⓪.①",
        "localhost",
        "LOCALHOST.",
        "a.localhost",
    ],
)
async def test_no_spelling_of_loopback_is_reached(client: AiohttpClient, server: Server, host: str) -> None:
    text = await failure(client, get(server.url("/x", host), STRICT))
    assert "localhost addresses are blocked" in text
    assert server.seen == []


def test_a_socket_is_made_only_for_an_address_that_passes() -> None:
    info = (socket.AF_INET, socket.SOCK_STREAM, socket.IPPROTO_TCP, "", ("127.0.0.1", 80))
    with pytest.raises(PermissionError, match="localhost addresses are blocked"):
        _checked_socket(info, STRICT)
    _checked_socket(info, LOCAL).close()


async def test_redirects_are_followed(client: AiohttpClient, server: Server) -> None:
    server.redirect("/a", "/b", 301)
    server.redirect("/b", server.url("/c"), 307)
    server.text("/c", "end")
    assert (await client(get(server.url("/a")))).body == b"end"


@pytest.mark.parametrize(
    ("location", "asked"),
    [
        ("/there?next=%2Fhome&sig=%7e~", "/there?next=%2Fhome&sig=%7e~"),
        ("../up%2F/./x?#part", "/a/up%2F/x?"),
        ("d?only=query", "/a/b/d?only=query"),
        ("/100%?a b", "/100%25?a%20b"),
    ],
)
async def test_a_redirect_leads_to_what_was_sent(
    client: AiohttpClient, server: Server, location: str, asked: str
) -> None:
    server.redirect("/a/b/c", location)
    assert (await client(get(server.url("/a/b/c?first"), redirects_max=2))).status == 404
    assert server.seen[1].raw_path == asked


async def test_a_redirect_without_location_is_returned_as_the_response(
    client: AiohttpClient, server: Server
) -> None:
    async def answer(request: web.Request) -> web.Response:
        return web.Response(status=302)

    server.routes["/a"] = answer
    assert (await client(get(server.url("/a")))).status == 302


@pytest.mark.parametrize(("limit", "requests"), [(0, 1), (1, 1), (3, 3)])
async def test_one_redirect_less_than_the_limit_is_followed(
    client: AiohttpClient, server: Server, limit: int, requests: int
) -> None:
    server.redirect("/a", "/a")
    text = await failure(client, get(server.url("/a"), redirects_max=limit))
    assert text == f'HTTP request failed: Get "/a": too many redirects (max {limit})'
    assert len(server.seen) == requests


@pytest.mark.parametrize(
    ("location", "problem"),
    [
        ("http://10.0.0.1/", "IP validation failed for 10.0.0.1: private IP addresses are blocked"),
        ("http://inner.test/", "IP validation failed for inner.test (10.0.0.5): private IP"),
        ("http://169.254.169.254/", "IP validation failed for 169.254.169.254: link-local"),
        ("http://metadata.google.internal/", "cloud metadata endpoints are blocked"),
        ("file:///etc/passwd", "URL scheme not allowed: file (allowed: [http https])"),
    ],
)
async def test_redirects_are_checked_again(
    client: AiohttpClient, server: Server, location: str, problem: str
) -> None:
    server.redirect("/a", location)
    text = await failure(client, get(server.url("/a")))
    assert text.startswith(
        f'HTTP request failed: Get "{location}": redirect URL validation failed: {problem}'
    )


async def test_credentials_stay_with_their_host(client: AiohttpClient, server: Server) -> None:
    server.redirect("/a", server.url("/b", "public.test"))
    server.text("/b", "x")
    headers = {
        "Authorization": "secret",
        "X-Api-Key": "secret",
        "Accept": "text/plain",
        "traceparent": "00-1",
    }
    await client(get(server.url("/a"), headers=headers))
    assert server.seen[0].headers["Authorization"] == server.seen[0].headers["X-Api-Key"] == "secret"
    assert not {"Authorization", "X-Api-Key"} & set(server.seen[1].headers)
    assert server.seen[1].headers["Accept"] == "text/plain"
    assert server.seen[1].headers["traceparent"] == "00-1", "a trace goes on where its request goes"


@pytest.mark.parametrize(
    ("location", "stay"),
    [
        ("http://Shop.example/b", True),
        ("/b", True),
        ("https://shop.example/b", False),
        ("http://other/", False),
    ],
)
def test_a_host_is_the_same_in_another_spelling(location: str, stay: bool) -> None:
    exchange = _Exchange(get("http://shop.example:80/a", STRICT, headers={"X-Key": "secret"}))
    exchange.checked_url()
    exchange.redirect(302, location)
    exchange.checked_url()
    assert ("X-Key" in exchange.sent_headers()) is stay


@pytest.mark.parametrize(
    ("status", "method", "then"),
    [
        (303, "POST", "GET"),
        (303, "PUT", "GET"),
        (307, "POST", "POST"),
        (308, "POST", "POST"),
        (301, "PUT", "PUT"),
        (302, "DELETE", "DELETE"),
    ],
)
async def test_a_redirected_write_keeps_method_and_body_unless_its_status_says_otherwise(
    client: AiohttpClient, server: Server, status: int, method: str, then: str
) -> None:
    received: list[tuple[str, bytes, str | None]] = []

    async def answer(request: web.Request) -> web.Response:
        received.append((request.method, await request.read(), request.headers.get("Content-Type")))
        return web.Response(text="x")

    server.redirect("/a", "/b", status)
    server.routes["/b"] = answer
    response = await client(
        HttpRequest(method, server.url("/a"), LOCAL, headers={"content-type": "text/csv"}, body=b"data")
    )
    assert (response.method, response.url, response.redirects) == (then, server.url("/b"), 1)
    assert received == [("GET", b"", None) if then == "GET" else (then, b"data", "text/csv")]


@pytest.mark.parametrize("status", [301, 302])
@pytest.mark.parametrize("path", ["/a", "/before"])
async def test_a_redirect_that_would_turn_a_post_into_a_get_is_returned(
    client: AiohttpClient, server: Server, status: int, path: str
) -> None:
    server.redirect("/before", "/a", 307)
    server.redirect("/a", "/b", status)
    server.text("/b", "the list of orders")
    response = await client(HttpRequest("POST", server.url(path), LOCAL, body=b"data"))
    assert (response.status, response.method, response.url) == (status, "POST", server.url("/a"))
    assert response.headers["location"] == "/b"


async def test_error_texts_show_no_password_and_at_level_2_no_query(client: AiohttpClient) -> None:
    url = "http://ann:s3cret@nowhere.test/x?sig=signed"
    assert 'Get "http://ann:***@nowhere.test/x?sig=signed"' in await failure(client, get(url))
    assert 'Get "http://***@nowhere.test/x"' in await failure(client, get(url, strict=True))
    unreadable = "http://ann:s3cret@nowhere\u2100.test/x"
    assert "s3cret" not in await failure(client, get(unreadable, strict=True))


@pytest.mark.parametrize("size", [9, 10])
async def test_a_body_up_to_the_limit_is_read(client: AiohttpClient, server: Server, size: int) -> None:
    server.text("/x", "x" * size)
    assert len((await client(get(server.url("/x"), response_bytes_max=10))).body) == size


async def test_a_longer_body_is_refused(client: AiohttpClient, server: Server) -> None:
    server.text("/x", "x" * 11)
    text = await failure(client, get(server.url("/x"), response_bytes_max=10))
    assert text == "response too large (exceeds 10 bytes limit)"


async def test_the_limit_counts_decompressed_bytes(client: AiohttpClient, server: Server) -> None:
    packed = gzip.compress(b"\0" * 5_000_000)

    async def answer(request: web.Request) -> web.Response:
        return web.Response(body=packed, headers={"Content-Encoding": "gzip"})

    server.routes["/x"] = answer
    text = await failure(client, get(server.url("/x"), response_bytes_max=100_000))
    assert text == "response too large (exceeds 100000 bytes limit)"


async def test_a_late_response_is_a_timeout(client: AiohttpClient, server: Server) -> None:
    release = asyncio.Event()

    async def answer(request: web.Request) -> web.Response:
        await release.wait()
        return web.Response()

    server.routes["/x"] = answer
    url = server.url("/x")
    text = await failure(client, get(url, timeout_s=0.05))
    release.set()
    assert text == (
        f'HTTP request failed: Get "{url}": context deadline exceeded '
        "(Client.Timeout exceeded while awaiting headers)"
    )


async def test_a_body_that_never_ends_is_a_timeout(client: AiohttpClient, server: Server) -> None:
    release = asyncio.Event()

    async def answer(request: web.Request) -> web.StreamResponse:
        response = web.StreamResponse()
        await response.prepare(request)
        await response.write(b"start")
        await release.wait()
        return response

    server.routes["/x"] = answer
    text = await failure(client, get(server.url("/x"), timeout_s=0.2))
    release.set()
    assert text.startswith("failed to read response body: context deadline exceeded")


async def test_a_refused_connection_and_an_unknown_name_say_so(client: AiohttpClient) -> None:
    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))
        port = unused.getsockname()[1]
        refused = await failure(client, get(f"http://127.0.0.1:{port}/"))
    assert refused == (
        f'HTTP request failed: Get "http://127.0.0.1:{port}/": '
        f"dial tcp 127.0.0.1:{port}: connect: connection refused"
    )
    unknown = await failure(client, get("http://nowhere.test/"))
    assert unknown == (
        'HTTP request failed: Get "http://nowhere.test/": dial tcp: lookup nowhere.test: no such host'
    )


async def test_a_server_that_hangs_up_says_eof(client: AiohttpClient, server: Server) -> None:
    async def answer(request: web.Request) -> web.Response:
        assert request.transport is not None
        request.transport.abort()
        return web.Response()

    server.routes["/x"] = answer
    assert (await failure(client, get(server.url("/x")))).startswith("HTTP request failed: Get ")


@pytest.mark.parametrize(("method", "times"), [("GET", 2), ("POST", 1), ("PUT", 1), ("DELETE", 1)])
async def test_a_write_is_not_sent_again_when_the_server_hangs_up_after_it(
    client: AiohttpClient, server: Server, method: str, times: int
) -> None:
    async def answer(request: web.Request) -> web.Response:
        await request.read()
        assert request.transport is not None
        request.transport.close()
        return web.Response()

    server.routes["/x"] = answer
    request = HttpRequest(method, server.url("/x"), LOCAL, body=b"1" if method != "GET" else None)
    assert (await failure(client, request)).endswith(": EOF")
    assert len(server.seen) == times


async def test_a_cancelled_request_stays_cancelled(client: AiohttpClient, server: Server) -> None:
    arrived, release = asyncio.Event(), asyncio.Event()

    async def answer(request: web.Request) -> web.Response:
        arrived.set()
        await release.wait()
        return web.Response()

    server.routes["/x"] = answer
    request = asyncio.create_task(client(get(server.url("/x"))))
    await arrived.wait()
    request.cancel()
    with pytest.raises(asyncio.CancelledError):
        await request
    release.set()


async def test_a_closed_client_refuses(server: Server) -> None:
    client = AiohttpClient(lookup=lookup)
    await client(get(server.url("/x")))
    await client.close()
    assert "is closed" in await failure(client, get(server.url("/x")))


@pytest.mark.parametrize("status", [307, 308])
async def test_a_body_with_a_secret_follows_a_redirect_only_within_its_origin(
    client: AiohttpClient, server: Server, status: int
) -> None:
    server.redirect("/a", "/b", status)
    server.redirect("/b", server.url("/c", "localhost"), status)
    request = HttpRequest("POST", server.url("/a"), LOCAL, body=b"data", has_secret_body=True)
    assert "the body contains a secret" in await failure(client, request)
    assert [each.raw_path for each in server.seen] == ["/a", "/b"]
