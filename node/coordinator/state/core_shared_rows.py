"""Declares the shared rows of the core tables for which `shared=True` is not enough. See `SharedRows`."""

from __future__ import annotations

from typing import Any, Final

from node.coordinator.state.audit.audit_records import CLUSTER
from node.coordinator.state.auth.rbac import ALL, RULE_TEXTS, PolicyText
from node.coordinator.state.resources.packages import PACKAGES, StoredPackage
from node.coordinator.state.resources.vault import VAULT, RowName, VaultRow
from node.coordinator.state.state import State
from node.coordinator.state.tables import SharedRows, Table


class _ClusterRules(SharedRows):
    def write(self, table: Table[Any], state: State, key: str, row: PolicyText | None) -> None:
        state.rights.store_rules(key, row)


class _SharedPackages(SharedRows):
    has_payloads = True

    def payloads(self, row: StoredPackage) -> list[bytes]:
        return row.payloads

    def is_needed(self, state: State, key: str) -> bool:
        """Return whether a workflow uses the package. It may have been registered during the removal."""
        return any(each.references and key in each.plan.packages for each in state.definitions.values())

    def write(self, table: Table[Any], state: State, key: str, row: StoredPackage | None) -> None:
        if row is None:
            for plan in [plan for plan, each in state.definitions.items() if key in each.plan.packages]:
                del state.definitions[plan]
        super().write(table, state, key, row)


class _ClusterRows(SharedRows):
    """Shares the cluster's key for signed links, so that a link stays valid when its tenant moves."""

    def select(self, table: Table[Any], state: State) -> dict[RowName, VaultRow]:
        return {(CLUSTER, *name): row for name, row in state.vault.of_tenant(CLUSTER).items()}

    def write(self, table: Table[Any], state: State, key: RowName, row: VaultRow | None) -> None:
        if row is None:
            state.vault.delete(key)
        else:
            state.vault.put_unchecked(key, row)


CORE_SHARED_ROWS: Final[dict[Table[Any], SharedRows]] = {
    RULE_TEXTS: _ClusterRules(ALL),
    PACKAGES: _SharedPackages(),
    VAULT: _ClusterRows(),
}
