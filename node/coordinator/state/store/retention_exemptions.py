"""The executions whose data is exempt from all age and count limits."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable
from dataclasses import dataclass, replace
from typing import Final

from node.authorization.tenants import key_of, name_of
from node.coordinator.state.executions.execution import Execution


@dataclass(frozen=True, slots=True)
class RetentionExemptions:
    """The exempt executions, by id and by workflow (`tenants.key_of`). It is falsy if there are none."""

    executions: frozenset[str] = frozenset()
    workflows: frozenset[str] = frozenset()
    is_unknown: bool = False  # the feature is still searching, so any execution may be exempt
    # The live `CompensableChildren` table. A copy for each flush would be slow, so other threads only look up IDs.
    children: Collection[str] = ()
    sleeping_workflow: Callable[[str], str | None] = lambda id: None  # Only the writer thread may call it.

    def __bool__(self) -> bool:
        return bool(self.executions or self.workflows or self.is_unknown or self.children)

    def has(self, execution_id: str, workflow: str) -> bool:
        """Return whether this execution of this workflow is exempt."""
        is_named = execution_id in self.executions or execution_id in self.children
        return is_named or workflow in self.workflows or self.is_unknown

    def with_execution_ids(self, executions: Iterable[Execution]) -> RetentionExemptions:
        """Add the ids of those `executions` that belong to exempt workflows, for code that cannot look them up."""
        if not self.workflows:
            return self
        names = {name_of(key)[1] for key in self.workflows}
        ids = [
            x.id
            for x in executions
            if x.workflow_id in names and key_of(x.tenant, x.workflow_id) in self.workflows
        ]
        return replace(self, executions=self.executions.union(ids)) if ids else self


NO_EXEMPTIONS: Final = RetentionExemptions()
ALL_EXEMPT: Final = RetentionExemptions(is_unknown=True)
