"""Wraps the thaiyyal-postgres steps for a run without a node, which would otherwise provide their connections."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any
from uuid import uuid4

import thaiyyal_postgres
from thaiyyal import step_type
from thaiyyal.testing import Context, opened

CONNECTIONS: dict[str, Callable[[], thaiyyal_postgres.Postgres]] = {}


@step_type("connected_postgres.query")
async def query(*, connection: str, sql: str, parameters: Any = None) -> Any:
    async with opened(CONNECTIONS[connection]()) as database:
        return await thaiyyal_postgres.query(connection=database, sql=sql, parameters=parameters)


@step_type("connected_postgres.execute")
async def execute(*, connection: str, sql: str, parameters: Any = None) -> Any:
    async with opened(CONNECTIONS[connection]()) as database:
        ctx = Context(idempotency_key=str(uuid4()))
        return await thaiyyal_postgres.execute(connection=database, sql=sql, parameters=parameters, ctx=ctx)
