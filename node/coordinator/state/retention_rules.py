"""The extension point through which features exempt replicated data from expiry and purging.

For ended executions in `history.db`, a feature sets `Stores.exemptions`.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Iterable, Iterator

from node.coordinator.state.executions.execution import Execution
from node.coordinator.state.extensions import Extension
from node.coordinator.state.state import State


class RetentionRule(Extension, ABC):
    """Retains data beyond its usual limits. `apply` calls every method, so each must be deterministic."""

    @abstractmethod
    def retains_execution(self, state: State, x: Execution) -> bool:
        """Return whether the data of a live execution, such as its dead letters, must be retained."""

    @abstractmethod
    def retains_payload(self, state: State, tenant: str, name: bytes) -> bool:
        """Return whether a payload must be retained even if it has expired."""

    @abstractmethod
    def payloads_released(self, state: State, x: Execution, now: float) -> None:
        """Handle an execution that has ended, and whose payloads can therefore expire."""


def is_retained(state: State, x: Execution) -> bool:
    """Return whether any rule retains the execution's data."""
    return any(rule.retains_execution(state, x) for rule in state.extensions[RetentionRule])


def unretained_payloads(state: State, names: Iterable[bytes]) -> Iterator[bytes]:
    """Yield those of the named payloads that exist, and that no rule and no move of their tenant retains."""
    rules = state.extensions[RetentionRule]
    for name in names:
        row = state.payloads.rows.get(name)
        if row is None or row.tenant in state.tenant_homes.fenced:
            continue
        if not any(rule.retains_payload(state, row.tenant, name) for rule in rules):
            yield name
