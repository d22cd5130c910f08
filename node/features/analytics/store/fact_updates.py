"""Updates the facts of rows that are already in the tables, and restores the facts that release 0.22.0 removed."""

from __future__ import annotations

import math
from collections.abc import Sequence
from contextlib import closing
from pathlib import Path
from typing import Final

import msgspec

from node.authorization.tenants import key_of
from node.coordinator.state.store.sqlite import open_reader
from node.features.analytics.process.engine import sql_literal
from node.features.analytics.schema import EXECUTIONS, ExecutionRow
from node.features.analytics.store.catalog import REMOVALS_CHECKED, WANTS_HISTORY
from node.features.analytics.store.part_store import PartStore, withheld_with
from node.features.analytics.store.part_writer import rewrite_parts

_Removal = tuple[str, str, str, bytes, float]  # tenant, workflow, fact, plan, until
_COLUMNS: Final = {
    column.name: column.type
    for column in EXECUTIONS.columns
    if column.name in ("facts", "figures", "withheld")
}


def update_facts(store: PartStore, tenant: str, day: int, rows: Sequence[ExecutionRow]) -> None:
    """Replace the facts of these executions. Only the parts in which something changes are rewritten."""
    path = store.work / "updates.json"
    updates = [
        {"new_number": row.number, **{f"new_{name}": getattr(row, name) for name in _COLUMNS}} for row in rows
    ]
    path.write_bytes(msgspec.json.Encoder().encode_lines(updates))
    types = ", ".join(
        f"new_{name}: {sql_literal(kind)}" for name, kind in {"number": "BIGINT", **_COLUMNS}.items()
    )
    store.connection.execute(
        f"CREATE OR REPLACE TEMP TABLE updates AS FROM read_json({sql_literal(path)}, columns = {{{types}}}, "
        "format = 'newline_delimited', hive_partitioning = false)"
    )
    path.unlink()
    update = "FROM updates WHERE new_number = number"
    differs = f"EXISTS ({update} AND (new_facts <> facts OR new_withheld <> coalesce(withheld, [])))"
    changed = ", ".join(f"coalesce((SELECT new_{name} {update}), {name}) AS {name}" for name in _COLUMNS)
    for part in store.parts_matching(
        store.catalog.parts_where("tenant = ? AND day = ?", tenant, day), differs
    ):
        written = rewrite_parts(store.connection, store.work, [part], changed={EXECUTIONS.name: changed})
        store.replace_parts([part], [written])


def suspend_unchecked_removals(store: PartStore) -> None:
    """Start to restore the facts that release 0.22.0 removed from a whole workflow because of one execution.

    The catalog does not say why a fact was removed, so each removal is suspended, and the history is read again. That
    restores the facts of the executions that it still contains, and reinstates the removals that no correction caused.
    """
    catalog = store.catalog
    if catalog.value(REMOVALS_CHECKED):
        return
    removals = catalog.unchecked_removals()
    for tenant, workflow, fact, _, until in removals:
        lacks_fact = (
            f"workflow = {sql_literal(workflow)} AND epoch(ended_at) <= {until!r} "
            f"AND NOT list_contains(coalesce(withheld, []), {sql_literal(fact)})"
        )
        changed = {EXECUTIONS.name: withheld_with([f"CASE WHEN {lacks_fact} THEN {sql_literal(fact)} END"])}
        for part in store.parts_matching(catalog.parts(tenant, until=until), lacks_fact):
            store.replace_parts(
                [part], [rewrite_parts(store.connection, store.work, [part], changed=changed)]
            )
    suspended = [removal[:4] for removal in _verifiable(store, removals)]
    with catalog.transaction():
        catalog.connection.executemany(
            "UPDATE sealed SET until = -until WHERE (tenant, workflow, fact, plan) = (?, ?, ?, ?)",
            suspended,
        )
        catalog.put(REMOVALS_CHECKED, 1)
        if suspended:
            catalog.put(WANTS_HISTORY, 1)


def _verifiable(store: PartStore, removals: Sequence[_Removal]) -> list[_Removal]:
    """Return the removals for which the history still has an execution of the same plan and period.

    Nothing could reinstate the others, and a legal hold may have retained executions from before a classification.
    """
    select = "SELECT plan, min(finished_at) FROM executions WHERE workflow_id = ? AND workflow_id <> '' GROUP BY plan"
    first_ends = {}
    for workflow in {removal[:2] for removal in removals}:
        with closing(open_reader(Path(store.context.history))) as history:
            first_ends[workflow] = dict(history.execute(select, (key_of(*workflow),)).fetchall())
    return [each for each in removals if first_ends[each[:2]].get(each[3], math.inf) <= each[4]]
