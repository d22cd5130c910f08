"""The checks that a drill makes on the leader's state and scheduler, with user-facing explanations."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import TYPE_CHECKING

from node.cluster.membership.survival import RegionVote, fatal_regions
from node.coordinator.state.cluster.members import ClusterMember
from node.coordinator.state.executions.execution import AttemptKey
from node.coordinator.state.executions.scopes import scope_at
from node.coordinator.state.state import State
from node.features.regions.drills.phases import format_node_ids
from node.features.regions.rows import Drill
from node.identity.sites import site_of

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator


def why_not_survived(
    region: str, members: Iterable[ClusterMember], voters: Collection[str], working: Collection[str]
) -> str:
    """Return why the cluster would not survive losing the region now, or an empty string if it would."""
    sites = {member.id: site_of(member.labels) for member in members}
    votes = {
        id: RegionVote(sites[id].region, id in working, sites[id].is_witness)
        if id in sites
        else RegionVote("", False)
        for id in voters
    }
    if region not in fatal_regions(votes.values()):
        return ""
    elsewhere = {id: vote for id, vote in votes.items() if vote.region != region}
    left, needed = sum(vote.is_working for vote in elsewhere.values()), len(votes) // 2 + 1
    failing = sorted(id for id, vote in elsewhere.items() if not vote.is_working)
    if left >= needed:
        text = "only witnesses would remain, and they cannot be the leader"
    else:
        text = f"{left} of {len(votes)} voters would remain, but {needed} are needed"
    remedy = (
        f"Restart {format_node_ids(failing)} first"
        if failing
        else "`thaiyyal-node cluster regions list` shows what is missing"
    )
    return f"{text}. {remedy}"


def failure_elsewhere(drill: Drill, state: State, connected: Collection[str]) -> str:
    """Describe a failure in another region since the drill was requested, or return an empty string.

    `connected` lists the voters that the leader can reach.
    """
    members = state.membership.members
    for id in drill.relied_on:
        member = members.get(id)
        if member is None:
            return f"voter {id} was removed"
        if not member.up or id not in connected:
            return f"voter {id} of {site_of(member.labels).region or 'no region'} has failed"
    up = {site_of(member.labels).region for member in members.values() if member.up}
    lost = [region for region in drill.regions_before if region not in up]
    return f"no node of {lost[0] or 'those without a region'} is up" if lost else ""


def pending_cluster_change(state: State) -> str:
    """Describe a running cluster change that every member must acknowledge, or return an empty string."""
    trust = state.membership.trust
    for what, ring in (("the CA", trust.authority), ("gossip's keys", trust.gossip)):
        if ring.next or ring.before:
            return f"the rotation of {what} to finish"
    return ""


def pending_write(node: Coordinator, among: Collection[str] | None = None) -> str:
    """Describe a write of these workers that is running or has an uncommitted outcome, if there is one.

    If `among` is None, all workers count. The drill's next command could overtake an outcome that is large or that the
    log rejected once. A new leader would then assume that the write never started (see
    node/coordinator/leader/workers/takeover.py).
    """
    leader = node.leader
    if leader.recovery.takeover is not None:
        return "all workers to report to the new leader"
    for worker, key, ready in leader.scheduler.assignments.all_running():
        if ready.program.writes[key[1]] and (among is None or worker.id in among):
            return f"{_describe_step(node.state, key)} on {worker.id}"
    for key in (
        leader.proposer.pending_outcomes() if among is None else leader.proposer.pending_outcomes_from(among)
    ):
        x = node.state.executions.get(key[0])
        if x is not None and node.state.definitions[x.plan].program.writes[key[1]]:
            return f"the outcome of {_describe_step(node.state, key)}"
    return ""


def count_unreported_tasks(node: Coordinator, tasks: Iterable[AttemptKey]) -> int:
    """Count an isolated node's tasks whose outcome has not reached the leader. They will run again."""
    state, reported, count = node.state, node.leader.proposer.pending_outcomes(), 0
    for key in set(tasks) - reported:
        x = state.executions.get(key[0])
        scope = None if x is None else scope_at(x, state.definitions[x.plan].program, key[1], key[2])
        count += scope is not None and key[1] in scope.attempts
    return count


def _describe_step(state: State, key: AttemptKey) -> str:
    x = state.executions.get(key[0])
    if x is None:
        return f"a step of execution {key[0]}, which has ended,"
    program = state.definitions[x.plan].program
    return f"step {program.last_steps[key[1]]} of execution {x.id}"
