"""Extends worker leases in a multi-region cluster. This module is pure.

If the leader's region is lost, the next leader responds to the workers about 3 s after their last acknowledged
heartbeat. With a single-site lease, every write in the surviving regions would be stopped and end in doubt.

A leader must wait out any lease that an earlier leader has granted. Both the grant and the wait are therefore derived
from the replicated state, and the wait applies in more cases than the grant.
"""

from __future__ import annotations

from typing import Final

from node.coordinator.state.cluster.members import MembershipTables
from node.identity.sites import site_of

LEASE_EXTENSION_S: Final = 2.5
"""The extra lease time. Changing it requires a new feature level: if one leader waits less than another grants, a
write can run twice.
"""
REMOVAL_GRACE_S: Final = 600.0
"""How long the longer wait still applies after a member is removed, which may have been the last one of a region.

This is much longer than a lease, because it is measured in cluster time.
"""


def lease_extensions(membership: MembershipTables, now: float) -> tuple[frozenset[str], float]:
    """Return the members whose lease is extended, and how much longer a leader waits for any member.

    `now` is cluster time. Only named regions count, and only their members get the extension, because a member keeps
    its region's name until it is removed.
    """
    placed = {
        id: region for id, member in membership.members.items() if (region := site_of(member.labels).region)
    }
    if len(set(placed.values())) > 1:
        return frozenset(placed), LEASE_EXTENSION_S
    was_multi_region = bool(placed) and any(now - at < REMOVAL_GRACE_S for at in membership.removed.values())
    return frozenset(), LEASE_EXTENSION_S if was_multi_region else 0.0
