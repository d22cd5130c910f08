"""Collects the blockers that one caller may see."""

from __future__ import annotations

from collections.abc import Hashable, Mapping
from typing import TYPE_CHECKING, Annotated, Final

from msgspec import Struct
from msgspec.structs import replace

from node.authorization.caller import current_caller
from node.authorization.evaluator import CLUSTER
from node.authorization.permissions import Permission
from node.coordinator.state.executions.execution import Execution
from node.schema.json_fields import Count, Doc, JsonName, NullIfEmpty, schema_name

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

BLOCKERS_MAX: Final = 200
"""The most blockers in one response."""


@schema_name("Blocker")
class Blocker(Struct, array_like=True):
    """One cause that rejects or delays starts. `tenant` and `workflow` are empty if it is not limited to one."""

    code: Annotated[str, Doc("The kind of blocker. docs/operations/blocked-starts.md lists the codes.")]
    text: str
    to_change: Annotated[str, Doc("The remedy, which is often a command. It can be empty.")]
    needs_action: Annotated[
        bool, Doc("False for a limit that clears automatically, or a pause that delays nothing yet.")
    ]
    tenant: Annotated[NullIfEmpty[str], Doc("Null if the blocker affects the whole cluster.")] = ""
    workflow: Annotated[NullIfEmpty[str], Doc("Null if the blocker is not limited to one workflow.")] = ""
    waiting: Annotated[Count, Doc("The number of waiting executions that the caller may read.")] = 0
    execution_id: Annotated[NullIfEmpty[str], Doc("One of the executions that are affected.")] = ""


class Blockers(Struct, array_like=True, frozen=True):
    """The blockers, with those that need action first."""

    blockers: list[Blocker]
    is_truncated: Annotated[
        bool, JsonName("truncated"), Doc("True if there are more blockers than are listed.")
    ]


class BlockerReport:
    """Groups blockers by their cause, and applies the caller's permissions."""

    def __init__(self, leader: Coordinator) -> None:
        leader.authorizer.visibility_filter()  # Raises an error if the caller's login is too old.
        caller = current_caller()
        self._only_tenant = None if caller is None or caller.everywhere else caller.tenant
        self._elsewhere = leader.state.tenant_homes.counted_elsewhere()
        self._sees_workflow = leader.authorizer.cross_tenant_visibility_filter()
        self.sees_cluster = leader.authorizer.may(Permission.CLUSTER, CLUSTER)
        self.is_incomplete = False  # Some waiting steps were not examined.
        self._found: dict[Hashable, Blocker] = {}
        # Blockers are counted by `needs_action`, so that harmless ones cannot displace the others.
        self._counts = {True: 0, False: 0}

    def sees(self, tenant: str, workflow: str | None = None) -> bool:
        """Return whether the caller may see the tenant, and the workflow if one is given."""
        if self._only_tenant not in (None, tenant) or tenant in self._elsewhere:
            return False
        return workflow is None or self._sees_workflow is None or self._sees_workflow(tenant, workflow)

    def __contains__(self, cause: Hashable) -> bool:
        return cause in self._found

    def add(self, cause: Hashable, blocker: Blocker) -> None:
        """Add a blocker, unless the report is full."""
        self._counts[blocker.needs_action] += 1
        if self._counts[blocker.needs_action] <= BLOCKERS_MAX:
            self._found[cause] = blocker

    def count(
        self, cause: Hashable, x: Execution, *, needs_action: bool = False, executions: int = 1
    ) -> None:
        """Count executions like `x` that wait because of a blocker in the report."""
        if (blocker := self._found.get(cause)) is not None:
            blocker.waiting += executions
            blocker.execution_id = blocker.execution_id or x.id
            blocker.needs_action |= needs_action

    def result(self) -> Blockers:
        """Return the most important blockers."""
        found = sorted(self._found.values(), key=lambda each: (not each.needs_action, -each.waiting))
        return Blockers(found[:BLOCKERS_MAX], self.is_incomplete or sum(self._counts.values()) > BLOCKERS_MAX)


def merge_blockers(reports: Mapping[str, Blockers], problems: Mapping[str, str]) -> Blockers:
    """Combine the reports of several partitions. `problems` says why each other partition did not respond."""
    if len(reports) + len(problems) == 1:
        return next(iter(reports.values()))
    found = [
        Blocker(
            "partition_unavailable",
            f"partition {name} does not respond, so its tenants cannot start executions: {reason}",
            "thaiyyal-node cluster partitions list",
            needs_action=True,
        )
        for name, reason in problems.items()
    ]
    for name, report in reports.items():
        found += [
            each if each.tenant else replace(each, text=f"{each.text} (partition {name})")
            for each in report.blockers
        ]
    found.sort(key=lambda each: (not each.needs_action, -each.waiting))
    is_truncated = len(found) > BLOCKERS_MAX or any(report.is_truncated for report in reports.values())
    return Blockers(found[:BLOCKERS_MAX], is_truncated)
