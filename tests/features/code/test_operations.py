"""Explains, approves and migrates the executions of workflow functions on a real node."""

import json
import urllib.error
import urllib.request

import pytest
from msgspec.structs import replace

from tests.support.code_packages import deploy
from tests.support.nodes.embedded_node import embedded_node
from tests.waiting import eventually
from thaiyyal import ApiError

pytestmark = pytest.mark.slow

SHOP = """\
import asyncio, os, pathlib
from thaiyyal import StepFailed, step_type, workflow

@step_type("write")
def write(what: str):
    if what == "bad":
        raise StepFailed("refused", code="refused", retryable=False)

@workflow
async def order(ctx):
    await ctx.call(write, "a")
    print("written")
    try:
        await ctx.signal("go")
    except asyncio.CancelledError:
        await ctx.signal("bye")
        raise
    return "old"

@workflow(policy={"on_bug": "fail"})
async def fails(ctx, what: str, cleans: bool = False):
    try:
        await ctx.call(write, what)
        return 1 / 0
    finally:
        if cleans:
            await ctx.call(write, "cleanup")

@workflow
async def unstable(ctx, path: str):
    await ctx.call(write, "x" * 100 + str(os.path.exists(path)))
    await ctx.sleep(0.01)
    if not os.path.exists(path):  # The function loses its process, and is replayed.
        pathlib.Path(path).touch()
        os._exit(1)
    return "old"

@workflow
async def large(ctx):
    await ctx.call("set", values={"text": "x" * len(ctx.execution_id) * 1000})
    await ctx.signal("go")

@workflow
async def ask(ctx, rounds: int, at_once: bool = False):
    async def round(number):
        link = await ctx.call("set", values={"url": '{{ link("approval") }}'})
        print(link["url"][::-1])  # The log would mask the link itself.
        await ctx.signal("sent")
        form = await ctx.approval(title=f"Round {number}", link=True, form={"note": {"type": "string"}})
        return form.values["note"]
    if at_once:
        return await asyncio.gather(*map(round, range(rounds)))
    return [await round(number) for number in range(rounds)]

@workflow
async def ask_plainly(ctx):
    await ctx.call(write, "a")
    print((await ctx.call("set", values={"url": '{{ link("approval:approval") }}'}))["url"][::-1])
    return (await ctx.approval()).approved

@workflow
async def quorum(ctx):
    decision = await ctx.approval(needed=2, remind="1s")
    return [decision.approved, len(decision.values["decisions"])]
"""


def location(text):
    return f"shop.py:{next(at for at, line in enumerate(SHOP.splitlines(), 1) if text in line)}"


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with embedded_node(tmp_path_factory.mktemp("data")) as node:
        with node.client() as client:
            deploy(client, SHOP)
        yield node


@pytest.fixture
def client(node):
    with node.client() as client:
        yield client


def start(client, name, /, **inputs):
    return client.start(workflow_id=name, version=1, inputs=inputs).id


def reason(client, id, code):
    return eventually(
        lambda: [each for each in client.why(id)["reasons"] if each["code"] == code], what=code
    )[0]


def post(url, body):
    request = urllib.request.Request(url, json.dumps(body).encode(), {"Content-Type": "application/json"})
    try:
        with urllib.request.urlopen(request) as response:
            return response.status
    except urllib.error.HTTPError as error:
        with error:
            return error.code


def links(client, id, count):
    return eventually(
        lambda: len(found := [line.text[::-1] for line in client.logs(id)]) == count and found, what="links"
    )


def test_a_waiting_function_shows_its_line_its_calls_and_its_cancellation(node, client):
    id = start(client, "order")
    assert reason(client, id, "signal")["detail"]["location"] == location('"go"')
    assert location('"go"') in client.why(id)["text"]
    found = client.get(id, steps=True)
    assert (found.calls_total, found.steps_done, found.steps_total) == (2, 1, 3)
    assert [(step.id, step.waits_for) for step in found.steps] == [
        ("order", "calls"),
        ("write", None),
        ("go", "signal go"),
    ]
    assert [
        (line.text, line.attempt) for line in eventually(lambda: list(client.logs(id)), what="the log")
    ] == [("written", 1)]
    assert "2 calls" in node.cli("executions", "show", id).stdout

    client.cancel(id)
    eventually(lambda: location('"bye"') in client.why(id)["text"], what="the cleanup")
    assert client.get(id).status == "cancelling"
    client.signal(id, "bye")
    assert client.wait(id).status == "cancelled"


def test_a_failed_function_says_what_a_retry_would_do(client):
    ids = [
        start(client, "fails", what=what, cleans=cleans)
        for what, cleans in (("bad", False), ("bad", True), ("a", False))
    ]
    assert {client.wait(id).status for id in ids} == {"failed"}
    retried, refused, futile = map(client.why, ids)
    assert [write["retry_key"] for write in retried["writes"]] == [f"{ids[0]}:write:0"]
    assert not refused["writes"]
    assert location('"cleanup"') in refused["to_change"]
    assert [each["code"] for each in futile["reasons"]] == ["fails_again"]


def test_a_restart_is_recommended_at_half_of_the_history_limit(node, client, monkeypatch):
    id = start(client, "large")
    reason(client, id, "signal")
    assert "history_large" not in [each["code"] for each in client.why(id)["reasons"]]
    state = node.parts.voter.coordinator.state
    for limit in ({"loop_results_bytes_max": 100_000}, {"journal_max": 32}):
        with monkeypatch.context() as patch:
            patch.setattr(state, "limits", replace(state.limits, **limit))
            assert "ctx.restart" in reason(client, id, "history_large")["to_change"]


def test_a_nondeterministic_function_is_explained_and_rescued_by_a_migration(node, client, tmp_path):
    id = start(client, "unstable", path=str(tmp_path / "exited"))
    text = reason(client, id, "nondeterministic")["text"]
    assert text.startswith(location('"x" * 100'))
    assert all(f"{'x' * 100}{value}" in text for value in (True, False))
    assert "nondeterministic" in [each["code"] for each in node.request("GET", "/v1/blockers")["blockers"]]
    assert "resolve" not in node.cli("why", id).stdout

    fixed = SHOP.replace("str(os.path.exists(path))", '"False"').replace('"old"', '"new"')
    deploy(client, fixed, version="2")
    assert node.cli("workflows", "migrate", "unstable", "--paused").returncode == 0
    assert client.wait(id).final_output == "new"


def test_a_dry_run_lists_the_executions_that_can_move_and_a_migration_moves_them(node, client):
    source = """
        from thaiyyal import workflow
        @workflow
        async def moves(ctx, name: str, greeting: str = "{0}"):
            await ctx.call("set", values={{"text": greeting + name{1}}})
            await ctx.signal("go")
            return "{0}"
    """
    deploy(client, source.format("old", ""), module="moves")
    same, other = [start(client, "moves", name=name) for name in ("ann", "BOB")]
    for id in (same, other):
        reason(client, id, "signal")
    deploy(client, source.format("new", ".lower()"), module="moves", version="2")

    preview = client.migrations.start("moves", from_version=1, to=2, dry_run=True)
    assert list(preview.movable) == [same]
    assert [(each.reason, list(each.executions)) for each in preview.refusals] == [
        ("replay_differs", [other])
    ]
    assert same in node.cli("workflows", "migrate", "moves", "--from", "1", "--to", "2", "--dry-run").stdout
    done = client.migrations.wait("moves", client.migrations.start("moves", from_version=1, to=2).id)
    assert (done.moved, done.refused) == (1, 1)

    graph = {
        "language": 2,
        "workflow_id": "moves",
        "nodes": [{"id": "moves", "type": "wait_signal", "data": {"name": "go"}}],
    }
    client.register_workflow(graph)
    drawn = client.start(workflow_id="moves").id
    for id, to in ((same, 3), (drawn, 2)):
        refusals = client.migrations.start("moves", executions=[id], to=to, dry_run=True).refusals
        assert [each.reason for each in refusals] == ["kind"]
    for id in (same, other):
        client.signal(id, "go")
    assert [client.wait(id).final_output for id in (same, other)] == ["new", "old"]


def test_a_signed_link_decides_the_approval_of_its_own_round(client):
    id = start(client, "ask", rounds=2)
    for count in (1, 2):
        *earlier, link = links(client, id, count)
        assert post(link, {"approved": True, "note": "early"}) == 503
        client.signal(id, "sent")
        eventually(lambda: "approval" in client.why(id)["text"], what="the approval")
        assert [post(each, {"approved": True, "note": "late"}) for each in earlier] == [410] * len(earlier)
        assert post(link, {"approved": True, "note": f"note {count}"}) == 200
    assert client.wait(id).final_output == ["note 1", "note 2"]


def test_a_signed_link_decides_nothing_if_it_could_belong_to_several_approvals(client):
    id = start(client, "ask", rounds=2, at_once=True)
    found = links(client, id, 2)
    client.signal(id, "sent")
    eventually(lambda: "approval" in client.why(id)["text"], what="the approval")
    assert [post(link, {"approved": True}) for link in found] == [410, 410]


def test_a_signed_link_decides_a_plain_approval(client):
    id = start(client, "ask_plainly")
    reason(client, id, "signal")
    assert post(links(client, id, 1)[0], {"approved": True}) == 200
    assert client.wait(id).final_output is True
    [listed] = (each for each in client.approvals.history()[0] if each.execution_id == id)
    assert (listed.status, listed.raw["is_call"]) == ("decided", True)
    assert client.approvals.details(listed.details_id).raw["is_call"]


def test_an_approval_reminds_and_waits_for_its_quorum(node, client):
    id = start(client, "quorum")
    eventually(lambda: "question_reminded" in [event.type for event in client.history(id)], what="a reminder")
    client.signal(id, "approval:approval", {"approved": True})
    with pytest.raises(ApiError):
        client.signal(id, "approval:approval", {"approved": True})
    token = client.access.create_token("bob", role="operator").text
    with type(client)(client.addresses, token=token) as bob:
        bob.signal(id, "approval:approval", {"approved": True})
    assert client.wait(id).final_output == [True, 2]
