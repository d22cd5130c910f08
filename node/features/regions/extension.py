"""Connects regions to the core."""

from __future__ import annotations

from node.coordinator.leader.reads.wait_explainer import WaitExplainer, matching_members
from node.coordinator.leader.scheduling.placement import PlacementContext, TaskPlacement
from node.coordinator.leader.scheduling.queue_position import AttemptQueuePosition
from node.coordinator.leader.scheduling.unschedulable import UnschedulableReason
from node.coordinator.run.extension_points import MemberAdmission
from node.coordinator.state.auth.target_versions import CompositeTarget
from node.coordinator.state.cluster.members import ClusterMember
from node.coordinator.state.executions.execution import Execution
from node.coordinator.state.executions.path_meter import PathMeter
from node.coordinator.state.state import State
from node.features.regions.member_sites import check_member_site
from node.features.regions.rows import RegionTables
from node.features.regions.scheduling.placer import RegionPlacer
from node.features.regions.scheduling.region_latency import (
    region_wait_in,
    total_region_wait_us,
    with_region_wait,
)
from node.features.regions.scheduling.wait_reasons import PREFER_REGION_HINT, why_region_blocks
from node.identity.sites import site_of
from node.language.messages import ControlPlan, Usage
from node.language.policies.regions import REGION


class RegionPlacement(TaskPlacement):
    """Prefers nearby workers, and keeps tasks out of regions that are drained or in a drill."""

    def create_placer(self, context: PlacementContext) -> RegionPlacer:
        return RegionPlacer(context)

    def takes_tasks(self, state: State, member: ClusterMember) -> bool:
        return RegionTables(state).takes_tasks(site_of(member.labels).region)


class SiteAdmission(MemberAdmission):
    """Refuses a node whose site is invalid or has changed, or whose region would be one too many."""

    def check_member(self, state: State, member: ClusterMember) -> None:
        check_member_site(state.membership.members, member)


class RegionWaitMeter(PathMeter):
    """Totals the time that an execution has waited for other regions."""

    def share_of_iteration(self, used: Usage, parallel: int) -> Usage:
        return with_region_wait(used, region_wait_in(used) // parallel)

    def with_total(self, x: Execution, plan: ControlPlan, usage: Usage | None) -> Usage | None:
        waited = total_region_wait_us(x, plan)
        if waited is None or (not waited and usage is None):
            return usage
        return with_region_wait(usage or Usage(), waited)


class RegionWaits(WaitExplainer):
    """Explains an attempt that waits for a region, or for a free node in one."""

    def explain_queued(
        self, state: State, position: AttemptQueuePosition, reason: UnschedulableReason, *, writes: bool
    ) -> UnschedulableReason:
        if not position.slots_fitting:
            fitting = matching_members(state, position)
            reason = why_region_blocks(state, position.labels, fitting, writes=writes) or reason
        region = position.labels.get(REGION)
        if region is None:
            return reason
        code, text, change, detail = reason
        if reason is position.lack and code != "quota":
            text = f"no node in region {region} has capacity for it: {text}"
        elif position.lack is None and position.slots_fitting:
            text = f"no node in region {region} is free: {text}"
            if change:
                change = (
                    f"{change.replace('workers', f'workers with --region {region}')}; {PREFER_REGION_HINT}"
                )
        return UnschedulableReason(code, text, change, {**detail, "region": region})


class RegionTarget(CompositeTarget):
    """Voids a change request about a region when that region is drained or drilled."""

    table = "regions"

    def version(self, state: State, tenant: str, name: str) -> object:
        """Return the region's drain, and the last drill if it was of this region.

        Without either, return None, which is what a release without regions computes.
        """
        regions = RegionTables(state)
        drained, drill = regions.drained.get(name), regions.last_drill
        found = (
            drained and drained.since,
            drill.number if drill is not None and drill.region == name else None,
        )
        return None if found == (None, None) else found
