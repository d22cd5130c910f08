"""Each error that a runner reports for a write says correctly whether the write may have taken effect."""

from __future__ import annotations

import asyncio
import hashlib
import json
import socket
from collections.abc import AsyncIterator
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from types import SimpleNamespace
from typing import Any

import msgspec
import pytest

from node.coordinator.run.retries.write_errors import is_undeclared_failure, may_have_taken_effect
from node.language.messages import StepError, Task
from node.language.steps.base import HttpFailed, HttpRequest, Services, Settings
from node.values.runner_payloads import PayloadLost
from node.worker.data_protection.task_access import NO_ACCESS, TaskAccess
from node.worker.http_steps.client import AiohttpClient
from node.worker.messages import FromBrokerRequest, RunnerSettings, ToResponse
from node.worker.python_steps.package_errors import hides_possible_write
from node.worker.python_steps.user_steps import adapt, current_attempt
from node.worker.runtime.attempts import RunningAttempt
from node.worker.runtime.broker_client import BrokerClient
from node.worker.runtime.segment_executor import SegmentExecutor
from node.worker.runtime.task_results import failed_result, sanitize_error
from thaiyyal import ConnectionFailed, StepContext, StepFailed
from thaiyyal.step_types import describe

LOCAL = Settings(allow_http=True, allow_localhost=True)


class RefusingNode:
    """An outbox whose node refuses every request for a secret."""

    def __init__(self) -> None:
        self.broker_client = BrokerClient(self.send, self.send)
        self.sent: asyncio.Queue[Any] = asyncio.Queue()

    def send(self, message: Any) -> None:
        if isinstance(message, FromBrokerRequest):
            self.broker_client.on_response(
                ToResponse(message.number, "the store is down", "store_unavailable")
            )
            self.broker_client.wake_loops()
        else:
            self.sent.put_nowait(message)

    def log(self, *_: Any) -> None:
        """Discard a log line."""


def start(
    segments: SegmentExecutor, step: dict[str, Any], node: Any, access: TaskAccess = NO_ACCESS
) -> RunningAttempt:
    """Start an attempt of a workflow whose only step has the ID `pay`."""
    definition = json.dumps({"language": 2, "nodes": [{"id": "pay", **step}], "edges": []}).encode()
    digest = hashlib.sha256(definition).digest()
    task = Task("e", 0, (), 1, digest, {}, None, None, None, None, "key", None, None)
    settings = RunnerSettings(0, (), (), {}, 0, 0, 0, 0, 0, 0.05, 1000, 1000)
    attempt = RunningAttempt(
        1,
        30,
        task,
        segments.load(digest, definition),
        node,
        settings,
        memoryview(bytearray(4096)).cast("q"),
        access,
    )
    current_attempt.set(attempt)
    return attempt


async def outcome(
    segments: SegmentExecutor, step: dict[str, Any], access: TaskAccess = NO_ACCESS
) -> tuple[str, bool]:
    """Run the step. Return its error code, and whether the coordinator considers the write to be in doubt."""
    attempt = start(segments, step, RefusingNode(), access)
    try:
        result = await segments.run(attempt.loaded, attempt.task, access)
    except Exception as raised:
        result = failed_result(attempt, raised)
    assert result.error is not None
    error = msgspec.msgpack.decode(msgspec.msgpack.encode(sanitize_error(result.error)), type=StepError)
    return error.code, may_have_taken_effect(error, "pay")


async def respond(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Respond to `/STATUS` or `/STATUS/HEADER=VALUE`. Close the connection after any other request."""
    request = await reader.read(65536)
    if request.startswith((b"POST /", b"GET /")) and (path := request.split()[1])[1:4].isdigit():
        header = path[5:].replace(b"=", b": ", 1) or b"Server: test"
        writer.write(
            b"HTTP/1.1 %s X\r\n%s\r\nConnection: close\r\nContent-Length: 0\r\n\r\n" % (path[1:4], header)
        )
    writer.close()


async def lookup(host: str, port: int) -> list[str]:
    raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")


@pytest.fixture
async def client() -> AsyncIterator[AiohttpClient]:
    made = AiohttpClient(lookup=lookup)
    yield made
    await made.close()


@pytest.mark.parametrize(
    ("url", "code", "in_doubt"),
    [
        *[(f"http://OPEN/{status}", "http_status", False) for status in (400, 408, 409, 429, 501, 505)],
        *[
            (f"http://OPEN/{status}", "http_status", True)
            for status in (202, 304, 499, 500, 502, 503, 504, 524)
        ],
        ("http://OPEN/503/Retry-After=0", "http_status", False),
        ("http://OPEN/504/Retry-After=1", "http_status", True),
        ("http://OPEN/303/Location=/404", "http_status", True),
        ("http://OPEN/303/Location=http://CLOSED/", "http_failed", True),
        ("http://OPEN/303/Location=file:///", "http_failed", True),
        ("http://OPEN/no-response", "http_failed", True),
        ("https://OPEN/no-handshake", "http_failed", False),
        ("http://CLOSED/", "http_failed", False),
        ("http://unknown.test/", "http_failed", False),
    ],
)
async def test_only_a_refusal_or_an_unsent_request_proves_that_a_post_had_no_effect(
    client: AiohttpClient, url: str, code: str, in_doubt: bool
) -> None:
    segments = SegmentExecutor(Services(LOCAL, lambda: datetime.now(UTC), client))
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        async with await asyncio.start_server(respond, "127.0.0.1", 0) as server:
            for name, bound in (("OPEN", server.sockets[0]), ("CLOSED", closed)):
                url = url.replace(name, f"127.0.0.1:{bound.getsockname()[1]}")
            step = {"type": "http", "data": {"method": "POST", "url": url, "expected_statuses": [200]}}
            assert await outcome(segments, step) == (code, in_doubt)


@pytest.mark.parametrize("error", [HttpFailed("the node did not respond"), TimeoutError()])
async def test_a_failure_before_the_connection_is_not_in_doubt(
    client: AiohttpClient, error: Exception
) -> None:
    async def admit(scheme: str, host: str, port: int) -> None:
        raise error

    with pytest.raises(HttpFailed) as caught:
        await client(HttpRequest("POST", "http://unknown.test/", LOCAL), admit)
    assert not caught.value.in_doubt


def with_step(function: Any, payloads: Any = None) -> SegmentExecutor:
    return SegmentExecutor(Services(step_types={"mine": adapt(describe(function, name="mine"))}), payloads)


@pytest.mark.parametrize(
    ("error", "code", "in_doubt"),
    [
        (ConnectionResetError(), "step_failed", True),
        (type("StepFailed", (Exception,), {})(), "step_failed", True),
        (StepFailed("declined"), "step_failed", False),
        (StepFailed("declined", code="unavailable"), "unavailable", False),
        *[
            (StepFailed("failed", code=code), code, True)
            for code in ("outcome_unknown", "timeout", "command_failed", "connection_lost", "partly_written")
        ],
    ],
)
async def test_a_python_step_is_in_doubt_unless_it_reports_a_refusal(
    error: Exception, code: str, in_doubt: bool
) -> None:
    def pay() -> None:
        raise error

    assert await outcome(with_step(pay), {"type": "mine"}) == (code, in_doubt)


def _simple() -> None:
    raise StepFailed("sold out")


def _in_handler() -> None:
    try:
        raise TimeoutError
    except TimeoutError:
        raise StepFailed("failed", code="mine") from None


def _in_a_thread() -> None:
    with ThreadPoolExecutor(1) as threads:
        threads.submit(_in_handler).result()


def _after_the_handler() -> None:
    try:
        raise TimeoutError
    except TimeoutError:
        failure = StepFailed("failed")
    raise failure


def _prepared() -> None:
    failure = StepFailed("failed")
    try:
        raise TimeoutError
    except TimeoutError:
        raise failure from None


def _unreachable() -> None:
    try:
        raise TimeoutError
    except TimeoutError as error:
        raise ConnectionFailed("no response") from error


def _declared() -> None:
    try:
        raise ConnectionRefusedError
    except OSError as error:
        raise StepFailed("not sent", code="timeout", no_effect=True) from error


@pytest.mark.parametrize(
    ("function", "in_doubt"),
    [
        (_simple, None),
        *[(each, True) for each in (_in_handler, _in_a_thread, _after_the_handler, _prepared, _unreachable)],
        (_declared, False),
    ],
)
async def test_a_failure_in_an_exception_handler_is_in_doubt_unless_it_declares_no_effect(
    function: Any, in_doubt: bool | None
) -> None:
    segments = with_step(function)
    attempt = start(segments, {"type": "mine"}, RefusingNode())
    result = await segments.run(attempt.loaded, attempt.task, NO_ACCESS)
    assert result.error is not None
    assert result.error.in_doubt is in_doubt
    assert is_undeclared_failure(result.error, "pay") == (in_doubt is None)


async def test_an_unhandled_error_of_the_context_is_not_a_refusal() -> None:
    def read_secret(*, ctx: StepContext) -> None:
        ctx.secret("RECEIPTS")

    def meter(*, ctx: StepContext) -> None:
        ctx.meter("payments", -1)

    assert await outcome(with_step(read_secret), {"type": "mine"}, TaskAccess(None, None)) == (
        "store_unavailable",
        True,
    )
    assert await outcome(with_step(meter), {"type": "mine"}) == ("meter_invalid", True)


async def test_a_redacted_error_code_is_not_a_refusal() -> None:
    def pay() -> None:
        raise StepFailed("no response", code="outcome_unknown")

    code, in_doubt = await outcome(
        with_step(pay), {"type": "mine"}, TaskAccess(None, {"WORD": "outcome_unknown"})
    )
    assert code != "outcome_unknown"
    assert in_doubt


@pytest.mark.parametrize(("failing", "in_doubt"), [("resolve_references", False), ("offload", True)])
async def test_a_storage_failure_is_in_doubt_only_after_the_step_has_run(
    failing: str, in_doubt: bool
) -> None:
    def fail(*_: Any, **__: Any) -> None:
        raise PayloadLost("the disk is full")

    payloads = SimpleNamespace(**{"resolve_references": lambda task, **_: task, failing: fail})
    assert await outcome(with_step(lambda: 1, payloads), {"type": "mine"}) == ("payload_lost", in_doubt)


@pytest.mark.parametrize(
    ("step_type", "code", "in_doubt"),
    [
        ("acme.pay", "sql_failed", False),
        ("postgres.execute", "sql_failed", False),
        ("postgres.command", "sql_failed", True),
        ("mysql.command", "sql_failed", True),
        ("mysql.command", "connection_failed", False),
        ("mail.mark", "refused", True),
        ("slack.post", "rate_limited", False),
    ],
)
def test_some_refusals_of_bundled_packages_may_follow_a_write(
    step_type: str, code: str, in_doubt: bool
) -> None:
    assert hides_possible_write(step_type, code, "failed") == in_doubt


def test_an_error_of_an_earlier_step_counts_only_if_the_whole_task_has_run() -> None:
    assert not may_have_taken_effect(StepError("step_failed", "", "prepare", in_doubt=True), "pay")
    assert may_have_taken_effect(StepError("output_too_large", "", "prepare"), "pay")


@pytest.mark.parametrize(
    ("status", "retryable", "in_doubt"),
    [(402, False, False), (303, False, True), (524, False, True), (504, True, True)],
)
def test_an_http_error_stored_by_an_older_version_is_classified_by_its_message(
    status: int, retryable: bool, in_doubt: bool
) -> None:
    error = StepError("http_status", f"POST https://shop.test/pay answered {status}: no", "pay", retryable)
    assert may_have_taken_effect(error, "pay") == in_doubt
