"""Lists the stored fields of core rows that only an extension can interpret.

Such a field can be in use while its feature's table is empty. A node without the feature must refuse the data, because
an execution would otherwise wait forever, or replicas would diverge.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Final

from node.coordinator.state.executions.execution import Gate
from node.coordinator.state.executions.scopes import paused_attempts_of
from node.coordinator.state.state import State
from node.identity.sites import has_site

_IS_IN_USE: Final[Mapping[str, Callable[[State], bool]]] = {
    "breakpoints": lambda state: any(any(paused_attempts_of(x)) for x in state.executions.awake.values()),
    "release_counts": lambda state: (
        bool(state.workflows.releasing) or any(x.release for x in state.executions.awake.values())
    ),
    "budgets": lambda state: any(x.gate == Gate.BUDGET for x in state.executions.awake.values()),
    "key_rows": lambda state: (
        any(x.key_rows is not None for x in state.executions.awake.values())
        or any(group.has_keys for group, _ in state.executions.sleeping.groups())
        or any(each.plan.marks is not None for each in state.definitions.values())
    ),
    "home_region": lambda state: any(has_site(each.labels) for each in state.membership.members.values()),
}
"""Whether a feature's fields are in use, by the name of its table."""


def missing_tables(state: State) -> list[str]:
    """Return the tables of the features that the state needs, and that this node does not have."""
    known = {table.name for table in state.tables}
    return [name for name, is_in_use in _IS_IN_USE.items() if name not in known and is_in_use(state)]
