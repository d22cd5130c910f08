"""Code workflows in the real host processes of a node."""

import subprocess
import sys

import pytest

from node.schema.feature_levels import LEVEL_0_24
from tests.support.code_packages import deploy
from tests.support.nodes.embedded_node import embedded_node
from tests.support.servers.ledger import Behaviour, ledger
from tests.waiting import eventually
from thaiyyal import ExecutionFailed

SHOP = """
    import asyncio
    from decimal import ROUND_DOWN, ROUND_HALF_UP, Decimal, getcontext
    from thaiyyal import CallFailed, step_type, workflow

    @step_type("price", effect="read")
    async def price(item: str) -> float:
        return 600.0

    @step_type("charge", effect="write")
    def charge(*, order: int, amount: float, ctx) -> str:
        return f"{order}:{amount}"

    @workflow("order")
    async def order(ctx, order_id: int, items: list[str]) -> str:
        prices = await asyncio.gather(*(ctx.call(price, item=item) for item in items))
        if sum(prices) > 1000 and not (await ctx.approval(title="Large order")).approved:
            return "rejected"
        receipt = await ctx.call(charge, order=order_id, amount=sum(prices))
        print("charged", receipt)
        async with asyncio.timeout(3 * 86400):
            await ctx.signal("delivered")
        return receipt

    @workflow
    async def request(ctx, url: str):
        limited = ctx.with_policy(concurrency={"max": 1, "key": "item.body.customer"})
        await ctx.call(price, "a call without that key")
        try:
            await limited.call("http", method="POST", url=url, body={"customer": ctx.execution_id})
        except CallFailed as error:
            return [error.code, error.status]

    @workflow
    async def large(ctx):
        numbers = await ctx.child("graph")
        return len((await ctx.call("set", values={"numbers": numbers}))["numbers"])

    @workflow
    async def hashes(ctx):
        return hash("text") % 1000

    @step_type("pair", effect="read")
    def pair(*, amount: Decimal, ids: set[int]) -> dict[int, Decimal]:
        return dict.fromkeys(ids, amount)

    @workflow
    async def amounts(ctx, amount: Decimal, has_restarted: bool = False) -> dict[int, Decimal]:
        if not has_restarted:
            ctx.restart(has_restarted=True)
        return await ctx.call(pair, amount=amount, ids={1})

    @workflow
    async def exact(ctx):
        found = await ctx.child(amounts, Decimal("1.50"))
        return [repr(found), found]

    getcontext().rounding = ROUND_HALF_UP

    class Unprintable:
        def __str__(self):
            raise KeyError

    def round_and_log(ctx):
        cyclic = []
        cyclic.append(cyclic)
        ctx.log(Unprintable(), huge=2**70, nan=float("nan"), cyclic=cyclic, **{"\\ud800": "\\ud800"})
        rounded = str(Decimal("2.665").quantize(Decimal("0.01")))
        getcontext().rounding = ROUND_DOWN
        return rounded

    @step_type("rounded", effect="read")
    def rounded(ctx):
        return round_and_log(ctx)

    @step_type("rounded_async", effect="read")
    async def rounded_async(ctx):
        return round_and_log(ctx)

    @workflow
    async def rounding(ctx):
        return [await ctx.call(rounded), await ctx.call(rounded_async), round_and_log(ctx)]

    @workflow
    async def stuck(ctx):
        while True:
            pass
"""
GRAPH = {
    "language": 2,
    "workflow_id": "graph",
    "nodes": [
        {"id": "code", "type": "sub_workflow", "data": {"workflow_id": "hashes"}},
        {"id": "many", "type": "expression", "data": {"expression": "range(0, 10000)"}},
    ],
    "edges": [{"source": "code", "target": "many"}],
}


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with embedded_node(tmp_path_factory.mktemp("data"), "--allow-http", "--allow-localhost") as node:
        with node.client() as client:
            deploy(client, SHOP)
        yield node


@pytest.fixture
def client(node):
    with node.client() as client:
        yield client


def test_an_order_waits_for_its_approval_and_its_signal(client):
    id = client.start(workflow_id="order", inputs={"order_id": 7, "items": ["tea", "cup"]}).id
    client.signal(id, "delivered")
    eventually(lambda: client.approvals.list()[1], what="the approval")
    client.signal(id, "approval:approval", {"approved": True})
    assert client.wait(id).final_output == "7:1200.0"
    assert [line.text for line in eventually(lambda: client.logs(id), what="the log")] == ["charged 7:1200.0"]


def test_functions_and_steps_round_like_their_module_and_can_log_anything(client):
    for _ in range(2):
        execution = client.run(workflow_id="rounding")
        assert execution.final_output == ["2.67"] * 3
    eventually(lambda: len(client.logs(execution.id)) == 3, what="the log")
    for line in client.logs(execution.id):
        assert line.text == "<Unprintable: str() raised KeyError>"
        assert line.fields == {"huge": str(2**70), "nan": "nan", "cyclic": "[[...]]", "?": "?"}


def test_an_http_error_has_its_status_and_a_limit_can_use_an_argument(client):
    with ledger() as sink:
        sink.behave = lambda _: Behaviour(status=402)
        execution = client.run(workflow_id="request", inputs={"url": sink.url("pay")})
    assert execution.final_output == ["http_status", 402]
    assert [each.key for each in sink.attempts] == [f"{execution.id}:http:1"]


def test_code_and_graph_workflows_call_each_other_with_large_values(client):
    client.register_workflow(GRAPH)
    assert client.run(workflow_id="large").final_output == 10000


def test_python_code_gets_exact_values_and_a_client_gets_plain_ones(client):
    assert client.run(workflow_id="exact").final_output == ["{1: Decimal('1.50')}", {"1": 1.5}]


def test_a_new_definition_needs_the_feature_level_of_its_rules(drive):
    driver = drive("@workflow\nasync def main(ctx): pass")
    needs = driver.define(driver.definitions["main"]).needs
    assert [each.path for each in needs if each.level == LEVEL_0_24] == ["nodes[0].data.version"]


def test_the_hash_seed_is_fixed(client):
    command = [sys.executable, "-S", "-c", 'print(hash("text") % 1000)']
    expected = int(subprocess.check_output(command, env={"PYTHONHASHSEED": "0"}))
    assert client.run(workflow_id="hashes").final_output == expected


@pytest.mark.slow
def test_a_function_that_never_yields_does_not_harm_the_others_in_its_host(client):
    waiting = client.start(workflow_id="order", inputs={"order_id": 1, "items": ["tea"]}).id
    with pytest.raises(ExecutionFailed) as raised:
        client.run(workflow_id="stuck")
    assert raised.value.execution.error.code == "function_stuck"
    client.signal(waiting, "delivered")
    assert client.wait(waiting).final_output == "1:600.0"
