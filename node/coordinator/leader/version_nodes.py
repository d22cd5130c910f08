"""The node labels that versions ask for: whether one can be released, and when the last old node may go."""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING

from msgspec import Struct

from node.coordinator.leader.callers import live_of
from node.coordinator.leader.lanes import Labels
from node.coordinator.leader.registry import registered
from node.coordinator.leader.scheduler import labels_of
from node.coordinator.leader.slowly import slowly
from node.coordinator.state.state import State
from node.errors import Conflict
from node.sites import site_of
from workflow.placing import options_text, where_text

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator


class Needed(Struct, frozen=True, array_like=True):
    """Node labels, and who needs them. `starts`: a label points to one of these versions."""

    labels: dict[str, str]
    versions: list[int]
    executions: int
    starts: bool
    nodes: int


class Use(Struct, frozen=True, array_like=True):
    """`executions`: live ones by version."""

    executions: dict[int, int]
    needed: list[Needed]


async def use_of(leader: Coordinator, tenant: str, workflow_id: str) -> Use:
    """Raises NotFound."""
    state, workflow = leader.state, registered(leader.state, tenant, workflow_id)
    plans: Counter[tuple[int, bytes]] = Counter()
    async for x in slowly(await live_of(state, tenant, workflow_id)):
        plans[x.workflow_version or 0, x.plan] += 1
    started = workflow.pointed_to()
    plans.update({(number, workflow[number].plan): 0 for number in started})
    executions: Counter[int] = Counter()
    asked: dict[Labels, Counter[int]] = {}
    async for (version, plan), count in slowly(plans.items()):
        executions[version] += count
        for labels in _asked_by(state, plan):
            asked.setdefault(labels, Counter())[version] += count
    needed = [
        Needed(dict(labels), sorted(by), by.total(), not started.isdisjoint(by), _nodes_with(state, labels))
        for labels, by in sorted(asked.items())
    ]
    return Use(dict(+executions), needed)


def check_nodes(state: State, name: str, plan: bytes) -> None:
    """Raises Conflict where a step would wait for a node."""
    for labels in sorted(_asked_by(state, plan)):
        if not _nodes_with(state, labels):
            where, options = where_text(dict(labels))[:500], options_text(dict(labels))[:500]
            raise Conflict(
                f"{name} runs on nodes{where}, and none of these takes work: start one with{options}"
            )


def _asked_by(state: State, plan: bytes) -> set[Labels]:
    definition = state.definitions.get(plan)
    policies = definition.program.policies if definition is not None else ()
    return {labels_of(policy.labels)[0] for policy in policies if policy is not None} - {()}


def _nodes_with(state: State, labels: Labels) -> int:
    return sum(
        member.labels.items() >= set(labels)
        for member in state.membership.members.values()
        if member.up and member.slots > 0 and not member.draining and member.paused is None
        if state.regions.takes_tasks(site_of(member.labels).region)
    )
