"""Adds the rows of a tenant that has arrived from another partition, and deletes those of one that has left.

Executions that arrive with their history are ingested from it. The others get negative numbers, which contain the
number of the partition that they first left. They keep these numbers in later moves, so every voter agrees on them.
"""

from __future__ import annotations

import contextlib
import json
from pathlib import Path
from typing import Final

from node.coordinator.state.store.sqlite import open_reader
from node.features.analytics.process.engine import select_from_parts
from node.features.analytics.schema import EXECUTIONS
from node.features.analytics.store.jobs import DepartedTenant
from node.features.analytics.store.part_store import PartStore
from node.features.analytics.store.part_writer import StagedPart, rewrite_parts
from node.features.analytics.store.parts import TablePart

_NUMBER_BITS: Final = 40
_IDS_PER_READ: Final = 2000
_PURGED_IN: Final = "purged_in:"  # followed by a tenant, in the table `meta`


def renumber_arrived(store: PartStore, part: TablePart, folder: Path, source: int) -> StagedPart | None:
    """Rewrite a part from the partition number `source` without the executions that came with the history."""
    connection, departed = store.connection, store.context.departed.get(part.tenant)
    after = 0 if departed is None else departed.up_to
    rows = select_from_parts(EXECUTIONS, [part], folder)
    ids = [id for (id,) in connection.execute(f"SELECT id FROM ({rows})").fetchall()]  # noqa: S608
    select = "SELECT id FROM executions WHERE id IN (SELECT value FROM json_each(?)) AND +number > ?"
    known: list[str] = []
    with contextlib.closing(open_reader(Path(store.context.history))) as history:
        for at in range(0, len(ids), _IDS_PER_READ):
            known += [
                id for (id,) in history.execute(select, (json.dumps(ids[at : at + _IDS_PER_READ]), after))
            ]
    connection.execute(
        "CREATE OR REPLACE TEMP TABLE arrived AS SELECT unnest(from_json(?, '[\"VARCHAR\"]')) AS its_id",
        [json.dumps(known)],
    )
    if stored := store.catalog.parts_where("tenant = ? AND day = ? AND log = ''", part.tenant, part.day):
        rows = select_from_parts(EXECUTIONS, stored)  # These may have left the history since.
        connection.execute(f"INSERT INTO arrived SELECT id FROM ({rows}) WHERE number > 0")  # noqa: S608
    number = f"CASE WHEN number > 0 THEN number - {source + 1 << _NUMBER_BITS} ELSE number END AS number"
    return rewrite_parts(
        connection,
        store.work,
        [part],
        source_folder=folder,
        without="id IN (FROM arrived)",
        changed={EXECUTIONS.name: number},
    )


def delete_departed(store: PartStore) -> None:
    """Delete the rows of each tenant that has left since the last call. Their files are only retired."""
    for tenant, departed in store.context.departed.items():
        if departed.epoch > store.catalog.value(_PURGED_IN + tenant):
            _delete_rows(store, tenant, departed)
            store.catalog.put(_PURGED_IN + tenant, departed.epoch)


def _delete_rows(store: PartStore, tenant: str, departed: DepartedTenant) -> None:
    catalog, is_old = store.catalog, "TRUE" if departed.is_gone else f"number BETWEEN 1 AND {departed.up_to}"
    parts = catalog.parts(tenant)
    own = [part for part in parts if not part.log]
    if own and catalog.connection.execute("SELECT 1 FROM retried").fetchone():
        select = (
            f"SELECT id, number FROM ({select_from_parts(EXECUTIONS, own)}) WHERE retries > 0 AND {is_old}"  # noqa: S608
        )
        with catalog.transaction():
            retried = store.connection.execute(select).fetchall()
            catalog.connection.executemany("DELETE FROM retried WHERE id = ? AND number <= ?", retried)
    if not departed.is_gone:
        for part in store.parts_matching(own, is_old):
            store.replace_parts([part], [rewrite_parts(store.connection, store.work, [part], without=is_old)])
        return
    store.replace_parts(parts, [])
    with catalog.transaction():
        for table in ("workflows", "sealed", "damages"):
            catalog.connection.execute(f"DELETE FROM {table} WHERE tenant = ?", (tenant,))  # noqa: S608
