"""Runs examples/billing on three nodes, through its web app, with a patch, two incompatible deployments and kills."""

from __future__ import annotations

import asyncio
import importlib
import json
import re
import shutil
from collections import Counter
from pathlib import Path
from typing import Any
from urllib.parse import quote

import pytest
from aiohttp.test_utils import TestClient, TestServer

from tests.process.code.test_updates import kill_leader
from tests.support.nodes.cluster_load import PATIENT, check_engines
from tests.support.nodes.cluster_process import Cluster, running_cluster
from tests.support.nodes.node_process import ROOT, run_cli
from tests.waiting import DEADLINE_S, until
from thaiyyal.client import Client

pytestmark = [pytest.mark.shard("code-handlers"), pytest.mark.timeout(500)]

EXAMPLE = ROOT / "examples" / "billing"
WORKFLOW = "billing-subscription"
FRIEND = "<b>zoë & co/1"
"""A name that needs escaping in HTML and in a URL."""

INVOICE = re.compile(r"Invoice for month (\d)")

# Each version of the code is the example with some replacements.
BEFORE_INVOICES = {
    '    if ctx.patched("invoices"):\n        await ctx.start(invoice, customer=customer, month=month, cents=due)\n': ""
}
WITH_FEE = {
    "    due = PRICES[plan] - used_credit\n": (
        '    due = PRICES[plan] - used_credit + 50\n    await mail(ctx, customer, "There is a fee now.")\n'
    )
}
WITH_BUG = WITH_FEE | {'    state = "active"\n': '    state = {"basic": "active", "pro": "active"}[plan]\n'}


class Billing:
    """The operator's commands, and the customers' requests to the web app."""

    def __init__(
        self, cluster: Cluster, client: Client, browser: TestClient, provider: Any, folder: Path
    ) -> None:
        self.cluster, self.client, self.browser, self.provider = cluster, client, browser, provider
        self.folder = shutil.copytree(EXAMPLE, folder, ignore=shutil.ignore_patterns(".*", "__pycache__"))
        self._edit("steps/provider.py", {"http://127.0.0.1:8400/": str(browser.make_url("/"))})

    def _edit(self, name: str, replacements: dict[str, str]) -> None:
        text = (EXAMPLE / name).read_text()
        for old, new in replacements.items():
            assert text.count(old) == 1, old
            text = text.replace(old, new)
        (self.folder / name).write_text(text)

    async def command(self, *arguments: str, status: int = 0) -> str:
        done = await asyncio.to_thread(run_cli, *arguments, node=self.cluster.leader(), timeout_s=DEADLINE_S)
        assert done.returncode == status, done.stdout + done.stderr
        return done.stdout + done.stderr

    async def apply(self, replacements: dict[str, str]) -> None:
        self._edit("workflows/subscription.py", replacements)
        await self.command("apply", str(self.folder))

    async def post(self, customer: str, action: str, **body: Any) -> Any:
        """Return the result of a request, or its error code."""
        async with self.browser.post(
            f"/customers/{quote(customer, safe='')}/{action}", json=body
        ) as response:
            reply = await response.json()
            return reply["result"] if response.ok else reply.get("code", reply)

    async def reaches(self, customer: str, state: str, month: int) -> None:
        async def has_reached() -> bool:
            async with self.browser.get(f"/customers/{quote(customer, safe='')}") as response:
                status = (await response.json()).get("result", {})
                return (status.get("state"), status.get("month")) == (state, month)

        await until(has_reached, every_s=0.1, what=f"{customer} to be {state} in month {month}")

    async def renew(self, *customers: str) -> None:
        """Start everyone's next month, and kill the leader while the provider holds its response to a charge."""
        self.provider.is_holding = True
        before = len(self.provider.charges)
        replies = asyncio.gather(*(self.post(name, "renew") for name in customers))
        await until(lambda: len(self.provider.charges) > before, what="a charge")
        await asyncio.to_thread(kill_leader, self.cluster)
        self.provider.is_holding = False
        assert await replies == [None] * len(customers)

    async def activity(self, customer: str, *, after: str = "") -> list[tuple[str, str]]:
        """Return the ID and the value of each event in the stream of a subscription that has ended."""
        headers = {"Last-Event-ID": after} if after else {}
        async with self.browser.get(f"/customers/{customer}/stream", headers=headers) as response:
            text = await response.text()
        assert text.endswith("event: end\ndata: null\n\n")
        return [(id, json.loads(data)) for id, data in re.findall(r"id: (.+)\ndata: (.+)\n\n", text)]

    async def versions(self, *customers: str) -> set[int]:
        return {(await self.client.get(f"{WORKFLOW}/{name}")).workflow_version for name in customers}


@pytest.fixture
async def billing(tmp_path, monkeypatch):
    monkeypatch.syspath_prepend(EXAMPLE)
    app = importlib.import_module("web.app")

    class SlowProvider(app.MockProvider):
        is_holding = False

        async def charge(self, request):
            response = await super().charge(request)
            await until(lambda: not self.is_holding, every_s=0.05)
            return response

    provider = SlowProvider()
    with running_cluster(tmp_path / "cluster", voters=3) as cluster:
        async with (
            Client([node.address for node in cluster.nodes.values()], retry=PATIENT) as client,
            TestClient(TestServer(app.portal(client, provider))) as browser,
        ):
            yield Billing(cluster, client, browser, provider, tmp_path / "billing")


async def test_each_charge_is_made_once_across_deployments_a_bug_and_leader_kills(billing: Billing):
    everyone, provider = ("ann", "bob", "cy", FRIEND), billing.provider

    await billing.apply(BEFORE_INVOICES)
    assert (await billing.post("ann", "subscribe", credit=10_000))["state"] == "active"
    assert (await billing.post("bob", "subscribe", plan="team", method="bank"))["state"] == "active"
    assert (await billing.post("cy", "subscribe", plan="pro", method="expired"))["state"] == "past_due"
    assert (await billing.post(FRIEND, "subscribe", referrer="ann"))["state"] == "active"
    assert [await billing.post("ann", "change_plan", plan=plan) for plan in ("pro", "pro", "gold")] == [
        2100,
        "same_plan",
        "payload_invalid",
    ]

    # The patch lets all subscriptions move at once. Only cy has not passed it yet, and gets an invoice for month 1.
    await billing.apply({})
    await billing.command("workflows", "migrate", WORKFLOW, "--from", "1")
    assert await billing.versions(*everyone) == {2}
    [link] = [mail["text"].split()[-1] for mail in provider.mails.values()]
    for method, status in (("visa", 200), ("expired", 410)):
        async with billing.browser.session.post(link, json={"method": method}) as response:
            assert response.status == status
    await billing.reaches("cy", "active", 1)

    # No history fits the first incompatible deployment, so subscriptions reach it at their restart.
    await billing.apply(WITH_FEE)
    await billing.command("workflows", "migrate", WORKFLOW, "--from", "2", "--dry-run", status=1)
    assert await billing.versions(*everyone) == {2}
    await billing.renew(*everyone)
    assert await billing.post("cy", "change_plan", plan="team") == 6000
    for name in everyone:
        await billing.reaches(name, "active", 2)
    assert await billing.versions(*everyone) == {3}

    # The second one has a bug, which pauses the team plans after their charge. An update waits for the fix.
    await billing.apply(WITH_BUG)
    await billing.renew(*everyone)

    async def is_paused(name: str) -> bool:
        return "KeyError" in (await billing.client.why(f"{WORKFLOW}/{name}"))["text"]

    for name in ("bob", "cy"):
        await until(lambda name=name: is_paused(name), every_s=0.1, what="the pause")
    downgrade = asyncio.create_task(billing.client.update(f"{WORKFLOW}/bob", "change_plan", "basic"))
    await billing.apply(WITH_FEE)
    assert not downgrade.done()
    await billing.command("workflows", "migrate", WORKFLOW, "--paused")
    assert await downgrade == -8100
    await billing.renew(*everyone)
    for name in everyone:
        await billing.reaches(name, "active", 4)
        await billing.post(name, "cancel")
        await billing.reaches(name, "cancelled", 4)
    assert await billing.versions(*everyone) == {5}

    ledger: dict[str, list[int]] = {name: [] for name in everyone}
    for charge in provider.charges.values():
        ledger[charge["customer"]] += [charge["cents"]] if charge["paid"] else []
    assert ledger == {
        "ann": [900, 2100, 3050 - 500, 3050, 3050],
        "bob": [9000, 9050, 9050, 50],
        "cy": [3000, 3050, 6000, 9050, 9050],
        FRIEND: [900, 950, 950, 950],
    }

    def invoices() -> Counter[tuple[str, int]]:
        found = ((mail["customer"], INVOICE.match(mail["text"])) for mail in provider.mails.values())
        return Counter((name, int(month[1])) for name, month in found if month)

    expected = Counter([("cy", 1), *((name, month) for name in everyone for month in (2, 3, 4))])
    await until(lambda: invoices() >= expected, what="the invoices")
    assert invoices() == expected

    first_month = (await billing.client.list(workflow=WORKFLOW, business_key="ann")).executions[-1]
    events = [(event.offset, event.value) async for event in billing.client.stream(first_month.id)]
    assert [value for _, value in events] == [
        "Month 1 is paid.",
        f"{FRIEND} has subscribed, so you get a credit.",
        "Changed to the pro plan.",
        *(f"Month {month} is paid." for month in (2, 3, 4)),
        "The subscription has ended.",
    ]
    # A new reader starts in the current month. One that reconnects resumes in an earlier month.
    assert [value for _, value in await billing.activity("ann")] == [value for _, value in events[-2:]]
    assert await billing.activity("ann", after=events[0][0]) == events[1:]
    check_engines(billing.cluster)
    lines = [
        line for node in billing.cluster.nodes.values() for line in node.log_path.read_text().splitlines()
    ]
    assert [line for line in lines if "Traceback" in line and "KeyError: 'team'" not in line] == []
