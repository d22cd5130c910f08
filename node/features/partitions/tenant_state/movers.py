"""Lists the movers of all tables whose rows belong to tenants."""

from __future__ import annotations

from typing import Any, Final

from node.coordinator.state.executions.execution_mover import ExecutionMover
from node.coordinator.state.row_movers import RowMover
from node.coordinator.state.state import State
from node.coordinator.state.tables import Table

_EXECUTION_MOVER: Final = ExecutionMover()


def movers_of(state: State) -> dict[str, RowMover[Any, Any]]:
    """Return the movers by table name, including the one for live executions."""
    movers = {table.name: table.mover for table in state.tables if isinstance(table, Table)}
    return {"executions": _EXECUTION_MOVER} | {
        name: each for name, each in movers.items() if isinstance(each, RowMover)
    }
