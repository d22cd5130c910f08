"""How much longer leases are in a cluster that stands in several regions. Pure.

When the leader's region is lost, the next leader has answered the workers some 3 s after their last answered heartbeat.
With the lease of one site every write in the regions that are left would be stopped, and end in doubt.

Whoever may lead has to wait out what any leader before it has granted. So both go by the replicated state, and what is
waited for covers more than what is granted.
"""

from __future__ import annotations

from typing import Final

from node.coordinator.state.cluster.members import MembershipTables
from node.coordinator.state.feature_levels import REGIONS_LEVEL
from node.sites import site_of

LEASE_EXTENSION_S: Final = 2.5
"""Part of feature level 19: a leader that waits less than another grants lets a write run twice."""
REMOVAL_GRACE_S: Final = 600.0
"""After a removal, which may have been that of the last node of another region. Much more than a lease: it is cluster
time."""


def lease_extensions(membership: MembershipTables, level: int, now: float) -> tuple[frozenset[str], float]:
    """(The members whose lease is LONGER_S longer, how much longer a leader waits for anybody.) `now`: cluster time.

    Only named regions count, and only their members get it: a name stays with a member until that is removed."""
    if level < REGIONS_LEVEL:
        return frozenset(), 0.0
    placed = {
        id: region for id, member in membership.members.items() if (region := site_of(member.labels).region)
    }
    if len(set(placed.values())) > 1:
        return frozenset(placed), LEASE_EXTENSION_S
    was_multi_region = bool(placed) and any(now - at < REMOVAL_GRACE_S for at in membership.removed.values())
    return frozenset(), LEASE_EXTENSION_S if was_multi_region else 0.0
