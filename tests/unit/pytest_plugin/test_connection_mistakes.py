"""A step that misuses its connection fails with an error that says what to change."""

import asyncio

import pytest

from thaiyyal import ExecutionFailed, HttpConnection, SqliteConnection, step_type

pytestmark = pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")


def run(workflows):
    workflows.mock("http", {})
    workflows.mock("sqlite.execute", {})
    return workflows.run({"language": 2, "nodes": [{"id": "a", "type": "pay", "data": {"connection": "c"}}]})


@pytest.mark.parametrize("start", [lambda call: call, asyncio.create_task], ids=["call", "task"])
def test_a_call_without_await_fails_the_step(workflows, start):
    @step_type
    async def pay(*, connection: HttpConnection):
        start(connection.arequest("POST", "/charges"))
        return "paid"

    with pytest.raises(ExecutionFailed, match=r"connection\.arequest.*`await` it"):
        run(workflows)


def test_an_async_call_in_a_plain_function_fails_the_step(workflows):
    @step_type
    def pay(*, connection: SqliteConnection):
        connection.aexecute("insert")

    with pytest.raises(ExecutionFailed, match=r"connection\.aexecute.*`async def`"):
        run(workflows)


@pytest.mark.parametrize("has_started", [False, True])
def test_a_step_may_cancel_a_call(workflows, has_started):
    @step_type
    async def pay(*, connection: HttpConnection):
        task = asyncio.create_task(connection.arequest("POST", "/charges"))
        if has_started:
            await asyncio.sleep(0)
        task.cancel()
        return "cancelled"

    assert run(workflows) == "cancelled"


@pytest.mark.parametrize("method", ["POST", "delete"])
def test_a_read_cannot_send_an_http_write(workflows, method):
    @step_type(effect="read")
    def pay(*, connection: HttpConnection):
        connection.request("GET", "/charges")
        connection.request(method, "/charges")

    with pytest.raises(ExecutionFailed, match='effect="write"'):
        run(workflows)
    assert [call.arguments["method"] for call in workflows.calls("http")] == ["GET"]
