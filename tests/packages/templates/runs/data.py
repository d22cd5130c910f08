"""Scenarios for the templates that move tabular data."""

from __future__ import annotations

import io
import json
from datetime import UTC, datetime
from decimal import Decimal
from urllib.request import Request, urlopen

from openpyxl import load_workbook

from tests.packages.templates.runs import for_template


def cells(file):
    return list(load_workbook(io.BytesIO(file)).active.values)


def query_graphql(used, query, **variables):
    body = json.dumps({"query": query, "variables": variables}).encode()
    with urlopen(
        Request(used.servers["graphql"]["url"], body, {"Content-Type": "application/json"})
    ) as answer:
        found = json.load(answer)
    assert "errors" not in found
    return found["data"]


@for_template("orders-to-sheet")
def the_orders_of_a_day_of_the_zone_arrive_as_a_workbook(used):
    used.use(file="night.xlsx", to="ann@example.com", zone="Asia/Bangkok", page=2)
    used.sql("""insert into orders values (1, 'early', 1, '2027-01-02T23:59:59+07'),
        (2, 'Ann', 57.5, '2027-01-03T00:00+07'), (3, '=1+1', 8, '2027-01-03T12:00+07'),
        (4, 'สมชาย', 9, '2027-01-03T23:59:59+07'), (5, 'late', 1, '2027-01-04T00:00+07')""")
    assert used.run(since="2027-01-03", until="2027-01-04") == {"rows": 3, "sent": True}
    assert used.run(since="2020-01-01", until="2020-01-02") == {"rows": 0, "sent": False}
    (mail,) = used.mails("New orders")
    assert (mail["To"][0]["Address"], mail["Subject"]) == (
        "ann@example.com",
        "New orders since 2027-01-03: 3",
    )
    rows = [row[:3] for row in cells(mail["Files"]["night.xlsx"])]
    assert rows == [("id", "customer", "total"), (2, "Ann", 57.5), (3, "=1+1", 8), (4, "สมชาย", 9)]


@for_template("orders-to-sheet")
def its_schedule_gives_it_the_span_and_it_writes_csv_too(used):
    used.use(file="night.csv")
    used.sql("delete from orders")
    used.sql(
        "insert into orders select n, 'Bo', 1, now() - n * interval '1 hour' from generate_series(1, 72) n"
    )
    assert used.run() == {"rows": 24, "sent": True}
    assert b"id,customer,total,placed_at" in used.mails("New orders")[-1]["Files"]["night.csv"]
    used.follow()
    used.client.schedules.run(used.name)
    assert len(used.outputs(4)) == 4


@for_template("csv-to-database")
def good_lines_are_stored_and_bad_lines_and_files_are_put_aside(used):
    used.use(inbox="stock", done="stock/done", rejected="stock/rejected", page=2)
    inbox = used.servers["ssh"].home / "stock"
    inbox.mkdir()
    inbox.chmod(0o777)
    sent = {
        "a.csv": b"sku,name,quantity\n007,rice,40\nT-2,tea,many\n,oil,5\nS-3,it's soap, 3\nB-4,big,99999999999\n",
        "b.csv": "quantity;sku;name\r\n41;007;Reis für alle\r\n".encode("utf-16"),
        "c.csv": b"article,price\nrice,45\n",
        "d.csv": b"sku,name,quantity\n",
        "e.part": b"sku,na",
    }
    for name, content in sent.items():
        (inbox / name).write_bytes(content)
    execution = used.end(used.start())
    files = execution.final_output["files"]
    assert "sku" in files[2].pop("rejected")
    assert files == [
        {"file": "a.csv", "stored": 2, "bad": 3},
        {"file": "b.csv", "stored": 1, "bad": 0},
        {"file": "c.csv"},
        {"file": "d.csv", "stored": 0, "bad": 0},
    ]
    assert used.sql("select * from stock order by sku") == [
        ("007", "Reis für alle", 41),
        ("S-3", "it's soap", 3),
    ]
    left = {str(path.relative_to(inbox)).replace(f"{execution.id}-", ""): path for path in inbox.rglob("*.*")}
    assert sorted(left) == [
        "done/a.csv",
        "done/b.csv",
        "done/d.csv",
        "e.part",
        "rejected/a.csv",
        "rejected/c.csv",
    ]
    assert left["rejected/a.csv"].read_text("utf-8-sig").splitlines()[1:3] == [
        "T-2,tea,many,the quantity is no whole number from 0",
        ",oil,5,no sku",
    ]
    assert used.run() == {"files": []}


@for_template("copy-new-rows")
def new_and_changed_rows_are_copied_once_also_one_that_is_committed_late(used):
    used.use(page=2)
    add = "insert into customers select n, 'Ann', 'ann@example.com', now() - %s::interval from unnest(%s::int[]) n"
    used.sql(add, "1 day", [1, 2], on="source")
    used.sql(add, "0", [3, 4, 5], on="source")
    assert used.run() == {"copied": 5, "pages": 3}
    assert used.run() == {"copied": 0, "pages": 2}
    used.sql(add, "5 minutes", [6], on="source")
    used.sql("update customers set name = 'Bo', updated_at = now() where id = 1", on="source")
    assert used.run()["copied"] == 2
    copy = used.sql("select * from customers_copy order by id", on="target")
    assert copy == used.sql("select * from customers order by id", on="source")


@for_template("kafka-to-database")
def each_event_is_one_row_and_other_messages_hold_up_nothing(used):
    used.use(topic="shop-events")
    kafka = used.servers["kafka"]
    kafka.create("shop-events")
    paid = b'{"id": "e-7", "type": "order.paid", "total": 57}'
    kafka.send("shop-events", [paid, b"\xff", None, paid, b'{"id": 1}', b'{"id": 8, "type": "order.sent"}'])
    used.follow()
    assert sorted(each["status"] for each in used.outputs(5)) == [
        "known",
        "rejected",
        "rejected",
        "stored",
        "stored",
    ]
    rows = used.sql("select id, type, payload->'total', sent_at is not null from events order by id")
    assert rows == [("8", "order.sent", None, True), ("e-7", "order.paid", 57, True)]
    rejected = used.sql("select position, value, problems from events_rejected order by position")
    assert [(position, json.loads(value)) for position, value, _ in rejected] == [
        (1, {"$bytes": "/w=="}),
        (4, {"id": 1}),
    ]
    assert "type" in rejected[1][2]


@for_template("graphql-to-table")
def all_pages_are_stored_and_then_only_what_differs(used):
    used.use(page=2)
    assert used.run() == {"read": 0, "changed": 0, "pages": 1}
    for name in ("rice", "tea", "soap"):
        order = {"name": name, "price": "12.50", "due": "2027-01-10T00:00:00Z"}
        query_graphql(
            used,
            "mutation($order: OrderInput!) {createOrder(input: {order: $order}) {order {id}}}",
            order=order,
        )
    assert used.run() == {"read": 3, "changed": 3, "pages": 2}
    query_graphql(used, "mutation {updateOrderById(input: {id: 3, orderPatch: {price: null}}) {order {id}}}")
    assert used.run()["changed"] == 1
    due = datetime(2027, 1, 10, tzinfo=UTC)
    assert used.sql("select * from api_orders where id > 1 order by id") == [
        (2, "tea", due, Decimal("12.50")),
        (3, "soap", due, None),
    ]


@for_template("monthly-report")
def each_customer_gets_only_the_own_orders_and_only_once(used):
    used.use(page=2)
    used.sql("""insert into accounts values (1, 'Ann', 'ann@example.com'), (2, 'Bo', 'bo@example.org'),
        (3, 'Cy', 'cy@example.com'), (4, 'Di', 'di@example.com')""")
    used.sql("""insert into purchases values (1, 1, 'rice', 45, '2027-01-01Z'), (2, 1, 'tea', 12.5, '2027-01-31Z'),
        (3, 1, 'oil', 30, '2027-02-01Z'), (4, 2, 'soap', 8, '2027-01-09Z'), (5, 3, 'salt', 2, '2027-01-09Z'),
        (6, 4, 'oil', 30, '2026-12-31Z')""")
    assert "2 sent and 1 not; customers: 2 (refused)" in used.end(used.start(month="2027-01")).error.message
    used.sql("update accounts set email = 'bo@example.com' where id = 2")
    assert used.run(month="2027-01") == {"month": "2027-01", "sent": 1}
    mails = used.mails("Your orders of 2027-01")
    items = [
        (mail["To"][0]["Address"], [row[1] for row in cells(mail["Files"]["orders-2027-01.xlsx"])[1:]])
        for mail in mails
    ]
    assert items == [
        ("ann@example.com", ["rice", "tea"]),
        ("cy@example.com", ["salt"]),
        ("bo@example.com", ["soap"]),
    ]
    assert "Total: 57.5" in mails[0]["Text"]
