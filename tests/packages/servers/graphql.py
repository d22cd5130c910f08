"""PostGraphile over a PostgreSQL with one table."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import jwt
import psycopg

from tests.packages.servers.daemons import TOOLS, daemon, free_ports
from tests.support.servers.postgres import postgres

POSTGRAPHILE = TOOLS / "postgraphile/node_modules/postgraphile/dist/cli-run.js"
_CONFIG = Path(__file__).with_name("graphile.config.cjs")
_SECRET = "signs-the-tokens-of-the-test-and-no-others"  # as in `_CONFIG`
_SCHEMA = """
create table orders (id serial primary key, name text not null unique, due timestamptz, price numeric, key text);
create function broken() returns int stable language plpgsql as $$ begin raise 'out of order'; end $$;
create function letters(count int) returns text stable language sql as $$ select repeat('x', count) $$;
"""


@contextmanager
def postgraphile(more: str = "") -> Iterator[dict[str, Any]]:
    """Run PostGraphile and yield its connection fields. `more` is SQL that extends the schema."""
    with postgres() as server:
        address = f"postgres://{server.user}:{server.password}@127.0.0.1:{server.port}/{server.database}"
        with psycopg.connect(address) as database:
            database.execute(_SCHEMA + more)
        (port,) = free_ports(1)
        command = ["node", POSTGRAPHILE, "-C", _CONFIG, "-c", address, "-n", "127.0.0.1", "-p", port]
        with daemon(command, [port]):
            yield {
                "url": f"http://127.0.0.1:{port}/graphql",
                "token": jwt.encode({"aud": "postgraphile"}, jwt.Key.load(_SECRET, "HS256")),
            }
