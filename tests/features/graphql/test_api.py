"""Tests GraphQL on a real node: HTTP, subscriptions, websockets, trusted documents and the resolver process."""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import json
import os
import signal
import time
from collections.abc import AsyncIterator, Iterator

import aiohttp
import pytest

from node.features.graphql.cursors import cursor_of
from tests.features.graphql.raw_client import QUICK, SIGNALLED, TIMEOUT_S, RawGraphQLClient, resolver_pid
from tests.support.nodes.node_process import NodeProcess, node
from tests.transcripts import Transcribed, transcribed
from tests.waiting import until

pytestmark = pytest.mark.shard("graphql")

FAILS = {
    "language": 2,
    "nodes": [
        {
            "id": "bad",
            "type": "expression",
            "data": {"expression": "inputs.none.more"},
            "policy": {"retry": {"max_attempts": 1}, "on_exhausted": "dead_letter"},
        }
    ],
    "edges": [],
}
START = 'startExecution(workflowId: "quick") { id deduplicated }'
CHANGES = (
    "subscription($after: String, $of: String) { changes(after: $after, workflow: $of) { cursor missed %s } }"
)


@pytest.fixture(scope="module")
def running(tmp_path_factory: pytest.TempPathFactory) -> Iterator[NodeProcess]:
    options = ("--load", "tests.process.cluster_steps", "--slots", "1")
    with node(tmp_path_factory.mktemp("graphql") / "data", *options) as process:
        for id, workflow in (("quick", QUICK), ("signalled", SIGNALLED), ("fails", FAILS)):
            process.request("POST", "/v1/workflows", {"id": id, "workflow": workflow})
        yield process
        assert not [line for line in process.events() if line["level"].lower() == "error"]


@pytest.fixture
async def me(running: NodeProcess) -> AsyncIterator[RawGraphQLClient]:
    async with aiohttp.ClientSession(connector=aiohttp.TCPConnector(limit=0)) as http:
        yield RawGraphQLClient(http, running)


def ids_in(told: list[dict], kind: str = "executions") -> list[str]:
    return [each["id"] for message in told for each in message[kind]]


def has(id: str, status: str = "COMPLETED"):
    return lambda message: {"id": id, "status": status} in message["executions"]


# ---- HTTP -------------------------------------------------------------------------------------------------------


@pytest.mark.smoke
async def test_the_process_is_started_by_the_first_request_and_has_no_credentials(
    me: RawGraphQLClient,
) -> None:
    await me.ask("{ __typename }")
    with open(f"/proc/{resolver_pid(me.node)}/cmdline", "rb") as arguments:
        assert b"tnl1-" not in arguments.read()
    assert await me.metric("thaiyyal_graphql_process_starts_total") == 1


async def test_the_idempotency_header_gives_each_mutation_its_own_key_as_in_a_batch(
    me: RawGraphQLClient,
) -> None:
    own = 'startExecution(workflowId: "quick", idempotencyKey: "own") { id deduplicated }'
    body = {"query": f"mutation {{ a: {START} b: {START} c: {own} }}"}
    first, again = [(await me.post(body, **{"Idempotency-Key": '"my key"'}))[1]["data"] for _ in range(2)]
    assert len({each["id"] for each in first.values()}) == 3
    assert again == {name: {"id": each["id"], "deduplicated": True} for name, each in first.items()}
    by_http = me.node.request(
        "POST", "/v1/executions", {"workflow_id": "quick", "idempotency_key": "my key/1"}
    )
    assert by_http["id"] == first["b"]["id"]


@pytest.mark.parametrize(
    "mutation",
    [
        'startExecution(workflowId: "quick"%s) { id }',
        'startExecutions(executions: [{workflowId: "quick"%s}]) { __typename }',
    ],
)
async def test_a_socket_runs_a_start_only_with_an_idempotency_key(
    me: RawGraphQLClient, mutation: str
) -> None:
    errors = []
    for key in ("", f', idempotencyKey: "socket-{len(mutation)}"'):
        async with me.socket() as socket:
            query = f"mutation {{ {mutation % key} }}"
            await socket.send_json({"type": "subscribe", "id": "m", "payload": {"query": query}})
            errors.append((await socket.receive_json(timeout=TIMEOUT_S))["payload"].get("errors"))
    assert "needs an idempotency key" in errors[0][0]["message"]
    assert errors[1] is None


async def test_get_runs_queries_and_no_mutation(me: RawGraphQLClient) -> None:
    asked = {"query": "query($id: ID!) { workflow(id: $id) { id } }", "variables": '{"id": "quick"}'}
    async with me.http.get(me.url, params=asked, headers=me.headers) as response:
        assert (await response.json())["data"] == {"workflow": {"id": "quick"}}
    asked = {"query": 'mutation { deleteWorkflow(id: "quick") }'}
    async with me.http.get(me.url, params=asked, headers=me.headers) as response:
        assert (response.status, response.headers["Allow"]) == (405, "POST")
    assert me.node.request("GET", "/v1/workflows/quick")


@pytest.mark.parametrize(
    ("body", "status", "words"),
    [
        ({}, 400, transcribed("query")),
        ({"query": "{ __typename }", "variables": "{}"}, 400, transcribed()),
        (
            {"query": "{ __typename }", "variables": {"a": json.loads("[" * 150 + "]" * 150)}},
            400,
            transcribed("json_depth_max"),
        ),
        ({"query": "subscription { changes { cursor } }"}, 200, transcribed("text/event-stream")),
        ({"documentId": "sha256:00"}, 200, transcribed("documents set")),
    ],
)
async def test_an_invalid_request_gets_an_error_with_advice(
    me: RawGraphQLClient, body, status: int, words: Transcribed
) -> None:
    response, answer = await me.post(body)
    assert response.status == status
    assert json.dumps(answer, ensure_ascii=False) == words


async def test_an_error_has_the_id_of_its_request(me: RawGraphQLClient) -> None:
    response, answer = await me.post({"query": '{ execution(id: "none") { id } }'})
    assert answer["errors"][0]["extensions"]["request_id"] == response.headers["X-Request-Id"]


async def test_each_further_mutation_counts_towards_the_rate_of_a_token(me: RawGraphQLClient) -> None:
    slow = await me.as_role("operator", requests_per_s_max=0.01)
    _, answer = await slow.post({"query": f"mutation {{ a: {START} b: {START} }}"})
    assert answer["data"]["a"]["id"]
    [error] = answer["errors"]
    assert (error["path"], error["extensions"]["limit"]) == (["b"], "requests_per_s_max")
    assert error["extensions"]["retry_after_s"] > 0


async def test_a_waiting_field_does_not_block_others(me: RawGraphQLClient) -> None:
    id = await me.start("signalled")
    asking = asyncio.create_task(
        me.ask(f'{{ execution(id: "{id}", waitS: 20) {{ status }} cluster {{ voters }} }}')
    )
    await me.ask(f'mutation {{ signalExecution(id: "{id}", name: "go") {{ id }} }}')
    assert await asking == {"execution": {"status": "COMPLETED"}, "cluster": {"voters": 1}}


async def test_concurrent_queries_are_limited_per_caller(me: RawGraphQLClient) -> None:
    viewer, id = await me.as_role("viewer"), await me.start("signalled")
    body = {"query": f'{{ execution(id: "{id}", waitS: 20) {{ status }} }}'}
    asking = [asyncio.create_task(viewer.post(body)) for _ in range(65)]
    response, problem = await next(asyncio.as_completed(asking))
    assert (response.status, problem["limit"]) == (429, "jobs_of_caller_max")
    await me.ask(f'mutation {{ signalExecution(id: "{id}", name: "go") {{ id }} }}')
    assert sorted(response.status for response, _ in await asyncio.gather(*asking)) == [200] * 64 + [429]


async def test_cross_site_get_requests_and_invalid_headers_are_rejected(me: RawGraphQLClient) -> None:
    for page in ({"Origin": "https://elsewhere.example"}, {"Sec-Fetch-Site": "cross-site"}):
        async with me.http.get(
            me.url, params={"query": "{ __typename }"}, headers=me.headers | page
        ) as response:
            assert (response.status, (await response.json(content_type=None))["code"]) == (
                403,
                "cross_origin",
            )
    _, answer = await me.post({"query": f"mutation {{ {START} }}"}, **{"Idempotency-Key": "k" * 199})
    assert answer["errors"][0]["message"] == transcribed(198)
    async with me.stream('subscription { events(execution: "x") { seq } }', {"Last-Event-ID": "ÿ"}) as stream:
        assert (await stream.next())["errors"][0]["extensions"]["code"] == "invalid_value"


async def test_a_response_aborted_after_a_mutation_says_that_the_mutation_ran(me: RawGraphQLClient) -> None:
    me.node.request(
        "POST", "/v1/workflows", {"id": "big", "workflow": {**QUICK, "description": "x" * 1_200_000}}
    )
    aliases = " ".join(f"a{at}: definition" for at in range(30))
    text = f'mutation {{ startExecution(workflowId: "big") {{ workflow {{ {aliases} }} }} }}'
    [error] = (await me.post({"query": text}))[1]["errors"]
    assert error["extensions"]["limit"] == "answer_bytes_max"
    assert error["extensions"]["what_to_do"] == transcribed(1)


# ---- changes ----------------------------------------------------------------------------------------------------


async def test_no_change_is_missed_between_a_query_and_a_subscription_from_its_cursor(
    me: RawGraphQLClient,
) -> None:
    await me.start("quick", 5)
    cursor, between = await me.cursor(), await me.start("quick", 5)
    async with me.stream(CHANGES % "executions { id status }", after=cursor, of="quick") as stream:
        [first] = await stream.until(bool)
        assert first == {
            "cursor": stream.id,
            "missed": False,
            "executions": [{"id": between, "status": "COMPLETED"}],
        }
        await me.start("signalled")
        later = await me.start("quick")
        assert set(ids_in(await stream.until(has(later)))) == {later}
        last = stream.id
    last_one = await me.start("quick", 5)
    resumed = {"Last-Event-ID": last}
    async with me.stream(CHANGES % "executions { id status }", resumed, after=cursor, of="quick") as stream:
        assert ids_in(await stream.until(bool)) == [last_one]


async def test_a_subscriber_receives_only_selected_changes_of_its_own_tenant(me: RawGraphQLClient) -> None:
    other = await me.as_role("author", "other")
    async with me.stream(CHANGES % "workflows { id version } workflowsGone") as stream:
        await stream.until(bool)
        await other.register("theirs", QUICK)
        await me.start("quick", 5)
        await me.register("mine", QUICK)
        [message] = await stream.until(bool)
        assert (message["workflows"], message["workflowsGone"]) == ([{"id": "mine", "version": 1}], [])
        await other.ask('mutation { deleteWorkflow(id: "theirs") }')
        await me.ask('mutation { deleteWorkflow(id: "mine") }')
        [message] = await stream.until(bool)
        assert (message["workflows"], message["workflowsGone"]) == ([], ["mine"])


async def test_added_and_removed_dead_letters_are_reported(me: RawGraphQLClient) -> None:
    async with me.stream(CHANGES % "deadLetters { id execution { id } } deadLettersGone") as stream:
        await stream.until(bool)
        id = await me.start("fails")
        [[dead_letter]] = [each["deadLetters"] for each in await stream.until(bool)]
        assert dead_letter["execution"] == {"id": id}
        await me.ask(f'mutation {{ terminateExecution(id: "{id}") {{ id }} }}')
        assert [each["deadLettersGone"] for each in await stream.until(bool)] == [[dead_letter["id"]]]


async def test_state_that_is_not_in_the_log_is_polled(me: RawGraphQLClient) -> None:
    """Dispatching a task writes no log entry."""
    lasts = {"id": "long", "type": "lasts", "data": {"seconds": 20}, "policy": {"queue": "later"}}
    await me.register("lasts", {"language": 2, "nodes": [lasts], "edges": []})
    await me.ask('mutation { pauseQueue(queue: "later") { name } }')
    selected = CHANGES % "executions { id status } queues { name waiting } members { id }"
    async with me.stream(selected, of="lasts") as stream:
        [first] = await stream.until(bool)
        assert len(first["members"]) == 1
        id = await me.start("lasts")
        await stream.until(lambda message: {"name": "later", "waiting": 1} in (message["queues"] or ()))
        await me.ask('mutation { resumeQueue(queue: "later") { name } }')
        assert [each["members"] for each in await stream.until(has(id, "RUNNING"))][-1] is None
        await me.ask(f'mutation {{ terminateExecution(id: "{id}") {{ id }} }}')
        await stream.until(has(id, "TERMINATED"))


async def test_a_forbidden_queues_field_is_reported_once_and_the_subscription_continues(
    me: RawGraphQLClient,
) -> None:
    viewer, guest = await me.as_role("viewer"), await me.as_role("guest")
    async with viewer.stream(CHANGES % "executions { id status } queues { name }", of="quick") as stream:
        first = await stream.next()
        assert [(each["path"], each["extensions"]["code"]) for each in first["errors"]] == [
            (["changes", "queues"], "forbidden")
        ]
        await stream.until(has(await me.start("quick")))
    async with guest.stream(CHANGES % "") as stream:
        [refused] = await stream.rest()
        assert (refused["errors"][0]["extensions"]["code"], stream.ending) == ("forbidden", "complete")


async def test_policies_decide_which_workflows_a_subscriber_sees(me: RawGraphQLClient) -> None:
    admin = await me.as_role("admin", "ruled")
    guest = await me.as_role("guest", "ruled")
    rule = '@id("open") permit(principal, action == Action::"executions:read", resource == Workflow::"open");'
    await admin.ask("mutation($text: String!) { putRules(text: $text) { revision } }", text=rule)
    await admin.register("open", QUICK)
    selected = CHANGES % "executions { id status } workflowsGone deadLettersGone"
    async with guest.stream(selected) as stream, admin.stream(selected) as everything:
        await asyncio.gather(stream.until(bool), everything.until(bool))
        await admin.register("secret", FAILS)
        secret = await admin.start("secret")
        await everything.until(has(secret, "WAITING"))
        await admin.ask(
            f'mutation {{ terminateExecution(id: "{secret}") {{ id }} deleteWorkflow(id: "secret") }}'
        )
        told = await stream.until(has(seen := await admin.start("open")))
        assert set(ids_in(told)) == {seen}
        assert not any(each["workflowsGone"] or each["deadLettersGone"] for each in told)


async def test_an_unavailable_cursor_reports_missed_once_and_an_invalid_one_is_rejected(
    me: RawGraphQLClient,
) -> None:
    cluster_id = (await me.ask("{ cluster { clusterId } }"))["cluster"]["clusterId"]
    for cursor in (cursor_of("a restored one", 1), cursor_of(cluster_id, 1 << 40)):
        async with me.stream(CHANGES % "executions { id status }", after=cursor, of="quick") as stream:
            assert [each["missed"] for each in await stream.until(bool)] == [True]
            assert not any(each["missed"] for each in await stream.until(has(await me.start("quick"))))
    async with me.stream(CHANGES % "", after="yesterday") as stream:
        assert (await stream.next())["errors"][0]["message"] == transcribed()


async def test_equal_subscriptions_are_resolved_once_whatever_their_cursors_and_tokens(
    me: RawGraphQLClient,
) -> None:
    async with contextlib.AsyncExitStack() as stack:
        streams = []
        for _ in range(8):
            viewer = await me.as_role("viewer")
            opening = viewer.stream(CHANGES % "executions { id }", after=await me.cursor(), of="signalled")
            streams.append(await stack.enter_async_context(opening))
        await asyncio.gather(*[each.until(bool) for each in streams])
        before = await me.metric("thaiyyal_graphql_jobs_total")
        id = me.node.request("POST", "/v1/executions", {"workflow_id": "signalled"})["id"]
        told = await asyncio.gather(*[each.until(lambda message: message["executions"]) for each in streams])
        assert {each for messages in told for each in ids_in(messages)} == {id}
        assert await me.metric("thaiyyal_graphql_jobs_total") - before <= 3
        assert await me.metric("thaiyyal_graphql_subscriptions") == 8


async def test_a_long_backlog_arrives_in_messages_within_the_cost_limit(me: RawGraphQLClient) -> None:
    cursor, started = await me.cursor(), set()
    for _ in range(5):
        batch = {"executions": [{"workflow_id": "quick"}] * 50, "wait_s": 20}
        started |= {
            each["id"] for each in me.node.request("POST", "/v1/executions:batch", batch)["executions"]
        }
    costly = CHANGES % "executions { id steps(first: 98) { id } }"
    async with me.stream(costly, after=cursor, of="quick") as stream:
        told = []
        while set(ids_in(told)) != started:
            told += await stream.until(bool)
    assert max(len(each["executions"]) for each in told) <= 150


async def test_a_message_that_is_too_big_comes_in_smaller_ones(me: RawGraphQLClient) -> None:
    await me.register("heavy", {**QUICK, "description": "x" * 1_000_000})
    cursor = await me.cursor()
    # Start them one by one, because a log entry is never split across messages.
    started = {await me.start("heavy", 5) for _ in range(40)}
    text, told = CHANGES % "executions { id workflow { definition } }", []
    async with me.socket(max_msg_size=0) as socket, asyncio.timeout(TIMEOUT_S):
        asked = {"query": text, "variables": {"after": cursor, "of": "heavy"}}
        await socket.send_json({"type": "subscribe", "id": "1", "payload": asked})
        while set(ids_in(told)) != started:
            told.append((await socket.receive_json())["payload"]["data"]["changes"])
    assert len(told) > 1
    assert not any(each["missed"] for each in told)


async def test_a_revoked_token_ends_its_streams_on_both_transports(me: RawGraphQLClient) -> None:
    viewer, id = await me.as_role("viewer"), await me.start("signalled")
    events = f'subscription {{ events(execution: "{id}") {{ seq }} }}'
    async with viewer.stream(CHANGES % "") as one, viewer.stream(events) as other, viewer.socket() as socket:
        await socket.send_json({"type": "subscribe", "id": "1", "payload": {"query": CHANGES % ""}})
        await asyncio.gather(one.next(), other.next(), socket.receive_json())
        await me.ask(f'mutation {{ revokeApiToken(id: "{viewer.token_id}") }}')
        async with asyncio.timeout(10):
            await asyncio.gather(one.rest(), other.rest())
            async for _ in socket:
                pass
    assert (one.ending, other.ending, socket.close_code) == ("broken", "broken", 4403)


# ---- events and logs ---------------------------------------------------------------------------------------


async def test_events_and_logs_have_no_gaps_resume_after_a_cursor_and_end_with_the_execution(
    me: RawGraphQLClient,
) -> None:
    id = await me.start("signalled")
    events = f'subscription {{ events(execution: "{id}", after: 1) {{ seq type }} }}'
    lines = f'subscription {{ logs(execution: "{id}") {{ text }} }}'
    async with me.stream(events) as of_events, me.stream(lines) as of_lines:
        first, line = await of_events.next(), await of_lines.next()
    assert (first["data"]["events"]["seq"], line["data"]["logs"]) == (2, {"text": "before"})
    async with (
        me.stream(events, {"Last-Event-ID": of_events.id}) as of_events,
        me.stream(lines, {"Last-Event-ID": line["extensions"]["cursor"]}) as of_lines,
    ):
        await me.ask(f'mutation {{ signalExecution(id: "{id}", name: "go") {{ id }} }}')
        told, said = await of_events.rest(), await of_lines.rest()
    history = me.node.request("GET", f"/v1/executions/{id}/history")["events"]
    assert [each["data"]["events"] for each in told] == [
        {"seq": e["seq"], "type": e["type"]} for e in history[2:]
    ]
    assert [each["data"]["logs"]["text"] for each in said] == ["after"]
    assert (of_events.ending, of_lines.ending) == ("complete", "complete")
    async with me.stream(events, {"Last-Event-ID": of_events.id}) as stream:
        assert (await stream.rest(), stream.ending) == ([], "complete")
    async with (await me.as_role("viewer", "other")).stream(events) as stream:
        assert (await stream.next())["errors"][0]["extensions"]["code"] == "not_found"


# ---- websockets -------------------------------------------------------------------------------------------------

INIT = {"type": "connection_init"}
FOLLOW = {"type": "subscribe", "id": "1", "payload": {"query": "subscription { changes { cursor } }"}}


async def test_a_page_of_another_origin_opens_no_websocket(me: RawGraphQLClient) -> None:
    with pytest.raises(aiohttp.WSServerHandshakeError) as refused:
        async with me.socket(origin="https://elsewhere.example"):
            pass
    assert refused.value.status == 403
    async with me.socket(origin=me.node.address):
        pass


@pytest.mark.parametrize(
    ("logs_in", "messages", "code"),
    [
        (False, [INIT], 4403),
        (False, [INIT | {"payload": {"authorization": "Bearer tna1-none"}}], 4403),
        (False, [INIT | {"payload": [1]}], 4400),
        (False, [FOLLOW], 4401),
        (False, ["no object"], 4400),
        (True, [INIT], 4429),
        (True, [FOLLOW, FOLLOW], 4409),
        (True, [{"type": "start"}], 4400),
        (True, [FOLLOW | {"payload": {"query": 5}}], 4400),
    ],
)
async def test_a_protocol_violation_closes_the_socket_with_its_code(
    me: RawGraphQLClient, logs_in, messages, code
) -> None:
    async with me.socket(logs_in=logs_in) as socket, asyncio.timeout(TIMEOUT_S):
        for message in messages:
            await socket.send_json(message)
        async for _ in socket:
            pass
    assert socket.close_code == code


async def test_operations_on_a_socket_run_concurrently_and_end_independently(me: RawGraphQLClient) -> None:
    async with me.socket() as socket, asyncio.timeout(TIMEOUT_S):
        await socket.send_json(FOLLOW)
        assert (await socket.receive_json())["type"] == "next"
        await socket.send_json({"type": "subscribe", "id": "2", "payload": {"query": "{ nothing }"}})
        refused = await socket.receive_json()
        assert (refused["id"], refused["type"], len(refused["payload"])) == ("2", "error", 1)
        await socket.send_json({"type": "subscribe", "id": "2", "payload": {"query": "{ whoAmI { role } }"}})
        assert (await socket.receive_json())["payload"]["data"] == {"whoAmI": {"role": "ADMIN"}}
        assert await socket.receive_json() == {"id": "2", "type": "complete"}
        await socket.send_json({"type": "complete", "id": "1"})
        await socket.send_json({"type": "ping"})
        assert await socket.receive_json() == {"type": "pong"}

        async def has_ended() -> bool:
            return not await me.metric("thaiyyal_graphql_subscriptions")

        await until(has_ended, every_s=0.02)


async def test_cancelling_operations_while_the_reader_is_paused_does_not_affect_others(
    me: RawGraphQLClient,
) -> None:
    big = {"query": "{ a: openApi b: openApi c: openApi d: openApi e: openApi f: openApi g: openApi }"}
    # A short message would not block on the reader.
    await me.register("long", {**QUICK, "description": "x" * 300_000})
    follow = {"query": CHANGES % "executions { id status } a: executions { workflow { definition } }"}
    follow["variables"] = {"of": "long"}
    async with me.socket(max_msg_size=0) as socket, asyncio.timeout(TIMEOUT_S):
        await socket.send_json({"type": "subscribe", "id": "follow", "payload": follow})
        await socket.receive_json()
        socket._conn.transport.pause_reading()
        for at in range(4):
            await socket.send_json({"type": "subscribe", "id": str(at), "payload": big})
        # Once this stream has the change, the socket's message is waiting to be written.
        async with me.stream(follow) as beside:
            await beside.until(bool)
            await me.ask(big["query"])
            await beside.until(has(id := await me.start("long", 5)))
        for at in range(4):
            await socket.send_json({"type": "complete", "id": str(at)})
        await me.ask("{ __typename }")
        socket._conn.transport.resume_reading()
        for wanted in (id, await me.start("long", 5)):
            while wanted not in await socket.receive_str():
                pass


@pytest.mark.parametrize("is_behind", [False, True])
async def test_closing_a_socket_leaves_no_started_mutation_open(
    me: RawGraphQLClient, is_behind: bool
) -> None:
    waits = 'mutation { startExecution(workflowId: "signalled", waitS: 20, idempotencyKey: "%s") { id } }'
    waits %= is_behind
    async with (
        me.stream(CHANGES % "executions { id }", of="signalled") as stream,
        me.socket(max_msg_size=0) as socket,
    ):
        await stream.until(bool)
        await socket.send_json({"type": "subscribe", "id": "m", "payload": {"query": waits}})
        await stream.until(lambda message: message["executions"])
        if is_behind:
            big = "{ " + " ".join(f"a{at}: openApi" for at in range(25)) + " }"
            socket._conn.transport.pause_reading()
            await socket.send_json({"type": "subscribe", "id": "big", "payload": {"query": big}})
            for _ in range(2):  # After this, the socket's response is being written.
                await me.ask(big)
        await socket.send_json(INIT)
        await me.ask("{ __typename }")
        socket._conn.transport.resume_reading()
        *_, told = [message.json() async for message in socket]
    assert socket.close_code == 4429
    assert (told["id"], told["type"], told["payload"][0]["extensions"]["code"]) == (
        "m",
        "error",
        "outcome_unknown",
    )


# ---- trusted documents ------------------------------------------------------------------------------------------


async def test_a_documents_only_token_runs_only_the_trusted_documents_of_its_tenant(
    me: RawGraphQLClient,
) -> None:
    text = "query Who { whoAmI { role } }\nsubscription Wall { changes { cursor } }\n"
    id = me.node.request("POST", "/v1/access/documents", {"text": text, "name": "wall.graphql"})["id"]
    assert id == "sha256:" + hashlib.sha256(text.encode()).hexdigest()
    wallboard, other = await me.as_role("viewer", documents_only=True), await me.as_role("viewer", "other")
    persisted = {"extensions": {"persistedQuery": {"version": 1, "sha256Hash": id[7:]}}}
    for named in ({"documentId": id}, {"query": text}, persisted):
        assert (await wallboard.post(named | {"operationName": "Who"}))[1]["data"] == {
            "whoAmI": {"role": "VIEWER"}
        }
    response, answer = await other.post({"documentId": id}, Accept="application/graphql-response+json")
    assert (response.status, answer["errors"][0]["extensions"]["code"]) == (404, "document_unknown")
    untrusted = {"query": "{ whoAmI { role } }"}
    statuses = [
        (await wallboard.post(body))[0].status
        for body in (untrusted, untrusted | persisted, untrusted | {"documentId": id})
    ]
    assert statuses == [403, 403, 400]
    async with wallboard.socket() as socket:
        await socket.send_json({"type": "subscribe", "id": "1", "payload": untrusted})
        assert (await socket.receive_json())["payload"][0]["extensions"]["code"] == "forbidden"
    for path, methods in me.node.request("GET", "/v1/openapi.json")["paths"].items():
        for method, entry in methods.items():
            if entry["x-permission"] != "open" and path != "/v1/graphql":
                async with me.http.request(
                    method, me.node.address + path, headers=wallboard.headers
                ) as response:
                    assert (response.status, b"trusted GraphQL" in await response.read()) == (403, True), path
    async with wallboard.stream({"documentId": id, "operationName": "Wall"}) as stream:
        await stream.next()
        me.node.request("DELETE", f"/v1/access/documents/{id}")
        await stream.rest()
        assert stream.ending == "broken"


# ---- the process ------------------------------------------------------------------------------------------------


async def test_when_the_process_dies_queries_get_a_503_and_subscriptions_continue(
    me: RawGraphQLClient,
) -> None:
    id = await me.start("signalled")
    async with me.stream(CHANGES % "executions { id status }", of="quick") as stream:
        await stream.until(bool)
        pid, jobs = resolver_pid(me.node), await me.metric("thaiyyal_graphql_jobs_total")
        waits = 'startExecution(workflowId: "signalled", waitS: 1.5) { id }'
        changing = asyncio.create_task(me.post({"query": f"mutation {{ a: {START} b: {waits} }}"}))
        done = await stream.until(lambda message: message["executions"])
        os.kill(pid, signal.SIGSTOP)
        asking = asyncio.create_task(me.post({"query": f'{{ execution(id: "{id}") {{ id }} }}'}))
        meanwhile = me.node.request("POST", "/v1/executions", {"workflow_id": "quick", "wait_s": 5})["id"]
        deadline = time.monotonic() + TIMEOUT_S
        while await me.metric("thaiyyal_graphql_jobs_total") < jobs + len(done) + 3:
            assert time.monotonic() < deadline
        os.kill(pid, signal.SIGKILL)
        (response, problem), (_, of_mutations) = await asking, await changing
        assert (response.status, response.headers["Retry-After"], problem["code"]) == (
            503,
            "1",
            "unavailable",
        )
        assert of_mutations["code"] == "outcome_unknown"
        assert not any(each["missed"] for each in await stream.until(has(meanwhile)))
    assert resolver_pid(me.node) not in (None, pid)
