"""What the cluster decides about regions by itself. What people ask for is in node/features/regions."""

from __future__ import annotations

from node.coordinator.run.transition import Transition
from node.coordinator.state.cluster.regions import HomeRegion
from node.coordinator.state.commands import InternalCommand
from node.coordinator.state.feature_levels import REGIONS_LEVEL


class SetHome(InternalCommand, frozen=True, tag=460):
    """The leader stands in this region; "": in any."""

    feature_level = REGIONS_LEVEL
    region: str

    def apply(self, t: Transition) -> HomeRegion:
        return t.state.regions.put_home(self.region, t.now)
