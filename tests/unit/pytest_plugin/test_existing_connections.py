"""The fixture runs a step that uses an existing connection, and answers its calls with mocks."""

import sys
import time
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from types import SimpleNamespace

import pytest

from pytest_thaiyyal import HttpResponse
from thaiyyal import (
    ExecutionFailed,
    ExistingConnection,
    File,
    HttpConnection,
    PostgresConnection,
    StepFailed,
    step_type,
    workflow,
)
from thaiyyal.contract.existing_connections import ConnectionCall
from thaiyyal.contract.serialization import pack, unpack


def graph(step, connection):
    return {"language": 2, "nodes": [{"id": "a", "type": step, "data": {"connection": connection}}]}


def test_queries_and_requests_get_the_mocks_of_their_step_types(workflows):
    @step_type(effect="read")
    async def total(*, order: int, connection: PostgresConnection) -> int:
        return (await connection.aquery("select total from orders where id = %(id)s", {"id": order}))[0][
            "total"
        ]

    @step_type
    def bill(*, amount: int, connection: HttpConnection) -> int:
        return connection.request("POST", "/bills", body={"amount": amount}, expected_statuses=[409]).status

    @workflow
    async def shop(ctx):
        amount = await ctx.call(total, order=7, connection="db")
        return await ctx.call(bill, amount=amount, connection="billing")

    async def rows(parameters, **_):
        return {"rows": [{"total": parameters["id"] * 2}]}

    workflows.mock("postgres.query", rows)
    workflows.mock("http", HttpResponse(409))
    assert workflows.run(shop) == 409
    assert workflows.calls(total)[0].arguments == {"order": 7, "connection": "db"}
    assert workflows.calls("postgres.query")[0].arguments["connection"] == "db"
    sent = workflows.calls("http")[0].arguments
    assert (sent["url"], sent["body"]) == ("https://billing.invalid/bills", {"amount": 14})


def test_a_call_without_a_mock_fails_the_test(workflows):
    @step_type(effect="read")
    async def total(*, connection: PostgresConnection):
        return await connection.aquery("select 1")

    with pytest.raises(pytest.fail.Exception, match=r"postgres\.query"):
        workflows.run(graph("total", "db"))


def test_a_retry_has_the_same_key_for_each_call_even_if_it_skips_one(workflows):
    class Bucket(ExistingConnection, type="s3"): ...

    keys = []

    @step_type
    def store(*, connection: Bucket, ctx):
        for content in (b"a", b"b", b"b")[ctx.attempt - 1 :]:
            connection.call("s3.write", key="k", content=File(content))
        if ctx.attempt == 1:
            raise StepFailed("again")

    workflows.mock("s3.write", lambda ctx, **_: keys.append(ctx.idempotency_key))
    retried = graph("store", "files")
    retried["nodes"][0]["policy"] = {"retry": {"max_attempts": 2}}
    workflows.run(retried)
    assert len(set(keys)) == 3
    assert keys[3:] == keys[1:3]


def test_a_step_that_repeats_a_failed_call_uses_the_same_key(workflows):
    keys = []

    @step_type
    def insert(*, connection: PostgresConnection):
        for _ in range(3):
            with suppress(StepFailed):
                connection.execute("insert")

    def execute(ctx, **_):
        keys.append(ctx.idempotency_key)
        if len(keys) == 1:
            raise StepFailed("the response was lost")

    workflows.mock("postgres.execute", execute)
    workflows.run(graph("insert", "db"))
    assert keys[0] == keys[1] != keys[2]


def test_equal_calls_from_several_threads_have_different_keys():
    def call_connection(request):
        (key := Future()).set_result(pack(ConnectionCall(*unpack(request)).idempotency_key))
        return key

    caller = SimpleNamespace(step_id="a", attempt=1, idempotency_key="k", call_connection=call_connection)
    connection = PostgresConnection("db", caller, may_write=True)

    def insert(_):
        sys.setprofile(lambda *_: time.sleep(0))  # Switch threads at each call of a function.
        return connection.execute("insert")

    with ThreadPoolExecutor(4) as threads:
        assert len(set(threads.map(insert, range(40)))) == 40


@pytest.mark.parametrize(
    ("use", "code"),
    [
        (lambda db: db.aexecute("delete from orders"), "invalid_data"),  # The step is a read.
        (lambda db: db.acall("redis.get", key="a"), "invalid_data"),
        (lambda db: db.acall("postgres.query", sql="select 1", paramters={}), "invalid_data"),
        (lambda db: db.aquery("select 1", {"id": object()}), "invalid_data"),
        (lambda db: db.query("select 1"), "request_invalid"),  # It would block the event loop.
    ],
)
def test_a_wrong_call_fails_its_step(workflows, use, code):
    @step_type(effect="read")
    async def wrong(*, connection: PostgresConnection):
        await use(connection)

    with pytest.raises(ExecutionFailed) as failed:
        workflows.run(graph("wrong", "db"))
    assert failed.value.execution.error.code == code
