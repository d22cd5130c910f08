"""Data for screenshots: a shop's PostgreSQL database, whose new rows trigger a workflow."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import psycopg

from tests.packages.wheel_folders import wheels_of
from tests.support.servers.postgres import postgres
from thaiyyal import SyncClient

BOOK = {
    "connection": "shop",
    "sql": "update orders set paid = true where id = %(id)s",
    "parameters": {"id": "{{ inputs.id }}"},
}
ORDER = {
    "language": 2,
    "inputs": {"id": {"type": "number"}, "total": {"type": "number", "required": True}},
    "nodes": [{"id": "book", "type": "postgres.execute", "data": BOOK}],
}
NEW_ORDERS = {
    "workflow": "order",
    "when": {"postgres.rows": {"connection": "shop", "table": "orders"}, "begin": "earliest"},
    "inputs": {"id": "{{ schedule.event.id }}", "total": "{{ schedule.event.total }}"},
}


@contextmanager
def shop(client: SyncClient, folder: Path) -> Iterator[Callable[[], object]]:
    """Yield a function that inserts an order. The table starts with one invalid order, which is rejected."""
    with postgres() as server:
        login = {"host": "127.0.0.1", "port": server.port, "user": server.user, "password": server.password}
        with psycopg.connect(**login, autocommit=True) as session:
            session.execute("create table orders (id bigserial primary key, total jsonb, paid bool)")
            session.execute("""insert into orders (total) values ('"many"')""")
            client.packages.add(list(wheels_of("postgres", folder).iterdir()))
            client.connections.set(
                "shop", login | {"database": server.database, "tls": "off"}, type="postgres"
            )
            client.register_workflow(ORDER, workflow_id="order")
            client.schedules.put("new-orders", NEW_ORDERS)
            yield lambda: session.execute("insert into orders (total) values ('19.9')")
