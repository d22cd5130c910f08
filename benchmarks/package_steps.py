"""The `--load` versions of the steps that `benchmarks/features/packages.py` measures."""

from __future__ import annotations

import asyncio
import json
from importlib import import_module
from typing import Any

from thaiyyal import step_type

_opening: list[asyncio.Task[Any]] = []


@step_type("loaded.empty", effect="write")
async def empty() -> int:
    return 2


@step_type("loaded.query", effect="read")
async def query(*, sql: str, parameters: dict[str, Any], server: str) -> Any:
    """The very code of `postgres.query`."""
    if not _opening:
        _opening.append(asyncio.create_task(_opened(server)))
    function, connection = await _opening[0]
    return await function(connection=connection, sql=sql, parameters=parameters)


async def _opened(server: str) -> tuple[Any, Any]:
    import_module("tests.packages")
    package = import_module("thaiyyal_postgres")
    connection = package.Postgres(**json.loads(server))
    await connection.open()
    return package.query, connection
