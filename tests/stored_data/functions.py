"""The sample `functions-20`: running code workflows whose values release 0.23.0 has stored in their plain form."""

from __future__ import annotations

import subprocess
import sys

from tests.support.nodes.node_process import run_cli
from tests.waiting import DEADLINE_S, eventually

SOURCE = """\
import glob
import sys
from dataclasses import dataclass
from datetime import date, datetime
from decimal import Decimal
from importlib import import_module
from uuid import UUID
from zoneinfo import ZoneInfo

from thaiyyal import StepFailed, step_type, workflow

# Pydantic comes from the environment of the tests, so that the sample needs no wheels.
sys.path += glob.glob(f"{sys.executable.rsplit('/', 2)[0]}/lib/*/site-packages")
pydantic = import_module("pydantic")


@dataclass
class Line:
    name: str
    price: Decimal

    def __post_init__(self):
        self.name = self.name.strip()


@dataclass
class Gross:
    cents: int

    def __post_init__(self):
        self.cents = round(self.cents * 1.19)


class Customer(pydantic.BaseModel):
    customer_id: UUID = pydantic.Field(alias="customerId")
    limit: Decimal
    since: datetime


@step_type("quote", effect="read")
def quote(*, line: Line, customer: Customer, due: datetime, extra) -> Line:
    return Line(f" {line.name} for {customer.customer_id.int} ", line.price * 2)


@step_type("charge", effect="write")
def charge(*, amount: Decimal, day: date, currency: str = "EUR") -> Decimal:
    return amount


@step_type("refund", effect="write")
def refund(*, amount: Decimal, result: Decimal) -> str:
    return f"refunded {amount.normalize():f} of {result.normalize():f}"


@step_type("release", effect="write")
def release(*, line: Line) -> str:
    return f"released {line.name}"


@step_type("ship", effect="write")
def ship(*, line: Line, ctx) -> Line:
    if ctx.attempt == 1:
        raise StepFailed("the carrier is closed", retryable=False)
    return line


@step_type("book", effect="write")
def book(*, gross: Gross, untyped) -> int:
    return gross.cents


@workflow("fee")
async def fee(ctx, amount: Decimal, due, waits: bool) -> Decimal:
    if waits:
        await ctx.signal("go")
    return amount / 10


@workflow("sale")
async def sale(ctx, line: Line, customer: Customer, stop: str):
    due = datetime(2027, 3, 26, 9, tzinfo=ZoneInfo("Europe/Berlin"))
    extra = {"pair": (1, 2.0), "rate": Decimal("0.10"), "at": due, "id": UUID(int=5)}
    quoted = await ctx.call(quote, line=line, customer=customer, due=due, extra=extra)
    ctx.undo(release, line=quoted)
    paid = await ctx.with_policy(undo=refund).call(charge, amount=quoted.price, day=due.date())
    note = await ctx.signal("note")
    paid += await ctx.child(fee, paid, due, waits=stop == "child")
    if stop == "dead":
        quoted = await ctx.with_policy(on_exhausted="dead_letter").call(ship, line=quoted)
    if stop == "signal" and await ctx.signal("go") == "fail":
        raise StepFailed("no stock", retryable=False)
    return [quoted.name, float(await ctx.call(charge, amount=paid, day=due.date())), note]


@workflow("taxed")
async def taxed(ctx, gross: Gross):
    booked = await ctx.call(book, gross=gross, untyped=gross)
    await ctx.signal("go")
    return booked
"""
INPUTS = {
    "line": {"name": " tea ", "price": "19.90"},
    "customer": {
        "customerId": "00000000-0000-0000-0000-000000000007",
        "limit": "100.00",
        "since": "2020-01-01T00:00:00+01:00",
    },
}
NOTE = {"gift": "false", "count": 2}


def store(node, client):
    """Deploy with the CLI of the node's own release, and leave executions that wait in different places."""
    (file := node.cwd / "sales.py").write_text(SOURCE)
    command = [sys.executable, "-m", "cli.main", "deploy", file.name]
    subprocess.run(command, cwd=node.cwd, env=node.env | node.environment, timeout=DEADLINE_S, check=True)

    def waits(id, name):
        execution = client.get(id, steps=True)
        assert execution.error is None, execution.error
        return any((each.waits_for or "").startswith(f"signal {name}") for each in execution.steps or ())

    def start(stop):
        id = client.start(workflow_id="sale", inputs=INPUTS | {"stop": stop}).id
        client.signal(id, "note", NOTE)
        return id

    found = {name: start("signal") for name in ("continued", "undone", "migrated", "migrated_undone")}
    found["taxed"] = client.start(workflow_id="taxed", inputs={"gross": {"cents": 10000}}).id
    eventually(lambda: all(waits(id, "go") for id in found.values()), what="the signal waits")
    found |= {"dead": start("dead"), "migrated_dead": start("dead"), "parent": start("child")}
    eventually(lambda: len(client.dead_letters.list()[0]) == 2, what="the dead letters")
    [found["child"]] = eventually(
        lambda: [each.id for each in client.list(workflow="fee").executions if waits(each.id, "go")],
        what="the child",
    )
    return found


def check(node, client, ids, folder):
    """Deploy the same source again, and finish the executions on their own version and on the new one."""
    (file := folder / "sales.py").write_text(SOURCE)
    deployed = run_cli("deploy", str(file), node=node, timeout_s=DEADLINE_S)
    assert "sale@2 is live" in deployed.stdout + deployed.stderr
    versions = [client.get_workflow("sale", version=number).payload["nodes"][0]["data"] for number in (1, 2)]
    assert [each.get("version") for each in versions] == [None, 2]
    for id in ids.values():
        assert client.stack(id).problem is None
    moved = [id for name, id in ids.items() if name.startswith("migrated")]
    migration = client.migrations.start("sale", to=2, executions=moved)
    migration = client.migrations.wait("sale", migration.id)
    assert [client.get(id).workflow_version for id in moved] == [2, 2, 2], migration
    ids["forked"] = client.fork(ids["continued"], "go", version=2, repeat_writes=True).id
    ids["new"] = client.start(workflow_id="sale", inputs=INPUTS | {"stop": "never"}).id
    client.signal(ids["new"], "note", NOTE)

    for letter in client.dead_letters.list()[0]:
        client.dead_letters.redrive(letter.id, repeat_writes=True)
    for name in ("continued", "migrated", "forked", "child", "taxed"):
        client.signal(ids[name], "go")
    for name in ("continued", "migrated", "forked", "dead", "migrated_dead", "parent", "new"):
        assert client.wait(ids[name], timeout_s=DEADLINE_S).final_output == ["tea for 7", 43.78, NOTE], name
        assert client.stack(ids[name]).problem is None
    # Release 0.23.0 has booked the amount after it ran `__post_init__` twice.
    assert client.wait(ids["taxed"], timeout_s=DEADLINE_S).final_output == 14161
    for name in ("undone", "migrated_undone"):
        client.signal(ids[name], "go", "fail")
        assert "no stock" in client.wait(ids[name], timeout_s=DEADLINE_S).error.message
        for step, result in (("refund", "refunded 39.8 of 39.8"), ("release", "released tea for 7")):
            [event] = [
                each
                for each in client.history(ids[name])
                if (each.type, each.step) == ("step_completed", step)
            ]
            assert client.at(ids[name], event.seq, path=event.path).execution.node_results[step] == result
