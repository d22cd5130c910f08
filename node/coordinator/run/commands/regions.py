"""What the cluster decides about regions by itself. What people ask for is in node/features/regions."""

from __future__ import annotations

from node.coordinator.run.transition import Transition
from node.coordinator.state.commands import Own
from node.coordinator.state.levels import REGIONS_LEVEL
from node.coordinator.state.regions import Home


class SetHome(Own, frozen=True, tag=460):
    """The leader stands in this region; "": in any."""

    feature_level = REGIONS_LEVEL
    region: str

    def apply(self, t: Transition) -> Home:
        return t.state.regions.put_home(self.region, t.now)
