"""Scenarios for the templates that are also examples, using the services in examples/.

tests/process/single_node/test_examples.py has more cases.
"""

from __future__ import annotations

import base64
import json
from collections import Counter

from examples.thumbnails import read_png
from tests.packages.templates.runs import for_template
from tests.support.nodes.node_process import ROOT

YES = {"approved": True}


def check_example_output(used, *, signals=None, **inputs):
    given, expected = (
        json.loads((ROOT / "examples" / folder / f"{used.name}.json").read_text())
        for folder in ("inputs", "expected")
    )
    assert used.run(signals=signals, **given | inputs) == expected


def mailed_to(used, word):
    return [mail["to"] for mail in used.services.bodies("mail/messages", word)]


@for_template("order")
def the_discount_follows_the_parameters(used):
    used.use(discount_from=600, discount=0.5)
    assert used.run()["values"][0] == 314.5


@for_template("payment")
def an_order_is_shipped_or_declined_or_refunded(used):
    used.use()
    check_example_output(used)
    order = {"email": "di@example.com", "amount": 5, "items": ["truffles"]}
    assert used.run(order="A-2", card="declined", **order)["status"] == "declined"
    assert used.end(used.start(order="A-3", card="visa", **order)).error.code == "out_of_stock"
    assert [parcel["order"] for parcel in used.services.bodies("warehouse/parcels", "A-")] == [
        "A-1001",
        "A-3",
    ]
    assert len(used.services.bodies("payments/refunds", "A-3")) == 1
    assert mailed_to(used, "truffles") == ["di@example.com"]


@for_template("payouts")
def each_transfer_is_sent_once(used):
    used.use(at_once=1)
    check_example_output(used)
    assert [each["amount"] for each in used.services.bodies("bank/transfers", "2026-12/")] == [120, 80, 95]


@for_template("subscription")
def the_new_card_is_charged(used):
    used.use(ask_at_most=2)
    inputs = {"customer": "ed@example.com", "card": "declined", "amount": 9, "period": "2027-01"}
    assert used.run(signals={"new_card": "visa"}, **inputs) == {"status": "renewed", "asked": 2}
    assert [each["card"] for each in used.services.bodies("payments/charges", "ed@")] == ["declined", "visa"]
    assert mailed_to(used, "ed@") == ["ed@example.com"]


@for_template("onboarding")
def the_head_decides_for_a_late_manager(used):
    used.use(remind_after="10ms", escalate_after="10ms")
    people = {"email": "fay@example.com", "manager": "bo@example.com", "head": "ann@example.com"}
    assert used.run(signals={"approval:head": YES}, **people) == {"status": "welcome", "login": "fay"}
    assert mailed_to(used, "fay@") == ["bo@example.com", "bo@example.com", "ann@example.com"]
    assert used.services.bodies("directory/accounts", "fay@") == [{"email": "fay@example.com"}]


@for_template("incident")
def everybody_is_woken_in_turn(used):
    used.use(answer_within="10ms")
    on_call = ["ann@example.com", "bo@example.com"]
    execution = used.end(used.start(alarm="the shop is down", on_call=on_call))
    assert execution.error.code == "nobody_answers"
    assert mailed_to(used, execution.id) == on_call


@for_template("webhooks")
def every_receiver_takes_the_event_once(used):
    used.use()
    assert used.run(event={"id": "e-9"}, subscribers=["billing", "search"]) == {
        "event": "e-9",
        "delivered": 2,
    }
    calls = Counter((call.path, call.status) for call in used.services.calls if call.body == {"id": "e-9"})
    assert calls == {
        ("subscribers/billing", 200): 1,
        ("subscribers/search", 503): 2,
        ("subscribers/search", 200): 1,
    }


@for_template("crawl")
def a_busy_page_is_retried(used):
    used.use()
    check_example_output(used)
    assert [call.status for call in used.services.calls if call.path == "catalogue/products"] == [
        200,
        503,
        200,
    ]


@for_template("etl")
def valid_lines_are_stored_at_the_configured_rates(used):
    used.use(euros={"THB": 0.1})
    assert used.run(file="sales-bangkok.csv")["refused"] == 1
    stored = used.services.files["clean-sales-bangkok.csv"]
    assert stored == [{"item": "rice", "euros": 45}, {"item": "soap", "euros": 9}]


@for_template("report")
def the_sum_of_the_shops_is_mailed(used):
    used.use()
    check_example_output(used)
    assert mailed_to(used, "Sales: 71.54 euros") == ["ann@example.com"]


@for_template("weekly_report")
def the_page_has_what_has_run(used):
    used.use(to="gil@example.com", days=1)
    step = {"id": "one", "type": "expression", "data": {"expression": "1"}}
    used.client.register_workflow({"language": 2, "workflow_id": "counted", "nodes": [step]})
    for _ in range(2):
        used.client.run(workflow_id="counted")
    used.follow()
    used.client.schedules.run(used.name)
    assert used.outputs(1) == [{"sent_to": "gil@example.com", "days": 1}]
    (mail,) = used.services.bodies("mail/messages", "gil@")
    assert "<tr><td>counted</td><td>2</td><td>0</td>" in mail["html"]


@for_template("quality_gate")
def the_good_rows_are_published_when_a_person_agrees(used):
    used.use()
    check_example_output(used, signals={"approval:steward": YES})
    assert [row["id"] for row in used.services.files["published-customers.csv"]] == [1, 2]


@for_template("thumbnails")
def each_size_is_stored(used):
    used.use()
    check_example_output(used)
    assert read_png(base64.b64decode(used.services.files["hills-16.png"]))[:2] == (16, 12)


@for_template("digest")
def the_sentence_that_says_most_is_picked(used):
    used.use()
    check_example_output(used)
