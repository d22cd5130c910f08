"""Checks that executions end on their own code after incompatible deployments and a restart of the whole cluster."""

from __future__ import annotations

from string import Template

from tests.process.code.thaiyyal_engine import OPTIONS, deploy
from tests.support.nodes.cluster_load import check_engines, check_logs, kill, restart
from tests.support.nodes.cluster_process import running_cluster
from tests.support.servers.ledger import ledger
from tests.waiting import DEADLINE_S, eventually

SHOP = Template("""
import asyncio
import json
from urllib.request import Request, urlopen

from thaiyyal import step_type, workflow

import tariff


@step_type("$step", effect="write", repeatable=True)
def $step(*, url: str, $field: str, ctx) -> str:
    text = f"$step {$field} at {tariff.PRICE}"
    urlopen(Request(url, json.dumps(text).encode(), {"Idempotency-Key": ctx.idempotency_key})).close()
    return text


@workflow("order")
async def order(ctx, url: str):
$body
""")

# Each version makes other calls than the one before it. Its step also has another name, signature or price.
VERSIONS = [
    {
        "step": "charge",
        "field": "what",
        "body": """
    receipts = [await ctx.call(charge, url=url, what="deposit")]
    while (what := await ctx.signal("next")) != "end":
        receipts.append(await ctx.call(charge, url=url, what=what))
    return [*receipts, await ctx.call(charge, url=url, what="rest"), tariff.PRICE]""",
    },
    {
        "step": "charge",
        "field": "part",
        "body": """
    await ctx.signal("next")
    return {"paid": await ctx.call(charge, url=url, part="all")}""",
    },
    {
        "step": "invoice",
        "field": "what",
        "body": """
    _, sent = await asyncio.gather(ctx.signal("next"), ctx.call(invoice, url=url, what="draft"))
    return f"{sent}, {await ctx.call(invoice, url=url, what='final')}\"""",
    },
    {
        "step": "refund",
        "field": "reason",
        "body": """
    return await ctx.call(refund, url=url, reason=await ctx.signal("next"))""",
    },
]
FIRST_EFFECTS = [f"charge {what} at 1" for what in ("deposit", "part 2", "part 3", "part 4", "rest")]
RESULTS = [
    [*FIRST_EFFECTS, 1],
    {"paid": "charge all at 2"},
    "invoice draft at 3, invoice final at 3",
    "refund end at 4",
]
EFFECTS = [
    FIRST_EFFECTS,
    ["charge all at 2"],
    ["invoice draft at 3", "invoice final at 3"],
    ["refund end at 4"],
]


def test_executions_end_on_their_own_code_after_three_deployments_and_a_restart_of_all_nodes(tmp_path):
    with (
        ledger() as sink,
        running_cluster(tmp_path / "cluster", voters=3, options=OPTIONS) as cluster,
        cluster.client(attempts_max=100, total_max_s=DEADLINE_S) as client,
    ):
        (source := tmp_path / "source").mkdir()
        ids = []
        for number, version in enumerate(VERSIONS, 1):
            (source / "tariff.py").write_text(f"PRICE = {number}\n")
            (source / "shop.py").write_text(SHOP.substitute(version))
            deploy(cluster.nodes[f"v{number % 3}"], source / "shop.py")
            ids.append(client.start(workflow_id="order", inputs={"url": sink.url(str(number))}).id)
            if number > 1:  # The first execution also continues between the deployments.
                client.signal(ids[0], "next", f"part {number}")
            eventually(lambda number=number: len(sink.of("1")) == number, what="the first execution's write")
        eventually(
            lambda: sink.of("3") and all(client.get(id).status == "waiting" for id in ids), what="four waits"
        )

        for file in source.glob("*.py"):
            file.unlink()
        kill(cluster, *cluster.nodes)
        restart(cluster, *cluster.nodes)

        for id in ids:
            client.signal(id, "next", "end")
        ended = [client.wait(id, timeout_s=DEADLINE_S) for id in ids]
        assert [(each.status, each.error) for each in ended] == [("completed", None)] * 4
        assert [each.final_output for each in ended] == RESULTS
        assert [each.workflow_version for each in ended] == [1, 2, 3, 4]
        assert [[each.body for each in sink.of(name) if each.is_first] for name in "1234"] == EFFECTS
        check_engines(cluster)
        check_logs(cluster)
