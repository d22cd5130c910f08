"""Tests how the client follows a node that refuses a tenant of another region, with mock nodes on loopback."""

import contextlib

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from thaiyyal._transport.connection import ClusterConnection, RetrySettings
from thaiyyal.errors import ApiError


class FakeNode:
    """Serves every request, or refuses it if `names` lists other URLs."""

    def __init__(self):
        self.names, self.requests, self.bodies = None, 0, []
        self.server = RawTestServer(self.handle)

    @property
    def url(self):
        return f"http://127.0.0.1:{self.server.port}"

    async def handle(self, request):
        self.requests += 1
        is_waiting = "Expect" in request.headers
        if request.can_read_body and (self.names is None or not is_waiting):
            if is_waiting:
                await request.writer.write(b"HTTP/1.1 100 Continue\r\n\r\n")
            self.bodies.append(await request.json())
        if self.names is None:
            return web.json_response({}, headers={"X-Thaiyyal-Region": "eu"})
        problem = {"code": "outside_region", "elsewhere": {"region": "eu", "addresses": self.names}}
        response = web.json_response(problem, status=421)
        response.force_close()
        return response


@pytest.fixture
async def nodes():
    async with contextlib.AsyncExitStack() as stack:
        made = [FakeNode() for _ in range(3)]
        for node in made:
            await stack.enter_async_context(node.server)
        retry = RetrySettings(delay_first_s=0.001)
        connection = ClusterConnection(made[0].url, token="secret", tenant="shop", ca=None, retry=retry)
        stack.push_async_callback(connection.close)
        yield connection, *made


async def test_the_body_goes_only_to_the_region_which_the_client_remembers(nodes):
    connection, far, near, _ = nodes
    far.names = [near.url]
    for number in range(3):
        await connection.call("POST", "/v1/executions", body=number, repeatable=False)
    assert [part async for part in connection.parts("/v1/payloads/x")]
    assert (far.requests, far.bodies, near.bodies) == (1, [], [0, 1, 2])


async def test_another_node_of_the_region_replaces_one_that_is_down(nodes):
    connection, far, near, other = nodes
    far.names = [near.url, other.url]
    await near.server.close()
    await connection.call("POST", "/v1/executions", body=1)
    assert other.bodies == [1]


async def test_the_client_returns_when_the_tenant_moves_again(nodes):
    connection, far, near, other = nodes
    far.names = [near.url]
    await connection.call("GET", "/v1/executions")
    far.names, near.names = None, [other.url]
    await connection.call("POST", "/v1/executions", body=1)
    assert (far.bodies, other.requests) == ([1], 0)


async def test_only_a_configured_node_can_name_others(nodes):
    connection, far, near, other = nodes
    far.names, near.names = [near.url], [other.url]
    with pytest.raises(ApiError) as refused:
        await connection.call("GET", "/v1/executions")
    assert (refused.value.code, other.requests) == ("outside_region", 0)


@pytest.mark.parametrize("form", ["127.0.0.1:{}", "ftp://127.0.0.1:{}", "http://user@127.0.0.1:{}"])
async def test_a_malformed_url_gets_no_credentials(nodes, form):
    connection, far, near, _ = nodes
    far.names = [form.format(near.server.port), 7]
    with pytest.raises(ApiError):
        await connection.call("GET", "/v1/executions")
    assert near.requests == 0
