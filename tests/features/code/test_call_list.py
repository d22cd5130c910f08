"""The list of an execution's calls, and the editor's routes, for code workflows on an encrypted node."""

from urllib.error import HTTPError

import pytest

from tests.support.code_packages import deploy
from tests.support.nodes.embedded_node import embedded_node
from tests.support.rigs.classified_data import flow, node_options, step
from tests.transcripts import transcribed
from tests.waiting import eventually
from thaiyyal import ApiError
from thaiyyal.client import SyncClient

pytestmark = pytest.mark.slow

ANN = "plugh-calls@example.org"
SHOP = """\
    import asyncio
    from thaiyyal import CallFailed, StepFailed, step_type, workflow

    @step_type("echo", effect="read")
    def echo(value: str) -> str:
        if not value:
            raise StepFailed("it is empty", code="empty", retryable=False)
        return value

    @workflow
    async def order(ctx):
        await ctx.call(echo, value="tea")
        ctx.undo(echo, value="undone")
        try:
            await ctx.call(echo, value="")
        except CallFailed:
            async with asyncio.timeout(86400):
                return await ctx.signal("go")

    @workflow(subject="inputs.email", classes={"email": "personal"})
    async def greet(ctx, email: str):
        await ctx.call(echo, value=email)

    @workflow
    async def large(ctx, size: int, times: int):
        await asyncio.gather(*(ctx.call(echo, value=f"{n}".ljust(size, "x")) for n in range(times)))
"""


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    folder = tmp_path_factory.mktemp("calls")
    with embedded_node(folder / "data", *node_options(folder)) as node:
        with node.client() as client:
            node.definitions = deploy(client, SHOP)
        yield node


@pytest.fixture
def client(node):
    with node.client() as client:
        yield client


def waiting_order(client):
    id = client.start(workflow_id="order").id
    eventually(lambda: len(client.calls(id)) == 5, what="the wait for the signal")
    return id


def test_calls_are_listed_while_the_execution_sleeps_and_after_it_has_ended(node, client):
    id = waiting_order(client)
    eventually(
        lambda: id not in node.parts.voter.coordinator.state.executions.awake, what="the execution to sleep"
    )
    calls = client.calls(id)
    assert [(each.location, each.status, each.after_call, each.end_event) for each in calls] == [
        ("shop.py:12", "completed", None, 1),
        ("shop.py:13", "registered", 0, None),
        ("shop.py:15", "failed", 0, 2),
        ("shop.py:17", "open", 2, None),
        ("shop.py:18", "open", 2, None),
    ]
    assert (calls[0].step, calls[0].arguments, calls[0].result) == ("echo", {"value": "tea"}, "tea")
    assert calls[2].result["error"]["code"] == "empty"
    assert calls[0].started_at < calls[0].finished_at == calls[2].started_at < calls[2].finished_at
    assert calls[4].finished_at is None
    client.signal(id, "go", 7)
    client.wait(id)
    ended = client.calls(id)
    assert ended[:3] == calls[:3]
    assert [each.status for each in ended[3:]] == ["cancelled", "completed"]
    assert {(each.arguments, each.result) for each in client.calls(id, values=False)} == {(None, None)}


def test_the_open_calls_of_a_terminated_execution_are_cancelled(client):
    id = waiting_order(client)
    client.terminate(id)
    assert [(each.status, bool(each.finished_at)) for each in client.calls(id)[3:]] == [
        ("cancelled", True)
    ] * 2


def test_pages_are_limited_by_count_and_by_size(node, client):
    id = client.run(workflow_id="large", inputs={"size": 20_000, "times": 40}).id
    page = node.request("GET", f"/v1/executions/{id}/calls?after=0&limit=2")
    assert ([each["number"] for each in page["calls"]], page["next_after"]) == ([1, 2], 2)
    assert len(node.request("GET", f"/v1/executions/{id}/calls")["calls"]) < 30
    assert [each.result.rstrip("x") for each in client.calls(id)] == [f"{n}" for n in range(40)]
    assert node.request("GET", f"/v1/executions/{id}/calls?after=99") == {"calls": [], "next_after": None}
    with pytest.raises(HTTPError, match="400"):
        node.request("GET", f"/v1/executions/{id}/calls?after=-1")

    def edges(after):
        query = (
            "query($id: ID!, $at: String) { calls(id: $id, after: $at) { edges { cursor node { number } } } }"
        )
        found = node.request("POST", "/v1/graphql", {"query": query, "variables": {"id": id, "at": after}})
        return found["data"]["calls"]["edges"]

    whole = edges(None)
    assert [each["node"]["number"] for each in whole] == list(range(40))
    for at in (0, 30, 39):
        assert edges(whole[at]["cursor"]) == whole[at + 1 :]


def test_an_offloaded_argument_is_returned_whole(client):
    [call] = client.calls(client.run(workflow_id="large", inputs={"size": 100_000, "times": 1}).id)
    assert call.arguments == {"value": call.result}
    assert len(call.result) == 100_000


def test_a_graph_workflow_has_no_calls(client):
    assert client.calls(client.run(flow(step("a", "expression", expression="1"))).id) == ()


def test_personal_data_is_masked_without_access_and_its_reading_is_audited(node, client):
    id = client.run(workflow_id="greet", inputs={"email": ANN}).id

    def reads():
        return len(node.request("GET", "/v1/audit?action=readData&limit=500")["records"])

    before = reads()
    with SyncClient(node.address, token=client.access.create_token("guest", role="viewer").text) as viewer:
        assert [(each.arguments, each.result) for each in viewer.calls(id)] == [("[personal]", "[personal]")]
    client.calls(id, values=False)
    assert reads() == before
    assert [(each.arguments, each.result) for each in client.calls(id)] == [({"value": ANN}, ANN)]
    assert reads() == before + 1


def test_test_runs_and_previews_of_a_code_workflow_are_refused(node, client):
    definition, errors = node.definitions["order"], set()
    for attempt in (
        lambda: client.test_runs.scope(definition, "echo"),
        lambda: client.test_runs.start(definition, "echo"),
        lambda: client.test_runs.start(definition, to_end=True),
        lambda: client.test_runs.on_sample(definition, {}),
    ):
        with pytest.raises(ApiError) as raised:
            attempt()
        errors.add(raised.value.detail)
    assert list(errors) == [transcribed()]
