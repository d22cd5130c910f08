"""Time travel, local variables, breakpoints and debug bundles of code workflows, on a node."""

import pytest

from tests.support.code_packages import deploy
from tests.support.nodes.embedded_node import embedded_node
from tests.support.rigs.classification_rig import options
from tests.waiting import eventually
from thaiyyal import ApiError
from thaiyyal.client import SyncClient

pytestmark = pytest.mark.shard("code-debugging")

SHOP = """\
import asyncio
from thaiyyal import step_type, workflow

@step_type("price", effect="read")
async def price(item: str) -> float:
    return 2.5 * len(item)

@step_type("charge", effect="write")
async def charge(amount: float) -> str:
    return f"receipt-{amount}"

@workflow
async def order(ctx, items: list[str], currency: str = "EUR") -> str:
    total = 0
    for item in items:
        total += await ctx.call(price, item=item)
        print("total", total)
    receipt = await ctx.call(charge, amount=total)
    return receipt

@workflow(subject="inputs.email", classes={"card": "payment"})
async def member(ctx, email: str):
    name = email.partition("@")[0]
    await ctx.call(price, item="tea")
    card = await ctx.signal("card")
    return len(card)
"""
EMAIL = "plugh@example.org"


@pytest.fixture(scope="module", params=[(), ("--encrypt-payloads",)])
def node(request, tmp_path_factory):
    folder = tmp_path_factory.mktemp("debugging")
    with embedded_node(folder / "node", *options(folder), *request.param) as node:
        with node.client() as client:
            deploy(client, SHOP)
        yield node


@pytest.fixture(scope="module")
def client(node):
    with node.client() as client:
        yield client


@pytest.fixture(scope="module")
def order(client):
    return client.run(workflow_id="order", inputs={"items": ["tea", "milk"]}).id


def completed(client, id, step):
    return [each.seq for each in client.history(id) if (each.type, each.step) == ("step_completed", step)]


def frame_at(client, id, seq="last"):
    [task] = client.stack(id, seq).tasks
    return task.frames[-1]


def test_local_variables_are_shown_at_any_event_without_repeating_anything(client, order):
    history = client.history(order)
    frames = [frame_at(client, order, seq) for seq in (1, *completed(client, order, "price"), "last")]
    assert [(each.line, each.locals["total"]) for each in frames] == [
        (16, 0),
        (16, 7.5),
        (18, 17.5),
        (19, 17.5),
    ]
    assert frames[1].locals == {"items": ["tea", "milk"], "currency": "EUR", "total": 7.5, "item": "milk"}
    assert (frames[2].file, frames[2].source) == ("shop.py", "receipt = await ctx.call(charge, amount=total)")
    assert client.stack(order).outcome == "completed"
    assert client.history(order) == history
    assert [line.text for line in client.logs(order)] == ["total 7.5", "total 17.5"]


def test_local_variables_are_loaded_from_large_values(client):
    id = client.run(workflow_id="order", inputs={"items": ["x" * 50_000]}).id
    assert frame_at(client, id).locals["total"] == 125_000


def test_local_variables_are_masked_audited_and_erased(node, client):
    id = client.start(workflow_id="member", inputs={"email": EMAIL}).id
    [priced] = eventually(lambda: completed(client, id, "price"), what="the price")
    client.signal(id, "card", "4111")
    client.wait(id)
    token = node.request("POST", "/v1/access/tokens", {"name": "writer", "role": "author"})["text"]
    with SyncClient(node.address, token=token) as author:
        assert [frame_at(author, id, seq).locals for seq in (priced, "last")] == [
            "[personal]",
            "[payment, personal]",
        ]
        assert "plugh" not in str(author.stack(id).raw)

    def reads():
        return node.request("GET", "/v1/audit?action=readData")["records"]

    before = len(reads())
    assert frame_at(client, id).locals == {"email": EMAIL, "name": "plugh", "card": "4111"}
    eventually(lambda: len(reads()) == before + 1, what="the audit record", timeout_s=30)
    client.erasure.erase(EMAIL, why="test")
    erased = eventually(
        lambda: (found := client.stack(id)).problem and found, what="the erasure", timeout_s=30
    )
    assert (erased.tasks, "erased" in erased.raw["masked"][0]) == ((), True)


def test_the_state_and_the_lineage_of_a_call_have_its_arguments(client, order):
    assert all(client.at(order, each.seq).exact_until is None for each in client.history(order))
    [charged] = completed(client, order, "charge")
    assert client.at(order, charged, step="charge").step_values.inputs == {"item": {"amount": 17.5}}
    assert client.evaluate(order, "item.amount > 10", first=True).path == (2,)
    lines = client.lineage(order, "node.charge", at=charged).walk()
    assert [(each.kind, each.value) for each in lines] == [
        ("python", "receipt-17.5"),
        ("python", {"amount": 17.5}),
    ]
    assert client.lineage(order, "node.order").sources == ()


def test_the_terminal_debugger_shows_local_variables(node, client, order):
    done = node.cli("debug", "inspect", order, stdin="goto price[0]\nlocals\nout\n")
    assert (done.returncode, "shop.py:16 in order" in done.stdout, "total = 7.5" in done.stdout) == (
        0,
        True,
        True,
    )
    assert 'receipt = "receipt-17.5"' in node.cli("debug", "inspect", order, "--at", "last").stdout


def test_a_graph_has_no_local_variables(node, client):
    id = client.run({"language": 2, "nodes": [{"id": "a", "type": "set", "data": {"values": {}}}]}).id
    assert client.stack(id).tasks == ()
    assert "not a code workflow" in node.cli("debug", "inspect", id, stdin="locals\n").stderr


def test_a_breakpoint_pauses_a_call_and_not_the_function(client):
    with pytest.raises(ApiError, match="charge"):
        client.breakpoints.add("order", "order")
    point = client.breakpoints.add("order", "price", when='item.item == "rice"')
    id = client.start(workflow_id="order", inputs={"items": ["tea", "rice"]}).id
    eventually(lambda: client.breakpoints.get(point.id).paused, what="the pause", timeout_s=30)
    assert frame_at(client, id).locals["item"] == "rice"
    client.breakpoints.remove(point.id)
    assert client.wait(id).final_output == "receipt-17.5"
