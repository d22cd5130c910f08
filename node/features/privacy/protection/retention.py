"""Exempts the dead letters and payloads of executions under legal hold from expiry."""

from __future__ import annotations

from node.coordinator.state.executions.execution import Execution
from node.coordinator.state.retention_rules import RetentionRule
from node.coordinator.state.state import State
from node.features.privacy.protection.legal_holds import HOLDS


class LegalHoldRetention(RetentionRule):
    """Retains the data that a legal hold covers."""

    def retains_execution(self, state: State, x: Execution) -> bool:
        return bool(HOLDS.of(state).of_execution(x))

    def retains_payload(self, state: State, tenant: str, name: bytes) -> bool:
        return HOLDS.of(state).may_retain_payload(tenant, name)

    def payloads_released(self, state: State, x: Execution, now: float) -> None:
        HOLDS.of(state).retain_payloads(x, now)
