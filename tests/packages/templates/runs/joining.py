"""Scenarios for the templates that connect two systems."""

from __future__ import annotations

import asyncio
import json

from tests.packages.templates.runs import for_template
from tests.packages.templates.runs.data import query_graphql


@for_template("queue-to-http")
def a_busy_service_is_retried_and_a_rejection_becomes_a_dead_letter(used):
    used.use(path="/from-queue", queue="to-post", dead_letters="not-posted")
    statuses = {1: iter([503, 200]), 2: iter([422])}
    route = ("POST", "subscribers/from-queue")
    used.services.routes[route] = lambda body: (next(statuses[body["order"]]), {"received": True})
    rabbit = used.servers["rabbitmq"]

    async def fill():
        for queue in ("to-post", "not-posted"):
            await rabbit.create(queue, "quorum")
        for order in statuses:
            await rabbit.send("to-post", [json.dumps({"order": order}).encode()], message_id=f"m-{order}")

    async def take_dead_letter():
        async with rabbit.channel() as channel:
            return await (await channel.get_queue("not-posted")).get(no_ack=True)

    asyncio.run(fill())
    used.follow()
    assert sorted(each["status"] for each in used.outputs(2)) == ["dead letter", "delivered"]
    calls = sorted((call.key, call.status) for call in used.services.calls if call.path == route[1])
    assert calls == [("m-1", 200), ("m-1", 503), ("m-2", 422)]
    dead_letter = asyncio.run(take_dead_letter())
    assert (json.loads(dead_letter.body), dead_letter.headers["original-id"]) == ({"order": 2}, "m-2")
    assert "422" in dead_letter.headers["error"]


@for_template("contact-sync")
def both_sides_get_the_later_change_and_nothing_is_sent_back(used):
    used.use(page=2)
    save = "mutation($contact: SaveContactInput!) {saveContact(input: $contact) {contact {email}}}"
    for who, name, year in [
        ("ann", "Ann of the CRM", 2021),
        ("bo", "Bo of the CRM", 2023),
        ("cy", "Cy", 2021),
    ]:
        contact = {
            "email": f"{who}@example.com",
            "name": name,
            "phone": "555-0100",
            "updatedAt": f"{year}-01-01T00:00:00Z",
        }
        query_graphql(used, save, contact=contact)
    for who, name in [("ann", "Ann of the shop"), ("bo", "Bo of the shop"), ("di", "Di"), ("ed", "E")]:
        used.sql(
            "insert into contacts values (%s, %s, null, '2022-01-01T00:00:00.123456Z')",
            f"{who}@example.com",
            name,
        )
    assert used.run() == {"pulled": 2, "pushed": 2, "refused": 1}
    assert used.run() == {"pulled": 0, "pushed": 0, "refused": 1}
    used.sql("update contacts set name = 'Ed', updated_at = now() where name = 'E'")
    assert used.run() == {"pulled": 0, "pushed": 1, "refused": 0}
    assert used.run() == {"pulled": 0, "pushed": 0, "refused": 0}
    theirs = [
        each["name"] for each in query_graphql(used, "{allContacts {nodes {name}}}")["allContacts"]["nodes"]
    ]
    ours = [name for (name,) in used.sql("select name from contacts order by email")]
    assert theirs == ours == ["Ann of the shop", "Bo of the CRM", "Cy", "Di", "Ed"]
    query_graphql(
        used, save, contact={"email": "", "name": "No address", "updatedAt": "2999-01-01T00:00:00Z"}
    )
    assert used.run() == {"pulled": 0, "pushed": 0, "refused": 0}
