"""The commands that store the rows of an incoming tenant, and delete those of a tenant that has left.

They start no work on the leader, which finds the tenant's tasks and timers when the tenant is opened. After each
command, the state can be flushed and loaded, although the tenant's rows need not agree with each other yet.
"""

from __future__ import annotations

from typing import Any

import msgspec
from msgspec import Struct

from node.coordinator.run import commands as c
from node.coordinator.run.transition import Transition
from node.coordinator.state.executions.execution import Execution
from node.coordinator.state.executions.sleep import timers_of
from node.coordinator.state.refusal import Refusal
from node.coordinator.state.row_movers import Arrival, RowMover
from node.coordinator.state.state import State, decode_control
from node.coordinator.state.tables import encode
from node.features.partitions.moves.parts import ImportCommand, PurgeCommand
from node.features.partitions.tenant_state.movers import movers_of

_Write = tuple[RowMover[Any, Any], Any, Any]
"""(mover, key, row). A row of None deletes the key."""


class TableChanges(Struct, frozen=True, array_like=True):
    """The columns of a table's new and changed rows, and the keys of its deleted rows."""

    put: list[tuple[Any, ...]]
    deleted: list[Any]


class Completion(Struct, frozen=True, array_like=True):
    """Marks the last rows of a tenant. `counters` has the source's `RowMover.counter` by table, unless it is 0."""

    partition_number: int
    counters: dict[str, int]


class MissingData(Struct, frozen=True, array_like=True):
    """The definitions that the target needs before it can store some rows, and whether it also needs payloads."""

    plans: list[bytes]
    lacks_payloads: bool


class ImportRows(ImportCommand, frozen=True, tag=550):
    """Store and delete rows. If they refer to unknown data, nothing changes, and the result is `MissingData`."""

    tables: dict[str, TableChanges]
    completion: Completion | None = None

    def write(self, t: Transition) -> bytes | None:
        state, tenant = t.state, self.ticket.tenant
        writes = _decode_writes(state, tenant, self.tables)
        stored = [(mover, row) for mover, _, row in writes if row is not None]
        plans = {
            plan for mover, row in stored for plan in mover.plans_of(row) if plan not in state.definitions
        }
        payloads = (name for mover, row in stored for name in mover.payloads_of(state, row))
        lacks_payloads = any(name not in state.payloads.rows for name in payloads)
        if plans or lacks_payloads:
            return encode(MissingData(sorted(plans), lacks_payloads))
        _store(t, writes)
        if (completion := self.completion) is not None:
            for name, mover in movers_of(state).items():
                mover.complete(
                    state, Arrival(tenant, completion.partition_number, completion.counters.get(name, 0))
                )
        return None


class ImportDefinitions(ImportCommand, frozen=True, tag=551):
    """Store definitions, each given as (hash, canonical payload, encoded `ControlPlan`)."""

    definitions: list[tuple[bytes, bytes, bytes]]

    @property
    def can_wait(self) -> bool:
        return True

    def write(self, t: Transition) -> None:
        for plan, payload, control in self.definitions:
            c.PutDefinition(plan, payload, control).apply(t)
            if plan not in t.state.definitions:
                pins = ", ".join(
                    pin for pin in decode_control(control).packages if pin not in t.state.packages
                )
                raise Refusal(
                    "conflict", f"the target does not have the package {pins} yet; move the tenant again"
                )


class PurgeRows(PurgeCommand, frozen=True, tag=552):
    """Delete rows of a tenant that this partition has released or refused, given their keys by table."""

    keys: dict[str, list[Any]]

    def apply(self, t: Transition) -> None:
        if not self.is_due(t.state):
            raise Refusal("conflict", f"the tenant {self.tenant} does not await its deletion here")
        tables = {name: TableChanges([], keys) for name, keys in self.keys.items()}
        _store(t, _decode_writes(t.state, self.tenant, tables))


def _decode_writes(state: State, tenant: str, tables: dict[str, TableChanges]) -> list[_Write]:
    """Decode the changes. Raises `Refusal` if one is malformed or would affect another tenant."""
    movers, writes = movers_of(state), list[_Write]()
    for name, changes in tables.items():
        try:
            mover = movers[name]
            deleted = [(tuple(key) if isinstance(key, list) else key, None) for key in changes.deleted]
            for key, row in (*deleted, *map(mover.decode, changes.put)):
                if any(
                    mover.owner(key, each) != tenant
                    for each in (row, mover.get(state, key))
                    if each is not None
                ):
                    raise Refusal("conflict", f"a row of the table {name} belongs to another tenant here")
                writes.append((mover, key, row))
        except (msgspec.DecodeError, LookupError, TypeError, ValueError, AttributeError) as error:
            raise Refusal("conflict", f"a row of the table {name[:80]} is malformed") from error
    return writes


def _store(t: Transition, writes: list[_Write]) -> None:
    state = t.state
    for mover, key, row in writes:
        if isinstance(old := mover.get(state, key), Execution):
            t.fx.timers_cleared += timers_of(old)
        mover.store(state, key, row)
    for mover in dict.fromkeys(mover for mover, _, _ in writes):
        mover.after_changes(state)
