"""Connects the multi-region autopilot to the cluster's membership controller."""

from __future__ import annotations

from dataclasses import replace

from node.cluster.membership.autopilot import (
    AutopilotDecision,
    AutopilotMemory,
    AutopilotSettings,
    ClusterObservation,
)
from node.cluster.membership.voter_policy import VoterPolicy
from node.coordinator.coordinator import Coordinator
from node.coordinator.state.cluster.members import ClusterMember
from node.errors import Conflict
from node.features.regions.autopilot import leader_placement, region_autopilot
from node.features.regions.autopilot.planner import RegionPlanner
from node.features.regions.autopilot.resilience_report import (
    ResilienceReport,
    cost_of_stopping,
    region_display_name,
)
from node.features.regions.rows import RegionTables
from node.identity.sites import MAY_BE_CUT_OFF, site_of


class RegionVoterPolicy(VoterPolicy):
    """Spreads the voters over the regions. With one region and no witness, it acts like the default policy."""

    def __init__(
        self,
        settings: AutopilotSettings,
        coordinator: Coordinator,
        planner: RegionPlanner,
        voting_region: str = "",
    ) -> None:
        """Create the policy. With `voting_region`, only the nodes there vote, so that commits stay local."""
        super().__init__(settings)
        self._voting_region = voting_region
        self._coordinator = coordinator
        self._planner = planner
        self._waits = region_autopilot.PlacementTimers()
        self._observed: ClusterObservation | None = None  # the last observation, if it had regions
        self._term = 0  # the term to which the timers and the planner's data belong
        self._plans: tuple[str, ...] = ()  # changes that wait for the cluster to be stable

    def _regions_now(self, now: ClusterObservation) -> leader_placement.RegionObservation | None:
        """Return the region observation, or None if placement does not matter in this cluster."""
        return self._planner.regions_now(now) if self._spreads(now) else None

    def _spreads(self, now: ClusterObservation) -> bool:
        return not self._voting_region and leader_placement.has_regions(now)

    def may_vote(self, member: ClusterMember) -> bool:
        if not self._voting_region:
            return super().may_vote(member)
        site = site_of(member.labels)
        return super().may_vote(member) and site.region == self._voting_region and not site.is_witness

    def decide(
        self, now: ClusterObservation, memory: AutopilotMemory, at: float, term: int
    ) -> AutopilotDecision:
        if (regions := self._regions_now(now)) is None:
            self._observed, self._plans = None, ()
            if memory.voters == 1:  # The first node of another region may be about to join.
                self._start_term(term)
                self._waits = region_autopilot.PlacementTimers(alone_at=at)
            return super().decide(now, memory, at, term)
        self._start_term(term)
        result = region_autopilot.decide(now, regions, memory, self._waits, at, self.settings)
        decision, self._waits, self._plans = result
        self._observed = now
        return decision

    def _start_term(self, term: int) -> None:
        """Reset the state in a new term, so that delays count from this leader's election."""
        if term != self._term:
            self._term, self._waits = term, region_autopilot.PlacementTimers()
            self._planner.reset()

    async def after_check(self, memory: AutopilotMemory) -> None:
        if (now := self._observed) is not None:
            await self._planner.update_home(now, memory)
            await self._planner.measure(now)

    def is_excused(self, member: ClusterMember) -> bool:
        drill = RegionTables(self._coordinator.state).drill
        return drill is not None and drill.region == site_of(member.labels).region

    def successors(self, now: ClusterObservation, memory: AutopilotMemory) -> list[str]:
        if (regions := self._regions_now(now)) is None:
            return super().successors(now, memory)
        possible = leader_placement.possible_successors(now, regions, memory)
        return [seat.id for seat in possible if not seat.is_full]

    def successors_of_witness(self, now: ClusterObservation, last_index: int) -> list[str]:
        regions = self._regions_now(now) or leader_placement.RegionObservation()
        return leader_placement.successors_of_witness(now, regions, last_index)

    # ---- for operators -------------------------------------------------------------------------------------

    def transfer_targets(self, now: ClusterObservation, memory: AutopilotMemory) -> list[str]:
        """Return the successors outside drained regions.

        A drill blocks transfers until its last phase, which returns leadership to the isolated region.
        """
        if (regions := self._regions_now(now)) is None:
            return super().transfer_targets(now, memory)
        drill = RegionTables(self._coordinator.state).drill
        if drill is not None and drill.phase != "returning":
            raise Conflict(
                f"leadership cannot be transferred during the drill of {region_display_name(drill.region)}; "
                f"wait, or end the drill (thaiyyal-node cluster regions drill {drill.region} --end)"
            )
        return [
            seat.id for seat in leader_placement.stable_successors(now, replace(regions, drill=None), memory)
        ]

    def check_may_lead(self, member: ClusterMember) -> None:
        site = site_of(member.labels)
        if site.is_witness:
            raise Conflict(
                f"{member.id} is a witness: it votes and stores the log, but cannot be the leader. Choose "
                "another voter, or specify none"
            )
        if site.region in RegionTables(self._coordinator.state).drained:
            raise Conflict(
                f"{member.id} is in {site.region}, which is drained; undrain it first (thaiyyal-node cluster "
                f"regions undrain {site.region})"
            )

    def voters_wanted(self, now: ClusterObservation, memory: AutopilotMemory, at: float) -> int:
        if not self._spreads(now):
            return super().voters_wanted(now, memory, at)
        return region_autopilot.voters_wanted(now, memory, at, self.settings)

    def describe_drain(self, now: ClusterObservation, memory: AutopilotMemory, at: float) -> str:
        if (regions := self._regions_now(now)) is None:
            return ""
        return region_autopilot.describe_drain_impact(now, regions, memory, at, self.settings)

    def describe_removal(self, now: ClusterObservation, memory: AutopilotMemory, node_id: str) -> str:
        return cost_of_stopping(now, memory, node_id)

    def recovery_advice(self, node_id: str, advice: str) -> str:
        """Add a warning that the other regions may still have a quorum, or point to the running drill."""
        regions = {member.id: site_of(member.labels).region for member in self._coordinator.cluster.members()}
        drill = RegionTables(self._coordinator.state).drill
        if drill is not None and drill.region == regions.get(node_id):
            return f"A drill of {drill.region} is running, and will end automatically"
        return f"{MAY_BE_CUT_OFF} {advice}" if len(set(regions.values())) > 1 else advice

    def resilience_report(self, now: ClusterObservation, memory: AutopilotMemory) -> ResilienceReport:
        """Return the home region, the region failures that the cluster survives, and the planned changes."""
        return self._planner.resilience_report(now, memory, self._plans)
