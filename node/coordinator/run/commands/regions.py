"""The cluster's automatic decisions about regions. User commands are in node/features/regions."""

from __future__ import annotations

from node.coordinator.run.transition import Transition
from node.coordinator.state.cluster.regions import HomeRegion
from node.coordinator.state.commands import InternalCommand
from node.feature_levels import REGIONS_LEVEL


class SetHome(InternalCommand, frozen=True, tag=460):
    """Set the region in which the leader should run. "" means any region."""

    feature_level = REGIONS_LEVEL
    region: str

    def apply(self, t: Transition) -> HomeRegion:
        return t.state.regions.put_home(self.region, t.now)
