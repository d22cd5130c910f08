"""Classified and encrypted values in code workflows, on a real node."""

import json
import zipfile
from contextlib import contextmanager

import pytest

from tests.process.privacy.test_encryption import found_in_files
from tests.support.code_packages import deploy
from tests.support.nodes.embedded_node import embedded_node
from tests.support.rigs.classification_rig import options, person
from tests.waiting import eventually

pytestmark = [pytest.mark.shard("code-features"), pytest.mark.timeout(240)]

SHOP = """
    import asyncio, gc, itertools, logging, sys
    from thaiyyal import CallFailed, StepFailed, step_type, workflow
    from thaiyyal.workflows.turns import TurnHandler

    @step_type("echo", effect="read")
    def echo(text: str) -> str:
        return text

    @step_type("lookup", effect="read")
    def lookup(backwards: str) -> str:
        return backwards[::-1]

    @step_type("refuse", effect="read")
    def refuse(backwards: str) -> str:
        raise StepFailed("refused " + backwards[::-1], code="refused", retryable=False)

    @step_type("forget", effect="read")
    async def forget() -> None:
        "Discard the suspended functions of this runner, so that the next turn is a replay."
        for each in gc.get_objects():
            if type(each) is TurnHandler:
                each.discard_idle(0)

    async def spread(ctx, who, replays, fails=True):
        "Put a value into every place that a function can reach, long after the function has read it."
        await (ctx.call(forget) if replays else ctx.sleep(0.01))
        await ctx.sleep(0.01)
        if fails:
            ctx.log(f"log {who}", field=who)
            print("print", who)
            logging.warning("logging %s", who)
            ctx.undo(echo, text=who)
            await ctx.with_policy(undo=echo).call(echo, text=who)
        await ctx.with_policy(concurrency={"max": 1, "key": "item.text", "scope": "workflow"}).call(echo, text=who)
        await ctx.call(echo, text=who + "." * 100_000)
        await ctx.child(inner, text=who)
        await ctx.approval(title=f"for {who}", show={"who": who}, timeout=0.05)
        try:
            await ctx.call(refuse, backwards=who[::-1])
        except CallFailed:
            pass
        if fails:
            raise ValueError(who)
        return who

    @workflow
    async def inner(ctx, text: str):
        return text

    @workflow(subject="inputs.who", classes={"who": "personal"}, policy={"on_bug": "fail"})
    async def of_input(ctx, who: str, replays: bool):
        await spread(ctx, who, replays)

    @workflow(classes={"lookup": "personal"}, policy={"on_bug": "fail"})
    async def of_result(ctx, backwards: str, replays: bool):
        await ctx.call(echo, text="public")
        await spread(ctx, await ctx.call(lookup, backwards=backwards), replays)

    @workflow(classes={"refuse": "personal"}, policy={"on_bug": "fail"})
    async def of_failure(ctx, backwards: str, replays: bool):
        try:
            await ctx.call(refuse, backwards=backwards)
        except CallFailed as error:
            await spread(ctx, error.message.split()[-1], replays)

    @workflow(classes={"name": "personal"}, policy={"on_bug": "fail"})
    async def of_signal(ctx, backwards: str, replays: bool):
        await spread(ctx, await ctx.signal("name"), replays)

    @workflow(classes={"lookup": "personal"})
    async def finder(ctx, backwards: str):
        return await ctx.call(lookup, backwards=backwards)

    @workflow(policy={"on_bug": "fail"})
    async def of_child(ctx, backwards: str, replays: bool):
        await spread(ctx, await ctx.child(finder, backwards=backwards), replays)

    @workflow(classes={"lookup": "personal"}, policy={"on_bug": "fail"})
    async def of_restart(ctx, backwards: str, replays: bool, who: str = ""):
        if not who:
            ctx.restart(who=await ctx.call(lookup, backwards=backwards))
        await spread(ctx, who, replays)

    @workflow
    async def unclassified(ctx, who: str, replays: bool = False):
        await spread(ctx, who, replays, fails=False)
        more = await ctx.signal("more")
        await ctx.call(forget)
        return who + more

    @workflow
    async def earlier(ctx, who: str):
        await spread(ctx, who, False, fails=False)
        return await ctx.call(flaky, text=who)

    runs, turns = itertools.count(), itertools.count()

    @step_type("flaky", effect="read")
    async def flaky(text: str) -> str:
        if next(runs) == 0:
            raise StepFailed(f"not now, {text}", retryable=False)
        return text

    @workflow(classes={"lookup": "personal"})
    async def unstable(ctx, backwards: str):
        who = await ctx.call(lookup, backwards=backwards)
        await ctx.call(echo, text=f"{who} {next(turns)}")
        await ctx.call(forget)

    @workflow(classes={"name": "personal"})
    async def partly(ctx, backwards: str, name: str):
        return await ctx.call(lookup, backwards=backwards)

    @workflow(subject="inputs.who", classes={"who": "personal"})
    async def stubborn(ctx, who: str):
        await ctx.call(echo, text=f"argument of {who}")
        await ctx.call(lookup, backwards=f"result of {who}"[::-1])
        while True:
            try:
                await ctx.signal("never")
            except asyncio.CancelledError:
                pass
"""


@contextmanager
def running(folder, *more):
    with embedded_node(folder / "n", *options(folder), *more) as node:
        with node.client() as client:
            deploy(client, SHOP)
        yield node


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with running(tmp_path_factory.mktemp("classified")) as node:
        yield node


@pytest.fixture
def client(node):
    with node.client() as client:
        yield client


def seen_by(request, id):
    """Return everything that a caller can read about an execution, as text."""
    parts = ("?steps=1", "/history", "/logs", "/definition", "/why", "/calls")
    paths = [f"/v1/executions/{id}{part}" for part in parts] + ["/v1/executions", "/v1/dead-letters"]
    return json.dumps([request("GET", path) for path in paths])


def ended(node, id):
    view = node.request("GET", f"/v1/executions/{id}?wait_s=30")
    return ended(node, view["restarted_as"]) if view.get("restarted_as") else view


def assert_hidden(node, who, id):
    assert who in seen_by(node.request, id)
    assert who not in seen_by(person(node, "viewer"), id)
    assert found_in_files(node.data_dir, who) == []
    assert who not in node.log_text()


@pytest.mark.parametrize("replays", [False, True], ids=["suspended", "replayed"])
@pytest.mark.parametrize("source", ["input", "result", "failure", "signal", "child", "restart"])
def test_everything_after_a_classified_value_is_classified(node, client, source, replays):
    who = f"{source}{replays:d}x7391@example.org"
    inputs = {"who": who} if source == "input" else {"backwards": who[::-1]}
    id = client.start(workflow_id=f"of_{source}", inputs=inputs | {"replays": replays}).id
    if source == "signal":
        client.signal(id, "name", who)
    view = ended(node, id)
    assert view["error"]["message"].endswith(f"ValueError: {who}")
    eventually(lambda: sum(who in line.text for line in client.logs(view["id"])) >= 4, what="the log lines")
    assert_hidden(node, who, view["id"])


def test_the_data_flow_has_the_function_and_the_steps_that_it_calls(client):
    exits = client.classification.data_flow("unstable").exits
    assert {(each.kind, each.to) for each in exits} >= {("python", "unstable"), ("python", "echo")}


def test_the_reason_of_a_nondeterministic_replay_is_classified(node, client):
    who = "unstable7391@example.org"
    id = client.start(workflow_id="unstable", inputs={"backwards": who[::-1]}).id
    eventually(lambda: client.get(id).status == "paused", what="the pause")
    assert_hidden(node, who, id)


def test_an_export_has_the_calls_and_an_erasure_ends_a_function_that_ignores_cancellation(
    node, client, tmp_path
):
    who = "stubborn7391@example.org"
    id = client.start(workflow_id="stubborn", inputs={"who": who}).id
    eventually(
        lambda: "never" in json.dumps(node.request("GET", f"/v1/executions/{id}/why")), what="the wait"
    )
    client.subject_requests.export(who, tmp_path / "export.zip")
    with zipfile.ZipFile(tmp_path / "export.zip") as archive:
        exported = b"".join(map(archive.read, archive.namelist())).decode()
    assert f"argument of {who}" in exported
    assert f"result of {who}" in exported
    client.erasure.wait(client.erasure.erase(who, why="asked", now=True).id, timeout_s=60)
    assert client.get(id).status == "terminated"
    assert who not in seen_by(node.request, id)


def test_reclassification_encrypts_the_history_and_a_retry_still_replays_it(node, client):
    who = "earlier7391@example.org"
    id = client.start(workflow_id="earlier", inputs={"who": who}).id
    assert ended(node, id)["status"] == "failed"
    assert found_in_files(node.data_dir, who)
    client.classification.put("earlier", subjects=["inputs.who"])
    assert client.classification.reclassify("earlier").encrypted == 2
    assert node.cli("privacy", "scrub").returncode == 0
    assert_hidden(node, who, id)
    assert client.classification.reclassify("earlier").unchanged == 2
    node.request("POST", f"/v1/executions/{id}/retry", {})
    assert ended(node, id)["final_output"] == who
    assert_hidden(node, who, id)


def test_a_step_that_is_classified_later_is_reclassified_in_the_history(node, client):
    who = "later7391@example.org"
    id = client.run(workflow_id="partly", inputs={"backwards": who[::-1], "name": "Ann"}).id
    client.classification.put("partly", steps={"lookup": "health"})
    assert client.classification.reclassify("partly").encrypted == 1
    assert node.cli("privacy", "scrub").returncode == 0
    [call] = person(node, "viewer")("GET", f"/v1/executions/{id}/calls")["calls"]
    assert "[health, personal]" in json.dumps(call)
    assert_hidden(node, who, id)


def test_encryption_at_rest_covers_the_history_across_a_key_rotation(tmp_path):
    with running(tmp_path, "--encrypt-payloads") as node:
        who = "at-rest7391@example.org"
        with node.client() as client:
            id = client.start(workflow_id="unclassified", inputs={"who": who}).id
            eventually(lambda: '"more"' in seen_by(node.request, id), what="the wait")
            assert node.cli("cluster", "encryption", "rotate-data-key").returncode == 0
            client.signal(id, "more", "!")
            assert client.wait(id).final_output == who + "!"
        assert found_in_files(node.data_dir, who) == []
