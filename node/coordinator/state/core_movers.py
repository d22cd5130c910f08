"""Declares how the rows of the core tables move with their tenant. See row_movers.py."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Final

from msgspec.structs import replace

from node.coordinator.state.auth.access import QUOTAS, Quota
from node.coordinator.state.auth.change_requests import REQUESTS, ChangeRequest, RequestKey
from node.coordinator.state.auth.rbac import GRANTS, RULE_TEXTS
from node.coordinator.state.cluster.members import CLIENTS
from node.coordinator.state.cost.usage import USAGE, UsageKey, UsageRow
from node.coordinator.state.executions.compensable_children import COMPENSABLE_CHILDREN
from node.coordinator.state.executions.deadletters import DEAD_LETTERS, DeadLetter
from node.coordinator.state.executions.idempotency_table import (
    DEDUPE,
    SENDER_KEY_SUFFIX,
    DedupeKey,
    DedupeRecord,
)
from node.coordinator.state.flow_control.breakers import BREAKERS
from node.coordinator.state.flow_control.keyed_state import CACHE, RATES, CachedValue, Key, RateReservations
from node.coordinator.state.resources.vault import VAULT, RowName, VaultRow
from node.coordinator.state.resources.workflows import DELETED, WORKFLOWS, StoredWorkflow
from node.coordinator.state.row_movers import Arrival, Conversion, RowLimit, RowMover, tenant_in_name
from node.coordinator.state.state import State
from node.coordinator.state.tables import Table


class _QuotaMover(RowMover[str, Quota]):
    def after_changes(self, state: State) -> None:
        state.access.quota_changes += 1


class _RequestMover(RowMover[RequestKey, ChangeRequest]):
    def after_changes(self, state: State) -> None:
        state.requests.index_numbers()


class _RightsMover(RowMover[object, object]):
    def after_changes(self, state: State) -> None:
        state.rights.changes += 1
        state.rights.text_changes += 1


class _ClientMover(RowMover[str, bytes]):
    def after_changes(self, state: State) -> None:
        state.membership.rebuild_indexes()


class _UsageMover(RowMover[UsageKey, UsageRow]):
    def after_changes(self, state: State) -> None:
        state.usage.rebuild_indexes()


class _DeadLetterMover(RowMover[int, DeadLetter]):
    """Moves dead letters with their numbers, and hides that from the subscribers to changes."""

    def add(self, state: State, key: int, row: DeadLetter) -> None:
        state.deadletters.add(row)
        state.deadletters.touched.pop()
        totals = state.deadletters.totals
        totals.moved -= 1
        totals.skipped = max(totals.skipped, key - totals.made)  # Later dead letters get higher numbers.

    def delete(self, state: State, key: int) -> None:
        state.deadletters.remove(key)
        state.deadletters.touched.pop()
        state.deadletters.totals.moved += 1

    def complete(self, state: State, arrival: Arrival) -> None:
        state.deadletters.totals.partition_number = arrival.partition_number


class _KeyMover(RowMover[DedupeKey, DedupeRecord]):
    def add(self, state: State, key: DedupeKey, row: DedupeRecord) -> None:
        state.dedupe.add(key, row)

    def delete(self, state: State, key: DedupeKey) -> None:
        state.dedupe.remove(key)

    def store(self, state: State, key: DedupeKey, row: DedupeRecord | None) -> None:
        if state.dedupe.get(key) != row:  # Removing a recent key is slow.
            super().store(state, key, row)

    def after_changes(self, state: State) -> None:
        state.dedupe.index_oldest()


class _CacheMover(RowMover[Key, CachedValue]):
    def add(self, state: State, key: Key, row: CachedValue) -> None:
        state.keyed.add_cached(key, row)

    def delete(self, state: State, key: Key) -> None:
        state.keyed.delete(key, state.now)


class _RateMover(RowMover[Key, RateReservations]):
    def convert(self, row: RateReservations, conversion: Conversion) -> RateReservations:
        return RateReservations(
            list(map(conversion.time, row.slots)), row.window_s, conversion.time(row.ends)
        )

    def add(self, state: State, key: Key, row: RateReservations) -> None:
        state.keyed.add_rate(key, row)

    def delete(self, state: State, key: Key) -> None:
        state.keyed.drop_rate(key)


class _VaultMover(RowMover[RowName, VaultRow]):
    def add(self, state: State, key: RowName, row: VaultRow) -> None:
        state.vault.put_unchecked(key, row)

    def delete(self, state: State, key: RowName) -> None:
        state.vault.delete(key)

    def after_changes(self, state: State) -> None:
        state.vault.has_class_keys = bool(state.vault.class_keys())


class _WorkflowMover(RowMover[str, StoredWorkflow]):
    def convert(self, row: StoredWorkflow, conversion: Conversion) -> StoredWorkflow:
        if row.running is None:
            return row
        return replace(row, release=conversion.times(row.running, "began_at", "since"))

    def plans_of(self, row: StoredWorkflow) -> Iterable[bytes]:
        return [version.plan for version in row.versions]

    def store(self, state: State, key: str, row: StoredWorkflow | None) -> None:
        super().store(state, key, row)
        state.workflows.touched.pop(key, None)  # For subscribers, the workflow has not changed.


CORE_MOVERS: Final[dict[Table[Any], RowMover[Any, Any]]] = {
    QUOTAS: _QuotaMover(),
    REQUESTS: _RequestMover("until", "urgent_until"),
    RULE_TEXTS: _RightsMover(),
    GRANTS: _RightsMover("until"),
    CLIENTS: _ClientMover(
        key_owner=tenant_in_name,
        limit=RowLimit("members.named_clients_max", lambda state: state.limits.members.named_clients_max),
    ),
    USAGE: _UsageMover(key_owner=lambda key: key[1]),
    COMPENSABLE_CHILDREN: RowMover(row_owner=lambda row: row.tenant),
    DEAD_LETTERS: _DeadLetterMover(
        "expires",
        row_owner=lambda row: row.tenant,
        limit=RowLimit("dead_letters.count_max", lambda state: state.limits.dead_letters.count_max),
    ),
    DEDUPE: _KeyMover("at", key_owner=lambda key: key[0].partition(SENDER_KEY_SUFFIX)[0]),
    BREAKERS: RowMover(
        "since",
        "until",
        row_owner=lambda row: row.tenant,
        limit=RowLimit("breakers_max", lambda state: state.limits.breakers_max),
    ),
    CACHE: _CacheMover("ends"),
    RATES: _RateMover(),
    VAULT: _VaultMover(limit=RowLimit("vault.rows_max", lambda state: state.limits.vault.rows_max)),
    WORKFLOWS: _WorkflowMover(
        key_owner=tenant_in_name, limit=RowLimit("workflows_max", lambda state: state.limits.workflows_max)
    ),
    DELETED: RowMover(key_owner=tenant_in_name),
}
"""The movers of the core tables for which the default one is not enough."""
