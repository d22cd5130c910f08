"""Finds the node labels that versions require, to tell if one can be released and when old nodes can be removed."""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING

from msgspec import Struct

from node.coordinator.leader.chunked_scan import scan_in_chunks
from node.coordinator.leader.scheduling.lanes import Labels, labels_of
from node.coordinator.leader.scheduling.placement import (
    placement_allows,
)
from node.coordinator.leader.versions.callers import belongs_to_workflow
from node.coordinator.leader.versions.registry import find_registered
from node.coordinator.state.state import State
from node.errors import Conflict
from node.language.policies.placement import describe_placement, format_start_options

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator


class RequiredNodeLabels(Struct, frozen=True, array_like=True):
    """A set of node labels and the versions that need it. `starts` is true if a version label points to one
    of them.
    """

    labels: dict[str, str]
    versions: list[int]
    executions: int
    starts: bool
    nodes: int


class WorkflowNodeUsage(Struct, frozen=True, array_like=True):
    """A workflow's live executions by version, and the node labels that its versions need."""

    executions: dict[int, int]
    needed: list[RequiredNodeLabels]


async def node_usage_of(leader: Coordinator, tenant: str, workflow_id: str) -> WorkflowNodeUsage:
    """Return the versions and node labels that a workflow currently uses. Raises NotFound."""
    state, workflow = leader.state, find_registered(leader.state, tenant, workflow_id)
    plans: Counter[tuple[int, bytes]] = Counter()
    live = state.executions.representatives(lambda group: belongs_to_workflow(group, tenant, workflow_id))
    async for x, count in scan_in_chunks(live):
        if belongs_to_workflow(x, tenant, workflow_id):
            plans[x.workflow_version or 0, x.plan] += count
    started = workflow.labelled_versions()
    plans.update({(number, workflow[number].plan): 0 for number in started})
    executions: Counter[int] = Counter()
    required: dict[Labels, Counter[int]] = {}
    async for (version, plan), count in scan_in_chunks(plans.items()):
        executions[version] += count
        for labels in _required_labels(state, plan):
            required.setdefault(labels, Counter())[version] += count
    needed = [
        RequiredNodeLabels(
            dict(labels), sorted(by), by.total(), not started.isdisjoint(by), _count_nodes_with(state, labels)
        )
        for labels, by in sorted(required.items())
    ]
    return WorkflowNodeUsage(dict(+executions), needed)


def check_nodes_available(state: State, name: str, plan: bytes) -> None:
    """Raise Conflict if a step requires labels that no available node has."""
    for labels in sorted(_required_labels(state, plan)):
        if not _count_nodes_with(state, labels):
            where, options = describe_placement(dict(labels))[:500], format_start_options(dict(labels))[:500]
            raise Conflict(
                f"{name} runs on nodes{where}, and no such node is accepting work: start one with{options}"
            )


def _required_labels(state: State, plan: bytes) -> set[Labels]:
    definition = state.definitions.get(plan)
    policies = definition.program.policies if definition is not None else ()
    return {labels_of(policy.labels)[0] for policy in policies if policy is not None} - {()}


def _count_nodes_with(state: State, labels: Labels) -> int:
    return sum(
        member.labels.items() >= set(labels)
        for member in state.membership.members.values()
        if member.up and member.slots > 0 and not member.draining and member.paused is None
        if placement_allows(state, member)
    )
