"""Realistic demo data for the console: a shop with expired cards, a carrier outage, and an absent manager."""

from __future__ import annotations

import json
import urllib.error
import urllib.parse
import urllib.request
from collections.abc import Mapping
from datetime import datetime, timedelta
from typing import Any
from zoneinfo import ZoneInfo

import pytest

from tests.waiting import eventually
from thaiyyal.api.access.control import Role
from thaiyyal.client import Execution, Start, SyncClient
from thaiyyal.errors import ApprovalRequired

STEPS = "tests.browser.shop_steps"
OPTIONS = (
    "--slots", "2", "--load", STEPS, "--allow-http", "--allow-localhost",
    "--limit", "breaker_calls_min=5", "--limit", "breaker_open_s=600",
)  # fmt: skip

Json = dict[str, Any]
SHOPS = ("berlin", "chennai", "lisbon")


def _step(id: str, type: str, data: Mapping[str, Any], **policy: Any) -> Json:
    return {"id": id, "type": type, "data": dict(data)} | ({"policy": policy} if policy else {})


def _edges(*pairs: str) -> list[Json]:
    """Build edges from strings of the form `a > b` or `a.port > b`."""
    edges: list[Json] = []
    for pair in pairs:
        source, target = pair.split(" > ")
        step, _, port = source.partition(".")
        edges.append({"source": step, "target": target} | ({"sourceHandle": port} if port else {}))
    return edges


DEAD_LETTER_POLICY = {"retry": {"max_attempts": 2, "initial_interval_s": 0.2}, "on_exhausted": "dead_letter"}
CHECKOUT: Json = {
    "language": 2,
    "name": "From the basket to the receipt",
    "inputs": {
        "customer": {"type": "string", "required": True, "description": "who pays"},
        "card": {"type": "string", "default": "4242 12/29", "description": "number and expiry"},
        "lines": {"type": "array", "default": [{"item": "jasmine rice", "price": 45, "quantity": 10}]},
    },
    "nodes": [
        _step(
            "order",
            "set",
            {
                "values": {
                    "customer": "{{ inputs.customer }}",
                    "card": "{{ inputs.card }}",
                    "lines": "{{ inputs.lines }}",
                    "total": "{{ sum(inputs.lines.map(line => line.price * line.quantity)) }}",
                }
            },
        ),
        _step("is_big", "condition", {"condition": "input.total > 1000"}),
        _step("manager", "approval", {"timeout": "72h", "approvers": ["ann"]}),
        _step("declined", "fail", {"code": "declined", "message": "the manager declined the order"}),
        _step("approved", "expression", {"expression": "node.order"}),
        _step("charge", "charge_card", {}, **DEAD_LETTER_POLICY),
        _step("reserve", "reserve_stock", {}),
        _step("confirm", "send_mail", {"template": "confirmation"}),
        _step(
            "done",
            "set",
            {"values": {"receipt": "{{ node.charge.receipt }}", "from": "{{ node.reserve.warehouse }}"}},
        ),
    ],
    "edges": _edges(
        "order > is_big",
        "is_big.true > manager",
        "is_big.false > approved",
        "manager.approved > approved",
        "manager.rejected > declined",
        "approved > charge",
        "approved > reserve",
        "charge > confirm",
        "reserve > done",
        "confirm > done",
    ),
}


def shipping(url: str) -> Json:
    """Return a workflow that calls a carrier at `url`."""
    call = {"method": "PUT", "url": url, "body": {"n": "{{ inputs.parcel }}"}}
    return {
        "language": 2,
        "name": "Hand a parcel to the carrier",
        "inputs": {"parcel": {"type": "number", "required": True}},
        "nodes": [
            _step("label", "set", {"values": {"parcel": "{{ inputs.parcel }}"}}),
            _step("carrier", "http", call, retry={"max_attempts": 50, "initial_interval_s": 0.2}),
            _step("tell", "send_mail", {"template": "on its way"}),
        ],
        "edges": _edges("label > carrier", "carrier > tell"),
    }


VIDEO: Json = {
    "language": 2,
    "name": "A film of the product",
    "nodes": [_step("render", "render_video", {}, queue="gpu", labels={"gpu": "yes"})],
    "edges": [],
}

NEWS: Json = {
    "language": 2,
    "name": "The weekly letter",
    "nodes": [
        _step(
            "send", "send_mail", {"template": "news"}, rate={"key": "'mail'", "per_second": 2e-5, "burst": 1}
        )
    ],
    "edges": [],
}


RETURNS: Json = {
    "language": 2,
    "name": "Goods that come back",
    "inputs": {"days": {"type": "number", "required": True, "description": "since they were sent"}},
    "nodes": [
        _step("in_time", "condition", {"condition": "inputs.days <= 30"}),
        _step("refuse", "fail", {"code": "too_late", "message": "it came back after {{ inputs.days }} days"}),
        _step("refund", "send_mail", {"template": "refund"}),
    ],
    "edges": _edges("in_time.false > refuse", "in_time.true > refund"),
}
REPORT: Json = {
    "language": 2,
    "name": "What was sold, for those who come at eight",
    "inputs": {
        "from": {"type": "string", "required": True, "description": "the first moment of the report"},
        "to": {"type": "string", "required": True, "description": "the last one"},
    },
    "nodes": [
        _step("is_closed", "condition", {"condition": "inputs.to.includes('9T02:00')"}),
        _step("nothing", "fail", {"code": "no_sales", "message": "the shop has sent no orders"}),
        _step("write", "send_mail", {"template": "report"}),
    ],
    "edges": _edges("is_closed.true > nothing", "is_closed.false > write"),
}
MACHINE = [{"item": "espresso machine", "price": 1900, "quantity": 1}]


def simulate_orders(client: SyncClient, day: int) -> str:
    """Start a few typical executions, and return the id of one that has finished."""
    shop = {"shop": SHOPS[day % 3]}
    customer = {"customer": f"customer {day}"}
    done = client.start(workflow_id="checkout", inputs=customer, tags=shop)
    client.start(workflow_id="returns", inputs={"days": day * 7 % 40}, tags=shop)
    if day % 9 == 0:
        client.start(workflow_id="checkout", inputs={**customer, "lines": MACHINE}, tags=shop)
    if day % 11 == 0:
        client.start(workflow_id="shipping", inputs={"parcel": 100 + day})
    return client.wait(done.id, timeout_s=30).id


def fill(client: SyncClient, carrier_url: str) -> dict[str, Execution]:
    """Register and run the demo workflows. Return one stuck execution per reason, once all of them are stuck."""

    def register(workflow: Json, id: str, description: str = "") -> None:
        client.register_workflow(workflow, workflow_id=id, name=workflow["name"], description=description)

    register(CHECKOUT, "checkout", "first version")
    shorter = CHECKOUT | {
        "nodes": [
            node | {"data": {"template": "thank you"}} if node["id"] == "confirm" else node
            for node in CHECKOUT["nodes"]
        ]
    }
    register(shorter, "checkout", "a friendlier mail")
    register(shipping(carrier_url), "shipping")
    register(VIDEO, "product-video")
    register(NEWS, "newsletter")
    register(RETURNS, "returns")

    def order(number: int) -> Start:
        card = "4242 11/25" if number % 13 == 5 else "4242 12/29"
        inputs = {"customer": f"customer {number}", "card": card}
        return Start(workflow_id="checkout", inputs=inputs, tags={"shop": SHOPS[number % 3]})

    client.batch([order(number) for number in range(60)])
    client.batch([Start(workflow_id="shipping", inputs={"parcel": number}) for number in range(12)])
    stuck = {
        "signal": client.start(workflow_id="checkout", inputs={"customer": "Café Lumen", "lines": MACHINE}),
        "no_worker": client.start(workflow_id="product-video"),
        "rate": [client.start(workflow_id="newsletter") for _ in range(2)][1],
        "dead_letter": client.start(
            workflow_id="checkout",
            inputs={"customer": "Bo Lind", "card": "4242 11/25"},
            tags={"shop": "berlin"},
        ),
    }

    def is_open() -> bool:
        return any(breaker["state"] == "open" for breaker in client.breakers())

    eventually(is_open, what="an open breaker")
    stuck["breaker"] = client.start(workflow_id="shipping", inputs={"parcel": 99})
    for code, execution in stuck.items():

        def is_there(code: str = code, id: str = execution.id) -> bool:
            return any(reason["code"] == code for reason in client.why(id)["reasons"])

        eventually(is_there, what=f"an execution that waits for: {code}")
    return stuck


PERIOD = {"from": "{{ schedule.since }}", "to": "{{ schedule.time }}"}
BERLIN = "Europe/Berlin"


def create_schedules(client: SyncClient) -> None:
    """Create schedules with a month of history."""
    client.register_workflow(REPORT, workflow_id="daily-report", name=REPORT["name"])
    today = datetime.now(ZoneInfo(BERLIN)).date()
    closed = [{"on": str(today + timedelta(days=3)), "why": "stock-taking"}]
    office = {
        "open": ["MON", "TUE", "WED", "THU", "FRI"],
        "closed": closed,
        "until": f"{today.year + 1}-12-31",
    }
    client.calendars.put("office", office)
    times = {
        "daily-report": {"cron": "0 2 * * *"},
        "weekly-report": {"cron": "0 6 * * MON"},
        "figures-of-the-month": {"cron": "0 9 L * *"},
        "figures-of-the-hour": {"cron": "5 * * * *"},
        "for-the-bank": {"every": "2w", "from": f"{today}T23:30"},
    }
    for name, when in times.items():
        report = {"workflow": "daily-report", "inputs": PERIOD, "when": {**when, "zone": BERLIN}}
        client.schedules.put(name, report | {"calendar": "office", "finish_within": "4h"})
        client.schedules.run(name)
    client.schedules.pause("for-the-bank", reason="they have another portal from next month on")
    client.schedules.backfill("daily-report", today - timedelta(days=45), today, max=5)

    def is_done() -> bool:
        return all(backfill.status == "done" for backfill in client.schedules.backfills("daily-report"))

    eventually(is_done, what="a report of each day")


WEBHOOK = "return-requested"


def create_webhook(client: SyncClient, address: str) -> None:
    """Create a webhook with four deliveries. One of them is rejected, because it lacks a required input."""
    definition = {"workflow": "returns", "inputs": {"days": "{{ request.body.days }}"}}
    public_url = client.webhooks.put(WEBHOOK, definition).url
    assert public_url is not None
    url = (
        address + urllib.parse.urlsplit(public_url).path
    )  # only the browser can resolve the public host name

    def deliver(body: Json) -> int:
        request = urllib.request.Request(url, json.dumps(body).encode(), {"Content-Type": "application/json"})
        try:
            response = urllib.request.urlopen(request, timeout=30)
        except urllib.error.HTTPError as error:
            response = error
        with response:
            return int(response.status)

    bodies: list[Json] = [{"days": 3}, {"days": 12}, {"order": "A-1042"}, {"days": 21}]
    assert [deliver(body) for body in bodies] == [202, 202, 422, 202]


RULES = """\
@id("checkout") @agree("2 of role:operator")
forbid (principal, action == Action::"workflows:write", resource == Workflow::"checkout")
unless { principal in Role::"admin" };
"""


CUSTOMER = "mia.berg@example.org"
REFUND: Json = {
    "language": 2,
    "name": "Refund",
    "subject": ["inputs.email"],
    "inputs": {"email": {"type": "string"}, "iban": {"type": "string", "class": "payment"}, "amount": {}},
    "nodes": [
        _step("order", "set", {"values": {"to": "{{ inputs.iban }}", "sum": "{{ inputs.amount }}"}}),
        _step("tell", "send_mail", {"template": "refunded"}),
    ],
    "edges": _edges("order > tell"),
}


def refund(client: SyncClient, address: str) -> str:
    """Run refunds with a customer's personal data, and return the id of the one whose data an admin has read."""
    client.erasure.put_class("payment", retention_s=90 * 86400)
    client.register_workflow(REFUND, workflow_id="refund", name=REFUND["name"])
    inputs = {"email": CUSTOMER, "iban": "DE89370400440532013000"}
    ids = [client.run(workflow_id="refund", inputs=inputs | {"amount": each}).id for each in (40, 12.5, 89)]
    client.erasure.put_legal_hold("case-17", execution=ids[0], why="court, 2026/881")
    token = client.access.create_token("bea", role="admin").text
    with SyncClient(address, token=token, why="ticket 4711") as bea:
        bea.get(ids[-1])
    return ids[-1]


def set_up_access(client: SyncClient, address: str) -> tuple[str, str]:
    """Create temporary grants, and a change request that has one of its two approvals.

    Return the request id and the second approver's token.
    """
    roles: dict[str, Role] = {"art": "author", "olga": "operator", "ann": "operator", "sue": "viewer"}
    tokens = {name: client.access.create_token(name, role=role).text for name, role in roles.items()}
    client.access.grant(
        "operator", who="sue", for_s=7200, workflows=["shipping"], reason="INC-812: parcels are stuck"
    )
    client.access.grant("viewer", who="group:auditors", for_s=7 * 86400, reason="the yearly audit")
    client.access.put_rules(RULES)
    higher = {"data": {"condition": "input.total > 5000"}}
    nodes = [node | higher if node["id"] == "is_big" else node for node in CHECKOUT["nodes"]]
    with SyncClient(address, token=tokens["art"]) as art, pytest.raises(ApprovalRequired) as held:
        art.register_workflow(CHECKOUT | {"nodes": nodes}, workflow_id="checkout")
    with SyncClient(address, token=tokens["olga"]) as olga:
        olga.approvals.approve(held.value.request, comment="as discussed with finance")
    return held.value.request, str(tokens["ann"])


def release(client: SyncClient) -> None:
    """Bring `invoice` to the second stage of a canary release, after an earlier release was rolled back."""

    def register(tax: str, description: str, *, hold: bool = True) -> None:
        nodes = [
            _step("net", "expression", {"expression": "inputs.amount / inputs.parts"}),
            _step("tax", "expression", {"expression": f"input * {tax}"}),
            _step("postage", "expression", {"expression": "input + 4"}),
        ]
        workflow = {"language": 2, "nodes": nodes, "edges": _edges("net > tax", "tax > postage")}
        client.register_workflow(workflow, workflow_id="invoice", description=description, stage=hold)

    register("1.19", "", hold=False)
    register("1.7", "the reduced rate")
    client.releases.release("invoice@2", steps=[5])
    client.releases.rollback("invoice", reason="wrong tax")
    register("1.07", "7 %, not 70")
    client.releases.set_label("invoice@3", "staging")
    client.releases.release("invoice@3", steps=[5, 25], reason="due in January")
    client.releases.resume("invoice")
    client.batch(
        [Start(workflow_id="invoice", inputs={"amount": 90, "parts": n % 60}) for n in range(1, 301)]
    )
