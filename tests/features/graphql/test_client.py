"""Tests `client.graphql` and `client.subscribe` against a node, and against a scripted server that injects faults."""

from __future__ import annotations

import asyncio
import hashlib
import json
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field
from typing import Any

import pytest
from aiohttp import web

from tests.support.nodes.embedded_node import EmbeddedNode, embedded_node
from tests.transcripts import transcribed
from thaiyyal import ApiError, ApprovalRequired, Client, GraphQLError, SyncClient, Unreachable
from thaiyyal.api.graphql.calls import IDEMPOTENT_MUTATIONS
from thaiyyal.api.graphql.documents import find_operation
from thaiyyal.client import RetrySettings

QUICK = RetrySettings(attempts_max=3, delay_first_s=0.001, delay_max_s=0.002)
WAITS = {
    "language": 2,
    "nodes": [{"id": "paid", "type": "wait_signal", "data": {"name": "paid"}}],
    "edges": [],
}
START = 'mutation($inputs: Value) { startExecution(workflowId: "order", inputs: $inputs) { id } }'
EVENTS = "subscription($id: ID!) { events(execution: $id) { seq } }"
CHANGES = "subscription { changes { executions { id } } }"


@pytest.fixture(scope="module")
def running(tmp_path_factory: pytest.TempPathFactory) -> Iterator[EmbeddedNode]:
    with embedded_node(tmp_path_factory.mktemp("graphql") / "data") as process:
        with process.client() as client:
            client.register_workflow(WAITS, workflow_id="order")
        yield process


@pytest.fixture
def client(running: EmbeddedNode) -> Iterator[SyncClient]:
    with running.client() as client:
        yield client


# --- with a real node


def test_a_mutation_under_one_key_starts_one_execution(client: SyncClient) -> None:
    first, again, other = (
        client.graphql(START, {"inputs": {"logo": b"\x89PNG"}}, idempotency_key=key)
        for key in ("k", "k", None)
    )
    assert first.data == again.data != other.data
    assert (first.errors, first.data_or_raise(), isinstance(first.cost, int)) == ((), first.data, True)
    assert client.get(first.data["startExecution"]["id"], inputs=True).raw["inputs"] == {"logo": b"\x89PNG"}


def test_a_key_in_the_document_overrides_the_clients_own(client: SyncClient) -> None:
    document = 'mutation { startExecution(workflowId: "order", idempotencyKey: "order 17") { id } }'
    assert client.graphql(document).data == client.graphql(document).data


def test_all_retryable_mutations_exist_in_the_schema(client: SyncClient) -> None:
    fields = client.graphql('{ __type(name: "Mutation") { fields { name } } }').data["__type"]["fields"]
    assert IDEMPOTENT_MUTATIONS - {one["name"] for one in fields} == set()


def test_partial_data_is_returned_with_its_errors(client: SyncClient) -> None:
    answer = client.graphql('{ workflow(id: "order") { id }\n  gone: workflow(id: "nope") { id } }')
    (error,) = answer.errors
    assert answer.data == {"workflow": {"id": "order"}, "gone": None}
    assert (error.code, error.path, error.locations) == ("not_found", ("gone",), ((2, 3),))
    assert error.what_to_do
    with pytest.raises(ApiError, match="not_found"):
        answer.data_or_raise()


def test_a_response_without_any_data_raises_an_error(client: SyncClient) -> None:
    with pytest.raises(GraphQLError, match="document_invalid") as caught:
        client.graphql("{ nope neither }")
    assert [error.locations for error in caught.value.response.errors] == [((1, 3),), ((1, 8),)]
    with pytest.raises(GraphQLError, match="not_found"):
        client.graphql('mutation { startExecution(workflowId: "nope") { id } }')
    with pytest.raises(GraphQLError, match="not_found"):
        list(client.subscribe(EVENTS, {"id": "0001a20518b3b313b5a6c84083"}))


def test_a_documents_only_token_runs_only_stored_documents(running: EmbeddedNode, client: SyncClient) -> None:
    text = '{ workflow(id: "order") { id } }\n'
    assert client.access.put_document(text, dry_run=True).id not in {
        one.id for one in client.access.documents()
    }
    kept = client.access.put_document(text, name="order")
    assert kept.id == f"sha256:{hashlib.sha256(text.encode()).hexdigest()}"
    assert kept in client.access.documents()
    assert client.access.get_document(kept.id).text == text
    token = client.access.create_token("wallboard", documents_only=True)
    assert token.documents_only
    with SyncClient(running.address, token=token.text) as wallboard:
        assert wallboard.graphql(document_id=kept.id).data == {"workflow": {"id": "order"}}
        changes = wallboard.subscribe(document_id=client.access.put_document(CHANGES).id)
        assert next(changes).cursor
        with pytest.raises(ApiError, match="forbidden"):
            wallboard.graphql("{ __typename }")
        client.access.delete_document(kept.id)
        with pytest.raises(GraphQLError, match="document_unknown"):
            wallboard.graphql(document_id=kept.id)


def test_a_mutation_is_never_sent_as_a_stream(client: SyncClient) -> None:
    with pytest.raises(ValueError, check=transcribed("mutation")):
        next(client.subscribe(START))
    with pytest.raises(ApiError, match="method_not_allowed"):
        next(client.subscribe(document_id=client.access.put_document(START).id))


async def test_a_subscription_resumes_at_another_address_without_gaps_or_duplicates(
    running: EmbeddedNode,
) -> None:
    async with Client(running.address) as direct:
        token = (await direct.access.create_token("reader")).text
        started = await direct.start(workflow_id="order")
        async with (
            relay(running) as (address, cut),
            Client([address, running.address], token=token) as client,
        ):
            seen = []
            async for message in client.subscribe(EVENTS, {"id": started.id}):
                seen.append(message)
                if len(seen) == 1:
                    cut()
                    await direct.signal(started.id, "paid")
            later = [
                message.data
                async for message in client.subscribe(EVENTS, {"id": started.id}, after=seen[1].cursor)
            ]
        history = await direct.history(started.id)
    assert [message.data["events"]["seq"] for message in seen] == [event.seq for event in history]
    assert history[-1].type == "execution_completed"
    assert later == [message.data for message in seen[2:]]


@asynccontextmanager
async def relay(running: EmbeddedNode) -> AsyncIterator[tuple[str, Any]]:
    """Run a TCP relay to the node, and yield its address and a function that breaks it."""
    writers: list[asyncio.StreamWriter] = []

    async def copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writers.append(writer)
        with suppress(OSError):
            while part := await reader.read(65536):
                writer.write(part)

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        from_node, to_node = await asyncio.open_connection(
            "127.0.0.1", int(running.address.rpartition(":")[2])
        )
        await asyncio.gather(copy(reader, to_node), copy(from_node, writer))

    def cut() -> None:
        assert writers
        server.close()
        for writer in writers:
            writer.transport.abort()

    async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
        yield f"127.0.0.1:{server.sockets[0].getsockname()[1]}", cut


# --- with a scripted server

LOST = "the connection is closed without an answer"
DONE = {"data": {"a": 1}}


def failed(code: str, *path: str, data: Any = None, **more: Any) -> dict[str, Any]:
    error = {"message": "no", "path": path or ("a",), "extensions": {"code": code, **more}}
    return {"data": data or {"a": None}, "errors": [error]}


def event(cursor: str, answer: Any = DONE) -> bytes:
    return f"id: {cursor}\nevent: next\ndata: {json.dumps({**answer, 'extensions': {'cursor': cursor}})}\n\n".encode()


COMPLETE = b"event: complete\ndata:\n\n"


@dataclass
class Script:
    """The responses that a server with two addresses gives in order: JSON, a status, stream bytes, or `LOST`."""

    answers: list[Any]
    requests: list[web.BaseRequest] = field(default_factory=list)

    async def answer(self, request: web.BaseRequest) -> web.Response:
        if (
            "Expect" in request.headers
        ):  # The client would otherwise wait for seconds before it sends the body.
            await request.writer.write(b"HTTP/1.1 100 Continue\r\n\r\n")
        await request.read()
        self.requests.append(request)
        answer = self.answers.pop(0)
        if answer is LOST:
            assert request.transport is not None
            request.transport.abort()
        if isinstance(answer, bytes):
            return web.Response(body=answer, content_type="text/event-stream")
        return web.json_response(answer, status=answer if isinstance(answer, int) else 200)

    def headers(self, name: str) -> list[str | None]:
        return [request.headers.get(name) for request in self.requests]


@asynccontextmanager
async def scripted(*answers: Any, retry: RetrySettings = QUICK) -> AsyncIterator[tuple[Client, Script]]:
    script = Script(list(answers))
    runner = web.ServerRunner(web.Server(script.answer))
    await runner.setup()
    try:
        for _ in range(2):
            await web.TCPSite(runner, "127.0.0.1", 0).start()
        async with Client(
            [f"127.0.0.1:{port}" for _, port in runner.addresses], token="t", retry=retry
        ) as client:
            yield client, script
    finally:
        await runner.cleanup()


TOKEN = "mutation { a: createApiToken { id } }"
KEYED_ONE = "mutation { a: startExecution { id } }"
KEYED_TWO = "mutation { a: pauseExecution { id } b: resumeExecution { id } }"
HALF = failed("unavailable", data={"a": None, "b": 2})


@pytest.mark.parametrize(
    ("document", "first", "is_repeated"),
    [
        ("{ a }", LOST, True),
        ("{ a }", failed("overloaded"), True),
        ("{ a b }", HALF, True),
        ("{ a }", failed("not_found"), False),
        (TOKEN, LOST, False),
        (TOKEN, 502, False),
        (TOKEN, failed("outcome_unknown"), False),
        (TOKEN, failed("unavailable"), True),
        (TOKEN, failed("unavailable", "a", "id"), False),
        (KEYED_ONE, LOST, True),
        (KEYED_ONE, failed("outcome_unknown"), True),
        (KEYED_TWO, HALF, False),
        ("mutation { startExecution: createApiToken { id } }", LOST, False),
        ("mutation { ...more } fragment more on Mutation { createApiToken { id } }", LOST, False),
    ],
)
async def test_a_document_is_retried_only_if_that_is_idempotent(
    document: str, first: Any, is_repeated: bool
) -> None:
    async with scripted(first, DONE) as (client, script):
        with suppress(ApiError, Unreachable):
            await client.graphql(document)
    assert len(script.requests) == 1 + is_repeated
    assert len(set(script.headers("Idempotency-Key")) - {None}) == 1


async def test_an_unavailable_field_is_retried_elsewhere_and_the_other_data_is_returned() -> None:
    async with scripted(HALF, HALF, HALF) as (client, script):
        answer = await client.graphql("{ a b }")
    assert (answer.data["b"], answer.errors[0].code) == (2, "unavailable")
    assert (len(script.requests), len(set(script.headers("Host")))) == (3, 2)


async def test_a_trusted_document_is_sent_again_when_the_node_says_that_it_only_reads() -> None:
    async with scripted(LOST, DONE, DONE) as (client, script):
        assert (await client.graphql(None, {"pin": 1}, document_id="d")).data == {"a": 1}
    assert [(one.method, one.query_string) for one in script.requests] == [
        ("POST", ""),
        ("GET", "documentId=d"),
        ("POST", ""),
    ]
    async with scripted(LOST, {"errors": [{"message": "a variable is missing"}]}, DONE) as (client, script):
        assert (await client.graphql(None, {"pin": 1}, document_id="d")).data == {"a": 1}
    for refusal in (405, {"errors": [{"message": "none", "extensions": {"code": "document_unknown"}}]}):
        async with scripted(LOST, refusal, DONE) as (client, script):
            with pytest.raises(Unreachable):
                await client.graphql(document_id="d")


async def test_a_mutation_that_needs_approval_raises_the_usual_error() -> None:
    held = failed("waits_for_agreement", request="rq-7", waits_for=["1 of finance"], send_again=True)
    async with scripted(held) as (client, _):
        with pytest.raises(ApprovalRequired) as caught:
            await client.graphql(TOKEN)
    assert (caught.value.request, caught.value.waits_for, caught.value.send_again) == (
        "rq-7",
        ("1 of finance",),
        True,
    )


async def test_a_broken_stream_resumes_after_its_last_complete_message() -> None:
    big = {"data": {"a": "x" * 5_000_000}}
    streams = (
        event("1") + event("2")[:-9],
        503,
        event("2", failed("unavailable")),
        event("2", big) + COMPLETE,
    )
    async with scripted(*streams) as (client, script):
        assert [message.cursor async for message in client.subscribe(CHANGES)] == ["1", "2"]
    assert script.headers("Last-Event-ID") == [None, "1", "1", "1"]
    assert script.headers("Host")[0] != script.headers("Host")[1]


async def test_a_subscription_fails_when_its_attempts_are_exhausted() -> None:
    async with scripted(b"", retry=RetrySettings(attempts_max=1)) as (client, _):
        with pytest.raises(Unreachable, check=transcribed()):
            await anext(client.subscribe(CHANGES))


async def test_invalid_arguments_are_rejected_before_sending() -> None:
    async with scripted({"status": "ok"}) as (client, script):
        for arguments, cause in (
            ({}, transcribed()),
            ({"document": "{ a }", "document_id": "d"}, transcribed()),
            ({"document": CHANGES}, transcribed("subscribe")),
            ({"document": TOKEN, "idempotency_key": "order 17"}, transcribed()),
            ({"document": TOKEN, "idempotency_key": "k" * 199}, transcribed("198")),
        ):
            with pytest.raises(ValueError, check=cause):
                await client.graphql(**arguments)
        assert not script.requests
        with pytest.raises(ApiError, check=transcribed()):
            await client.graphql("{ a }")


def test_an_operation_is_found_whatever_comments_strings_and_defaults_say() -> None:
    document = '''
        # mutation Not { a }
        fragment mutation on Query { a(text: "} mutation {", more: """ \\""" } """) }
        query Read($id: ID!, $ids: [ID], $n: Int, $where: Where = {name: {is: 1}}) { ...mutation }
        mutation Change($name: String, $long: Float = 40, $waitS: Float) @traced {
            query: startExecution(inputs: {a: [1]}, waitS: 60.5) @skip(if: false) { id }
            skipStep(waitS: $long), forkExecution(waitS: $waitS)
        }'''
    read, change = find_operation(document, "Read"), find_operation(document, "Change")
    assert read is not None
    assert change is not None
    assert (read.kind, read.text_variables) == ("query", {"id"})
    assert (change.kind, change.root_fields) == ("mutation", ("startExecution", "skipStep", "forkExecution"))
    assert change.waits_s({"waitS": 1e9}) == 60.5 + 40 + 300
    assert [find_operation(text) for text in (document, "", "}", "{ a", '"')] == [None] * 5
