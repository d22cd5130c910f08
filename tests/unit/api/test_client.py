"""Tests `thaiyyal.client` against the API of a real engine: typed results, retries and failover."""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import replace
from typing import Any

import pytest
from aiohttp import web

import thaiyyal
from node.coordinator.engine import StartRequest
from node.errors import Overloaded, Unavailable
from node.language.codec import decode
from tests.support.nodes.api_server import DEAD, FAIL, HOLD, Served, closed_address, serve
from tests.support.nodes.embedded_node import Tenant
from tests.transcripts import transcribed
from tests.waiting import until
from thaiyyal._transport.addresses import normalize_address
from thaiyyal._transport.connection import retry_delay_s
from thaiyyal.client import (
    ApiError,
    Client,
    Execution,
    ExecutionFailed,
    RetrySettings,
    Start,
    SyncClient,
    Unreachable,
    WaitTimeout,
)

NUMBER = {"workflow_id": "w", "nodes": [{"id": "a", "type": "number", "data": {"value": 5}}]}
QUICK = RetrySettings(attempts_max=4, delay_first_s=0.001, delay_max_s=0.002, connect_timeout_s=1.0)


@pytest.fixture
async def client(served: Served) -> AsyncIterator[Client]:
    async with Client(served.address, retry=QUICK) as client:
        yield client


async def test_run_returns_the_finished_execution(client: Client) -> None:
    execution = await client.run(NUMBER, inputs={"x": 1}, tags={"team": "blue"}, timeout_s=60)
    assert execution.final_output == 5
    assert execution.node_results == {"a": 5}
    assert (execution.status, execution.is_terminal, execution.workflow_id) == ("completed", True, "w")
    assert execution.tags == {"team": "blue"}


async def test_a_text_that_was_cut_in_the_middle_of_an_emoji_is_sent(served: Served, client: Client) -> None:
    await client.run(NUMBER, inputs={"x": "nice \ud83d"}, timeout_s=60)
    assert decode(served.engine.requests[-1].inputs or b"") == {"x": "nice \N{REPLACEMENT CHARACTER}"}
    with pytest.raises(UnicodeEncodeError):
        await client.run(NUMBER, inputs={"x": os.fsdecode(b"\xff")})


async def test_run_takes_json_text_and_raises_for_a_failed_execution(client: Client) -> None:
    assert (
        await client.run('{"nodes": [{"id": "a", "type": "number", "data": {"value": 1}}]}')
    ).final_output == 1
    with pytest.raises(ExecutionFailed, match="boom") as caught:
        await client.run(FAIL)
    assert caught.value.execution.error is not None
    assert caught.value.execution.error.node == "x"


async def test_a_wait_timeout_leaves_the_execution_running(client: Client) -> None:
    with pytest.raises(WaitTimeout) as caught:
        await client.run(HOLD, timeout_s=0.02)
    assert not (await client.get(caught.value.execution.id)).is_terminal


async def test_a_start_waits_for_longer_than_one_request_does(
    served: Served, client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("thaiyyal._client.async_client._wait_slice_s", 0.01)
    starting = asyncio.create_task(client.start(HOLD, wait_s=30))
    await until(lambda: starting.done() or served.api.counters.by_route.get(("/v1/executions/{id}", 200)))
    assert not starting.done()
    (execution_id,) = served.execution_ids()
    served.finish(execution_id)
    assert (await starting).status == "completed"
    assert not (await client.start(HOLD, wait_s=0.03)).is_terminal


async def test_a_start_with_a_lost_response_is_retried_with_the_same_key_and_runs_once(
    served: Served,
) -> None:
    port = int(served.address.rsplit(":", 1)[1])
    async with _LossyProxy(port, answers_lost=2) as proxy, Client(proxy.address, retry=QUICK) as client:
        execution = await client.start(NUMBER)
    assert len(served.execution_ids()) == 1
    assert len(served.engine.requests) == 3
    assert len({request.idempotency_key for request in served.engine.requests}) == 1
    assert execution.deduplicated


async def test_the_client_fails_over_when_an_address_does_not_respond(served: Served) -> None:
    async with Client([DEAD, served.address], retry=QUICK) as client:
        assert (await client.run(NUMBER)).final_output == 5
        assert (await client.list()).executions[0].workflow_id == "w"


async def test_a_request_to_a_starting_node_is_retried(served: Served, client: Client) -> None:
    served.engine.fail_with = Unavailable("starting")
    running = asyncio.create_task(client.run(NUMBER))
    await until(lambda: served.api.counters.by_route.get(("/v1/executions", 503)))
    served.engine.fail_with = None
    assert (await running).status == "completed"


async def test_retries_are_limited(served: Served, client: Client) -> None:
    served.engine.fail_with = Overloaded("full", limit="x", retry_after_s=0.001)
    with pytest.raises(ApiError) as caught:
        await client.start(NUMBER)
    assert (caught.value.status, caught.value.code) == (429, "overloaded")
    assert served.api.counters.by_route[("/v1/executions", 429)] == QUICK.attempts_max


async def test_a_longer_retry_after_than_the_budget_is_not_waited_for(served: Served) -> None:
    served.engine.fail_with = Overloaded("full", limit="x", retry_after_s=3600)
    async with Client(served.address, retry=QUICK) as client:
        with pytest.raises(ApiError):
            await client.start(NUMBER)
    assert served.api.counters.by_route[("/v1/executions", 429)] == 1


async def test_unreachable_is_raised_when_no_address_responds() -> None:
    other = closed_address()
    async with Client([DEAD, other], retry=QUICK) as client:
        with pytest.raises(Unreachable, check=transcribed(DEAD, other)):
            await client.start(NUMBER)


async def test_a_refusal_has_its_code_and_problems(served: Served, client: Client) -> None:
    with pytest.raises(ApiError) as caught:
        await client.start({**HOLD, "edges": [{"source": "a", "target": "x"}]})
    assert (caught.value.code, caught.value.problems[0]["path"]) == ("workflow_invalid", "edges[0].target")
    assert served.execution_ids() == []


async def test_events_follow_to_the_end(served: Served, client: Client) -> None:
    execution = await client.start(HOLD)

    async def types() -> list[str]:
        return [event.type async for event in client.events(execution.id)]

    following = asyncio.create_task(types())
    await until(lambda: served.api.streams.used)
    served.finish(execution.id)
    events = served.history(execution.id)
    assert await following == [kind for _, kind in events]
    assert [(event.seq, event.type) for event in await client.history(execution.id)] == events


async def test_events_resume_after_a_lost_connection_without_duplicates(served: Served) -> None:
    port = int(served.address.rsplit(":", 1)[1])
    async with _LossyProxy(port) as proxy, Client(proxy.address, retry=QUICK) as client:
        execution = await client.start(HOLD)
        seen: list[int] = []

        async def follow() -> None:
            async for event in client.events(execution.id):
                seen.append(event.seq)

        following = asyncio.create_task(follow())
        await until(lambda: seen)
        proxy.cut()
        served.finish(execution.id)
        await following
    assert seen == [seq for seq, _ in served.history(execution.id)]


END = b'event: execution_completed\ndata: {"seq": 1, "time": "", "type": "execution_completed"}\n\n'


@pytest.mark.parametrize(
    ("follow", "last"),
    [(Client.events, END), (Client.follow_logs, b"event: end\ndata: {}\n\n")],
    ids=["events", "logs"],
)
async def test_an_idle_stream_can_reconnect_any_number_of_times(
    follow: Callable[[Client, str], AsyncIterator[object]], last: bytes
) -> None:
    losses = 3 * QUICK.attempts_max
    opened = 0

    async def stream(request: web.Request) -> web.StreamResponse:
        nonlocal opened
        opened += 1
        response = web.StreamResponse()
        await response.prepare(request)
        if opened > losses:
            await response.write(last)
            return response
        await response.write(b": still here\n\n")
        await asyncio.sleep(0.01)
        assert request.transport is not None
        request.transport.abort()
        return response

    app = web.Application()
    app.router.add_get("/v1/executions/x/{what:.*}", stream)
    runner = web.AppRunner(app)
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0).start()
    async with Client(f"127.0.0.1:{runner.addresses[0][1]}", retry=QUICK) as client:
        assert len([item async for item in follow(client, "x")]) == (last is END)
    assert opened == losses + 1
    await runner.cleanup()


@contextlib.asynccontextmanager
async def restarting_node(times: int) -> AsyncIterator[tuple[str, list[int]]]:
    """Serve a stream that disconnects, responds with 503 `times` times, and then sends the final event.

    Yields the address and a one-item list with the number of requests.
    """
    request_count = [0]

    async def stream(request: web.Request) -> web.StreamResponse:
        request_count[0] += 1
        if 1 < request_count[0] <= times + 1:
            return web.Response(status=503)
        response = web.StreamResponse()
        await response.prepare(request)
        await response.write(END if request_count[0] > 1 else b": still here\n\n")
        return response

    app = web.Application()
    app.router.add_get("/v1/executions/x/events", stream)
    runner = web.AppRunner(app)
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0).start()
    try:
        yield f"127.0.0.1:{runner.addresses[0][1]}", request_count
    finally:
        await runner.cleanup()


async def test_a_stream_outlasts_a_restart_that_takes_more_attempts_than_a_call_has(
    caplog: pytest.LogCaptureFixture,
) -> None:
    away = 3 * QUICK.attempts_max
    async with restarting_node(away) as (address, request_count), Client(address, retry=QUICK) as client:
        assert [event.type async for event in client.events("x")] == ["execution_completed"]
    assert request_count == [away + 2]
    [message] = [record.getMessage() for record in caplog.records if record.name == "thaiyyal.connection"]
    assert message == transcribed("60")


@pytest.mark.parametrize("impatient", [{"total_max_s": 0.0}, {"attempts_max": 1}])
async def test_a_stream_stops_reconnecting_at_the_configured_limit(impatient: dict[str, Any]) -> None:
    settings = replace(QUICK, **impatient)
    async with restarting_node(10**9) as (address, request_count), Client(address, retry=settings) as client:
        with pytest.raises(Unreachable):
            _ = [event async for event in client.events("x")]
    assert request_count[0] <= 4


async def test_events_of_an_unknown_execution_are_an_error(client: Client) -> None:
    with pytest.raises(ApiError) as caught:
        async for _ in client.events("nope"):
            pass
    assert caught.value.code == "not_found"


async def test_a_batch_has_one_result_per_start(client: Client) -> None:
    answers = await client.batch(
        [Start(workflow=NUMBER), Start(workflow={"nodes": 3}), Start(workflow_id="none")]
    )
    assert isinstance(answers[0], Execution)
    assert [answer.code for answer in answers[1:] if isinstance(answer, ApiError)] == [
        "workflow_invalid",
        "not_found",
    ]


async def test_a_batch_accepts_the_same_options_as_a_start(
    client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("thaiyyal._client.async_client._wait_slice_s", 0.01)
    one = {"workflow": NUMBER, "inputs": {"n": 1}, "priority": 7, "tags": {"a": "b"}, "idempotency_key": "k"}
    single = await client.start(**one)  # type: ignore[arg-type]
    [again] = await client.batch([Start(**one)])  # type: ignore[arg-type]
    assert isinstance(again, Execution)
    assert (again.id, again.deduplicated, again.tags) == (single.id, True, {"a": "b"})
    text, waited = await client.batch([json.dumps(NUMBER), Start(HOLD)], wait_s=0.05)
    assert isinstance(text, Execution)
    assert (await client.wait(text.id)).final_output == 5
    assert isinstance(waited, Execution)
    assert not waited.is_terminal


async def test_a_batch_may_be_longer_than_a_request(
    served: Served, client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("thaiyyal.api.executions.starts.batch_starts_max", 2)
    found = await client.batch([{**NUMBER, "workflow_id": f"w{number}"} for number in range(5)], wait_s=60)
    assert [answer.workflow_id for answer in found if isinstance(answer, Execution)] == [
        f"w{number}" for number in range(5)
    ]
    assert served.engine.start_calls == 3


async def test_batch_items_rejected_by_a_busy_node_are_retried(
    served: Served, client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    start, refusals = served.engine.start, [Overloaded("full", limit="x", retry_after_s=0.01)] * 3

    async def busy(requests: list[StartRequest], **options: Any) -> list[Any]:
        return [
            refusals.pop() if refusals and each.priority == 1 else (await start([each], **options))[0]
            for each in requests
        ]

    monkeypatch.setattr(served.engine, "start", busy)
    found = await client.batch([Start(NUMBER, priority=priority) for priority in (1, 2, 1)])
    assert [answer.priority for answer in found if isinstance(answer, Execution)] == [1, 2, 1]
    assert len(served.execution_ids()) == 3


async def test_a_batch_is_queued_and_polled_if_the_node_refuses_to_wait(
    served: Served, client: Client
) -> None:
    served.engine.refuses_waiting = True
    [found] = await client.batch([NUMBER], wait_s=60)
    assert isinstance(found, Execution)
    assert found.status == "completed"


async def test_cancel_list_and_steps(served: Served, client: Client) -> None:
    execution = await client.start(HOLD)
    await until(lambda: served.tenant.request("GET", f"/v1/executions/{execution.id}")["status"] == "waiting")
    assert (await client.cancel(execution.id, reason="enough")).status == "cancelled"
    page = await client.list(status="cancelled", limit=1)
    assert [item.id for item in page.executions] == [execution.id]
    steps = (await client.get(execution.id, steps=True)).steps
    assert steps is not None
    assert steps[0].id == "a"


async def test_workflows(client: Client) -> None:
    registered = await client.register_workflow(NUMBER, workflow_id="n", name="A number")
    assert (registered.id, registered.version, registered.name) == ("n", 1, "A number")
    assert (await client.get_workflow("n")).payload == NUMBER
    assert [item.id for item in (await client.list_workflows())[0]] == ["n"]
    assert (await client.run(workflow_id="n", version=1)).final_output == 5
    assert (await client.validate(NUMBER))["valid"] is True


def test_the_blocking_client_has_the_same_methods() -> None:
    def methods(kind: type) -> set[str]:
        return {name for name in dir(kind) if not name.startswith("_")}

    assert methods(SyncClient) == methods(Client)


async def test_the_blocking_client_blocks_its_own_thread_only(tenant: Tenant) -> None:
    def work(address: str) -> list[str]:
        with SyncClient(address, retry=QUICK) as client:
            execution = client.run(NUMBER)
            assert execution.final_output == 5
            return [event.type for event in client.events(execution.id)]

    async with serve(tenant) as served:
        types = await asyncio.to_thread(work, served.address)
        assert types == [kind for _, kind in served.history(*served.execution_ids())]


def test_the_client_is_imported_when_it_is_used() -> None:
    assert thaiyyal.Client is Client
    with pytest.raises(AttributeError, match="has no attribute 'Nothing'"):
        _ = thaiyyal.Nothing  # type: ignore[attr-defined]


@pytest.mark.parametrize(
    ("address", "normal"),
    [
        ("localhost", "http://localhost:7410"),
        ("127.0.0.1:80", "http://127.0.0.1:80"),
        ("http://h:1/", "http://h:1"),
        ("h", "https://h:7410"),
        ("http://h", "http://h:7410"),
        ("https://h", "https://h:443"),
        ("HTTPS://h:8443/", "https://h:8443"),
        ("https://h/flows/", "https://h:443/flows"),
        ("http://h:80/a/b", "http://h:80/a/b"),
        ("[::1]:7410", "http://[::1]:7410"),
        ("[::1]", "http://[::1]:7410"),
        ("7420", "http://127.0.0.1:7420"),
        ("127.0.0.2", "http://127.0.0.2:7410"),
        ("127.example.com", "https://127.example.com:7410"),
    ],
)
def test_addresses_are_normalized(address: str, normal: str) -> None:
    assert normalize_address(address) == normal


@pytest.mark.parametrize(
    "address",
    [
        "",
        "http://",
        "ftp://h",
        "h:x",
        "http://h/path",
        "h/path",
        ":80",
        "h:0",
        "h:65536",
        "h h",
        "::1",
        "0",
        "70000",
    ],
)
def test_an_invalid_address_is_rejected(address: str) -> None:
    with pytest.raises(ValueError, check=transcribed()):
        normalize_address(address)


@pytest.mark.parametrize(
    "address", ["https://ann:secret@h", "http://127.0.0.1:7410/#/login?token=secret", "h?k=secret"]
)
def test_the_error_for_an_invalid_address_omits_possible_secrets(address: str) -> None:
    with pytest.raises(ValueError, check=transcribed()) as refused:
        normalize_address(address)
    assert "secret" not in str(refused.value)


@pytest.mark.parametrize("workflow", ["order", "order@8", b"\xff"])
async def test_a_start_with_a_name_in_place_of_a_definition_suggests_workflow_id(workflow) -> None:
    async with Client(closed_address()) as client:
        with pytest.raises(ValueError, match="workflow_id="):
            await client.start(workflow)


@contextlib.asynccontextmanager
async def serve_proxy(
    answer: Callable[[web.BaseRequest], Awaitable[web.StreamResponse]],
) -> AsyncIterator[str]:
    """Run an HTTP server with the given handler, and yield its URL."""
    server = await asyncio.get_running_loop().create_server(web.Server(answer), "127.0.0.1", 0)
    async with server:
        yield f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}"


async def forward_request(served: Served, request: web.BaseRequest, path: str) -> web.Response:
    kind = {"Content-Type": "application/json"}
    body = await request.read()
    async with served.http.request(request.method, path, data=body, headers=kind) as answer:
        return web.Response(status=answer.status, body=await answer.read())


@pytest.mark.parametrize("status", [502, 504])
async def test_a_gateway_error_from_a_proxy_is_retried(served: Served, status: int) -> None:
    """The retry uses the same idempotency key, because the node may already have started the execution."""

    async def loses_two(request: web.BaseRequest) -> web.Response:
        answer = await forward_request(served, request, request.path)
        return web.Response(status=status) if len(served.engine.requests) < 3 else answer

    async with serve_proxy(loses_two) as address, Client(address, retry=QUICK) as client:
        assert (await client.start(NUMBER)).deduplicated
    assert len(served.execution_ids()) == 1


async def test_a_rejection_by_a_proxy_includes_its_message() -> None:
    async def too_large(request: web.BaseRequest) -> web.Response:
        page = "<html><head><title>413</title></head>\r\n<center><h1>413 Request Entity Too Large</h1></center></html>"
        return web.Response(status=413, text=page, content_type="text/html")

    async with serve_proxy(too_large) as address, Client(address, retry=QUICK) as client:
        with pytest.raises(ApiError, match=r"413 Request Entity Too Large$"):
            await client.start(NUMBER)


async def test_a_redirect_is_reported_and_not_followed() -> None:
    """Following the redirect would turn the POST into a GET and drop the token."""

    async def elsewhere(request: web.BaseRequest) -> web.Response:
        return web.Response(status=301, headers={"Location": "https://flows.example.org/v1/executions"})

    async with serve_proxy(elsewhere) as address, Client(address, retry=QUICK) as client:
        for call in (client.start(NUMBER), client.status(), anext(client.events("x"))):
            with pytest.raises(ApiError, match=r"https://flows\.example\.org") as refused:
                await call
            assert refused.value.code == "redirected"


async def test_the_client_supports_a_path_prefix_on_a_proxy(served: Served) -> None:
    """The proxy strips the prefix, as `proxy_pass http://node/` does."""

    async def proxy(request: web.BaseRequest) -> web.Response:
        assert request.path.startswith("/flows/v1/")
        return await forward_request(served, request, request.path.removeprefix("/flows"))

    async with serve_proxy(proxy) as address, Client(f"{address}/flows/", retry=QUICK) as client:
        assert (await client.run(NUMBER)).final_output == 5


@pytest.mark.parametrize(
    ("failures", "chance", "delay"),
    [(1, 1.0, 0.1), (2, 1.0, 0.2), (3, 0.5, 0.2), (7, 1.0, 5.0), (999, 1.0, 5.0)],
)
def test_retry_delays_use_exponential_backoff_with_jitter(failures: int, chance: float, delay: float) -> None:
    assert retry_delay_s(failures, RetrySettings(), chance) == pytest.approx(delay)


class _LossyProxy:
    """A TCP proxy that drops the responses on its first connections, and can cut all connections on demand."""

    def __init__(self, port: int, *, answers_lost: int = 0) -> None:
        self._port = port
        self._answers_lost = answers_lost
        self._writers: set[asyncio.StreamWriter] = set()
        self._tasks: set[asyncio.Task[None]] = set()

    async def __aenter__(self) -> _LossyProxy:
        self._server = await asyncio.start_server(self._serve, "127.0.0.1", 0)
        self.address = f"127.0.0.1:{self._server.sockets[0].getsockname()[1]}"
        return self

    async def __aexit__(self, *error: object) -> None:
        self._server.close()
        self.cut()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        await self._server.wait_closed()

    def cut(self) -> None:
        for writer in list(self._writers):
            writer.transport.abort()

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        upstream_reader, upstream_writer = await asyncio.open_connection("127.0.0.1", self._port)
        self._writers |= {writer, upstream_writer}
        lose = self._answers_lost > 0
        self._answers_lost -= 1
        back = asyncio.create_task(self._pump(upstream_reader, writer, lose=lose))
        self._tasks.add(back)
        await self._pump(reader, upstream_writer, lose=False)
        await back

    async def _pump(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, *, lose: bool) -> None:
        try:
            while data := await reader.read(65536):
                if lose:
                    break
                writer.write(data)
        except ConnectionError:
            pass
        writer.transport.abort()
