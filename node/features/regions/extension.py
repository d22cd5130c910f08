"""Connects regions to the core."""

from __future__ import annotations

from node.coordinator.leader.reads.wait_explainer import (
    WaitExplainer,
    matching_members,
)
from node.coordinator.leader.reads.why_regions import PREFER_REGION_HINT, why_region_blocks
from node.coordinator.leader.scheduling.queue_position import AttemptQueuePosition
from node.coordinator.leader.scheduling.unschedulable import UnschedulableReason
from node.coordinator.state.state import (
    State,
)
from node.language.policies.regions import REGION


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
            text = f"no node of region {region} is free for it: {text}"
        elif position.lack is None and position.slots_fitting:
            text = f"no node of region {region} is free: {text}"
            if change:
                change = (
                    f"{change.replace('workers', f'workers with --region {region}')}; {PREFER_REGION_HINT}"
                )
        return UnschedulableReason(code, text, change, {**detail, "region": region})
