"""Validates a member's site. This module is pure.

A member cannot change its region, a witness stays a witness, and there are at most `regions_max` regions.
"""

from __future__ import annotations

from collections.abc import Mapping

from node.coordinator.state.cluster.members import SITE_REFUSED, ClusterMember
from node.coordinator.state.refusal import Refusal
from node.identity.sites import check_site, describe_site_conflict, site_of
from node.language.policies.regions import regions_max


def check_member_site(members: Mapping[str, ClusterMember], member: ClusterMember) -> None:
    """Raise `Refusal` if the site of a joining or reporting member is not allowed."""
    try:
        check_site(member.labels, role=member.role, slots=member.slots)
    except ValueError as error:
        raise Refusal(SITE_REFUSED, f"node {member.id}: {error}") from None
    site, known = site_of(member.labels), members.get(member.id)
    if known is not None:
        before = site_of(known.labels)
        # A cluster that was recovered from a witness's log needs a leader.
        if len(members) == 1 and not site.is_witness:
            before = before._replace(is_witness=False)
        if why := describe_site_conflict(f"node {member.id}", before, site):
            raise Refusal(SITE_REFUSED, why)
    if not site.region:
        return
    regions = {site_of(each.labels).region for each in members.values()} - {""}
    if site.region not in regions and len(regions) >= regions_max:
        raise Refusal(
            SITE_REFUSED,
            f"node {member.id} is in the new region {site.region}, but the cluster already has {len(regions)} "
            f"regions (limit: regions_max={regions_max}): {', '.join(sorted(regions))}. Use one of these with "
            "--region, or first remove all members of one region",
        )
